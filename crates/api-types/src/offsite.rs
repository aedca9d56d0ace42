//! The storages of a cluster, and its off-site restore point.

use mainstay_model::Time;
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

/// The restore point that survives the loss of this machine. It is computed from completed copies
/// and archived WAL in off-site storages that a saved kit can reach.
#[derive(Debug, Clone, Default, Serialize, Deserialize, ToSchema)]
pub struct OffsiteRestorePoint {
    /// Time up to which the data comes back. `null` if no data comes back.
    #[schema(value_type = Option<String>, format = DateTime)]
    pub to: Option<Time>,
    /// Name of the storage that has the backup. `null` if no data comes back.
    pub storage: Option<String>,
    /// Why no data comes back: `no_storage`, `no_backup`, `kit_not_saved`, `own_backup_missing` or
    /// `storage_unreachable`. Otherwise `null`.
    pub obstacle: Option<String>,
    /// Summary in one sentence.
    pub sentence: String,
}

/// A backup storage for a cluster to use.
#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct UseStorage {
    /// Name or ID of the storage.
    pub storage: String,
}
