//! The services that requests, operations and tasks share, and what they keep in memory.

pub mod agents;
pub mod busy;
pub mod census;
pub mod cli_logins;
mod cluster_locks;
pub mod dirty;
pub mod disks;
mod dry_run_guard;
pub mod latest;
pub mod leaders;
pub mod leadership;
pub mod machine;
pub mod measures;
pub mod probes;
pub(crate) mod shutdowns;
pub mod task_results;
pub mod terminals;
pub mod write_queue;

use crate::plan::{
    clusters::certificates::NodeCertificate,
    monitoring::{certificate, public_certificate::PublicCertificate},
};
use dry_run_guard::Guarded;
use latest::Latest;
use mainstay_drivers::{
    notifier::Notifiers,
    provider::{FirewallRule, Providers},
    ssh::Ssh,
};
use mainstay_model::{
    ClusterId, Error, ErrorCode, HostId, NodeId, OperationId, ProjectId, ProviderId, Result, Secret, SessionId, Time, TokenId, UserId,
    build::EngineBuild,
    db_user::ReplicationSlot,
    node::Observed,
    provider::MachinePlan,
    role::Role,
    user::{Session, User},
};
use mainstay_operations::{Clock, Cx, Runner, RunnerOptions};
use mainstay_rpc::{
    Agent, Verb,
    verbs::{Description, Polled, RouteState},
};
use mainstay_store::Store;
use parking_lot::Mutex;
use std::{
    collections::HashMap,
    net::{IpAddr, SocketAddr},
    sync::Arc,
    time::Duration,
};
use tokio::sync::Notify;

/// Limits and intervals that a user may change. The names say the unit.
#[derive(Debug, Clone)]
pub struct Options {
    /// How long new connections wait at the endpoint while no primary is writable.
    pub hold_ms: u64,
    /// How far a node may be behind and still be promoted, in bytes.
    pub promote_max_lag_bytes: u64,
    /// How long a planned promotion waits until the replica has received everything.
    pub catch_up_ms: u64,
    /// How long nodes may take to run again after they were started. Other waits for nodes are parts or multiples of it.
    pub settle: Duration,
    /// How long the data that a restore replaced is kept.
    pub previous_days: i64,
    pub final_backup_days: i64,
    /// How far a replica may fall behind while a backup reads from it. Beyond it, the backup pauses.
    pub backup_lag_bytes: u64,
    pub backup_lag_seconds: f64,
    /// The longest pause. After it, the backup reads from the primary.
    pub backup_pause_seconds: u64,
    /// How far apart the members of a group may start their backups.
    pub group_gather_ms: u64,
    /// How late a scheduled backup may start. After a longer downtime it is skipped.
    pub schedule_catch_up_seconds: i64,
    /// Scheduled backups of the same hour start spread over this time.
    pub schedule_jitter_seconds: i64,
    /// How often each cluster's latest good backup gets a restore test; 0 is never.
    pub drill_interval_days: i64,
    /// How old a backup must be for an automatic restore test.
    pub drill_quiet_seconds: i64,
    /// How often the data in the storages is read again; 0 is never.
    pub reread_interval_days: i64,
    /// How long after a failed copy the first retry starts.
    pub copy_again_seconds: i64,
    /// The lease of primaries if it is not the default. Only the first start of etcd reads it; users have `coordination set`.
    pub lease_ms: Option<u64>,
    /// How long a machine may take to appear at its provider or to disappear there, and a host to answer. A boot may take twice as long.
    pub machine_timeout: Duration,
    /// How much WAL may wait on its host while the storage does not respond. Beyond it, the oldest is deleted.
    pub log_spool_bytes: u64,
    /// Where endpoints listen instead of the loopback block, for clients on other machines.
    pub endpoint_address: Option<IpAddr>,
    pub shared_address: mainstay_model::fleet::SharedAddress,
    /// A directory below the agent's data directory, for copies of Mainstay's own database on their way to a storage.
    /// Without it, Mainstay does not back itself up.
    pub control_plane_copies: Option<std::path::PathBuf>,
    /// Mainstay backs itself up after this many seconds without a change.
    pub control_plane_quiet_seconds: f64,
    /// The addresses of the control plane itself: notifications are not sent there.
    pub own_addresses: Vec<SocketAddr>,
    /// For links in notifications.
    pub dashboard_url: Option<String>,
    /// The certificate of the control plane's HTTPS server, if there is one.
    pub certificate: Option<certificate::Certificate>,
    /// The certificate of the installation's CA in PEM format. Clients use it to verify the clusters' endpoints.
    pub ca_certificate: Option<String>,
    /// The directory of the storage `local`.
    pub default_storage: std::path::PathBuf,
    /// The operator's plans for new clusters. Without it, there are only the defaults.
    pub plans_file: Option<std::path::PathBuf>,
    /// Project owners may add storages on this host only below these directories. Empty: only below that of `local`.
    pub storage_roots: Vec<std::path::PathBuf>,
    /// What standbys are given. Without it, there can be none.
    pub for_standbys: Option<Secret>,
    /// The members of the user's own etcd, and the login there. Without it, Mainstay runs etcd on three hosts.
    pub external_etcd: Option<(Vec<String>, mainstay_model::leader::EtcdLogin)>,
}

impl Default for Options {
    fn default() -> Self {
        Options {
            hold_ms: 8_000,
            promote_max_lag_bytes: 64 * 1024 * 1024,
            catch_up_ms: 30_000,
            settle: Duration::from_secs(60),
            previous_days: 3,
            dashboard_url: None,
            final_backup_days: 15,
            backup_lag_bytes: 256 << 20,
            backup_lag_seconds: 60.0,
            backup_pause_seconds: 600,
            group_gather_ms: 60_000,
            schedule_catch_up_seconds: 6 * 3600,
            schedule_jitter_seconds: 30,
            drill_interval_days: 7,
            drill_quiet_seconds: 3600,
            reread_interval_days: 7,
            copy_again_seconds: 600,
            lease_ms: None,
            machine_timeout: Duration::from_secs(300),
            log_spool_bytes: 4 << 30,
            endpoint_address: None,
            shared_address: Default::default(),
            own_addresses: vec![],
            certificate: None,
            ca_certificate: None,
            control_plane_copies: None,
            control_plane_quiet_seconds: 30.0,
            default_storage: "/var/lib/mainstay/storages/local".into(),
            plans_file: None,
            storage_roots: vec![],
            external_etcd: None,
            for_standbys: None,
        }
    }
}

pub struct Parts {
    pub store: Store,
    pub agent: Agent,
    pub clock: Arc<dyn Clock>,
    pub options: Options,
    pub runner_options: RunnerOptions,
    pub notifiers: Arc<dyn Notifiers>,
    pub providers: Arc<dyn Providers>,
    pub ssh: Arc<dyn Ssh>,
}

pub struct App {
    pub store: Store,
    pub runner: Runner<App>,
    pub agent: agents::Agents,
    pub clock: Arc<dyn Clock>,
    pub options: Options,
    pub notifiers: Arc<dyn Notifiers>,
    pub providers: Arc<dyn Providers>,
    pub ssh: Arc<dyn Ssh>,
    pub signals: Signals,
    /// What the firewall in each region of a provider was last given. Locked while one is changed, so that older rules never come last.
    pub(crate) firewalls: tokio::sync::Mutex<HashMap<Region, Firewall>>,
    /// With the time of the question.
    pub(crate) machine_plans: Latest<Region, (Time, Vec<MachinePlan>)>,
    /// Clusters whose backups changed. Retention checks them next.
    pub dirty: dirty::DirtySet,
    /// Receives the cluster whenever a probe shows a change.
    pub looks: tokio::sync::broadcast::Sender<(ClusterId, ProjectId)>,
    pub storing_logs: busy::Busy,
    /// Held while a cluster's WAL archive is pointed at its primary.
    pub(crate) archive_locks: cluster_locks::ClusterLocks,
    /// Addresses that were found for endpoints. They are recorded, and listened on, only some steps later.
    pub(crate) claims: tokio::sync::Mutex<HashMap<mainstay_model::cluster::SocketAddress, ClusterId>>,
    /// Held while the agent is given the found builds, so that an older list never comes last.
    pub(crate) sharing_builds: tokio::sync::Mutex<()>,
    /// What the first host knew after that. Its description lacks the builds that are no engine, such as Java.
    pub(crate) known_builds: Mutex<Vec<EngineBuild>>,
    pub leaders: leaders::Leaders,
    pub leadership: Arc<leadership::Leadership>,
    pub(crate) shutdowns: shutdowns::Shutdowns,
    /// With the number of the last change that it has.
    pub(crate) census: tokio::sync::Mutex<Option<(i64, Arc<census::Census>)>>,
    /// A number that grows when the census finds a change of a cluster, its backups or its restore tests. What was read after
    /// getting the number is valid for as long as the number stays.
    pub(crate) last_changes: Latest<ClusterId, i64>,
    /// The change of each cluster up to which the storages have the results of its restore tests.
    pub(crate) test_results_stored: Latest<ClusterId, i64>,
    /// What each host last said of its routes. It is used only after the host has confirmed its digest.
    pub(crate) routes: Latest<Option<HostId>, Arc<Polled<RouteState>>>,
    /// What was wrong with the poolers of a cluster at the last check, if anything.
    pub(crate) pooler_problems: Latest<ClusterId, Option<String>>,
    /// Why a node of a cluster is not held to its plan. A cluster has no entry while that is unknown.
    pub(crate) limit_problems: Latest<ClusterId, Option<String>>,
    /// The certificate that each node has confirmed since Mainstay started, or why it did not take one.
    pub(crate) node_certificates: Latest<NodeId, Result<NodeCertificate, String>>,
    /// The replication slots of each cluster whose primary answered at the last check.
    pub slots: Latest<ClusterId, Vec<ReplicationSlot>>,
    /// When stuck operations were last continued without a user. Two tasks do that.
    pub(crate) resumed_at: Latest<OperationId, Time>,
    /// Set only with `--acme`.
    pub(crate) public_certificate: Mutex<Option<PublicCertificate>>,
    /// Why the identity provider with this issuer could not be reached at the last attempt.
    pub(crate) sso_failures: Latest<String, String>,
    pub disks: disks::Disks,
    pub machines: machine::Machines,
    pub measures: measures::Measures,
    pub write_queue: write_queue::WriteQueue,
    pub terminals: terminals::Terminals,
    pub cli_logins: cli_logins::CliLogins,
    pub tasks: task_results::TaskResults,
    pub probes: probes::Probes,
    description: Mutex<Option<Description>>,
}

/// Each wakes what would otherwise wait for its next period.
#[derive(Default)]
pub struct Signals {
    pub schedules_changed: Notify,
    /// It wakes the task that backs up the control plane.
    pub control_plane_changed: Notify,
    pub drill_ended: Notify,
    /// It wakes the task for alerts after an operation has ended.
    pub something_ended: Notify,
    /// The first host got its first address, so its port can be opened.
    pub host_address_set: Notify,
}

type Region = (ProviderId, String);

pub(crate) struct Firewall {
    pub rules: Vec<FirewallRule>,
    pub at: Time,
    /// Its ID at the provider.
    pub result: Result<String>,
}

/// The caller of a request, identified by a token or a session. The API has already checked the role.
#[derive(Debug, Clone)]
pub struct Actor {
    /// For example `token:admin`: for the audit log and the operation's `requested_by`.
    pub name: String,
    pub token: Option<TokenId>,
    pub administrator: bool,
    /// The project that a token is limited to; `None` is all projects.
    pub project: Option<mainstay_model::ProjectId>,
    /// The role in the requested project.
    pub role: Role,
    pub from: Option<IpAddr>,
    /// Set for a user with a session, not for a token.
    pub person: Option<Box<Person>>,
    /// Set for a token that is limited to copies of one cluster.
    pub copies: Option<Box<mainstay_model::copy::CopyScope>>,
}

impl Actor {
    /// For what Mainstay does by itself.
    pub fn mainstay() -> Self {
        Actor {
            name: "mainstay".into(),
            token: None,
            administrator: true,
            project: None,
            role: Role::Owner,
            from: None,
            person: None,
            copies: None,
        }
    }

    /// `None` if the caller cannot see the project.
    pub fn role_in(&self, project: &mainstay_model::ProjectId) -> Option<Role> {
        match &self.person {
            _ if self.administrator => Some(Role::Owner),
            Some(person) => person.role_in(project),
            None => self.project.as_ref().is_none_or(|own| own == project).then_some(self.role),
        }
    }

    pub fn sees(&self, project: &mainstay_model::ProjectId) -> bool {
        self.role_in(project).is_some()
    }
}

impl App {
    pub(crate) fn new(parts: Parts, runner: Runner<App>) -> Self {
        let leadership = Arc::<leadership::Leadership>::default();
        App {
            agent: agents::Agents::new(parts.agent, parts.store.clone(), parts.clock.clone(), leadership.clone()),
            leadership,
            store: parts.store,
            runner,
            clock: parts.clock,
            options: parts.options,
            notifiers: parts.notifiers,
            providers: Arc::new(Guarded(parts.providers)),
            ssh: Arc::new(Guarded(parts.ssh)),
            signals: Signals::default(),
            firewalls: Default::default(),
            machine_plans: Latest::new(),
            dirty: Default::default(),
            looks: tokio::sync::broadcast::channel(1024).0,
            storing_logs: Default::default(),
            archive_locks: Default::default(),
            claims: Default::default(),
            sharing_builds: Default::default(),
            known_builds: Default::default(),
            leaders: Default::default(),
            shutdowns: Default::default(),
            census: Default::default(),
            last_changes: Latest::new(),
            test_results_stored: Latest::new(),
            routes: Latest::new(),
            pooler_problems: Latest::new(),
            limit_problems: Latest::new(),
            node_certificates: Latest::new(),
            slots: Latest::new(),
            resumed_at: Latest::new(),
            public_certificate: Default::default(),
            sso_failures: Latest::new(),
            disks: Default::default(),
            machines: Default::default(),
            measures: Default::default(),
            write_queue: Default::default(),
            terminals: Default::default(),
            cli_logins: Default::default(),
            tasks: Default::default(),
            probes: Default::default(),
            description: Default::default(),
        }
    }

    pub fn now(&self) -> Time {
        self.clock.now()
    }

    /// What the first host offers. Asked once and kept until [`App::forget_description`].
    pub async fn description(&self) -> Result<Description> {
        if let Some(d) = self.description.lock().clone() {
            return Ok(d);
        }
        let fresh = self.agent.look(&mainstay_rpc::verbs::Describe {}).await?;
        *self.description.lock() = Some(fresh.clone());
        Ok(fresh)
    }

    pub(crate) async fn engine_can(&self, engine: &str, capability: &str) -> Result<bool> {
        let can = |d: &Description| d.engines.iter().any(|e| e.name == engine && e.capabilities.iter().any(|c| c == capability));
        let known = self.description.lock().as_ref().map(can);
        match known {
            Some(known) => Ok(known),
            None => Ok(can(&self.description().await?)),
        }
    }

    /// Call this after an engine was installed: the next [`App::description`] asks the agent again.
    pub fn forget_description(&self) {
        *self.description.lock() = None;
    }

    /// The result of the latest probe of a node.
    pub fn observed(&self, node: &NodeId) -> Observed {
        self.with_observed(node, Observed::clone)
    }

    /// Reads that result without a copy. All results are locked meanwhile.
    pub(crate) fn with_observed<T>(&self, node: &NodeId, read: impl Fn(&Observed) -> T) -> T {
        self.probes.with_latest(node, &read).unwrap_or_else(|| read(&Observed::unknown(self.now(), "not checked yet")))
    }
}

/// Performs a verb for a step of an operation, and reports its progress.
pub(crate) async fn act<V: Verb>(cx: &Cx<App>, verb: V) -> Result<V::Reply> {
    cx.world.agent.perform(cx.operation.as_str(), cx.generation, &verb, |p| report(cx, &p)).await
}

/// The same on this host.
pub(crate) async fn act_on<V: Verb>(cx: &Cx<App>, host: Option<&HostId>, verb: V) -> Result<V::Reply> {
    cx.world.agent.on(host).perform(cx.operation.as_str(), cx.generation, &verb, |p| report(cx, &p)).await
}

pub(crate) fn report(cx: &Cx<App>, p: &mainstay_drivers::progress::Snapshot) {
    cx.progress((p.total > 0).then(|| (p.done as f64 / p.total as f64).min(1.0)), &p.sentence);
}

/// A password of 28 characters that are easy to tell apart.
pub fn new_password() -> Secret {
    Secret::generate(28, rand::random::<u8>)
}

/// An error unless the user typed this name to confirm.
pub(crate) fn confirmed(typed: Option<&str>, name: &str) -> Result<()> {
    if typed == Some(name) || mainstay_store::dry_run::is_active() {
        return Ok(());
    }
    Err(Error::invalid("confirm", format!("type the name \"{name}\" to confirm")).with_code(ErrorCode::ConfirmationMismatch))
}

/// The user behind a request.
#[derive(Debug, Clone)]
pub struct Person {
    pub user: User,
    pub session: Session,
    /// The current role in each project.
    pub memberships: Vec<(ProjectId, Role)>,
}

impl Person {
    pub fn role_in(&self, project: &ProjectId) -> Option<Role> {
        self.memberships.iter().find(|(p, _)| p == project).map(|(_, role)| *role)
    }
    pub fn session_id(&self) -> &SessionId {
        &self.session.id
    }
    pub fn user_id(&self) -> &UserId {
        &self.user.id
    }
}
