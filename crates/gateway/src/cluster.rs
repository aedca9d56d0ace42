//! One cluster as the gateway serves it: the policy in force, its listeners, its counts.

use crate::{
    certificates::Certificates,
    endpoint::Endpoint,
    pause::{self, Pause, Tally},
    policy::{Policy, Side},
    refusal,
    session::{self, Session},
    tunnels::Network,
};
use mainstay_drivers::{
    engine::Engine,
    sessions::{Follower, Followers},
};
use mainstay_model::{
    ClusterId, Error, ErrorCode, Result,
    cluster::SocketAddress,
    route::{ClusterRoute, RouteStatus, Target, Verifiers},
};
use std::{
    collections::{BTreeMap, btree_map::Entry},
    net::IpAddr,
    sync::{
        Arc, Mutex, MutexGuard, PoisonError,
        atomic::{AtomicU64, AtomicUsize, Ordering::Relaxed},
    },
    time::{Duration, Instant},
};
use tokio::{
    net::TcpStream,
    sync::{Semaphore, watch},
    time::timeout,
};
use tokio_util::sync::CancellationToken;

/// How long `set` waits for sessions to end. They end at their next poll: only a machine that
/// does not get to run at all takes this long.
const SETTLE_LIMIT: Duration = Duration::from_secs(5);

pub(crate) struct Cluster {
    policy: watch::Sender<Arc<Policy>>,
    /// Policies that were replaced and may still be held.
    leaving: Mutex<Vec<CancellationToken>>,
    /// By side, and by whether it is on the floating address.
    endpoints: tokio::sync::Mutex<BTreeMap<(Side, bool), Endpoint>>,
    problems: Mutex<BTreeMap<Side, String>>,
    permits: Arc<Semaphore>,
    turns: [AtomicUsize; Side::KINDS],
    open: [Gauge; Side::KINDS],
    pub(crate) waiting: Gauge,
    refused: AtomicU64,
    /// Open sessions by where their clients are.
    peers: Arc<Mutex<BTreeMap<IpAddr, u64>>>,
    pub(crate) certificates: Arc<Certificates>,
    pub(crate) network: Arc<Network>,
    /// When a client's failed handshake was last logged.
    complained: Mutex<Option<Instant>>,
    engines: Arc<[Arc<dyn Engine>]>,
    followers: std::sync::OnceLock<Option<Followers>>,
    /// See [`Follower::connected`].
    epoch: AtomicU64,
    /// The last target of read-write sessions, except a hold that they outlive.
    primary: Mutex<Target>,
    /// Of the last pause.
    tally: Mutex<Option<Arc<Tally>>>,
}

/// A client that tries again and again does not fill the log.
const COMPLAINS_EVERY: Duration = Duration::from_secs(10);
/// With more client addresses than this, they are no longer counted one by one.
const MOST_PEERS: usize = 1_000;

impl Cluster {
    pub(crate) async fn open(
        route: ClusterRoute,
        permits: Arc<Semaphore>,
        certificates: Arc<Certificates>,
        network: Arc<Network>,
        engines: Arc<[Arc<dyn Engine>]>,
    ) -> Arc<Self> {
        let cluster = Arc::new(Cluster {
            epoch: AtomicU64::new(0),
            primary: Mutex::new(route.read_write.target.clone()),
            policy: watch::channel(Arc::new(Policy::new(route, None))).0,
            leaving: Mutex::default(),
            endpoints: tokio::sync::Mutex::default(),
            problems: Mutex::default(),
            permits,
            turns: Default::default(),
            open: Default::default(),
            waiting: Gauge::default(),
            refused: AtomicU64::new(0),
            peers: Arc::default(),
            certificates,
            network,
            complained: Mutex::default(),
            engines,
            followers: Default::default(),
            tally: Mutex::default(),
        });
        cluster.listen().await;
        cluster
    }

    pub(crate) fn route(&self) -> ClusterRoute {
        self.policy.borrow().route.clone()
    }

    pub(crate) fn id(&self) -> ClusterId {
        self.policy.borrow().route.cluster.clone()
    }

    pub(crate) fn status(&self) -> RouteStatus {
        let problems: Vec<_> = locked(&self.problems).values().cloned().collect();
        let policy = self.policy.borrow().clone();
        RouteStatus {
            generation: policy.route.generation,
            held: policy.route.read_write.target.is_held(),
            listens: policy.route.listens(),
            read_write_sessions: [Side::ReadWrite, Side::Pooled, Side::Node(0)].iter().map(|side| self.open[side.slot()].value()).sum(),
            read_only_sessions: self.open[Side::ReadOnly.slot()].value(),
            waiting: self.waiting.value(),
            refused: self.refused.load(Relaxed),
            problem: (!problems.is_empty()).then(|| problems.join("; ")),
            peers: Some(locked(&self.peers).clone()).filter(|all| all.len() <= MOST_PEERS),
            tls: self.certificates.are_there(),
            traffic: policy.route.targets().map(|node| (node.to_string(), self.network.meters.traffic(node))).collect(),
        }
    }

    /// Puts `route` in force and moves the listeners. Sessions it does not admit are on their
    /// way out when this returns; [`Cluster::settle`] waits for them.
    pub(crate) async fn apply(self: &Arc<Self>, route: ClusterRoute) {
        self.publish(route, None);
        self.listen().await;
    }

    /// Takes the cluster away: no listener, no session.
    pub(crate) async fn close(&self) {
        let mut route = self.route();
        route.read_write.target = Target::Closed;
        (route.read_only, route.nodes) = (None, vec![]);
        self.publish(route, None);
        let mut endpoints = self.endpoints.lock().await;
        for endpoint in std::mem::take(&mut *endpoints).into_values() {
            endpoint.close().await;
        }
    }

    pub(crate) fn follower(&self, protocol: &str) -> Option<Box<dyn Follower>> {
        let of_engine = || Some(self.engines.iter().find(|engine| engine.info().name == protocol)?.abilities().sessions?.followers());
        self.followers.get_or_init(of_engine).as_ref().map(|follower| follower())
    }

    pub(crate) fn epoch(&self) -> u64 {
        self.epoch.load(Relaxed)
    }

    /// The next primary that is reached may be another process.
    pub(crate) fn end_epoch(&self) {
        self.epoch.fetch_add(1, Relaxed);
    }

    pub(crate) fn tally(&self) -> Option<Arc<Tally>> {
        locked(&self.tally).clone()
    }

    /// A pause that is repeated counts on with the sessions that wait already.
    pub(crate) fn begin_pause(&self, verifiers: Verifiers) -> Result<Arc<Pause>> {
        let route = self.route();
        if route.read_write.target != Target::Hold || route.protocol.is_none() {
            return Err(Error::conflict(
                ErrorCode::NotPausable,
                format!("the sessions of {} are not followed, or new ones are not held", route.cluster),
            ));
        }
        let tally = self.tally().filter(|tally| tally.under_way.value() > 0).unwrap_or_default();
        *locked(&self.tally) = Some(tally.clone());
        let pause = Arc::new(Pause { verifiers, tally, bound: Gauge::default() });
        self.publish(route, Some(pause.clone()));
        Ok(pause)
    }

    pub(crate) async fn until_paused(&self, pause: &Pause, limit: Duration) {
        let open = || self.open[Side::ReadWrite.slot()].value() + self.open[Side::FromPooler.slot()].value();
        pause::until(limit, || open() <= pause.bound.value()).await;
    }

    /// Sessions that have left their node go on waiting.
    pub(crate) fn end_pause(&self, pause: &Arc<Pause>) {
        let is_in_force = self.policy.borrow().pause.as_ref().is_some_and(|now| Arc::ptr_eq(now, pause));
        if is_in_force {
            self.publish(self.route(), None);
        }
    }

    fn publish(&self, route: ClusterRoute, pause: Option<Arc<Pause>>) {
        let target = &route.read_write.target;
        if *target != Target::Hold && std::mem::replace(&mut *locked(&self.primary), target.clone()) != *target {
            self.end_epoch();
        }
        let old = self.policy.send_replace(Arc::new(Policy::new(route, pause)));
        let mut leaving = locked(&self.leaving);
        leaving.retain(|gone| !gone.is_cancelled());
        leaving.push(old.gone());
    }

    /// Waits until no connection uses a replaced policy any more.
    pub(crate) async fn settle(&self) -> Result<()> {
        let leaving = locked(&self.leaving).clone();
        let all = async {
            for gone in &leaving {
                gone.cancelled().await;
            }
        };
        timeout(SETTLE_LIMIT, all).await.map_err(|_| {
            Error::timed_out(format!(
                "the new route of {} is active, but not all of the sessions that should be closed have ended; the host seems overloaded: \
                 try again",
                self.id()
            ))
        })
    }

    /// Opens, moves and closes listeners until they are where the route says. What moves is
    /// closed first, so that two endpoints can swap addresses.
    pub(crate) async fn listen(self: &Arc<Self>) {
        let (route, floating) = (self.route(), self.network.floating());
        let floats = |own: &SocketAddress| {
            let needs_own = own.host.parse().is_ok_and(|ip: IpAddr| !ip.is_loopback() && !ip.is_unspecified() && Some(ip) != floating);
            floating.filter(|_| needs_own).map(|ip| SocketAddress { host: ip.to_string(), port: own.port })
        };
        let both = |side: Side| [((side, false), side.listen(&route).cloned()), ((side, true), side.listen(&route).and_then(floats))];
        let wanted: BTreeMap<_, _> = Side::of(&route).flat_map(both).filter_map(|(key, listen)| Some((key, listen?))).collect();
        let mut endpoints = self.endpoints.lock().await;
        let moved: Vec<_> = endpoints.extract_if(.., |key, open| wanted.get(key) != Some(&open.listen)).collect();
        for ((side, _), endpoint) in moved {
            endpoint.close().await;
            self.set_problem(side, None);
        }
        for (key, listen) in wanted {
            if let Entry::Vacant(slot) = endpoints.entry(key) {
                slot.insert(Endpoint::open(self, key.0, listen).await);
            }
        }
    }

    pub(crate) fn set_problem(&self, side: Side, problem: Option<String>) {
        let mut problems = locked(&self.problems);
        problems.remove(&side);
        problems.extend(problem.map(|problem| (side, problem)));
    }

    /// Judges one connection and starts its session, or refuses it.
    pub(crate) fn admit(self: &Arc<Self>, client: TcpStream, peer: IpAddr, side: Side) {
        // Subscribed before judging, so that a change after the judgement is always seen.
        let mut changes = self.policy.subscribe();
        let policy = changes.borrow_and_update().clone();
        if !policy.admits(side, peer) {
            return match *policy.target(side) {
                Target::Closed => self.turn_away(client),
                _ => self.refuse(client, &policy.route.refusal),
            };
        }
        match self.permits.clone().try_acquire_owned() {
            Ok(permit) => {
                let session = Session::new(self.clone(), side, peer, changes, permit, policy);
                self.network.threads.spawn(client, |client| session.run(client));
            }
            Err(_) => self.turn_away(client),
        }
    }

    /// For a client outside the allow-list.
    fn refuse(&self, client: TcpStream, refusal: &[u8]) {
        match refusal::TOLD_AT_ONCE.try_acquire() {
            Ok(permit) if !refusal.is_empty() => {
                self.refused.fetch_add(1, Relaxed);
                let (certificates, refusal) = (self.certificates.clone(), refusal.to_vec());
                tokio::spawn(async move {
                    refusal::tell(client, &certificates, &refusal).await;
                    drop(permit);
                });
            }
            _ => self.turn_away(client),
        }
    }

    pub(crate) fn turn_away(&self, client: TcpStream) {
        self.refused.fetch_add(1, Relaxed);
        session::reset(client);
    }

    /// A client that is let in got no TLS session.
    pub(crate) fn count_failed_handshake(&self, peer: IpAddr, why: &str) {
        self.refused.fetch_add(1, Relaxed);
        let mut last = locked(&self.complained);
        if last.is_none_or(|at| at.elapsed() >= COMPLAINS_EVERY) {
            *last = Some(Instant::now());
            tracing::warn!("no TLS session for a client at {peer} with {}: {why}", self.id());
        }
    }

    /// Counts a session as open for as long as the result is kept.
    pub(crate) fn from(&self, peer: IpAddr) -> From {
        *locked(&self.peers).entry(peer).or_default() += 1;
        From(self.peers.clone(), peer)
    }

    pub(crate) fn opened(&self, side: Side) -> Counted {
        self.open[side.slot()].enter()
    }

    /// The place in the list of targets at which the next connection starts.
    pub(crate) fn next_turn(&self, side: Side) -> usize {
        if side == Side::ReadWrite && self.policy.borrow().route.in_order {
            return 0;
        }
        self.turns[side.slot()].fetch_add(1, Relaxed)
    }
}

/// How many of something there are now.
#[derive(Default)]
pub(crate) struct Gauge(Arc<AtomicU64>);

/// One open session of a client at this address; dropping it counts down.
pub(crate) struct From(Arc<Mutex<BTreeMap<IpAddr, u64>>>, IpAddr);

impl Drop for From {
    fn drop(&mut self) {
        let mut peers = locked(&self.0);
        if let Some(count) = peers.get_mut(&self.1) {
            *count -= 1;
        }
        peers.retain(|_, count| *count > 0);
    }
}

impl Gauge {
    pub(crate) fn enter(&self) -> Counted {
        self.0.fetch_add(1, Relaxed);
        Counted(self.0.clone())
    }
    pub(crate) fn value(&self) -> u64 {
        self.0.load(Relaxed)
    }
}

/// One of a [`Gauge`]'s things; dropping it counts down.
pub(crate) struct Counted(Arc<AtomicU64>);

impl Drop for Counted {
    fn drop(&mut self) {
        self.0.fetch_sub(1, Relaxed);
    }
}

/// No code panics while it holds one of these locks, so a poisoned one still holds sound data.
pub(crate) fn locked<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
