//! The history of restore tests (drills): whether backups could be restored, and how long that
//! took.

use crate::{BackupId, ClusterId, ProjectId, RestoreTestId, StorageId, Time, backup::Check};
use serde::{Deserialize, Serialize};

/// The name of the check that says how far the WAL archive was replayed.
pub const REPLAY_CHECK: &str = "replay";

/// Result of a restore test: `passed`; `failed` (the backup cannot be restored, or its data is
/// wrong); `not_done` (the test could not run; the backup may still be good).
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize, utoipa::ToSchema)]
#[serde(rename_all = "snake_case")]
#[schema(as = DrillResult)]
pub enum RestoreTestOutcome {
    Passed,
    /// The backup cannot be restored, or the restored data is not as expected.
    Failed,
    /// The test could not run. Nothing is known about the backup.
    NotDone,
}

/// The stored result of one restore test.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct RestoreTestRecord {
    pub id: RestoreTestId,
    pub project: ProjectId,
    /// The ID of the cluster whose backup was tested.
    pub cluster: ClusterId,
    /// The backup that was tested.
    pub backup: BackupId,
    /// The storage whose copy was restored, and its name at that time.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub storage: Option<(StorageId, String)>,
    /// The version of the server that ran on the restored data.
    pub engine_version: String,
    /// When the result was recorded.
    pub at: Time,
    /// Whether the restore test passed, failed, or could not run.
    pub result: RestoreTestOutcome,
    /// The time from the start of the restore to the end of the checks. `None` unless the test
    /// passed.
    pub seconds: Option<f64>,
    /// Why the test failed or could not run.
    pub reason: Option<String>,
    /// The results of the individual checks on the restored data.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub checks: Vec<Check>,
    /// Whether the result is only about the replay of WAL, and does not judge the backup.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_about_wal: bool,
}
