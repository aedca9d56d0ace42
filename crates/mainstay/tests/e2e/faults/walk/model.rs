//! What the cluster must have after the commands so far. Its settings are in `settings.rs`.

use super::client::Client;
use std::collections::{BTreeMap, BTreeSet};

#[derive(Default)]
pub struct Model {
    pub data: Data,
    pub users: BTreeMap<String, User>,
    /// These users may come back with restored data, but only disabled. A name may have had
    /// several, the newest last.
    pub deleted_users: BTreeMap<String, Vec<User>>,
    /// Logins that were rotated or deleted, the newest last.
    pub old_logins: Vec<Client>,
    /// The IDs and data of the backups that the walk made, the newest last.
    pub backups: Vec<(String, Data)>,
    /// A moment at which point-in-time recovery was on.
    pub moment: Option<(jiff::Timestamp, Data)>,
    pub undo: Option<Undo>,
    pub nodes: usize,
    pub plan: Option<String>,
    pub allow_list: BTreeSet<String>,
    pub pool_mode: Option<&'static str>,
    pub pitr: bool,
    pub protected: bool,
    pub auto_failover: bool,
    pub stopped: bool,
}

/// What a backup holds, and a restore replaces.
#[derive(Clone, Default)]
pub struct Data {
    pub rows: BTreeSet<u64>,
    /// These rows may be there or not: they were not acknowledged, or were written during the
    /// backup.
    pub uncertain_rows: BTreeSet<u64>,
    /// Each further database has one row, which no other database ever had.
    pub databases: BTreeMap<String, u64>,
}

impl Data {
    pub fn compare(&self, found: &BTreeSet<u64>) -> Result<(), String> {
        let lost: Vec<_> = self.rows.difference(found).collect();
        let extra: Vec<_> =
            found.difference(&self.rows).filter(|row| !self.uncertain_rows.contains(row)).collect();
        if lost.is_empty() && extra.is_empty() {
            Ok(())
        } else {
            Err(format!("rows are lost: {lost:?}; rows are unexpected: {extra:?}"))
        }
    }
}

#[derive(Clone)]
pub struct User {
    pub client: Client,
    /// The login from before a rotation with an overlap, while that lasts.
    pub old_client: Option<Client>,
    pub access: &'static str,
    /// The only database that the user may use.
    pub database: Option<String>,
    pub disabled: bool,
}

/// The last restore in place.
pub struct Undo {
    pub restore: String,
    /// The node that keeps the replaced data. After a delta restore, a backup has it instead.
    pub node: Option<String>,
    pub replaced: Data,
}
