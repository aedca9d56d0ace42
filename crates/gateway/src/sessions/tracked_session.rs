//! A session whose wire protocol the gateway tracks, so that it can pause for a planned promotion
//! and continue on the new primary.
//!
//! During a pause, a session is *idle* (it moves now), *busy* (it moves when its transaction ends)
//! or *pinned* (it has state that cannot move, and is closed). Each outcome is added to the pause's
//! counts.

use super::{
    pump::{Pump, PumpEvent},
    session::{Channel, Session, SessionReset},
};
use crate::{
    routing::{
        gauge::Counted,
        pause::{MoveCounts, Pause},
        policy::EndpointRole,
    },
    system::sockets::reset,
    transport::backend::{self, Backend},
};
use mainstay_drivers::sessions::{Duplex, NO_ANSWER, PinReason, SessionMobility, SessionTracker};
use mainstay_model::cluster::SocketAddress;
use std::{future::poll_fn, sync::Arc, time::Duration};
use tokio::{net::TcpStream, time::timeout};

/// An open session has more to lose than a new connection, so it waits longer for the new primary.
const RECONNECT_TIMEOUT: Duration = Duration::from_secs(60);
/// How long a tracker may take to save or restore a session's state.
const STATE_TIMEOUT: Duration = Duration::from_secs(10);
const UNFINISHED: PinReason = "unfinished transaction or statement";
const NO_PRIMARY: PinReason = "no primary in time";

/// The session's connection to its current node.
struct Link {
    backend: Backend,
    at: SocketAddress,
    _open: Counted,
}

pub(super) struct TrackedSession<'a> {
    session: &'a mut Session,
    /// This is `None` while the session moves between two nodes.
    link: Option<Link>,
    /// The counts and the reason to record if this session is closed now.
    close_reason: Option<(Arc<MoveCounts>, PinReason)>,
    /// Counts this session as moving between nodes. It is dropped only after the outcome was
    /// counted, so that a reader who waits for all moves sees that outcome.
    under_way: Option<Counted>,
}

impl TrackedSession<'_> {
    /// Forwards the session until it ends. If it has to be reset because of a promotion, the reason
    /// is added to the pause's counts.
    pub(super) async fn forward(
        session: &mut Session,
        mut client: TcpStream,
        target: (Backend, SocketAddress),
        tracker: Box<dyn SessionTracker>,
    ) {
        let _client_count = (session.role != EndpointRole::FromPooler)
            .then(|| session.cluster.count_client(session.peer));
        let mut tracked =
            TrackedSession { session, link: None, close_reason: None, under_way: None };
        tracked.link_to(target);
        if tracked.run(&mut client, Pump::new(tracker)).await.is_err() {
            reset(client);
            tracked.link.into_iter().for_each(|link| backend::reset_connection(link.backend));
            tracked
                .close_reason
                .into_iter()
                .for_each(|(move_counts, reason)| move_counts.count(Err(reason)));
        }
    }

    fn link_to(&mut self, (backend, at): (Backend, SocketAddress)) {
        self.session.register(&backend, &at);
        self.link = Some(Link {
            backend,
            at,
            _open: self.session.cluster.count_open_session(self.session.role),
        });
    }

    async fn run(&mut self, client: &mut TcpStream, mut pump: Pump) -> Result<(), SessionReset> {
        self.wait_for_first_byte(client).await?;
        pump.tracker.connected(self.session.cluster.epoch());
        let link = self.link.as_mut().ok_or(SessionReset)?;
        match self.session.negotiate(client, &mut link.backend, &link.at).await? {
            Channel::Direct(client) => self.pump(client, &mut pump).await,
            Channel::Decrypted(mut client) => self.pump(&mut client, &mut pump).await,
            // No engine whose nodes speak TLS themselves has sessions that move.
            Channel::Reencrypted(..) => Err(SessionReset),
            Channel::Ended => Ok(()),
        }
    }

    /// Waits until the client or the node sends something. Until then, the session can move without
    /// its tracker.
    async fn wait_for_first_byte(&mut self, client: &TcpStream) -> Result<(), SessionReset> {
        loop {
            if let Some(pause) = self.session.policy.pause.clone() {
                self.change_node(&pause).await?;
                self.count_arrival();
            }
            let link = self.link.as_mut().ok_or(SessionReset)?;
            let readable = async {
                let mut first = [0];
                tokio::select! {
                    _ = client.peek(&mut first) => {}
                    () = backend::wait_until_readable(&mut link.backend) => {}
                }
            };
            if self.session.run_guarded(&link.at, readable).await?.is_some() {
                return Ok(());
            }
        }
    }

    /// Forwards bytes until the session ends, and moves the session when it is idle during a pause.
    async fn pump(&mut self, client: &mut dyn Duplex, pump: &mut Pump) -> Result<(), SessionReset> {
        let mut mobility = SessionMobility::Busy;
        loop {
            let pause = self.session.policy.pause.clone();
            let _pinned = pause
                .as_ref()
                .filter(|_| matches!(mobility, SessionMobility::Pinned(_)))
                .map(|pause| pause.pinned.enter());
            // Note in advance why the session is lost if the next route closes it. The reason
            // outlasts the pause while the route still holds connections, as the promotion is not
            // over then.
            match (&pause, mobility) {
                (Some(pause), SessionMobility::Pinned(reason)) => {
                    self.close_reason = Some((pause.move_counts.clone(), reason))
                }
                (Some(pause), _) => {
                    self.close_reason = Some((pause.move_counts.clone(), UNFINISHED))
                }
                (None, _) if self.session.policy.route.read_write.target.is_held() => {
                    mobility = SessionMobility::Busy
                }
                (None, _) => {
                    self.close_reason = None;
                    mobility = SessionMobility::Busy;
                }
            }
            let link = self.link.as_mut().ok_or(SessionReset)?;
            let last_mobility = pause.as_ref().map(|_| mobility);
            let forwarding = poll_fn(|cx| pump.poll(cx, client, &mut link.backend, last_mobility));
            let Some(event) = self.session.run_guarded(&link.at, forwarding).await? else {
                // The route has changed, and may have begun or ended a pause.
                continue;
            };
            match (event, pause) {
                (PumpEvent::SessionEnded, _) => return Ok(()),
                (PumpEvent::MobilityChanged(SessionMobility::Idle), Some(pause)) => {
                    self.migrate(&mut *pump.tracker, &pause).await?;
                    mobility = SessionMobility::Busy;
                }
                (PumpEvent::MobilityChanged(other), _) => mobility = other,
            }
        }
    }

    /// Saves the session's state, reconnects to the primary, and restores the state there.
    async fn migrate(
        &mut self,
        tracker: &mut dyn SessionTracker,
        pause: &Pause,
    ) -> Result<(), SessionReset> {
        let link = self.link.as_mut().ok_or(SessionReset)?;
        let saved = self
            .session
            .run_to_end(
                &link.at,
                timeout(STATE_TIMEOUT, tracker.save_state(&mut link.backend, &pause.verifiers)),
            )
            .await?;
        self.close_on_error(pause, saved.unwrap_or(Err(NO_ANSWER)))?;
        self.change_node(pause).await?;
        tracker.connected(self.session.cluster.epoch());
        let link = self.link.as_mut().ok_or(SessionReset)?;
        let restored = self
            .session
            .run_to_end(&link.at, timeout(STATE_TIMEOUT, tracker.restore_state(&mut link.backend)))
            .await?;
        self.close_on_error(pause, restored.unwrap_or(Err(NO_ANSWER)))?;
        self.count_arrival();
        Ok(())
    }

    /// Turns a tracker's failure into a reset, and notes its reason for the pause's counts.
    fn close_on_error(
        &mut self,
        pause: &Pause,
        outcome: Result<(), PinReason>,
    ) -> Result<(), SessionReset> {
        outcome.map_err(|reason| {
            self.close_reason = Some((pause.move_counts.clone(), reason));
            SessionReset
        })
    }

    /// Reconnects to the primary, which is the old node again if the promotion was undone.
    async fn change_node(&mut self, pause: &Pause) -> Result<(), SessionReset> {
        self.under_way = Some(pause.move_counts.under_way.enter());
        self.close_reason = Some((pause.move_counts.clone(), NO_PRIMARY));
        self.session.registration = None;
        self.link = None;
        let target = self.session.reconnect_backend(RECONNECT_TIMEOUT).await.ok_or(SessionReset)?;
        self.link_to(target);
        Ok(())
    }

    /// Counts the session as kept, which ends its move.
    fn count_arrival(&mut self) {
        self.close_reason.take().into_iter().for_each(|(move_counts, _)| move_counts.count(Ok(())));
        self.under_way = None;
    }
}
