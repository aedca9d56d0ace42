//! The production readiness checks of `mainstay doctor`.

use mainstay_model::{Action, Time, open_enum::OpenEnum};
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

/// What stands between the installation and production, as far as the caller may see it.
#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
pub struct DoctorReport {
    /// Whether there are no findings, or only accepted ones.
    pub ready: bool,
    /// Whether hosts and the installation itself were checked too. They are checked only for
    /// administrators.
    pub includes_installation: bool,
    /// Open findings first, then checks that could not be made, then accepted findings.
    pub findings: Vec<Finding>,
    /// For each project with clusters, whether its backups could be destroyed. This does not affect
    /// `ready`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub backup_locks: Vec<BackupLocks>,
}

/// Whether a thief with the keys on Mainstay's machine could destroy the backups of a project.
#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
pub struct BackupLocks {
    /// Name of the project.
    pub project: String,
    /// Whether object lock protects a backup of each cluster, and Mainstay's own backup.
    pub locked: bool,
    /// What the thief could do, and how to prevent it.
    pub detail: String,
}

/// State of a finding: `open`; `unknown` (the check could not be made); `accepted` (a user decided
/// to leave it as it is).
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum FindingState {
    Open,
    Unknown,
    Accepted,
}

/// The objects on which one check has the same state.
#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
pub struct Finding {
    /// Stable name of the check, for scripts.
    pub code: String,
    /// State of the finding.
    #[schema(value_type = FindingState)]
    pub state: OpenEnum<FindingState>,
    /// What the check looks for.
    pub title: String,
    /// What to do about it.
    pub remedy: String,
    /// Type of the objects.
    pub object_kind: String,
    /// Number of objects with this finding.
    pub count: u64,
    /// The first 20 of these objects, by project and name.
    pub objects: Vec<FindingObject>,
    /// Path on this server of the manual's section about this finding, such as
    /// `/docs/run/doctor#no_schedule`. Older servers leave it out.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub manual_path: Option<String>,
}

/// A cluster, project or host with a finding, or the installation itself.
#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
pub struct FindingObject {
    /// Name of the object.
    pub name: String,
    /// Name of its project. `null` for a host and for the installation.
    pub project: Option<String>,
    /// What was found on this object, or why it could not be checked.
    pub detail: String,
    /// What `detail` advises, and the action of `command`. Absent if there are none.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub actions: Vec<Action>,
    /// The RFC 3339 times in `detail`, exactly as written there.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub times: Vec<String>,
    /// Command for the next step. Words in capitals are placeholders. For a host, a command of the
    /// operating system runs on that host.
    pub command: Option<String>,
    /// Who accepted the finding. `null` unless it is accepted.
    pub accepted: Option<FindingAcceptance>,
}

/// The decision to leave a finding as it is.
#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
pub struct FindingAcceptance {
    /// User or token that accepted the finding.
    pub by: String,
    /// Time of the decision.
    #[schema(value_type = String, format = DateTime)]
    pub at: Time,
    /// Reason that was given, if any.
    pub reason: Option<String>,
}

/// Accepts a finding for one object.
#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct AcceptFinding {
    /// Code of the finding.
    pub code: String,
    /// Name or ID of the cluster or host. Leave it out for a finding of the project or the
    /// installation.
    #[serde(default)]
    pub name: Option<String>,
    /// Why the finding is accepted: one line of at most 500 characters.
    #[serde(default)]
    pub reason: Option<String>,
}

/// Ends the acceptance of a finding for one object.
#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct ReopenFinding {
    /// Code of the finding.
    pub code: String,
    /// Name or ID of the cluster or host. Leave it out for a finding of the project or the
    /// installation.
    #[serde(default)]
    pub name: Option<String>,
}
