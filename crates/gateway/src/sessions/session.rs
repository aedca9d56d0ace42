//! One client connection, from its acceptance to its end.
//!
//! A session has two stages: connecting to a backend, which may mean waiting for one, and
//! forwarding bytes. Both first check whether the route has changed, so that no byte passes under a
//! replaced route.
//!
//! A session whose wire protocol is *tracked*, so that it can move to another node, uses these
//! stages through `tracked_session`.

use super::{
    cancel_request::{CancelTargets, broadcast, forward_first_message, peek_cancel_request},
    opening::{self, SessionOpening},
    reencryption::Reencryption,
    refusal,
};
use crate::{
    certificates::server::TlsSettings,
    routing::{
        cluster::Cluster,
        policy::{EndpointRole, Policy},
    },
    system::{
        registry::Registration,
        sockets::{CONNECT_TIMEOUT, SHORT_DELAY, reset},
    },
    transport::{
        backend::{self, Backend, connect},
        login_watch::LoginWatch,
        tls::{self, EofTolerant, HandshakeFailure},
    },
};
use mainstay_model::{
    cluster::SocketAddress,
    connection::{ConnectionOutcome, OpenConnection},
    route::{RouteTarget, TlsFlag},
};
use std::{io, net::IpAddr, sync::Arc, time::Duration};
use tokio::{
    io::{AsyncWriteExt, Interest, copy_bidirectional_with_sizes},
    net::TcpStream,
    sync::{OwnedSemaphorePermit, watch},
    time::{Instant, sleep_until},
};
use tokio_rustls::server::TlsStream;

/// The buffer size of each direction.
pub(super) const BUFFER_BYTES: usize = 16 * 1024;
const MAX_RETRY_DELAY: Duration = Duration::from_millis(200);

pub(super) struct Session {
    pub(super) cluster: Arc<Cluster>,
    pub(super) role: EndpointRole,
    pub(super) peer: IpAddr,
    /// Whether the session uses TLS. This is `None` until the session is accepted.
    pub(super) tls: Option<bool>,
    /// The session's entry among the cluster's open connections.
    pub(super) registration: Option<Registration<OpenConnection>>,
    /// When the wait for a backend began. A reconnection sets it again.
    pub(super) accepted: Instant,
    pub(super) changes: watch::Receiver<Arc<Policy>>,
    pub(super) _permit: OwnedSemaphorePermit,
    /// The policy that this session was last checked against. It must be the last field, so that it
    /// is dropped last: whoever waits for its release then sees sockets closed and counters
    /// lowered.
    pub(super) policy: Arc<Policy>,
}

/// The error that ends a session with a TCP reset, for example because its route no longer allows
/// it.
pub(super) struct SessionReset;

/// The client's end of a session.
pub(super) enum Channel<'a> {
    /// The bytes are forwarded unchanged.
    Direct(&'a mut TcpStream),
    /// The gateway terminates TLS. The stream is boxed to keep sessions without TLS small.
    Decrypted(Box<EofTolerant<TlsStream<&'a mut TcpStream>>>),
    /// The gateway terminates TLS, and begins it again with the node. No handshake was made yet.
    Reencrypted(&'a mut TcpStream, Box<Reencryption>),
    /// The client was refused, or has left.
    Ended,
}

impl Session {
    /// Connects a session that has left its node to a backend again.
    pub(super) async fn reconnect_backend(
        &mut self,
        timeout: Duration,
    ) -> Option<(Backend, SocketAddress)> {
        self.accepted = Instant::now();
        self.connect_backend(None, timeout).await
    }

    /// Connects to a backend, or returns `None` if the client must be refused. `client` is given
    /// for a new connection, and is watched for a hang-up meanwhile. The wait lasts for the route's
    /// hold time or for `timeout`, whichever is longer.
    pub(super) async fn connect_backend(
        &mut self,
        client: Option<&TcpStream>,
        timeout: Duration,
    ) -> Option<(Backend, SocketAddress)> {
        let _waiting = self.cluster.waiting.enter();
        loop {
            let deadline =
                self.accepted + Duration::from_millis(self.policy.route.hold_ms).max(timeout);
            tokio::select! {
                biased;
                changed = self.changes.changed() => {
                    changed.ok()?;
                    let next = self.changes.borrow_and_update().clone();
                    if !next.admits(self.role, self.peer) || self.lacks_tls_for(&next) {
                        return None;
                    }
                    self.policy = next;
                }
                connected = connect_to_any(&self.cluster, &self.policy, self.role, client, deadline) => return connected,
            }
        }
    }

    /// Forwards a session that is not tracked. It resets both ends if the session is no longer
    /// allowed.
    pub(super) async fn forward(
        &mut self,
        mut client: TcpStream,
        mut backend: Backend,
        target: &SocketAddress,
    ) {
        let _open_count = self.cluster.count_open_session(self.role);
        let _client_count = self.cluster.count_client(self.peer);
        if self.transfer(&mut client, &mut backend, target).await.is_err() {
            reset(client);
            backend::reset_connection(backend);
        }
    }

    /// Forwards bytes both ways until both ends are done. An I/O error of either end is not
    /// reported.
    async fn transfer(
        &mut self,
        client: &mut TcpStream,
        backend: &mut Backend,
        target: &SocketAddress,
    ) -> Result<(), SessionReset> {
        let other_targets = self.cancel_targets(target);
        match self.negotiate(client, backend, target).await? {
            Channel::Direct(client) => self
                .run_to_end(
                    target,
                    copy_bidirectional_with_sizes(client, backend, BUFFER_BYTES, BUFFER_BYTES),
                )
                .await
                .map(drop),
            Channel::Decrypted(mut client) => self
                .run_to_end(target, Box::pin(forward_tls(&mut client, backend, other_targets)))
                .await
                .map(drop),
            Channel::Reencrypted(client, session) => self
                .run_to_end(target, Box::pin(session.forward(client, backend, BUFFER_BYTES)))
                .await
                .map(drop),
            Channel::Ended => Ok(()),
        }
    }

    /// Accepts or refuses the client by its first bytes, before the node gets any of them.
    pub(super) async fn negotiate<'a>(
        &mut self,
        client: &'a mut TcpStream,
        backend: &mut Backend,
        target: &SocketAddress,
    ) -> Result<Channel<'a>, SessionReset> {
        let certificates = self.cluster.certificates.clone();
        let detection = Box::pin(opening::detect(
            &certificates,
            self.policy.route.cancel_request_code,
            client,
            backend,
        ));
        let Ok(opening) = self.run_to_end(target, detection).await? else {
            return Ok(Channel::Ended);
        };
        let (channel, has_tls) = match opening {
            SessionOpening::NoSession => return Ok(Channel::Direct(client)),
            SessionOpening::PlainText if self.policy.refuses_plain_text(self.role) => {
                return Box::pin(self.refuse_plain_text(client, backend, target))
                    .await
                    .map(|()| Channel::Ended);
            }
            SessionOpening::PlainText => (Channel::Direct(client), false),
            SessionOpening::TlsWithNode(flag) => match self.reencryption(flag, target) {
                Some(session) => (Channel::Reencrypted(client, Box::new(session)), true),
                None => (Channel::Direct(client), true),
            },
            SessionOpening::Tls(settings) => {
                (Box::pin(self.handshake(client, &settings, target)).await?, true)
            }
        };
        if !matches!(channel, Channel::Ended) {
            self.tls = Some(has_tls);
            self.cluster.record(self.role, self.peer, self.tls, ConnectionOutcome::Accepted);
            self.register(backend, target);
        }
        if matches!(channel, Channel::Direct(_) | Channel::Decrypted(_))
            && let Some(watch) = self.login_watch()
        {
            backend.watch_login(watch);
        }
        Ok(channel)
    }

    /// Returns what records the login that follows. The pooler is not a client, and the extra
    /// endpoint speaks another protocol.
    fn login_watch(&self) -> Option<LoginWatch> {
        if matches!(self.role, EndpointRole::FromPooler | EndpointRole::Extra) {
            return None;
        }
        let read = self.cluster.login_reader()?;
        let cluster = self.cluster.clone();
        let address = self.peer;
        let endpoint = self.role.kind();
        let record = move |user: Option<String>| cluster.log.record_login(user, address, endpoint);
        Some(LoginWatch::new(read, Box::new(record)))
    }

    /// Returns `None` if the gateway lacks the node's certificate. The session then passes
    /// encrypted, and its login is recorded without a user.
    fn reencryption(&self, flag: TlsFlag, target: &SocketAddress) -> Option<Reencryption> {
        let cluster = self.policy.route.cluster.clone();
        let certificates = self.cluster.certificates.clone();
        let node = target.clone();
        Some(Reencryption {
            tls: certificates.nodes.get(&cluster, &node)?,
            request_bytes: flag.request_bytes?,
            watch: self.login_watch()?,
            on_outdated: Box::new(move || certificates.nodes.remove(&cluster, &node)),
        })
    }

    async fn handshake<'a>(
        &mut self,
        client: &'a mut TcpStream,
        settings: &TlsSettings,
        target: &SocketAddress,
    ) -> Result<Channel<'a>, SessionReset> {
        let certificates = self.cluster.certificates.clone();
        let (reason, outcome) =
            match self.run_to_end(target, tls::accept(client, &certificates, settings)).await? {
                Ok(stream) => return Ok(Channel::Decrypted(Box::new(stream))),
                Err(HandshakeFailure::Closed(reason)) => (reason, Ok(Channel::Ended)),
                Err(HandshakeFailure::Silent(reason)) => (reason, Err(SessionReset)),
            };
        self.cluster.count_failed_handshake(self.role, self.peer, &reason);
        outcome
    }

    async fn refuse_plain_text(
        &mut self,
        client: &mut TcpStream,
        backend: &mut Backend,
        target: &SocketAddress,
    ) -> Result<(), SessionReset> {
        self.cluster.record(self.role, self.peer, Some(false), ConnectionOutcome::TlsRequired);
        let message = self.policy.plain_text_refusal(self.role).to_vec();
        let send_refusal = async {
            // Free the node's connection, because the client may be slow.
            let _ = backend.shutdown().await;
            refusal::send_in_plain_text(client, &message).await;
        };
        self.run_to_end(target, send_refusal).await
    }

    /// Lists an accepted session among the cluster's open connections, in place of its entry for an
    /// earlier node.
    pub(super) fn register(&mut self, backend: &Backend, target: &SocketAddress) {
        let Some(link) = self.tls.and_then(|_| backend.link()) else { return };
        let client = (self.role != EndpointRole::FromPooler).then_some(self.peer);
        let open = OpenConnection {
            client,
            tls: client.and(self.tls),
            endpoint: self.role.kind(),
            node: target.clone(),
            link,
        };
        self.registration = Some(self.cluster.connections.register(open));
    }

    /// Whether the session was accepted in plain text, and `policy` requires TLS.
    fn lacks_tls_for(&self, policy: &Policy) -> bool {
        self.tls == Some(false) && policy.refuses_plain_text(self.role)
    }

    /// Runs `work` while the session to `target` stays allowed. Returns `None` if the route changed
    /// first and still admits the session. Fails if it does not, or if the node loses its lease.
    pub(super) async fn run_guarded<T>(
        &mut self,
        target: &SocketAddress,
        work: impl Future<Output = T>,
    ) -> Result<Option<T>, SessionReset> {
        tokio::select! {
            biased;
            changed = self.changes.changed() => {
                let next = self.changes.borrow_and_update().clone();
                if changed.is_err() || !next.allows_open_session(self.role, self.peer, target) || self.lacks_tls_for(&next) {
                    return Err(SessionReset);
                }
                self.policy = next;
                Ok(None)
            }
            () = backend::wait_until_fenced(&self.cluster.network, target) => Err(SessionReset),
            output = work => Ok(Some(output)),
        }
    }

    /// Runs `work` to its end, across changes of the route that still admit the session.
    pub(super) async fn run_to_end<T>(
        &mut self,
        target: &SocketAddress,
        work: impl Future<Output = T>,
    ) -> Result<T, SessionReset> {
        tokio::pin!(work);
        loop {
            if let Some(output) = self.run_guarded(target, &mut work).await? {
                return Ok(output);
            }
        }
    }

    /// Returns the other targets of a cancel request that comes inside TLS, where it cannot be
    /// peeked at.
    fn cancel_targets(&self, target: &SocketAddress) -> Option<CancelTargets> {
        let (Some(code), RouteTarget::To(targets)) =
            (self.policy.route.cancel_request_code, self.policy.target(self.role))
        else {
            return None;
        };
        let others: Vec<_> = targets.iter().filter(|other| *other != target).cloned().collect();
        (!others.is_empty()).then(|| CancelTargets {
            code,
            others,
            network: self.cluster.network.clone(),
        })
    }
}

/// Tries the targets in turn until one accepts, or until `deadline`. The first round always runs in
/// full, so a cluster without a hold still connects.
async fn connect_to_any(
    cluster: &Cluster,
    policy: &Policy,
    role: EndpointRole,
    client: Option<&TcpStream>,
    deadline: Instant,
) -> Option<(Backend, SocketAddress)> {
    let RouteTarget::To(targets) = policy.target(role) else {
        stays_connected_until(client, deadline).await;
        return None;
    };
    // With several targets, any of them may have the connection that a cancel request names.
    if let (Some(code), Some(client), [_, _, ..]) =
        (policy.route.cancel_request_code, client, targets.as_slice())
        && let Some(message) = peek_cancel_request(client, code).await
    {
        return broadcast(&cluster.network, targets, &message).await;
    }
    let first_index = cluster.next_target_index(role);
    let mut connect_timeout = CONNECT_TIMEOUT;
    let mut delay = SHORT_DELAY;
    loop {
        let mut ordered: Vec<_> = (0..targets.len())
            .map(|n| &targets[first_index.wrapping_add(n) % targets.len()])
            .collect();
        // Targets that have recently not answered come last; the others keep their order.
        ordered.sort_by_cached_key(|target| cluster.network.meters.is_unresponsive(target));
        for target in ordered {
            if let Some(backend) = connect(&cluster.network, target, connect_timeout).await {
                return Some((backend, target.clone()));
            }
        }
        // A primary that accepts no connection may be restarting. A new epoch marks the cursors of
        // its earlier process, such as those of `SCAN` in Redis, as outdated.
        if role.leads_to_primary() {
            cluster.end_epoch();
        }
        let is_connected =
            stays_connected_until(client, deadline.min(Instant::now() + delay)).await;
        let remaining = deadline.saturating_duration_since(Instant::now());
        if !is_connected || remaining.is_zero() {
            return None;
        }
        connect_timeout = CONNECT_TIMEOUT.min(remaining);
        delay = MAX_RETRY_DELAY.min(delay * 2);
    }
}

/// Waits until `until`, and returns whether the client is still connected. A client that wrote and
/// then closed its half may still want the answer, so only a reset counts as leaving then.
async fn stays_connected_until(client: Option<&TcpStream>, until: Instant) -> bool {
    let client_left = async {
        let Some(client) = client else { return std::future::pending().await };
        if let Ok(1..) = client.peek(&mut [0]).await {
            let _ = client.ready(Interest::ERROR).await;
        }
    };
    tokio::select! {
        () = client_left => false,
        () = sleep_until(until) => true,
    }
}

async fn forward_tls(
    client: &mut EofTolerant<TlsStream<&mut TcpStream>>,
    backend: &mut Backend,
    other_targets: Option<CancelTargets>,
) -> io::Result<()> {
    if let Some(CancelTargets { code, others, network }) = other_targets {
        forward_first_message(client, backend, code, &others, &network).await?;
    }
    copy_bidirectional_with_sizes(client, backend, BUFFER_BYTES, BUFFER_BYTES).await.map(drop)
}
