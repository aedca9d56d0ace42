//! The gateway's state for one cluster: its current policy and its connection counters.
//!
//! A *policy* is the active route. A *pause* moves sessions to a new primary. A route can *hold*
//! new connections, which then wait for a target. The *epoch* grows whenever the primary may have
//! become another process, so that the cursors of an earlier one, such as those of `SCAN` in Redis,
//! can be recognized.

use super::{
    connection_log::ConnectionLog,
    gauge::{Counted, Gauge},
    pause::{self, MoveCounts, Pause},
    policy::{EndpointRole, Policy},
};
use crate::{
    certificates::server::Certificates, system::registry::Registry, transport::tunnels::Network,
};
use mainstay_drivers::{
    engine::{Engine, LoginReader},
    sessions::{SessionTracker, TrackerFactory},
};
use mainstay_model::{
    ClusterId, Error, ErrorCode, Result,
    connection::{ConnectionAttempt, ConnectionOutcome, OpenConnection},
    route::{ClusterRoute, PasswordVerifiers, RouteStatus, RouteTarget},
};
use parking_lot::Mutex;
use std::{
    collections::BTreeMap,
    net::IpAddr,
    sync::{
        Arc,
        atomic::{AtomicU64, AtomicUsize, Ordering::Relaxed},
    },
    time::{Duration, Instant},
};
use tokio::{
    sync::{Semaphore, watch},
    time::timeout,
};
use tokio_util::sync::CancellationToken;

/// How long [`Cluster::wait_for_old_sessions`] waits for sessions to end. They end at their next
/// poll, so only a badly overloaded machine takes this long.
const SETTLE_TIMEOUT: Duration = Duration::from_secs(5);

pub(crate) struct Cluster {
    pub(crate) policy: watch::Sender<Arc<Policy>>,
    /// The release signals of replaced policies that sessions may still hold.
    replaced: Mutex<Vec<CancellationToken>>,
    /// Why each endpoint that is not listening cannot be opened.
    problems: Mutex<BTreeMap<EndpointRole, String>>,
    /// The gateway's limit on sessions, which all clusters share.
    pub(crate) permits: Arc<Semaphore>,
    round_robin: [AtomicUsize; EndpointRole::KINDS],
    /// The number of open sessions, indexed by [`EndpointRole::counter_index`].
    open: [Gauge; EndpointRole::KINDS],
    /// The number of connections that wait for a node.
    pub(crate) waiting: Gauge,
    pub(crate) refused: AtomicU64,
    /// The number of open sessions by client address.
    peers: Arc<Mutex<BTreeMap<IpAddr, u64>>>,
    /// The open sessions that were accepted.
    pub(crate) connections: Registry<OpenConnection>,
    pub(crate) log: ConnectionLog,
    pub(crate) certificates: Arc<Certificates>,
    pub(crate) network: Arc<Network>,
    /// When a client's failed handshake was last logged.
    last_handshake_warning: Mutex<Option<Instant>>,
    engines: Arc<[Arc<dyn Engine>]>,
    tracker_factory: std::sync::OnceLock<Option<TrackerFactory>>,
    login_reader: std::sync::OnceLock<Option<LoginReader>>,
    /// See [`SessionTracker::connected`].
    epoch: AtomicU64,
    /// The last read-write target other than `Hold`. A change of it ends the epoch.
    primary: Mutex<RouteTarget>,
    /// The counts of the last pause.
    move_counts: Mutex<Option<Arc<MoveCounts>>>,
}

/// The least time between two warnings of failed handshakes, so that a client that retries does not
/// fill the log.
const WARNING_INTERVAL: Duration = Duration::from_secs(10);
/// With more client addresses than this, the status no longer lists them.
const MAX_PEERS: usize = 1_000;

impl Cluster {
    pub(crate) fn new(
        route: ClusterRoute,
        log: ConnectionLog,
        permits: Arc<Semaphore>,
        certificates: Arc<Certificates>,
        network: Arc<Network>,
        engines: Arc<[Arc<dyn Engine>]>,
    ) -> Arc<Self> {
        Arc::new(Cluster {
            epoch: AtomicU64::new(0),
            primary: Mutex::new(route.read_write.target.clone()),
            policy: watch::channel(Arc::new(Policy::new(route, None))).0,
            replaced: Mutex::default(),
            problems: Mutex::default(),
            permits,
            round_robin: Default::default(),
            open: Default::default(),
            waiting: Gauge::default(),
            refused: AtomicU64::new(0),
            peers: Arc::default(),
            connections: Registry::new(),
            log,
            certificates,
            network,
            last_handshake_warning: Mutex::default(),
            engines,
            tracker_factory: Default::default(),
            login_reader: Default::default(),
            move_counts: Mutex::default(),
        })
    }

    pub(crate) fn route(&self) -> ClusterRoute {
        self.policy.borrow().route.clone()
    }

    pub(crate) fn id(&self) -> ClusterId {
        self.policy.borrow().route.cluster.clone()
    }

    pub(crate) fn status(&self) -> RouteStatus {
        let problems: Vec<_> = self.problems.lock().values().cloned().collect();
        let policy = self.policy.borrow().clone();
        RouteStatus {
            generation: policy.route.generation,
            held: policy.route.read_write.target.is_held(),
            listens: policy.route.listen_addresses(),
            read_write_sessions: [
                EndpointRole::ReadWrite,
                EndpointRole::Pooled,
                // All nodes share one counter, so the port does not matter.
                EndpointRole::Node(0),
                EndpointRole::Extra,
            ]
            .iter()
            .map(|role| self.open[role.counter_index()].value())
            .sum(),
            read_only_sessions: self.open[EndpointRole::ReadOnly.counter_index()].value(),
            waiting: self.waiting.value(),
            refused: self.refused.load(Relaxed),
            problem: (!problems.is_empty()).then(|| problems.join("; ")),
            peers: Some(self.peers.lock().clone()).filter(|all| all.len() <= MAX_PEERS),
            tls: self.certificates.has_certificate(),
            require_tls: policy.route.require_tls,
            traffic: policy
                .route
                .targets()
                .map(|node| (node.to_string(), self.network.meters.traffic(node)))
                .collect(),
        }
    }

    /// Returns a tracker for one session of the engine named `protocol`, or `None` if it has none.
    /// Only the first call looks up the engine.
    pub(crate) fn new_tracker(&self, protocol: &str) -> Option<Box<dyn SessionTracker>> {
        let find_factory = || {
            Some(
                self.engines
                    .iter()
                    .find(|engine| engine.info().name == protocol)?
                    .capabilities()
                    .sessions?
                    .tracker_factory(),
            )
        };
        self.tracker_factory.get_or_init(find_factory).as_ref().map(|factory| factory())
    }

    /// Returns `None` if the cluster's logins are not recorded. Only the first call with a route
    /// that names an engine looks it up.
    pub(crate) fn login_reader(&self) -> Option<LoginReader> {
        let policy = self.policy.borrow().clone();
        // A route that was saved before an upgrade has only `protocol`.
        let name = policy.route.login_protocol.as_deref().or(policy.route.protocol.as_deref())?;
        *self.login_reader.get_or_init(|| {
            self.engines.iter().find(|engine| engine.info().name == name)?.info().wire.read_login
        })
    }

    pub(crate) fn epoch(&self) -> u64 {
        self.epoch.load(Relaxed)
    }

    /// Notes that the next primary that is reached may be another process.
    pub(crate) fn end_epoch(&self) {
        self.epoch.fetch_add(1, Relaxed);
    }

    pub(crate) fn move_counts(&self) -> Option<Arc<MoveCounts>> {
        self.move_counts.lock().clone()
    }

    /// Starts a pause. A repeated pause keeps the counts of sessions that are still moving.
    pub(crate) fn begin_pause(&self, verifiers: PasswordVerifiers) -> Result<Arc<Pause>> {
        let route = self.route();
        if route.read_write.target != RouteTarget::Hold || route.protocol.is_none() {
            return Err(Error::conflict(
                ErrorCode::NotPausable,
                format!(
                    "the sessions of {} are not followed, or new ones are not held",
                    route.cluster
                ),
            ));
        }
        let move_counts = self
            .move_counts()
            .filter(|move_counts| move_counts.under_way.value() > 0)
            .unwrap_or_default();
        *self.move_counts.lock() = Some(move_counts.clone());
        let pause = Arc::new(Pause { verifiers, move_counts, pinned: Gauge::default() });
        self.publish(route, Some(pause.clone()));
        Ok(pause)
    }

    /// Waits at most `limit` until only pinned sessions, which cannot move, are left at the
    /// primary.
    pub(crate) async fn wait_until_paused(&self, pause: &Pause, limit: Duration) {
        let open = || {
            self.open[EndpointRole::ReadWrite.counter_index()].value()
                + self.open[EndpointRole::FromPooler.counter_index()].value()
        };
        pause::wait_until(limit, || open() <= pause.pinned.value()).await;
    }

    /// Ends the pause. Sessions that have left their node keep waiting for the new one.
    pub(crate) fn end_pause(&self, pause: &Arc<Pause>) {
        let is_active =
            self.policy.borrow().pause.as_ref().is_some_and(|current| Arc::ptr_eq(current, pause));
        if is_active {
            self.publish(self.route(), None);
        }
    }

    /// Activates the route. Sessions that it does not admit start to close;
    /// [`Cluster::wait_for_old_sessions`] waits for them.
    pub(crate) fn publish(&self, route: ClusterRoute, pause: Option<Arc<Pause>>) {
        let target = &route.read_write.target;
        // Any other target than the last one may be another process. A hold does not count, as
        // sessions outlive it.
        if *target != RouteTarget::Hold
            && std::mem::replace(&mut *self.primary.lock(), target.clone()) != *target
        {
            self.end_epoch();
        }
        let old = self.policy.send_replace(Arc::new(Policy::new(route, pause)));
        let mut replaced = self.replaced.lock();
        replaced.retain(|release| !release.is_cancelled());
        replaced.push(old.released());
    }

    /// Waits until no connection uses a replaced policy any more.
    pub(crate) async fn wait_for_old_sessions(&self) -> Result<()> {
        let replaced = self.replaced.lock().clone();
        let all_released = async {
            for release in &replaced {
                release.cancelled().await;
            }
        };
        timeout(SETTLE_TIMEOUT, all_released).await.map_err(|_| {
            Error::timed_out(format!(
                "the new route of {} is active, but not all of the sessions that should be closed have ended; the host seems overloaded: \
                 try again",
                self.id()
            ))
        })
    }

    pub(crate) fn set_problem(&self, role: EndpointRole, problem: Option<String>) {
        let mut problems = self.problems.lock();
        problems.remove(&role);
        problems.extend(problem.map(|problem| (role, problem)));
    }

    /// Counts and logs the outcome of a new connection. The pooler is not a client, so it is not
    /// logged.
    pub(crate) fn record(
        &self,
        role: EndpointRole,
        address: IpAddr,
        tls: Option<bool>,
        outcome: ConnectionOutcome,
    ) {
        if outcome != ConnectionOutcome::Accepted {
            self.refused.fetch_add(1, Relaxed);
        }
        if role != EndpointRole::FromPooler {
            self.log.record(ConnectionAttempt { address, endpoint: role.kind(), tls, outcome });
        }
    }

    /// Records that an allowed client failed its TLS handshake.
    pub(crate) fn count_failed_handshake(&self, role: EndpointRole, peer: IpAddr, reason: &str) {
        self.record(role, peer, Some(true), ConnectionOutcome::HandshakeFailed);
        let mut last = self.last_handshake_warning.lock();
        if last.is_none_or(|at| at.elapsed() >= WARNING_INTERVAL) {
            *last = Some(Instant::now());
            tracing::warn!("no TLS session for a client at {peer} with {}: {reason}", self.id());
        }
    }

    /// Counts an open session of this client until the guard is dropped.
    pub(crate) fn count_client(&self, peer: IpAddr) -> ClientCountGuard {
        *self.peers.lock().entry(peer).or_default() += 1;
        ClientCountGuard(self.peers.clone(), peer)
    }

    pub(crate) fn count_open_session(&self, role: EndpointRole) -> Counted {
        self.open[role.counter_index()].enter()
    }

    /// Returns the index of the target that the next connection tries first (round robin).
    pub(crate) fn next_target_index(&self, role: EndpointRole) -> usize {
        if matches!(role, EndpointRole::ReadWrite | EndpointRole::Extra)
            && self.policy.borrow().route.in_order
        {
            return 0;
        }
        self.round_robin[role.counter_index()].fetch_add(1, Relaxed)
    }
}

/// Counts one open session of a client address until it is dropped.
pub(crate) struct ClientCountGuard(Arc<Mutex<BTreeMap<IpAddr, u64>>>, IpAddr);

impl Drop for ClientCountGuard {
    fn drop(&mut self) {
        let mut peers = self.0.lock();
        if let Some(count) = peers.get_mut(&self.1) {
            *count -= 1;
        }
        peers.retain(|_, count| *count > 0);
    }
}
