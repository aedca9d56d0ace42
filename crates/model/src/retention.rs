//! Retention rules for backups. One pure planner in the control plane evaluates them.

use crate::backup::ReadPreference;
use serde::{Deserialize, Serialize};

/// Retention rules. A backup is kept as long as at least one rule keeps it. Without rules, backups
/// are kept until a user deletes them.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, utoipa::ToSchema)]
#[serde(deny_unknown_fields, default)]
pub struct Retention {
    /// Days to keep backups.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub days: Option<i64>,
    /// Number of most recent completed backups to keep. A schedule also keeps the same number of
    /// failed backups.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub keep_last: Option<u32>,
    /// Number of hourly, daily, weekly, monthly and yearly backups to keep.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub gfs: Option<Gfs>,
    /// Keep the most recent backups until the total size of their data reaches this number of
    /// bytes.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub max_bytes: Option<u64>,
}

/// The days to keep a failed backup for investigation, if no rule applies to it.
pub const KEEP_FAILED_DAYS: i64 = 7;

/// Grandfather-father-son rotation: keeps the latest backup of each hour, day, week, month and
/// year. Each field sets the number of periods to keep.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, utoipa::ToSchema)]
#[serde(deny_unknown_fields, default)]
pub struct Gfs {
    /// Number of hours for which the latest backup is kept.
    pub hourly: u32,
    /// Number of days for which the latest backup is kept.
    pub daily: u32,
    /// Number of weeks for which the latest backup is kept.
    pub weekly: u32,
    /// Number of months for which the latest backup is kept.
    pub monthly: u32,
    /// Number of years for which the latest backup is kept.
    pub yearly: u32,
}

impl Retention {
    /// Rules that keep backups for this many days, and have no other condition.
    pub fn from_days(days: i64) -> Self {
        Retention { days: Some(days), ..Retention::default() }
    }
}

/// The settings for all backups of one cluster, independent of its schedules.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct BackupPolicy {
    /// Keeps this many of the latest complete manual backups, instead of seven days. Backups with
    /// their own retention are not affected.
    pub manual_keep_last: Option<u32>,
    /// Whether a manual backup is refused within an hour of the previous one.
    pub manual_limit: bool,
    /// The number of the newest good backups that retention never deletes.
    pub min_keep: u32,
    /// Whether backups are read from a replica or from the primary.
    pub from: ReadPreference,
}

impl Default for BackupPolicy {
    fn default() -> Self {
        BackupPolicy {
            manual_keep_last: None,
            manual_limit: false,
            min_keep: 2,
            from: ReadPreference::Replica,
        }
    }
}
