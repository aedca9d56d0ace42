//! Restore tests.

use mainstay_model::{Time, backup::Check, open_enum::OpenEnum, restore_test::RestoreTestOutcome};
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

/// A restore test: the backup was restored into a temporary instance and checked.
#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
pub struct DrillRun {
    /// ID of the restore test.
    pub id: String,
    /// ID of the backup.
    pub backup: String,
    /// Name of the backup storage whose copy was restored. `null` if unknown.
    #[serde(default)]
    pub storage: Option<String>,
    /// Version of the database server that the backup was restored with.
    pub engine_version: String,
    /// When the restore test ran.
    #[schema(value_type = String, format = DateTime)]
    pub at: Time,
    /// `passed`, `failed`, or `not_done` if the test could not run.
    #[schema(value_type = RestoreTestOutcome)]
    pub result: OpenEnum<RestoreTestOutcome>,
    /// Duration in seconds, from the start of the download to the last check. `null` if unknown.
    pub seconds: Option<f64>,
    /// Why the test failed or could not run. `null` if it passed.
    pub reason: Option<String>,
    /// Results of the individual checks. Assertions are named `assertion:NAME`.
    #[serde(default)]
    pub checks: Vec<Check>,
}
