//! An alert is a problem that exists now. It is raised once, however often its condition is
//! reported, and cleared when the condition ends.

use crate::{
    Action, AlertId, ClusterId, Message, ProjectId, Time, cluster::Cluster, node::Node,
    notification::NotificationKind,
};
use serde::{Deserialize, Serialize};

/// Type of an alert. `drill_failed` and `drill_overdue`: a restore test failed or is overdue.
/// `run_missed`: a schedule missed a run. `storage_unwell`: a backup storage is unhealthy.
/// `copy_unreadable`: backup data is damaged. `log_behind`: the WAL archive is behind.
/// `notifier_unwell`: notifications are not delivered. `control_plane_late`: the backup of
/// Mainstay's own data is overdue. `settings_refused`: a cluster did not start with its engine
/// parameters. `clock_behind`: a backup is dated in the future.
#[derive(
    Debug,
    Clone,
    Copy,
    PartialEq,
    Eq,
    PartialOrd,
    Ord,
    Hash,
    Serialize,
    Deserialize,
    utoipa::ToSchema,
)]
#[serde(rename_all = "snake_case")]
pub enum AlertKind {
    /// No good backup for twice the backup interval, or the backups cannot be checked.
    BackupOverdue,
    /// The latest backup of a cluster failed.
    BackupFailed,
    /// A copy of the latest backup is missing in a backup storage.
    BackupPartial,
    /// The latest restore test of a cluster failed.
    DrillFailed,
    /// No restore test passed recently, or ever.
    DrillOverdue,
    /// The latest run of a schedule was missed.
    RunMissed,
    /// The health check of a backup storage failed.
    StorageUnwell,
    /// Stored backup data is damaged or cannot be read.
    CopyUnreadable,
    /// The WAL archive of a cluster is behind, or no backup starts a recovery window.
    LogBehind,
    /// A part of a cluster's WAL archive cannot be replayed, so its recovery window has a gap.
    ReplayFailed,
    /// A cluster's data is damaged on the disk of its node.
    DataDamaged,
    /// Notifications of a notification channel are not delivered.
    NotifierUnwell,
    /// The backup of Mainstay's own data is overdue.
    ControlPlaneLate,
    /// No administrator has saved the key that opens the backups of Mainstay's own data.
    ControlPlaneKeyUnsaved,
    /// A cluster did not start with its new settings and runs with the previous ones.
    SettingsRefused,
    /// A primary crashed and did not restart: a replica took over, or a user must decide.
    PrimaryLost,
    /// A node that should run is down or does not start.
    NodeDown,
    /// An operation is stuck and needs a decision.
    OperationStuck,
    /// Disk usage is above the first threshold, or steady growth fills the disk within 3 days.
    DiskFilling,
    /// Disk usage is above the second threshold.
    DiskCritical,
    /// A disk is full.
    DiskFull,
    /// A disk was almost full, so Mainstay deleted logs or replaced data that were still of use, or
    /// cancelled a query.
    SpaceReclaimed,
    /// CPU usage is high for a long time.
    CpuHigh,
    /// Memory usage is high for a long time.
    MemoryHigh,
    /// The kernel has killed processes of a node for lack of memory more than once within a day.
    OutOfMemory,
    /// The CPU and memory limits of a node could not be set.
    LimitsMissing,
    /// The firewall rules for the ports of a node could not be set.
    FirewallRulesMissing,
    /// A replica is behind its primary for a long time.
    ReplicationLag,
    /// Mainstay's TLS certificate expires soon or has expired.
    CertificateExpiring,
    /// The public certificate of `mainstay up --acme` could not be ordered or renewed.
    CertificateOrderFailed,
    /// The latest backup is dated in the future, so that no new backup can be made.
    ClockBehind,
    /// The agent of a host does not answer.
    HostUnreachable,
    /// A member of the etcd that failover between hosts needs does not answer.
    EtcdUnwell,
    /// A cluster accepts no writes, because replicas or hosts that it needs do not answer, or
    /// because it has reached a limit.
    WritesBlocked,
    /// A node has used most of its connections, its memory, its transaction IDs or the values of a
    /// sequence.
    LimitNear,
    /// A node refuses new connections, or inserts that need a sequence.
    LimitReached,
    /// A prepared transaction was neither committed nor rolled back for a long time.
    PreparedTransaction,
    /// A session has had a transaction open for a long time.
    LongTransaction,
    /// A session has waited for a lock for a long time.
    LongLockWait,
    /// A node sorts text by other rules than its indexes were built with, because ICU or the C
    /// library has changed.
    CollationChanged,
    /// A background task of Mainstay crashed and was started again.
    TaskCrashed,
    /// A primary acknowledges writes without a replica, although its replication is `sync` or
    /// `strict`.
    SingleCopy,
    /// A node serves clients, but answers Mainstay's status checks too late.
    NodeSlow,
    /// There are several hosts, and the backups of some clusters would be lost or would stop with
    /// the first one.
    BackupsOnFirstHost,
    /// Nodes run that belong to no cluster in Mainstay's own database.
    UnknownNodes,
    /// A replication slot holds back much WAL, or is lost.
    SlotBehind,
    /// A failover, promotion, restore or upgrade did not keep a replication slot.
    SlotLost,
    /// A restart or resize could not start in its maintenance window.
    MaintenanceRefused,
    /// An update or restart that waits did not start in the cluster's maintenance window.
    MaintenanceSkipped,
    /// An update or restart failed in the cluster's maintenance window.
    MaintenanceFailed,
    /// One host has most primaries of a sharded cluster, so that no replica takes over if it is
    /// lost.
    PrimariesOnOneHost,
    /// After a move of slots was interrupted, keys had two different values or may be missing.
    KeysInDoubt,
    /// A provider has machines, disks or addresses with the label of this installation, of which
    /// Mainstay has no record.
    UnknownMachines,
    /// The machines of a provider could not be listed.
    ProviderUnreachable,
    /// The firewall at a provider could not be updated.
    FirewallOutdated,
    /// A rented machine has no nodes.
    MachineUnused,
    /// The restore point that would survive the loss of this machine is missing or too old.
    OffsiteBehind,
    /// The latest rehearsal of a disaster recovery failed.
    RehearsalFailed,
    /// The object lock of a backup could not be set or extended.
    ObjectLockFailed,
    /// Another control plane has replaced this one, which therefore changes nothing.
    ControlPlaneReplaced,
    /// Another machine runs with the identity of a host.
    HostCloned,
    /// A node was rebuilt, and its old data may have writes that exist nowhere else. That data is
    /// kept for some days.
    DataKeptAside,
    /// Some queues, partitions, indices or tables have fewer copies than the cluster promises,
    /// although all nodes run.
    TooFewCopies,
    /// The server refuses the login that Mainstay shows for the cluster.
    LoginRefused,
    /// The server accepts a login whose password is publicly known.
    KnownPassword,
    /// A primary's data comes from a rewind, and no verified node is left to compare it with.
    DataUnverified,
    /// The control plane is meant to be highly available, but would not survive the loss of a host.
    ControlPlaneAtRisk,
    /// A background task of Mainstay keeps failing, or makes no progress.
    TaskStalled,
}

impl AlertKind {
    /// The kinds that say why a cluster does not serve, the worst first. All others are warnings.
    pub const CRITICAL: [AlertKind; 7] = [
        AlertKind::PrimaryLost,
        AlertKind::DiskFull,
        AlertKind::DataDamaged,
        AlertKind::WritesBlocked,
        AlertKind::LimitReached,
        AlertKind::HostUnreachable,
        AlertKind::NodeDown,
    ];

    /// The kind's name in the API, such as `backup_overdue`.
    pub fn as_str(self) -> &'static str {
        match self {
            AlertKind::BackupOverdue => "backup_overdue",
            AlertKind::BackupFailed => "backup_failed",
            AlertKind::BackupPartial => "backup_partial",
            AlertKind::DrillFailed => "drill_failed",
            AlertKind::DrillOverdue => "drill_overdue",
            AlertKind::RunMissed => "run_missed",
            AlertKind::StorageUnwell => "storage_unwell",
            AlertKind::CopyUnreadable => "copy_unreadable",
            AlertKind::LogBehind => "log_behind",
            AlertKind::ReplayFailed => "replay_failed",
            AlertKind::DataDamaged => "data_damaged",
            AlertKind::NotifierUnwell => "notifier_unwell",
            AlertKind::ControlPlaneLate => "control_plane_late",
            AlertKind::ControlPlaneKeyUnsaved => "control_plane_key_unsaved",
            AlertKind::SettingsRefused => "settings_refused",
            AlertKind::PrimaryLost => "primary_lost",
            AlertKind::NodeDown => "node_down",
            AlertKind::OperationStuck => "operation_stuck",
            AlertKind::DiskFilling => "disk_filling",
            AlertKind::DiskCritical => "disk_critical",
            AlertKind::DiskFull => "disk_full",
            AlertKind::SpaceReclaimed => "space_reclaimed",
            AlertKind::CpuHigh => "cpu_high",
            AlertKind::MemoryHigh => "memory_high",
            AlertKind::OutOfMemory => "out_of_memory",
            AlertKind::LimitsMissing => "limits_missing",
            AlertKind::FirewallRulesMissing => "firewall_rules_missing",
            AlertKind::ReplicationLag => "replication_lag",
            AlertKind::CertificateExpiring => "certificate_expiring",
            AlertKind::CertificateOrderFailed => "certificate_order_failed",
            AlertKind::ClockBehind => "clock_behind",
            AlertKind::HostUnreachable => "host_unreachable",
            AlertKind::EtcdUnwell => "etcd_unwell",
            AlertKind::WritesBlocked => "writes_blocked",
            AlertKind::LimitNear => "limit_near",
            AlertKind::LimitReached => "limit_reached",
            AlertKind::PreparedTransaction => "prepared_transaction",
            AlertKind::LongTransaction => "long_transaction",
            AlertKind::LongLockWait => "long_lock_wait",
            AlertKind::CollationChanged => "collation_changed",
            AlertKind::TaskCrashed => "task_crashed",
            AlertKind::TaskStalled => "task_stalled",
            AlertKind::SingleCopy => "single_copy",
            AlertKind::NodeSlow => "node_slow",
            AlertKind::BackupsOnFirstHost => "backups_on_first_host",
            AlertKind::UnknownNodes => "unknown_nodes",
            AlertKind::SlotBehind => "slot_behind",
            AlertKind::SlotLost => "slot_lost",
            AlertKind::MaintenanceRefused => "maintenance_refused",
            AlertKind::MaintenanceSkipped => "maintenance_skipped",
            AlertKind::MaintenanceFailed => "maintenance_failed",
            AlertKind::PrimariesOnOneHost => "primaries_on_one_host",
            AlertKind::KeysInDoubt => "keys_in_doubt",
            AlertKind::UnknownMachines => "unknown_machines",
            AlertKind::ProviderUnreachable => "provider_unreachable",
            AlertKind::FirewallOutdated => "firewall_outdated",
            AlertKind::MachineUnused => "machine_unused",
            AlertKind::OffsiteBehind => "offsite_behind",
            AlertKind::RehearsalFailed => "rehearsal_failed",
            AlertKind::ObjectLockFailed => "object_lock_failed",
            AlertKind::ControlPlaneReplaced => "control_plane_replaced",
            AlertKind::HostCloned => "host_cloned",
            AlertKind::DataKeptAside => "data_kept_aside",
            AlertKind::ControlPlaneAtRisk => "control_plane_at_risk",
            AlertKind::TooFewCopies => "too_few_copies",
            AlertKind::LoginRefused => "login_refused",
            AlertKind::KnownPassword => "known_password",
            AlertKind::DataUnverified => "data_unverified",
        }
    }

    /// The kind of notification that is sent when the alert is raised. Some alerts have their own,
    /// which a channel can choose.
    pub fn notification_kind(self) -> NotificationKind {
        match self {
            AlertKind::BackupOverdue | AlertKind::ControlPlaneLate => {
                NotificationKind::BackupOverdue
            }
            AlertKind::StorageUnwell => NotificationKind::StorageUnwell,
            AlertKind::PrimaryLost => NotificationKind::Failover,
            _ => NotificationKind::AlertRaised,
        }
    }
}

/// The problem that an alert reports. `kind` and `object` together identify it.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct AlertCondition {
    /// The ID of the project in which the alert is listed.
    pub project: ProjectId,
    /// The type of the problem, such as an overdue backup or a full disk.
    pub kind: AlertKind,
    /// The type of the affected object: `cluster`, `node`, `operation`, `disk`, `machine`, `host`,
    /// `certificate`, `storage`, `schedule`, `group`, `notifier`, `task`, `provider` or
    /// `control_plane`.
    pub object_kind: String,
    /// Identifies the affected object: usually its ID, or a key such as `https` for a certificate.
    pub object: String,
    /// The display name of the affected object.
    pub object_name: String,
    /// The cluster that the affected object is or belongs to. `None` if there is no single one.
    pub cluster: Option<ClusterId>,
    /// The name of `cluster`.
    pub cluster_name: Option<String>,
    /// The IDs of the affected clusters, if the object is one that they share, such as a disk.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub clusters: Vec<ClusterId>,
    /// The message: the problem and when it began. It has no numbers that change over time.
    pub sentence: String,
    /// What `sentence` advises.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub actions: Vec<Action>,
}

/// The stored alert: a problem, and when it was raised, acknowledged and cleared.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Alert {
    pub id: AlertId,
    /// The problem, and the object that has it.
    #[serde(flatten)]
    pub condition: AlertCondition,
    /// When Mainstay noticed the problem and raised the alert.
    pub raised_at: Time,
    /// When a user acknowledged the alert. `None` if nobody has.
    pub acknowledged_at: Option<Time>,
    /// The user or token that acknowledged the alert.
    pub acknowledged_by: Option<String>,
    /// When the problem ended. `None` while the alert is active.
    pub cleared_at: Option<Time>,
    /// `None` if the alert's notification was sent.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub hold: Option<Hold>,
}

/// Why the notification of an alert is not sent yet.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Hold {
    /// It is not known yet whether the loss of a host has caused the alert.
    Undecided,
    /// This alert about a lost host has reported the cause.
    CausedBy(AlertId),
}

impl AlertCondition {
    /// A condition whose affected object is the cluster.
    pub fn for_cluster(
        cluster: &Cluster,
        kind: AlertKind,
        sentence: impl Into<Message>,
    ) -> AlertCondition {
        let Message { text: sentence, actions, .. } = sentence.into();
        AlertCondition {
            project: cluster.project.clone(),
            kind,
            object_kind: "cluster".into(),
            object: cluster.id.to_string(),
            object_name: cluster.name.to_string(),
            cluster: Some(cluster.id.clone()),
            cluster_name: Some(cluster.name.to_string()),
            clusters: vec![],
            sentence,
            actions,
        }
    }

    /// A condition whose affected object is this node of the cluster.
    pub fn for_node(
        cluster: &Cluster,
        node: &Node,
        kind: AlertKind,
        sentence: impl Into<Message>,
    ) -> AlertCondition {
        let of_cluster = AlertCondition::for_cluster(cluster, kind, sentence);
        AlertCondition {
            object_kind: "node".into(),
            object: node.id.to_string(),
            object_name: node.name.clone(),
            ..of_cluster
        }
    }

    /// A condition about an object that belongs to no single cluster.
    pub fn for_object(
        project: &ProjectId,
        kind: AlertKind,
        (object_kind, object, name): (&str, &str, &str),
        sentence: impl Into<Message>,
    ) -> AlertCondition {
        let Message { text: sentence, actions, .. } = sentence.into();
        let object_kind = object_kind.into();
        let object = object.into();
        let object_name = name.into();
        AlertCondition {
            project: project.clone(),
            kind,
            object_kind,
            object,
            object_name,
            cluster: None,
            cluster_name: None,
            clusters: vec![],
            sentence,
            actions,
        }
    }

    /// The sentence with its actions.
    pub fn message(&self) -> Message {
        Message::new(&self.sentence, self.actions.clone())
    }

    /// Whether the condition has this kind and is about this object.
    pub fn is_about(&self, kind: AlertKind, object: &str) -> bool {
        self.kind == kind && self.object == object
    }
}
