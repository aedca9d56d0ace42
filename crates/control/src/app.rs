//! The dependencies that requests, operations and tasks share, and what they keep in memory.

pub mod agents;
pub mod cli_logins;
pub mod cluster_cache;
mod cluster_locks;
pub mod dirty;
pub mod disks;
mod dry_run_guard;
pub mod failover_state;
pub mod host_usage;
pub mod leadership;
pub(crate) mod migration_trials;
pub mod probes;
mod queries;
pub mod recent_metrics;
pub mod recent_objects;
pub mod shared_map;
pub(crate) mod shutdowns;
pub mod task_results;
pub mod terminals;
pub mod wal_uploads;
pub mod write_queue;

use crate::plan::{
    clusters::certificates::NodeCertificate,
    monitoring::{certificate, public_certificate::PublicCertificate},
};
use dry_run_guard::DryRunGuard;
use futures::future::BoxFuture;
use mainstay_drivers::{
    notifier::NotifierFactory,
    progress::ProgressSample,
    provider::{FirewallRule, ProviderFactory},
    ssh::SshClient,
};
use mainstay_model::{
    ClusterId, Error, ErrorCode, HostId, NodeId, OperationId, ProjectId, ProviderId, Result,
    Secret, SessionId, Time, TokenId, UserId,
    build::EngineBuild,
    db_user::ReplicationSlot,
    node::NodeObservation,
    provider::MachinePlan,
    role::Role,
    user::{User, UserSession},
};
use mainstay_operations::{Clock, OperationRunner, RunnerOptions, StepContext};
use mainstay_rpc::{
    AgentClient, ErasedVerb, PendingReply, Verb,
    verbs::{AgentDescription, Polled, RouteState},
};
use mainstay_store::Store;
use parking_lot::Mutex;
use shared_map::SharedMap;
use std::{
    collections::HashMap,
    net::{IpAddr, SocketAddr},
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};
use tokio::sync::Notify;

/// The control plane's configuration: limits, intervals, addresses and paths. The names give the
/// units.
#[derive(Debug, Clone)]
pub struct ControlOptions {
    /// How long new connections wait at the endpoint while no primary is writable.
    pub hold_ms: u64,
    /// How far a node may be behind and still be promoted, in bytes.
    pub promote_max_lag_bytes: u64,
    /// How long a planned promotion waits for the replica to receive all of the primary's writes.
    pub catch_up_ms: u64,
    /// The base timeout for started nodes to come up. Each wait for nodes uses a fraction or a
    /// multiple of it.
    pub node_start_timeout: Duration,
    /// How long the data that a restore replaced is kept, so that the restore can be undone.
    pub replaced_data_days: i64,
    /// How long the final backup of a deleted cluster is kept, and the safety backups that
    /// operations make.
    pub final_backup_days: i64,
    /// The replication lag in bytes above which a backup that reads from that replica pauses.
    pub backup_lag_bytes: u64,
    /// The replication lag in seconds above which a backup that reads from that replica pauses.
    pub backup_lag_seconds: f64,
    /// How long a backup may pause for a lagging replica. After that, it reads from the primary.
    pub backup_pause_seconds: u64,
    /// How long the clusters of a backup group, which are backed up at one point in time, wait for
    /// the last of them to start its backup.
    pub group_barrier_ms: u64,
    /// How late a scheduled backup may start. After a longer downtime it is skipped.
    pub schedule_catch_up_seconds: i64,
    /// Scheduled backups of the same hour start spread over this time.
    pub schedule_jitter_seconds: i64,
    /// The days between restore tests of each cluster's latest good backup; 0 is never.
    pub restore_test_interval_days: i64,
    /// How old a backup must be for an automatic restore test.
    pub restore_test_delay_seconds: i64,
    /// The days between scrubs, which read all data in the storages again; 0 is never.
    pub scrub_interval_days: i64,
    /// The delay before the first retry of a backup's copy that could not be written to its
    /// storage.
    pub copy_retry_seconds: i64,
    /// How long clients reach a primary after it last renewed its lease in etcd; `None` is the
    /// default. Read only when etcd is first set up; later it is changed with `coordination set`.
    pub lease_ms: Option<u64>,
    /// How long a machine may take to appear at its provider or to disappear there, and a host to
    /// answer. A boot may take twice as long.
    pub machine_timeout: Duration,
    /// Whether new clusters get a first backup, point-in-time recovery, a maintenance window and
    /// required TLS, and the first off-site storage covers all clusters. Only tests turn it off.
    pub protects_by_default: bool,
    /// How much WAL may wait on its host while the storage does not respond. Beyond it, the oldest
    /// is deleted.
    pub wal_spool_bytes: u64,
    /// The address on which endpoints listen for clients on other machines. Without it, they use
    /// loopback addresses.
    pub endpoint_address: Option<IpAddr>,
    /// The DNS name and floating IP by which clients reach the endpoints without naming one host.
    pub shared_address: mainstay_model::fleet::SharedAddress,
    /// A directory below the agent's data directory, for copies of Mainstay's own database on their
    /// way to a storage. Without it, Mainstay does not back itself up.
    pub self_backup_dir: Option<std::path::PathBuf>,
    /// After a change, Mainstay backs up its own database once that has been unchanged for this
    /// long. It waits at most 10 minutes for such a pause.
    pub self_backup_delay_seconds: f64,
    /// The addresses of the control plane itself, to which notifications must not be sent.
    pub own_addresses: Vec<SocketAddr>,
    /// The dashboard's base URL, for links in notifications.
    pub dashboard_url: Option<String>,
    /// The certificate of the control plane's HTTPS server, if there is one.
    pub certificate: Option<certificate::Certificate>,
    /// The certificate of the installation's CA in PEM format. Clients use it to verify the
    /// clusters' endpoints.
    pub ca_certificate: Option<String>,
    /// The directory of the built-in backup storage `local`, if this host has that storage.
    pub default_storage: std::path::PathBuf,
    /// The host that had that storage when Mainstay's database moved to PostgreSQL. `None` while
    /// the database is in a file.
    pub default_storage_host: Option<mainstay_model::HostId>,
    /// The directory that contains `local`, and the name of its host, while another host leads. The
    /// control plane sets it, and the agent beside it refuses the storages there.
    pub other_host_dir: Arc<parking_lot::Mutex<Option<(std::path::PathBuf, String)>>>,
    /// The file with the operator's size plans for new clusters. Without it, there are only the
    /// default plans.
    pub plans_file: Option<std::path::PathBuf>,
    /// The directories on this host below which project owners may add backup storages. If empty,
    /// only the directory of the built-in storage `local`.
    pub storage_roots: Vec<std::path::PathBuf>,
    /// The secret that a standby host needs to take over the control plane: the login to Mainstay's
    /// database, the CA and the server's flags. Without it, there can be no standby.
    pub standby_secret: Option<Secret>,
    /// The members of the user's own etcd, and the login there. Without it, Mainstay runs etcd on
    /// three hosts.
    pub external_etcd: Option<(Vec<String>, mainstay_model::leader::EtcdLogin)>,
}

impl Default for ControlOptions {
    fn default() -> Self {
        ControlOptions {
            hold_ms: 8_000,
            promote_max_lag_bytes: 64 * 1024 * 1024,
            catch_up_ms: 30_000,
            node_start_timeout: Duration::from_secs(60),
            replaced_data_days: 3,
            dashboard_url: None,
            final_backup_days: 15,
            backup_lag_bytes: 256 << 20,
            backup_lag_seconds: 60.0,
            backup_pause_seconds: 600,
            group_barrier_ms: 60_000,
            schedule_catch_up_seconds: 6 * 3600,
            schedule_jitter_seconds: 30,
            restore_test_interval_days: 7,
            restore_test_delay_seconds: 3600,
            scrub_interval_days: 7,
            copy_retry_seconds: 600,
            lease_ms: None,
            machine_timeout: Duration::from_secs(300),
            protects_by_default: true,
            wal_spool_bytes: 4 << 30,
            endpoint_address: None,
            shared_address: Default::default(),
            own_addresses: vec![],
            certificate: None,
            ca_certificate: None,
            self_backup_dir: None,
            self_backup_delay_seconds: 30.0,
            default_storage: "/var/lib/mainstay/storages/local".into(),
            plans_file: None,
            storage_roots: vec![],
            external_etcd: None,
            standby_secret: None,
            default_storage_host: None,
            other_host_dir: Arc::default(),
        }
    }
}

/// The dependencies from which an `App` is built.
pub struct AppDependencies {
    /// Mainstay's own database.
    pub store: Store,
    /// The client of the first host's agent.
    pub agent: AgentClient,
    pub clock: Arc<dyn Clock>,
    pub options: ControlOptions,
    /// The configuration of the runner of durable operations.
    pub runner_options: RunnerOptions,
    /// Creates the senders of notification channels, such as e-mail and webhooks.
    pub notifiers: Arc<dyn NotifierFactory>,
    /// Creates the API clients of cloud providers.
    pub providers: Arc<dyn ProviderFactory>,
    /// Connects to machines over SSH, to install and upgrade Mainstay there.
    pub ssh: Arc<dyn SshClient>,
}

/// The running control plane: its services and its in-memory state.
pub struct App {
    /// Mainstay's own database.
    pub store: Store,
    /// Runs the durable operations, such as backups and promotions.
    pub runner: OperationRunner<App>,
    /// The clients of the agents of all hosts.
    pub agent: agents::AgentRouter,
    pub clock: Arc<dyn Clock>,
    pub options: ControlOptions,
    /// Creates the senders of notification channels, such as e-mail and webhooks.
    pub notifiers: Arc<dyn NotifierFactory>,
    /// Creates the API clients of cloud providers.
    pub providers: Arc<dyn ProviderFactory>,
    /// Connects to machines over SSH, to install and upgrade Mainstay there.
    pub ssh: Arc<dyn SshClient>,
    /// Wakes background tasks before their next period.
    pub signals: TaskSignals,
    /// The rules last sent to each provider region's firewall. Locked during an update, so that
    /// older rules never overwrite newer ones.
    pub(crate) firewalls: tokio::sync::Mutex<HashMap<RegionKey, FirewallUpdate>>,
    /// A cache of the machine types that each provider region offers, with the time when they were
    /// fetched.
    pub(crate) machine_plans: SharedMap<RegionKey, (Time, Vec<MachinePlan>)>,
    /// The trials of definitions that checks of migrations have started, and not yet returned.
    pub(crate) migration_trials:
        SharedMap<migration_trials::TrialKey, migration_trials::RunningTrial>,
    /// The last trial for each target cluster, if it passed and no migration has relied on it yet.
    pub(crate) passed_trials: SharedMap<ClusterId, migration_trials::PassedTrial>,
    /// The clusters whose backups changed, so that the retention task checks them for expired
    /// backups next.
    pub retention_due: dirty::DirtyClusters,
    /// Broadcasts a cluster's ID and project when a health probe finds a change in its nodes, or
    /// when one of its alerts changes.
    pub probe_changes: tokio::sync::broadcast::Sender<(ClusterId, ProjectId)>,
    /// The WAL uploads in progress, by cluster and storage.
    pub wal_uploads: wal_uploads::WalUploads,
    /// Held while a cluster's WAL archive is pointed at its primary.
    pub(crate) archive_locks: cluster_locks::ClusterLocks,
    /// Addresses reserved for endpoints, with their cluster. An operation stores them and listens
    /// on them only some steps later.
    pub(crate) reserved_addresses:
        tokio::sync::Mutex<HashMap<mainstay_model::cluster::SocketAddress, ClusterId>>,
    /// Held while the stored engine builds are sent to the agent, so that an older list never
    /// overwrites a newer one.
    pub(crate) share_builds_lock: tokio::sync::Mutex<()>,
    /// The builds that the first host knew after that list was last sent. Unlike `description`, it
    /// includes non-engines such as Java.
    pub(crate) known_builds: Mutex<Vec<EngineBuild>>,
    /// The in-memory state of automatic failover between hosts: each cluster's primary according to
    /// etcd, and the configuration that each host has confirmed.
    pub failover: failover_state::FailoverState,
    /// Whether this control plane is the active one of its installation.
    pub leadership: Arc<leadership::Leadership>,
    /// The hosts that have announced their shutdown.
    pub(crate) shutdowns: shutdowns::HostShutdowns,
    /// The cache of all clusters, with the sequence number of the last change that it includes.
    pub(crate) cluster_cache: tokio::sync::Mutex<Option<(i64, Arc<cluster_cache::ClusterCache>)>>,
    /// The sequence number at which the cluster cache last found a change of each cluster, its
    /// backups or its restore tests. Data that was read after getting the number is valid as long
    /// as the number is unchanged.
    pub(crate) last_changes: SharedMap<ClusterId, i64>,
    /// The value of `last_changes` up to which each cluster's restore test results were written to
    /// the storages.
    pub(crate) test_results_stored: SharedMap<ClusterId, i64>,
    /// The routes that each host last reported; `None` is the first host. Used only after the host
    /// has confirmed their digest.
    pub(crate) routes: SharedMap<Option<HostId>, Arc<Polled<RouteState>>>,
    /// The problem of each cluster's connection poolers at the last check, if any.
    pub(crate) pooler_problems: SharedMap<ClusterId, Option<String>>,
    /// Why the CPU and memory limits of a cluster's plan could not be applied to a node, if so. No
    /// entry means unknown.
    pub(crate) limit_problems: SharedMap<ClusterId, Option<String>>,
    /// The certificate that each node has confirmed since Mainstay started, or why it did not take
    /// one.
    pub(crate) node_certificates: SharedMap<NodeId, Result<NodeCertificate, String>>,
    /// The replication slots for change data capture of each cluster whose primary answered at the
    /// last check.
    pub slots: SharedMap<ClusterId, Vec<ReplicationSlot>>,
    /// The last reading of the topics, queues or indices of each running cluster that has some.
    pub objects: SharedMap<ClusterId, recent_objects::ObjectReading>,
    /// When each stuck operation was last resumed automatically. It is kept here because two
    /// background tasks resume operations.
    pub(crate) resumed_at: SharedMap<OperationId, Time>,
    /// The state of the certificate that `--acme` obtains. `None` without that flag.
    pub(crate) public_certificate: Mutex<Option<PublicCertificate>>,
    /// Why the identity provider with this issuer could not be reached at the last attempt.
    pub(crate) sso_failures: SharedMap<String, String>,
    /// The usage history of the disks, for forecasts and alerts.
    pub disks: disks::DiskHistories,
    /// The CPU and memory use of each host.
    pub host_usage: host_usage::HostUsageHistory,
    /// The node metrics of the last hour.
    pub metrics: recent_metrics::RecentMetrics,
    /// Limits how many operations write to each backup storage at once.
    pub write_queue: write_queue::WriteQueue,
    /// The database consoles that users have open.
    pub terminals: terminals::OpenTerminals,
    /// The CLI logins that wait for a signed-in user's approval.
    pub cli_logins: cli_logins::CliLogins,
    /// The last result and the panics of each background task.
    pub task_results: task_results::TaskResults,
    /// The result of the latest health probe of each node.
    pub probes: probes::ProbeResults,
    /// The cache of `first_host_description`.
    description: Mutex<Option<AgentDescription>>,
}

/// Notifications that wake a background task before its next period.
#[derive(Default)]
pub struct TaskSignals {
    /// Wakes the task that starts scheduled backups, after a schedule has changed.
    pub schedules_changed: Notify,
    /// Wakes the task that backs up Mainstay's own database.
    pub control_plane_changed: Notify,
    /// Wakes the task that starts restore tests, after one has ended.
    pub restore_test_ended: Notify,
    /// Wakes the task for backup alerts, for example after an operation has ended.
    pub backup_alerts_due: Notify,
    /// Signals that the first (control-plane) host now has an IP address, so that it can start
    /// listening for other hosts.
    pub host_address_set: Notify,
}

/// A provider and the name of one of its regions.
type RegionKey = (ProviderId, String);

/// The last update of a provider's firewall in one region.
pub(crate) struct FirewallUpdate {
    /// The firewall rules that were sent to the cloud provider.
    pub rules: Vec<FirewallRule>,
    /// When the firewall rules were sent to the cloud provider.
    pub at: Time,
    /// The firewall's ID at the provider, or the error of the update.
    pub result: Result<String>,
}

/// The caller of a request, identified by a token or a session. The API has already checked the
/// role.
#[derive(Debug, Clone)]
pub struct Actor {
    /// The caller's name in the audit log and in an operation's `requested_by`, such as
    /// `token:admin`.
    pub name: String,
    /// The API token that authenticated the request, if one did.
    pub token: Option<TokenId>,
    /// Whether the caller administers the whole installation, and so is an owner of every project.
    pub administrator: bool,
    /// The project that a token is limited to; `None` is all projects.
    pub project: Option<mainstay_model::ProjectId>,
    /// The caller's role in the project that the request is about.
    pub role: Role,
    /// The client's IP address.
    pub client_ip: Option<IpAddr>,
    /// The user and the session behind the request. `None` for a token.
    pub signed_in: Option<Box<SignedInUser>>,
    /// The limits of a token that may only manage masked copies of one cluster: copies whose
    /// sensitive data a script has replaced. `None` for any other caller.
    pub copy_scope: Option<Box<mainstay_model::cluster_copy::CopyScope>>,
    /// Whether the request accepts the loss of rows or messages that only a running server has. Work
    /// that Mainstay starts by itself never does.
    pub allows_data_loss: bool,
}

impl Actor {
    /// The actor for actions that Mainstay starts by itself.
    pub fn mainstay() -> Self {
        Actor {
            name: "mainstay".into(),
            token: None,
            administrator: true,
            project: None,
            role: Role::Owner,
            client_ip: None,
            signed_in: None,
            copy_scope: None,
            allows_data_loss: false,
        }
    }

    /// The caller's role in the project. `None` if the caller cannot see the project.
    pub fn role_in(&self, project: &mainstay_model::ProjectId) -> Option<Role> {
        match &self.signed_in {
            _ if *project == mainstay_model::ProjectId::SYSTEM => None,
            _ if self.administrator => Some(Role::Owner),
            Some(person) => person.role_in(project),
            None => self.project.as_ref().is_none_or(|own| own == project).then_some(self.role),
        }
    }

    /// Whether the caller has any role in the project.
    pub fn can_see(&self, project: &mainstay_model::ProjectId) -> bool {
        self.role_in(project).is_some()
    }
}

impl App {
    pub(crate) fn new(parts: AppDependencies, runner: OperationRunner<App>) -> Self {
        let leadership = Arc::<leadership::Leadership>::default();
        App {
            agent: agents::AgentRouter::new(
                parts.agent,
                parts.store.clone(),
                parts.clock.clone(),
                leadership.clone(),
            ),
            leadership,
            store: parts.store,
            runner,
            clock: parts.clock,
            options: parts.options,
            notifiers: parts.notifiers,
            providers: Arc::new(DryRunGuard(parts.providers)),
            ssh: Arc::new(DryRunGuard(parts.ssh)),
            signals: TaskSignals::default(),
            firewalls: Default::default(),
            machine_plans: SharedMap::new(),
            migration_trials: SharedMap::new(),
            passed_trials: SharedMap::new(),
            retention_due: Default::default(),
            probe_changes: tokio::sync::broadcast::channel(1024).0,
            wal_uploads: Default::default(),
            archive_locks: Default::default(),
            reserved_addresses: Default::default(),
            share_builds_lock: Default::default(),
            known_builds: Default::default(),
            failover: Default::default(),
            shutdowns: Default::default(),
            cluster_cache: Default::default(),
            last_changes: SharedMap::new(),
            test_results_stored: SharedMap::new(),
            routes: SharedMap::new(),
            pooler_problems: SharedMap::new(),
            limit_problems: SharedMap::new(),
            node_certificates: SharedMap::new(),
            slots: SharedMap::new(),
            objects: SharedMap::new(),
            resumed_at: SharedMap::new(),
            public_certificate: Default::default(),
            sso_failures: SharedMap::new(),
            disks: Default::default(),
            host_usage: Default::default(),
            metrics: Default::default(),
            write_queue: Default::default(),
            terminals: Default::default(),
            cli_logins: Default::default(),
            task_results: Default::default(),
            probes: Default::default(),
            description: Default::default(),
        }
    }

    pub fn now(&self) -> Time {
        self.clock.now()
    }

    /// Returns the version, resources and engines that the agent of the first (control-plane) host
    /// reports. Cached until `invalidate_description`.
    pub async fn first_host_description(&self) -> Result<AgentDescription> {
        if let Some(description) = self.description.lock().clone() {
            return Ok(description);
        }
        let fresh = self.agent.call(&mainstay_rpc::verbs::DescribeAgent {}).await?;
        *self.description.lock() = Some(fresh.clone());
        Ok(fresh)
    }

    /// Whether the engine has this capability, such as `pooling`, according to the first host.
    pub(crate) async fn engine_supports(&self, engine: &str, capability: &str) -> Result<bool> {
        let has_capability = |description: &AgentDescription| {
            description
                .engines
                .iter()
                .any(|e| e.name == engine && e.capabilities.iter().any(|c| c == capability))
        };
        let cached = self.description.lock().as_ref().map(has_capability);
        match cached {
            Some(cached) => Ok(cached),
            None => Ok(has_capability(&self.first_host_description().await?)),
        }
    }

    /// The replication mode of the engine's clusters that have no stored one. `None` if the engine
    /// has only `async`.
    pub(crate) async fn default_replication(
        &self,
        engine: &str,
    ) -> Result<Option<mainstay_model::leader::ReplicationMode>> {
        use mainstay_model::leader::ReplicationMode::{Async, Sync};
        if !self.engine_supports(engine, "synchronous").await? {
            return Ok(None);
        }
        let default = |description: &AgentDescription| {
            let properties = description.engine_properties.get(engine);
            if properties.is_some_and(|known| known.was_async_only) { Async } else { Sync }
        };
        let cached = self.description.lock().as_ref().map(default);
        Ok(Some(match cached {
            Some(cached) => cached,
            None => default(&self.first_host_description().await?),
        }))
    }

    /// Drops the cached `first_host_description`. Call it after an engine was installed.
    pub fn invalidate_description(&self) {
        *self.description.lock() = None;
    }

    /// The result of the latest probe of a node.
    pub fn observed(&self, node: &NodeId) -> NodeObservation {
        self.with_observed(node, NodeObservation::clone)
    }

    /// Like `observed`, without a clone. The results of all nodes are locked while `read` runs.
    pub(crate) fn with_observed<T>(
        &self,
        node: &NodeId,
        read: impl Fn(&NodeObservation) -> T,
    ) -> T {
        self.probes
            .with_latest(node, &read)
            .unwrap_or_else(|| read(&NodeObservation::unknown(self.now(), "not checked yet")))
    }
}

/// Sends an RPC request to the responsible agent with the step's operation ID and generation, and
/// reports its progress.
pub(crate) fn call_agent<V: Verb>(cx: &StepContext<App>, verb: V) -> PendingReply<'_, V::Reply> {
    PendingReply::new(perform_in_step(cx, None, Box::new(verb), None))
}

/// Like `call_agent`, but on the given host. `None` is the first host.
pub(crate) fn call_agent_on<'a, V: Verb>(
    cx: &'a StepContext<App>,
    host: Option<&'a HostId>,
    verb: V,
) -> PendingReply<'a, V::Reply> {
    PendingReply::new(perform_in_step(cx, Some(cx.app.agent.on(host)), Box::new(verb), None))
}

/// Like `call_agent`, for a call that runs at the same time as other work of the step. A step shows
/// one progress at a time, so this call reports none while `is_muted` is set.
pub(crate) fn call_agent_beside<'a, V: Verb>(
    cx: &'a StepContext<App>,
    verb: V,
    is_muted: &'a AtomicBool,
) -> PendingReply<'a, V::Reply> {
    PendingReply::new(perform_in_step(cx, None, Box::new(verb), Some(is_muted)))
}

/// Sends the request to `chosen_agent`, or else to the agent that is responsible for the verb.
fn perform_in_step<'a>(
    cx: &'a StepContext<App>,
    chosen_agent: Option<agents::HostAgent<'a>>,
    verb: Box<dyn ErasedVerb>,
    is_muted: Option<&'a AtomicBool>,
) -> BoxFuture<'a, Result<String>> {
    Box::pin(async move {
        let operation = cx.operation.as_str();
        let progress = Box::new(move |sample: ProgressSample| {
            if !is_muted.is_some_and(|is_muted| is_muted.load(Ordering::Relaxed)) {
                report_progress(cx, &sample);
            }
        });
        let reply = match chosen_agent {
            Some(agent) => agent.perform_erased(operation, cx.generation, &*verb, progress),
            None => cx.app.agent.perform_erased(operation, cx.generation, &*verb, progress),
        };
        reply.await
    })
}

/// Reports an agent's progress as that of the running step.
pub(crate) fn report_progress(cx: &StepContext<App>, sample: &ProgressSample) {
    let fraction = (sample.total > 0).then(|| (sample.done as f64 / sample.total as f64).min(1.0));
    cx.progress(fraction, &sample.sentence);
}

/// Generates a random password of 28 characters that are easy to tell apart.
pub fn new_password() -> Secret {
    Secret::generate(28, rand::random::<u8>)
}

/// An error unless the user typed this name to confirm. A dry run needs no confirmation.
pub(crate) fn require_confirmation(typed: Option<&str>, name: &str) -> Result<()> {
    require_typed(typed, "name", name)
}

/// Like [`require_confirmation`]. `noun` says what the user must type, such as `id`.
pub(crate) fn require_typed(typed: Option<&str>, noun: &str, name: &str) -> Result<()> {
    if typed == Some(name) || mainstay_store::dry_run::is_active() {
        return Ok(());
    }
    Err(Error::invalid("confirm", format!("type the {noun} \"{name}\" to confirm"))
        .with_code(ErrorCode::ConfirmationMismatch))
}

/// The user behind a request.
#[derive(Debug, Clone)]
pub struct SignedInUser {
    pub user: User,
    pub session: UserSession,
    /// The user's current role in each project of which the user is a member.
    pub memberships: Vec<(ProjectId, Role)>,
}

impl SignedInUser {
    /// The user's role as a member of the project. `None` for a non-member, even an administrator.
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
