//! One client connection, from its acceptance to its end.
//!
//! Two stages: reaching a backend, which may mean waiting for one, and carrying bytes. In both
//! the first thing looked at is whether the route changed, so that no byte passes under a route
//! that was replaced.

mod follow;
mod pump;

use crate::{
    backend::{self, Backend, connect},
    cluster::Cluster,
    policy::{Policy, Side},
    tls::{self, Failed, ToldToo},
    tunnels::Network,
};
use mainstay_model::{cluster::SocketAddress, route::Target};
use rustix::net::sockopt;
use std::{net::IpAddr, sync::Arc, time::Duration};
use tokio::{
    io::{AsyncWriteExt, Interest, copy_bidirectional_with_sizes},
    net::{TcpStream, ToSocketAddrs},
    sync::{OwnedSemaphorePermit, watch},
    time::{Instant, sleep, sleep_until, timeout},
};

/// Each way.
pub(crate) const BUFFER_BYTES: usize = 16 * 1024;
/// How long one backend may take to accept.
pub(crate) const CONNECT_LIMIT: Duration = Duration::from_secs(2);
/// A first message longer than this is of no other connection, and one that takes longer is not waited for.
pub(crate) const LONGEST_MESSAGE: usize = 512;
pub(crate) const FIRST_MESSAGE_LIMIT: Duration = Duration::from_secs(10);
/// Between rounds over targets that all refused: short at first, because an engine that restarts
/// is back within moments.
pub(crate) const FIRST_PAUSE: Duration = Duration::from_millis(10);
const LONGEST_PAUSE: Duration = Duration::from_millis(200);
/// A peer is asked for a sign of life after this much silence.
const KEEPALIVE_IDLE: Duration = Duration::from_secs(60);
const KEEPALIVE_EVERY: Duration = Duration::from_secs(20);
/// A peer that vanished is given up after this. The kernel counts a reader that merely stopped
/// reading the same way, so it must be longer than any sane pause of a slow consumer.
const SILENCE_LIMIT: Duration = Duration::from_secs(300);

pub(crate) struct Session {
    cluster: Arc<Cluster>,
    side: Side,
    peer: IpAddr,
    accepted: Instant,
    changes: watch::Receiver<Arc<Policy>>,
    _permit: OwnedSemaphorePermit,
    /// What this session was last judged by. The last field, so that it is let go when all else
    /// is undone: whoever waits for the policy's end sees sockets closed and counts lowered.
    policy: Arc<Policy>,
}

/// The session ends with a reset.
struct Cut;

impl Session {
    pub(crate) fn new(
        cluster: Arc<Cluster>,
        side: Side,
        peer: IpAddr,
        changes: watch::Receiver<Arc<Policy>>,
        permit: OwnedSemaphorePermit,
        policy: Arc<Policy>,
    ) -> Self {
        Session { cluster, side, peer, accepted: Instant::now(), changes, _permit: permit, policy }
    }

    pub(crate) async fn run(mut self, client: TcpStream) {
        tune(&client);
        let Some(to) = self.reach(Some(&client), Duration::ZERO).await else { return self.cluster.turn_away(client) };
        let protocol = self.policy.route.protocol.as_ref().filter(|_| self.side.leads_to_primary());
        match protocol.and_then(|protocol| self.cluster.follower(protocol)) {
            Some(follower) => Box::pin(follow::Followed::carry(&mut self, client, to, follower)).await,
            None => self.carry(client, to.0, &to.1).await,
        }
    }

    /// For a session that has left its node.
    async fn reach_again(&mut self, patience: Duration) -> Option<(Backend, SocketAddress)> {
        self.accepted = Instant::now();
        self.reach(None, patience).await
    }

    /// A connection to a backend, or `None` where the client is to be turned away. Only a new client is looked at meanwhile.
    async fn reach(&mut self, client: Option<&TcpStream>, patience: Duration) -> Option<(Backend, SocketAddress)> {
        let _waiting = self.cluster.waiting.enter();
        loop {
            let deadline = self.accepted + Duration::from_millis(self.policy.route.hold_ms).max(patience);
            tokio::select! {
                biased;
                changed = self.changes.changed() => {
                    changed.ok()?;
                    let next = self.changes.borrow_and_update().clone();
                    if !next.admits(self.side, self.peer) {
                        return None;
                    }
                    self.policy = next;
                }
                found = seek(&self.cluster, &self.policy, self.side, client, deadline) => return found,
            }
        }
    }

    async fn carry(&mut self, mut client: TcpStream, mut backend: Backend, at: &SocketAddress) {
        let _open = self.cluster.opened(self.side);
        let _from = self.cluster.from(self.peer);
        let too = self.told_too(at);
        let cluster = self.cluster.clone();
        let ended = self.finish(at, transfer(&cluster, self.peer, &mut client, &mut backend, too)).await;
        if !matches!(ended, Ok(Ended::Itself)) {
            reset(client);
            backend::cut(backend);
        }
    }

    /// Does `work` with the backend at `at`. `None` if the route changed first and the session may go on.
    async fn watch<T>(&mut self, at: &SocketAddress, work: impl Future<Output = T>) -> Result<Option<T>, Cut> {
        tokio::select! {
            biased;
            changed = self.changes.changed() => {
                let next = self.changes.borrow_and_update().clone();
                if changed.is_err() || !next.keeps(self.side, self.peer, at) {
                    return Err(Cut);
                }
                self.policy = next;
                Ok(None)
            }
            () = backend::fenced(&self.cluster.network, at) => Err(Cut),
            done = work => Ok(Some(done)),
        }
    }

    async fn finish<T>(&mut self, at: &SocketAddress, work: impl Future<Output = T>) -> Result<T, Cut> {
        tokio::pin!(work);
        loop {
            if let Some(done) = self.watch(at, &mut work).await? {
                return Ok(done);
            }
        }
    }

    /// Who else is told of a message about another connection that comes inside TLS, where it cannot be peeked at.
    fn told_too(&self, at: &SocketAddress) -> ToldToo {
        let (Some(code), Target::To(targets)) = (self.policy.route.told_to_all, self.policy.target(self.side)) else { return None };
        let others: Vec<_> = targets.iter().filter(|target| *target != at).cloned().collect();
        (!others.is_empty()).then(|| (code, others, self.cluster.network.clone()))
    }
}

enum Ended {
    Itself,
    /// One that is there and does not go on.
    Silent,
}

/// Carries bytes both ways until both ends are done.
async fn transfer(cluster: &Cluster, peer: IpAddr, client: &mut TcpStream, backend: &mut Backend, too: ToldToo) -> Ended {
    if let Some(notes) = tls::wanted(&cluster.certificates, client, backend).await {
        // In a place of its own, so that sessions without TLS stay as small as they are.
        let carried = Box::pin(tls::carry(client, backend, &cluster.certificates, &notes, too)).await;
        let Err(failed) = carried else { return Ended::Itself };
        let (why, ended) = match &failed {
            Failed::Told(why) => (why, Ended::Itself),
            Failed::Silent(why) => (why, Ended::Silent),
        };
        cluster.count_failed_handshake(peer, why);
        return ended;
    }
    // How a session ends is its two ends' affair.
    let _ = copy_bidirectional_with_sizes(client, backend, BUFFER_BYTES, BUFFER_BYTES).await;
    Ended::Itself
}

/// Goes round the targets until one accepts, or until `deadline`. The first round is granted in
/// full whatever is left of the hold: a cluster without a hold still connects.
async fn seek(
    cluster: &Cluster,
    policy: &Policy,
    side: Side,
    client: Option<&TcpStream>,
    deadline: Instant,
) -> Option<(Backend, SocketAddress)> {
    let Target::To(targets) = policy.target(side) else {
        stays_until(client, deadline).await;
        return None;
    };
    if let (Some(code), Some(client), [_, _, ..]) = (policy.route.told_to_all, client, targets.as_slice())
        && let Some(message) = of_another(client, code).await
    {
        return tell(&cluster.network, targets, &message).await;
    }
    let turn = cluster.next_turn(side);
    let (mut limit, mut pause) = (CONNECT_LIMIT, FIRST_PAUSE);
    loop {
        let mut in_turn: Vec<_> = (0..targets.len()).map(|n| &targets[turn.wrapping_add(n) % targets.len()]).collect();
        in_turn.sort_by_cached_key(|at| cluster.network.meters.was_silent(at));
        for at in in_turn {
            if let Some(backend) = connect(&cluster.network, at, limit).await {
                return Some((backend, at.clone()));
            }
        }
        if side.leads_to_primary() {
            cluster.end_epoch();
        }
        let stays = stays_until(client, deadline.min(Instant::now() + pause)).await;
        let left = deadline.saturating_duration_since(Instant::now());
        if !stays || left.is_zero() {
            return None;
        }
        (limit, pause) = (CONNECT_LIMIT.min(left), LONGEST_PAUSE.min(pause * 2));
    }
}

/// The client's first message where it begins with its length and then `code`. What a client says first comes at
/// once; one that keeps silent for long is led on.
async fn of_another(client: &TcpStream, code: u32) -> Option<Vec<u8>> {
    let message = async {
        let mut seen = [0; LONGEST_MESSAGE];
        loop {
            let there = client.peek(&mut seen).await.ok()?;
            match speaks_of_another(&seen[..there], code) {
                Said::Other => return None,
                Said::Part if there == 0 => return None,
                Said::Message(length) => return Some(seen[..length].to_vec()),
                // Nothing wakes us when the rest comes.
                Said::Part => sleep(FIRST_PAUSE).await,
            }
        }
    };
    timeout(FIRST_MESSAGE_LIMIT, message).await.ok().flatten()
}

/// What a client's first bytes are, where a message about another connection begins with its length and a code.
pub(crate) enum Said {
    Other,
    Part,
    /// Such a message, this long.
    Message(usize),
}

pub(crate) fn speaks_of_another(seen: &[u8], code: u32) -> Said {
    let number = |at: usize| seen.get(at..at + 4).and_then(|n| n.try_into().ok()).map(u32::from_be_bytes);
    match (number(0), number(4)) {
        (_, Some(other)) if other != code => Said::Other,
        (Some(length), _) if length as usize > LONGEST_MESSAGE => Said::Other,
        (Some(length), Some(_)) if length as usize <= seen.len() => Said::Message(length as usize),
        _ => Said::Part,
    }
}

/// Leads the client to the first that answers, and says to the others what it will say there.
async fn tell(network: &Network, targets: &[SocketAddress], message: &[u8]) -> Option<(Backend, SocketAddress)> {
    let mut led = None;
    for at in targets {
        match connect(network, at, CONNECT_LIMIT).await {
            Some(backend) if led.is_none() => led = Some((backend, at.clone())),
            // One that hangs up has heard it, or knows nothing of that connection any more.
            Some(mut backend) => drop(backend.write_all(message).await),
            None => {}
        }
    }
    led
}

/// Waits, and says whether the client is still there. One that hung up without a word has left;
/// one that wrote and then closed its half may want the answer, so only a reset ends it.
async fn stays_until(client: Option<&TcpStream>, until: Instant) -> bool {
    let leaves = async {
        let Some(client) = client else { return std::future::pending().await };
        if let Ok(1..) = client.peek(&mut [0]).await {
            let _ = client.ready(Interest::ERROR).await;
        }
    };
    tokio::select! {
        () = leaves => false,
        () = sleep_until(until) => true,
    }
}

pub(crate) async fn connect_here(at: impl ToSocketAddrs, limit: Duration) -> Option<TcpStream> {
    let backend = timeout(limit, TcpStream::connect(at)).await.ok()?.ok()?;
    // A free port in the ephemeral range can be "reached" by a socket that was given that very
    // port as its own: it talks to itself.
    if backend.local_addr().ok()? == backend.peer_addr().ok()? {
        return None;
    }
    tune(&backend);
    Some(backend)
}

/// Settings that make a session quick and its end noticed. One that cannot be set belongs to a
/// socket that is dead already, which the first read will tell.
pub(crate) fn tune(stream: &TcpStream) {
    let _ = stream.set_nodelay(true);
    let _ = sockopt::set_socket_keepalive(stream, true);
    let _ = sockopt::set_tcp_keepidle(stream, KEEPALIVE_IDLE);
    let _ = sockopt::set_tcp_keepintvl(stream, KEEPALIVE_EVERY);
    let _ = sockopt::set_tcp_user_timeout(stream, SILENCE_LIMIT.as_millis() as u32);
}

/// Closes with a reset, so that the other end knows at once and unsent bytes are dropped.
pub(crate) fn reset(stream: TcpStream) {
    let _ = stream.set_zero_linger();
}
