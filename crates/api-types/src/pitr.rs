//! Point-in-time recovery.

use mainstay_model::Time;
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

/// Point-in-time recovery (PITR) of a cluster: whether its WAL archive is kept and which points in
/// time can be restored.
#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
pub struct PointInTime {
    /// Whether PITR is on.
    pub on: bool,
    /// Minimum length of the recovery window in days. `null` if PITR is off.
    pub keep_days: Option<i64>,
    /// Earliest point in time that can be restored. `null` if there is no recovery window yet.
    #[schema(value_type = Option<String>, format = DateTime)]
    pub from: Option<Time>,
    /// Latest point in time that can be restored. `null` if there is no recovery window yet.
    #[schema(value_type = Option<String>, format = DateTime)]
    pub to: Option<Time>,
    /// Periods within the recovery window that cannot be restored.
    pub gaps: Vec<Gap>,
    /// Latest point in time to which the WAL archive was replayed in a test. `null` if there was no
    /// such test yet.
    #[serde(default)]
    #[schema(value_type = Option<String>, format = DateTime)]
    pub replayed_to: Option<Time>,
    /// Backup storages that hold the WAL archive.
    pub storages: Vec<LogStorage>,
    /// Why the most recent points in time cannot be restored yet, and when they will become
    /// available. `null` if they can be restored.
    #[serde(default)]
    pub waiting: Option<String>,
    /// Why WAL archiving is not working now. `null` if it works.
    pub trouble: Option<String>,
    /// Interruptions of the WAL archive, and places where it cannot be replayed, oldest first.
    pub breaks: Vec<LogBreak>,
}

/// A period that cannot be restored.
#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
pub struct Gap {
    /// Start of the period.
    #[schema(value_type = String, format = DateTime)]
    pub from: Time,
    /// End of the period.
    #[schema(value_type = String, format = DateTime)]
    pub to: Time,
}

/// State of the WAL archive in one backup storage.
#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
pub struct LogStorage {
    /// Name of the backup storage.
    pub storage: String,
    /// Time up to which the WAL archive is complete in this storage. `null` if nothing is stored
    /// yet.
    #[schema(value_type = Option<String>, format = DateTime)]
    pub to: Option<Time>,
    /// Why archiving to this storage is not working now. `null` if it works.
    pub trouble: Option<String>,
}

/// An interruption of the WAL archive.
#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
pub struct LogBreak {
    /// When the WAL archive was interrupted.
    #[schema(value_type = String, format = DateTime)]
    pub at: Time,
    /// Why the WAL archive was interrupted, in one sentence.
    pub sentence: String,
}

/// Point-in-time recovery (PITR) settings of a cluster.
#[derive(Debug, Clone, Default, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct SetPointInTime {
    /// Turn PITR on or off.
    pub on: bool,
    /// Names or IDs of the backup storages for the WAL archive. Default: the current storages, or
    /// `local` if PITR was off.
    #[serde(default)]
    pub storages: Vec<String>,
    /// Minimum length of the recovery window in days, 1 to 3650. Default: the current value, or 7
    /// if PITR was off.
    #[serde(default)]
    pub keep_days: Option<i64>,
}
