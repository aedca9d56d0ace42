//! The stored state of a migration.

use mainstay_drivers::migration::{MigratedData, MigrationOptions, SourceDatabase};
use mainstay_model::{
    ClusterId, NodeId, Time,
    db_user::DbUser,
    migration::{MigrationNouns, SourceEffect},
};
use serde::{Deserialize, Serialize};

#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct State {
    pub cluster: ClusterId,
    /// The source, without its password. `None` loads the dump that was uploaded.
    pub source: Option<SourceDatabase>,
    /// The engine's words for what it stores, such as tables and rows, for the summary.
    #[serde(default)]
    pub nouns: Option<MigrationNouns>,
    /// What the migration does to the source. `None` for a dump. Earlier releases did not store it,
    /// and made every source read-only.
    #[serde(default)]
    pub source_effect: Option<SourceEffect>,
    /// Whether the user trusts the source. A failed check that guards against a malicious source is
    /// then only a warning.
    pub trusts_source: bool,
    /// Whether the source is followed while it is written to.
    pub is_live: bool,
    /// Whether the cutover begins as soon as it can.
    pub cuts_over: bool,
    /// The source's state before the migration, which the engine restores afterwards.
    pub before: Option<String>,
    /// The marker that the agent returned when writes were stopped. With it, the comparison detects
    /// later writes at the source.
    pub mark: String,
    pub tables: Option<u64>,
    #[serde(default)]
    pub rows: Option<u64>,
    /// One sentence for each thing that was not migrated.
    pub notes: Vec<String>,
    /// The command that allows writes at the source again.
    pub to_allow_writes: Option<String>,
    /// When writes were stopped at the source.
    pub read_only_since: Option<Time>,
    /// When clients were let into the cluster.
    pub open_since: Option<Time>,
    /// Whether the source has messages that are yet to be moved to the cluster.
    #[serde(default)]
    pub drains_source: bool,
    /// Whether the cluster's revision is raised above that of the source. That is needed if clients
    /// follow the engine's changes by a revision, which must never go back.
    #[serde(default)]
    pub raises_revision: bool,
    /// Whether roles come along, and which further database gets the data.
    #[serde(default)]
    pub options: MigrationOptions,
    /// Whether the definitions are tried in a scratch server first.
    #[serde(default)]
    pub has_trial: bool,
    /// The primary, if the cluster goes on serving its other databases. Another node may then take
    /// over meanwhile. `None` if the cluster is closed during the migration.
    #[serde(default)]
    pub serving_primary: Option<NodeId>,
    /// The database that gets the data: `options.database`, or else one that keeps the name of the
    /// source's database. `None` for the one in the cluster's URL.
    #[serde(default)]
    pub database: Option<String>,
    /// The source's logins that become database users.
    #[serde(default)]
    pub users: Vec<DbUser>,
}

impl State {
    pub fn new(cluster: ClusterId, source: Option<SourceDatabase>) -> State {
        State {
            cluster,
            source,
            nouns: None,
            source_effect: None,
            trusts_source: false,
            is_live: false,
            cuts_over: false,
            before: None,
            mark: String::new(),
            tables: None,
            rows: None,
            notes: vec![],
            to_allow_writes: None,
            read_only_since: None,
            open_since: None,
            drains_source: false,
            raises_revision: false,
            options: MigrationOptions::default(),
            has_trial: false,
            serving_primary: None,
            database: None,
            users: vec![],
        }
    }

    /// Whether the cluster refuses all clients during the migration.
    pub(super) fn closes_cluster(&self) -> bool {
        self.serving_primary.is_none()
    }

    /// Takes over the counts and notes about the data that has arrived in the cluster.
    pub(super) fn record(&mut self, arrived: MigratedData) {
        self.tables = Some(arrived.tables);
        self.rows = arrived.rows;
        self.add_notes(arrived.notes);
    }

    pub(super) fn add_notes(&mut self, notes: Vec<String>) {
        for note in notes {
            if !self.notes.contains(&note) {
                self.notes.push(note);
            }
        }
    }
}
