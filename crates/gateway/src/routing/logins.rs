//! The logins of a cluster, in memory. Those of one hour that differ only in their time share an
//! entry. The last entry of each user is kept apart, so that neither age nor other users remove it.

use mainstay_model::{
    Time,
    connection::{EndpointKind, LoggedLogins},
};
use std::{collections::BTreeMap, net::IpAddr};

const MAX_ENTRIES: usize = 2_000;
const MAX_USERS: usize = 1_000;
const HOUR_MICROS: i64 = 3_600_000_000;

/// It starts with the hour, so the oldest entry comes first.
type Key = (i64, Option<String>, IpAddr, EndpointKind);

#[derive(Default)]
pub(super) struct LoginLog {
    recent: BTreeMap<Key, LoggedLogins>,
    last_of_user: BTreeMap<Option<String>, LoggedLogins>,
}

fn key(entry: &LoggedLogins) -> Key {
    (entry.first_at.micros() / HOUR_MICROS, entry.user.clone(), entry.address, entry.endpoint)
}

impl LoginLog {
    pub(super) fn add(&mut self, new: LoggedLogins) {
        let merged = self
            .recent
            .entry(key(&new))
            .and_modify(|entry| {
                entry.last_at = entry.last_at.max(new.last_at);
                entry.count += new.count;
            })
            .or_insert(new)
            .clone();
        if self.recent.len() > MAX_ENTRIES {
            self.recent.pop_first();
        }
        if self.last_of_user.get(&merged.user).is_none_or(|last| last.last_at <= merged.last_at) {
            self.last_of_user.insert(merged.user.clone(), merged);
        }
        if self.last_of_user.len() > MAX_USERS
            && let Some(oldest) = self.last_of_user.values().map(|last| last.last_at).min()
        {
            self.last_of_user.retain(|_, last| last.last_at > oldest);
        }
    }

    /// Returns the entries from `oldest` on, and the last one of each user.
    pub(super) fn entries(&self, oldest: Time) -> Vec<LoggedLogins> {
        let recent = self.recent.values().filter(|entry| entry.last_at >= oldest);
        let distinct: BTreeMap<Key, &LoggedLogins> =
            self.last_of_user.values().chain(recent).map(|entry| (key(entry), entry)).collect();
        distinct.into_values().cloned().collect()
    }
}
