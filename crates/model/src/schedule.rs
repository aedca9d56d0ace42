//! A backup schedule: when a cluster or a group is backed up automatically, to which storages, and
//! how long the backups are kept.

pub use crate::timing::{RecurringWindow, TimeOfDay, Timing, Weekday};
use crate::{
    Action, BackupId, ClusterId, ClusterName, GroupBackupId, GroupId, Name, ProjectId, ScheduleId,
    StorageId, Time, cluster::Cluster, group::Group, retention::Retention,
};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// The subject of a schedule's backups: one cluster, or all members of a group at one consistent
/// point.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(untagged)]
pub enum ScheduleOwner {
    Cluster { cluster: ClusterId, cluster_name: ClusterName },
    Group { group: GroupId, group_name: Name },
}

impl ScheduleOwner {
    /// The ID of the cluster or group. IDs of different kinds never collide.
    pub fn id(&self) -> &str {
        match self {
            ScheduleOwner::Cluster { cluster, .. } => cluster.as_str(),
            ScheduleOwner::Group { group, .. } => group.as_str(),
        }
    }
    /// The name of the cluster or group.
    pub fn name(&self) -> &str {
        match self {
            ScheduleOwner::Cluster { cluster_name, .. } => cluster_name.as_str(),
            ScheduleOwner::Group { group_name, .. } => group_name.as_str(),
        }
    }
    /// The cluster that is backed up. `None` for a group's schedule.
    pub fn cluster(&self) -> Option<&ClusterId> {
        match self {
            ScheduleOwner::Cluster { cluster, .. } => Some(cluster),
            ScheduleOwner::Group { .. } => None,
        }
    }
    /// The group that is backed up. `None` for a cluster's schedule.
    pub fn group(&self) -> Option<&GroupId> {
        match self {
            ScheduleOwner::Cluster { .. } => None,
            ScheduleOwner::Group { group, .. } => Some(group),
        }
    }
}

impl From<&Cluster> for ScheduleOwner {
    fn from(c: &Cluster) -> Self {
        ScheduleOwner::Cluster { cluster: c.id.clone(), cluster_name: c.name.clone() }
    }
}

impl From<&Group> for ScheduleOwner {
    fn from(g: &Group) -> Self {
        ScheduleOwner::Group { group: g.id.clone(), group_name: g.name.clone() }
    }
}

/// `cluster shop`, `group store`.
impl std::fmt::Display for ScheduleOwner {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let kind = if self.group().is_some() { "group" } else { "cluster" };
        write!(f, "{kind} {}", self.name())
    }
}

/// What happens to a run of a schedule if the previous backup is still running: `skip` the run, or
/// `queue` the run until the previous backup ends.
#[derive(
    Debug, Clone, Copy, Default, PartialEq, Eq, Hash, Serialize, Deserialize, utoipa::ToSchema,
)]
#[serde(rename_all = "snake_case")]
#[schema(as = Overlap)]
pub enum OverlapPolicy {
    /// The run is skipped and recorded as skipped.
    #[default]
    Skip,
    /// The run starts when the previous backup ends, unless that is too late. If several runs are
    /// due, only the latest one starts.
    Queue,
}

impl OverlapPolicy {
    pub fn as_str(self) -> &'static str {
        match self {
            OverlapPolicy::Skip => "skip",
            OverlapPolicy::Queue => "queue",
        }
    }
}

/// The stored backup schedule of a cluster or group.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Schedule {
    pub id: ScheduleId,
    pub project: ProjectId,
    /// The cluster or group that the schedule backs up.
    #[serde(flatten)]
    pub owner: ScheduleOwner,
    /// The name by which users refer to this backup schedule.
    pub name: Name,
    /// `false` while the schedule is paused.
    pub enabled: bool,
    /// The days and times of day at which backups start.
    pub timing: Timing,
    /// The rules for how long the schedule's backups are kept.
    pub retention: Retention,
    /// The storages that each backup is written to. Never empty.
    pub storages: Vec<StorageId>,
    /// The days to keep the copies in some storages, if shorter than the backups' retention. At
    /// least one storage keeps its copies as long as the backups.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub copy_retention: BTreeMap<StorageId, i64>,
    /// Whether a run is skipped or queued if the previous backup is still running.
    #[serde(default)]
    pub overlap: OverlapPolicy,
    /// Whether each backup stops all nodes for a short time.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub stop_nodes: bool,
    /// Every backup that was due up to this time was started, or recorded as missed or skipped.
    pub done_until: Time,
    /// When the scheduler next evaluates the schedule. `None` while it is paused.
    pub next_at: Option<Time>,
    /// Why a run that is due has not begun yet.
    #[serde(default)]
    pub waiting: Option<String>,
    /// What `waiting` advises. It may also have the actions of an earlier wait.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub waiting_actions: Vec<Action>,
    pub created_at: Time,
}

/// Status of a schedule's run: `started`, `missed` (it could not start in time) or `skipped` (the
/// previous backup was still running).
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize, utoipa::ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum RunStatus {
    /// The backup was started. Its own status says whether it succeeded.
    Started,
    /// The run could not start in time.
    Missed,
    /// The run was skipped on purpose.
    Skipped,
}

/// One due run of a schedule, and its outcome.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct ScheduleRun {
    /// The ID of the backup schedule that was due.
    pub schedule: ScheduleId,
    /// The scheduled time, in UTC. Together with the schedule's ID it identifies the run.
    #[serde(rename = "nominal")]
    pub scheduled_at: Time,
    /// Whether the scheduled backup was started, missed or skipped.
    pub status: RunStatus,
    /// Why the run was missed or skipped. `None` if it was started.
    pub reason: Option<String>,
    /// The backup that the run started, if any.
    pub backup: Option<BackupId>,
    /// The group backup that the run started, if the schedule belongs to a group.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub group_backup: Option<GroupBackupId>,
    /// When the run's status was recorded.
    pub recorded_at: Time,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_owner_lies_flat_in_the_document() {
        let mut doc = serde_json::json!({
            "id": ScheduleId::new(), "project": ProjectId::new(), "name": "nightly", "enabled": true, "retention": {},
            "timing": {"days": ["mon"], "hours": [3], "time_zone": "UTC"}, "storages": [StorageId::new()], "done_until": "2026-01-01T00:00:00Z",
            "next_at": null, "created_at": "2026-01-01T00:00:00Z", "waiting": null, "cluster": ClusterId::new(), "cluster_name": "shop",
        });
        let of_cluster: Schedule = serde_json::from_value(doc.clone()).unwrap();
        assert_eq!(of_cluster.owner.to_string(), "cluster shop");
        let shorter = Schedule {
            copy_retention: [(of_cluster.storages[0].clone(), 7)].into(),
            ..of_cluster.clone()
        };
        assert_eq!(
            serde_json::from_value::<Schedule>(serde_json::to_value(&shorter).unwrap()).unwrap(),
            shorter
        );
        assert_eq!(serde_json::to_value(&of_cluster).unwrap()["cluster"], doc["cluster"]);
        let fields = doc.as_object_mut().unwrap();
        fields.retain(|name, _| !name.starts_with("cluster"));
        fields.extend([
            ("group".into(), serde_json::json!(GroupId::new())),
            ("group_name".into(), serde_json::json!("store")),
        ]);
        let of_group: Schedule = serde_json::from_value(doc.clone()).unwrap();
        assert!(of_group.owner.to_string() == "group store");
        assert!(of_group.owner.cluster().is_none());
        assert_eq!(serde_json::to_value(&of_group).unwrap()["group"], doc["group"]);
    }
}
