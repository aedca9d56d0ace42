//! The inputs of the checks of `mainstay doctor`, and the result of a check.

use crate::{
    backups::offsite::Assessment,
    clusters::{lost_endpoint::LostEndpoint, updates::AwaitingUpdates},
};
use mainstay_model::{Action, Message, Time, cluster::Cluster, gateway::GatewayState, project};
use std::cmp::Ordering;

/// The facts about all objects that the caller may see.
#[derive(Debug, Default)]
pub struct DoctorFacts<'a> {
    pub clusters: Vec<ClusterFacts<'a>>,
    pub projects: Vec<ProjectFacts>,
    pub hosts: Vec<HostFacts>,
    pub installation: Option<InstallationFacts>,
}

#[derive(Debug, Clone)]
pub struct ClusterFacts<'a> {
    pub cluster: &'a Cluster,
    pub project: &'a str,
    pub now: Time,
    /// The schedules of the cluster, followed by those of its groups.
    pub schedules: Vec<ScheduleFacts>,
    /// `None` for a copy, and if the project has no off-site storage that takes backups.
    pub offsite: Option<Assessment>,
    /// The ID of its latest good backup.
    pub last_backup: Option<String>,
    /// Whether a restore test has passed, or the cluster has passed in a rehearsal.
    pub is_restore_tested: bool,
    /// Whether its engine has point-in-time recovery.
    pub engine_has_pitr: bool,
    pub host_loss: HostLoss,
    /// The error says why the address of the endpoint could not be checked.
    pub lost_endpoint: Result<Option<LostEndpoint>, String>,
    /// Whether a node with a plan has not been asked about its limits.
    pub has_unchecked_limits: bool,
    /// Why a node is not held to its plan.
    pub limit_problem: Option<String>,
    /// The certificate of each node, with the node's name. Empty for engines whose nodes have no
    /// certificates.
    pub certificates: Vec<(&'a str, NodeCertificate)>,
    /// Database users that have two passwords, each with the planned end of the old one.
    pub overlaps: Vec<(&'a str, Time)>,
    /// The setting with the URL at which users reach the engine, if the engine has one.
    pub public_url_setting: Option<&'a str>,
    pub updates: AwaitingUpdates,
    pub upgrade: UpgradeFacts,
}

/// What earlier versions of Mainstay have left in a cluster.
#[derive(Debug, Clone, Default)]
pub struct UpgradeFacts {
    /// The names of the nodes that need a restart, because an earlier version started them.
    pub outdated_nodes: Vec<String>,
    /// Whether an older cluster has the same pooled endpoint.
    pub shares_pooled_port: bool,
    /// Whether its nodes are on several hosts, and it has `async` only as an earlier default.
    pub keeps_earlier_async: bool,
    /// Whether it is a copy of a cluster that was deleted.
    pub is_source_deleted: bool,
    /// An enabled replication user of a masked copy, unless the engine allows it there.
    pub replication_user: Option<ReplicationUser>,
}

#[derive(Debug, Clone)]
pub struct ReplicationUser {
    pub name: String,
    /// False if the engine could not be asked whether a masked copy may have the user.
    pub is_refused: bool,
}

#[derive(Debug, Clone)]
pub struct ScheduleFacts {
    pub name: String,
    /// `None` for a schedule of the cluster itself.
    pub group: Option<String>,
    pub is_enabled: bool,
}

/// What happens to a cluster if one host is lost.
#[derive(Debug, Clone, PartialEq)]
pub enum HostLoss {
    Survives,
    /// The installation has no second host.
    OnlyHost,
    NodesOnOneHost,
    /// No replica could take over now, for this reason.
    NotReady(Message),
}

#[derive(Debug, Clone, Copy, PartialEq)]
pub enum NodeCertificate {
    ValidUntil(Time),
    /// The node did not take one at the last attempt.
    Refused,
    /// The node has confirmed none since Mainstay started.
    Unknown,
}

#[derive(Debug, Clone, Default)]
pub struct ProjectFacts {
    pub id: String,
    pub name: String,
    pub has_off_site_storage: bool,
    /// Whether an enabled channel gets alerts.
    pub has_notifier: bool,
    pub invalid_notifier: Option<InvalidNotifier>,
    /// `None` if the recovery kit makes a kit of the project unnecessary.
    pub kit: Option<KitFacts>,
}

/// An enabled channel whose address this version refuses.
#[derive(Debug, Clone)]
pub struct InvalidNotifier {
    pub name: String,
    pub reason: String,
    pub has_secret: bool,
}

/// The state of a kit: the file with a key and the logins of storages that a recovery needs.
#[derive(Debug, Clone, Default)]
pub struct KitFacts {
    /// When a kit with the current key was last saved.
    pub saved_at: Option<Time>,
    /// The storages that a new kit would name, each with the time when it was added or its login
    /// changed.
    pub storages: Vec<(String, Time)>,
}

impl KitFacts {
    /// Returns the storages that were added or changed after the kit was saved.
    pub fn missing_storages(&self) -> Vec<String> {
        let Some(saved_at) = self.saved_at else { return vec![] };
        let missing = self.storages.iter().filter(|(_, changed_at)| *changed_at > saved_at);
        missing.map(|(name, _)| name.clone()).collect()
    }
}

/// The facts about a host. A field is `None` if it could not be checked.
#[derive(Debug, Clone, Default)]
pub struct HostFacts {
    pub id: String,
    pub name: String,
    /// Whether the host answered the question about its clock and its service.
    pub has_answered: bool,
    pub is_clock_synchronized: Option<bool>,
    pub is_service: Option<bool>,
    pub gateway: Option<GatewayState>,
    /// The host's version of Mainstay, and how it compares with that of the first host.
    pub version: Option<(String, Ordering)>,
    pub has_ssh_login: bool,
}

#[derive(Debug, Clone, Default)]
pub struct InstallationFacts {
    /// `None` if Mainstay does not back itself up.
    pub kit: Option<KitFacts>,
    /// Whether an enabled channel of any project gets heartbeats.
    pub has_heartbeat: bool,
    /// Whether each rehearsal that still has a report has passed.
    pub rehearsals_passed: Vec<bool>,
    pub is_on_network: bool,
    /// The administrators who can sign in with a password alone.
    pub password_only: Vec<String>,
    /// Why the identity provider could not be reached at the last attempt.
    pub sso_failure: Option<String>,
    /// Whether storages may have backups of Mainstay that the keys of a project open.
    pub has_earlier_backups: bool,
    /// The name of a storage that has no backup of Mainstay for the control-plane key yet.
    pub storage_without_newer_backup: Option<String>,
    /// Whether version 0.1.0 created the installation.
    pub is_from_first_release: bool,
    /// The name of an off-site storage that lacks a build in use, and the reason.
    pub build_not_stored: Option<(String, String)>,
    /// Whether there are enough hosts for a highly available control plane, and it has no standby.
    pub lacks_high_availability: bool,
    /// When the PostgreSQL of Mainstay's own database stops getting fixes, if that is near.
    pub database_end_of_life: Option<String>,
    /// The sentences of the alerts about stalled background tasks.
    pub stalled_tasks: Vec<String>,
}

/// What a check has found on one object.
#[derive(Debug, Clone, PartialEq)]
pub struct Gap {
    pub detail: String,
    /// The command that fixes it. Words in capitals are for the user to fill in.
    pub command: Option<String>,
    /// The actions that `detail` and `command` quote.
    pub actions: Vec<Action>,
    /// The check could not be made.
    pub is_unknown: bool,
}

impl Gap {
    pub fn new(detail: impl Into<Message>) -> Gap {
        let Message { text: detail, actions, .. } = detail.into();
        Gap { detail, command: None, actions, is_unknown: false }
    }

    pub fn unknown(detail: impl Into<Message>) -> Gap {
        Gap { is_unknown: true, ..Gap::new(detail) }
    }

    /// Sets the command that fixes the problem. Nothing is run.
    pub fn run(self, command: impl Into<String>) -> Gap {
        Gap { command: Some(command.into()), ..self }
    }

    /// Sets the command to that of an action.
    pub fn advise(mut self, action: Action) -> Gap {
        self.command = Some(action.command.clone());
        if !self.actions.contains(&action) {
            self.actions.push(action);
        }
        self
    }

    /// Like [`Gap::advise`], and adds `--project` unless the project is the default one.
    pub fn advise_in(self, project: &str, action: Action) -> Gap {
        if project == project::DEFAULT_NAME {
            self.advise(action)
        } else {
            self.advise(action.with_args(format!("--project {project}")))
        }
    }

    /// Sets the command to `mainstay` with these arguments, and adds `--project` unless the project
    /// is the default one. It is for commands that have no [`Action`].
    pub fn run_in(self, project: &str, arguments: &str) -> Gap {
        if project == project::DEFAULT_NAME {
            self.run(format!("mainstay {arguments}"))
        } else {
            self.run(format!("mainstay {arguments} --project {project}"))
        }
    }
}
