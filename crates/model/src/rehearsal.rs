//! The report of a rehearsal: a disaster recovery from the kit and the off-site storages, whose
//! result is checked and deleted.

use crate::{Action, RehearsalId, Time, backup::Check, markdown::escape, open_enum::OpenEnum};
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

/// Schedule and reports of the rehearsals (trial disaster recoveries) that Mainstay runs itself.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct Rehearsals {
    /// Days between two scheduled trial disaster recoveries. `null` if none is scheduled.
    pub every_days: Option<u32>,
    /// When the next scheduled rehearsal begins. `null` if none is scheduled.
    #[schema(value_type = Option<String>, format = DateTime)]
    pub next_at: Option<Time>,
    /// When the rehearsal that waits or runs was requested. `null` if there is none.
    #[schema(value_type = Option<String>, format = DateTime)]
    pub requested_at: Option<Time>,
    /// When the running rehearsal began. `null` if none runs.
    #[schema(value_type = Option<String>, format = DateTime)]
    pub started_at: Option<Time>,
    /// The last 24 reports, newest first.
    pub items: Vec<Rehearsal>,
}

/// Report of a rehearsal of the disaster recovery.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct Rehearsal {
    /// ID of the rehearsal (trial disaster recovery).
    #[schema(value_type = String)]
    pub id: RehearsalId,
    /// When the trial disaster recovery started. Each cluster's data loss is measured up to this
    /// time.
    #[schema(value_type = String, format = DateTime)]
    pub started_at: Time,
    /// Duration of the whole rehearsal in seconds.
    pub seconds: f64,
    /// Whether Mainstay's own data and every cluster that needs backups were restored and passed
    /// their checks.
    pub passed: bool,
    /// Why the rehearsal failed as a whole, for example because Mainstay's own data could not be
    /// restored. Otherwise `null`.
    pub error: Option<String>,
    /// What `error` advises. Absent if it advises nothing.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub error_actions: Vec<Action>,
    /// Name of the machine that the rehearsal ran on.
    pub host: String,
    /// Version of Mainstay that ran the rehearsal.
    pub version: String,
    /// Name of the storage that Mainstay's own data came from. `null` if none could be read.
    pub storage: Option<String>,
    /// When the backup of Mainstay's own data was made. `null` if none could be read.
    #[schema(value_type = Option<String>, format = DateTime)]
    pub control_plane_as_of: Option<Time>,
    /// Result for each cluster.
    pub clusters: Vec<RehearsedCluster>,
    /// What a real recovery would warn about, one sentence each.
    pub warnings: Vec<String>,
    /// The last sections of the document, in Markdown: the object locks, and who has access. They
    /// can be long, so they are stored apart, and are no part of the list of rehearsals.
    #[serde(skip)]
    pub appendix: Option<String>,
}

/// Result of a trial disaster recovery for one cluster: `passed`; `failed` (it was not restored, or
/// failed a check); `skipped` (it is a copy of another cluster, or Mainstay only backs it up, so a
/// recovery does not restore it).
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum RehearsalResult {
    Passed,
    Failed,
    Skipped,
}

/// What a rehearsal found for one cluster.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct RehearsedCluster {
    /// Name of the project.
    pub project: String,
    /// Name of the cluster.
    pub cluster: String,
    /// Database engine.
    pub engine: String,
    /// Whether the cluster was restored and passed its checks.
    #[schema(value_type = RehearsalResult)]
    pub result: OpenEnum<RehearsalResult>,
    /// Why the cluster failed or was skipped. `null` if it passed.
    pub reason: Option<String>,
    /// What `reason` advises. Absent if it advises nothing.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub reason_actions: Vec<Action>,
    /// ID of the backup that was restored. `null` if there is none.
    pub backup: Option<String>,
    /// Time up to which the restored data is complete. `null` unless the cluster passed.
    #[schema(value_type = Option<String>, format = DateTime)]
    pub data_as_of: Option<Time>,
    /// Seconds from `data_as_of` to the start of the rehearsal: at most the writes of this time
    /// would be lost. `null` unless the cluster passed.
    pub loss_seconds: Option<f64>,
    /// Duration of the restore and its checks in seconds. `null` if no restore was started.
    pub seconds: Option<f64>,
    /// Results of the checks of the restored data, including the cluster's assertions (your own
    /// queries with expected results).
    pub checks: Vec<Check>,
    /// What limits the cluster's recovery, such as tables that would be empty, one sentence each.
    pub notes: Vec<String>,
}

impl RehearsalResult {
    pub fn as_str(self) -> &'static str {
        match self {
            RehearsalResult::Passed => "passed",
            RehearsalResult::Failed => "failed",
            RehearsalResult::Skipped => "skipped",
        }
    }
}

impl Rehearsal {
    /// Why the rehearsal did not pass: its own error and those of its clusters. `None` if there are
    /// none.
    pub fn failure(&self) -> Option<String> {
        let failed = self.clusters.iter().filter(|cluster| {
            cluster.result != RehearsalResult::Passed && cluster.result != RehearsalResult::Skipped
        });
        let reasons = failed.map(|cluster| {
            format!(
                "{}: {}",
                cluster.cluster,
                cluster.reason.as_deref().unwrap_or(cluster.result.text(RehearsalResult::as_str))
            )
        });
        let all: Vec<String> = self.error.clone().into_iter().chain(reasons).collect();
        (!all.is_empty()).then(|| all.join("; "))
    }

    /// The report as a Markdown document.
    pub fn to_markdown(&self) -> String {
        let mut lines = vec![
            "# Disaster recovery rehearsal".to_string(),
            String::new(),
            format!("- Result: **{}**", if self.passed { "passed" } else { "failed" }),
            format!("- Started: {}", self.started_at),
            format!("- Duration: {:.0} s", self.seconds),
            format!("- Run by: Mainstay {} on {} ({})", self.version, escape(&self.host), self.id),
        ];
        if let Some((storage, at)) = self.storage.as_ref().zip(self.control_plane_as_of) {
            lines.push(format!(
                "- Mainstay's own data: the backup of {at} in storage {}",
                escape(storage)
            ));
        }
        lines.extend(self.error.iter().map(|why| format!("- Error: {}", escape(why))));
        lines.extend(self.warnings.iter().map(|warning| format!("- Warning: {}", escape(warning))));
        lines.extend(
            [
                "",
                METHOD,
                "",
                "| project | cluster | engine | result | data as of | loss at most | duration |",
            ]
            .map(String::from),
        );
        lines.push("|---|---|---|---|---|---|---|".into());
        lines.extend(self.clusters.iter().map(RehearsedCluster::table_row));
        lines.extend(self.clusters.iter().flat_map(RehearsedCluster::section));
        lines.extend(self.appendix.iter().map(|appendix| format!("\n{}", appendix.trim_end())));
        lines.join("\n") + "\n"
    }
}

const METHOD: &str = "Each cluster was restored from the off-site storages, with nothing but the recovery kit, into a temporary \
                      instance, and checked there. The loss is the time from the restored data to the start of the rehearsal. For a \
                      cluster without recent writes it is an upper limit. The duration is that of one node, without replicas.";

impl RehearsedCluster {
    fn table_row(&self) -> String {
        let seconds =
            |value: Option<f64>| value.map_or("-".into(), |seconds| format!("{seconds:.0} s"));
        let at = self.data_as_of.map_or("-".into(), |at| at.to_string());
        let names =
            [&self.project, &self.cluster, &self.engine].map(|name| escape(name)).join(" | ");
        format!(
            "| {names} | {} | {at} | {} | {} |",
            self.result.text(RehearsalResult::as_str),
            seconds(self.loss_seconds),
            seconds(self.seconds)
        )
    }

    fn section(&self) -> Vec<String> {
        let mut lines = vec![
            String::new(),
            format!(
                "## {}/{}: {}",
                escape(&self.project),
                escape(&self.cluster),
                self.result.text(RehearsalResult::as_str)
            ),
            String::new(),
        ];
        lines.extend(self.backup.iter().map(|backup| format!("- Backup: {backup}")));
        lines.extend(self.reason.iter().map(|reason| format!("- Reason: {}", escape(reason))));
        lines.extend(self.notes.iter().map(|note| format!("- Note: {}", escape(note))));
        for check in &self.checks {
            let outcome = match (check.ok, check.optional) {
                (true, _) => "passed",
                (false, true) => "not made",
                (false, false) => "failed",
            };
            lines.push(format!(
                "- Check {}, {outcome}: {}",
                escape(&check.name),
                escape(&check.detail)
            ));
        }
        lines
    }
}
