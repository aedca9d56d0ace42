//! Rehearsals of the disaster recovery.

pub use mainstay_model::rehearsal::{Rehearsal, RehearsalResult, Rehearsals, RehearsedCluster};
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

/// When Mainstay rehearses the disaster recovery. Each rehearsal reads the newest backup of every
/// cluster from an off-site storage.
#[derive(Debug, Clone, Default, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct SetRehearsalSchedule {
    /// Days between two rehearsals, 1 to 366. `null` ends the schedule.
    #[serde(default)]
    pub every_days: Option<u32>,
    /// Time of the first rehearsal, in RFC 3339 format. Later ones begin at the same time of day.
    /// Default: now.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub first_at: Option<String>,
}

/// Report of a rehearsal as a document.
#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
pub struct RehearsalReport {
    /// Suggested name of the file.
    pub file_name: String,
    /// The report in Markdown. It ends with the object locks and the list of who has access, as they
    /// were at the end of the rehearsal.
    pub markdown: String,
}
