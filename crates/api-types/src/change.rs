//! Changes of a cluster's data, and their undo.

use crate::pitr::Gap;
use mainstay_model::Time;
pub use mainstay_model::change::{ChangedRow, ChangedValue, Effect, EffectKind, UndoneRows};
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

/// One committed transaction, or one command or burst of commands that deleted keys. It has names
/// and counts, and no values.
#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
pub struct DataChange {
    /// ID of the change.
    pub id: String,
    /// Name of the cluster.
    pub cluster: String,
    /// Time of the commit. With MariaDB, it is exact only to the second.
    #[schema(value_type = String, format = DateTime)]
    pub at: Time,
    /// Give this time as `until` of a restore, with all its digits, to restore to exactly the
    /// moment before the change.
    #[schema(value_type = String, format = DateTime)]
    pub before: Time,
    /// What the change did, such as `updated 48,210 rows of orders`.
    pub summary: String,
    /// What the change did to each table or database.
    pub effects: Vec<Effect>,
    /// Whether the change dropped or emptied something, or updated or deleted many rows.
    pub notable: bool,
    /// Whether the change is one of rows or keys, which can be shown and counted. If it dropped
    /// tables or a database, an undo restores these as a whole.
    pub has_rows: bool,
    /// Why the change cannot be undone. `null` if no reason is known before the undo is tried.
    pub cannot_undo: Option<String>,
    /// ID of the operation that has undone the change. `null` if there is none.
    pub undone_by: Option<String>,
    /// Number of rows or keys that this undo has kept as they were. `null` if there was no undo, or
    /// its record has expired.
    pub kept: Option<u64>,
}

/// A page of a cluster's changes.
#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
pub struct ChangeList {
    /// Changes on this page, newest first. A long search may return none, and a cursor.
    pub items: Vec<DataChange>,
    /// Cursor of the next page, to send as `?cursor=`. `null` on the last page.
    pub next: Option<String>,
    /// Time up to which changes are known. Later ones are not archived yet. `null` if nothing is
    /// archived.
    #[schema(value_type = Option<String>, format = DateTime)]
    pub complete_until: Option<Time>,
    /// Periods of which changes may be missing, as their WAL is missing or could not be read.
    pub unread: Vec<Gap>,
}

/// How to undo a change.
#[derive(Debug, Clone, Default, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct UndoChange {
    /// Whether to only count what an undo would do. The change's rows can then be listed for an
    /// hour, and an undo in that time needs no restore.
    #[serde(default)]
    pub count_only: bool,
    /// For keys: a key that was written since the change keeps its value, and its old value is
    /// stored under its name with this prefix. Default: the old value is not stored.
    #[serde(default)]
    pub old_prefix: Option<String>,
}
