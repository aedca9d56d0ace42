//! A session whose wire protocol the gateway tracks, so that it can pause for a planned promotion
//! and continue on the new primary.

use super::{
    pump::Pump,
    session::{Channel, Session, SessionReset},
};
use crate::{
    routing::{
        gauge::Counted,
        pause::{Pause, Tally},
        policy::Side,
    },
    system::sockets::reset,
    transport::backend::{self, Backend},
};
use mainstay_drivers::sessions::{Duplex, NO_ANSWER, PinReason, SessionMobility, SessionTracker};
use mainstay_model::cluster::SocketAddress;
use std::{future::poll_fn, sync::Arc, time::Duration};
use tokio::{net::TcpStream, time::timeout};

/// An open session waits longer for the new primary than a new connection does: it has more to
/// lose.
const RECONNECT_TIMEOUT: Duration = Duration::from_secs(60);
/// For what a follower says with a node.
const TALK_LIMIT: Duration = Duration::from_secs(10);
const UNFINISHED: PinReason = "unfinished transaction or statement";
const NO_PRIMARY: PinReason = "no primary in time";

struct Link {
    backend: Backend,
    at: SocketAddress,
    _open: Counted,
}

pub(super) struct TrackedSession<'a> {
    session: &'a mut Session,
    /// `None` between two nodes.
    link: Option<Link>,
    /// Where this session is counted, and why, if it is cut now.
    blame: Option<(Arc<Tally>, PinReason)>,
    /// Dropped after the session was counted.
    under_way: Option<Counted>,
}

impl TrackedSession<'_> {
    pub(super) async fn carry(
        session: &mut Session,
        mut client: TcpStream,
        to: (Backend, SocketAddress),
        follower: Box<dyn SessionTracker>,
    ) {
        let _from = (session.side != Side::FromPooler).then(|| session.cluster.from(session.peer));
        let mut followed = TrackedSession { session, link: None, blame: None, under_way: None };
        followed.link_to(to);
        if followed.converse(&mut client, Pump::new(follower)).await.is_err() {
            reset(client);
            followed.link.into_iter().for_each(|link| backend::cut(link.backend));
            followed.blame.into_iter().for_each(|(tally, obstacle)| tally.count(Err(obstacle)));
        }
    }

    fn link_to(&mut self, (backend, at): (Backend, SocketAddress)) {
        self.session.list(&backend, &at);
        self.link =
            Some(Link { backend, at, _open: self.session.cluster.opened(self.session.side) });
    }

    async fn converse(
        &mut self,
        client: &mut TcpStream,
        mut pump: Pump,
    ) -> Result<(), SessionReset> {
        self.until_first_word(client).await?;
        pump.follower.connected(self.session.cluster.epoch());
        let link = self.link.as_mut().ok_or(SessionReset)?;
        match self.session.negotiate(client, &mut link.backend, &link.at).await? {
            Channel::Direct(client) => self.pump(client, &mut pump).await,
            Channel::Decrypted(mut client) => self.pump(&mut client, &mut pump).await,
            Channel::Ended => Ok(()),
        }
    }

    /// A client that has said nothing needs no follower to move.
    async fn until_first_word(&mut self, client: &TcpStream) -> Result<(), SessionReset> {
        loop {
            if let Some(pause) = self.session.policy.pause.clone() {
                self.change_node(&pause).await?;
                self.arrived();
            }
            let link = self.link.as_mut().ok_or(SessionReset)?;
            let spoken = async {
                let mut first = [0];
                tokio::select! {
                    _ = client.peek(&mut first) => {}
                    () = backend::speaks(&mut link.backend) => {}
                }
            };
            if self.session.watch(&link.at, spoken).await?.is_some() {
                return Ok(());
            }
        }
    }

    async fn pump(&mut self, client: &mut dyn Duplex, pump: &mut Pump) -> Result<(), SessionReset> {
        let mut standing = SessionMobility::Busy;
        loop {
            let pause = self.session.policy.pause.clone();
            let _bound = pause
                .as_ref()
                .filter(|_| matches!(standing, SessionMobility::Pinned(_)))
                .map(|pause| pause.bound.enter());
            match (&pause, standing) {
                (Some(pause), SessionMobility::Pinned(obstacle)) => {
                    self.blame = Some((pause.tally.clone(), obstacle))
                }
                (Some(pause), _) => self.blame = Some((pause.tally.clone(), UNFINISHED)),
                (None, _) if self.session.policy.route.read_write.target.is_held() => {
                    standing = SessionMobility::Busy
                }
                (None, _) => (self.blame, standing) = (None, SessionMobility::Busy),
            }
            let link = self.link.as_mut().ok_or(SessionReset)?;
            let known = pause.as_ref().map(|_| standing);
            match (
                self.session
                    .watch(&link.at, poll_fn(|cx| pump.poll(cx, client, &mut link.backend, known)))
                    .await?,
                pause,
            ) {
                (Some(None), _) => return Ok(()),
                (Some(Some(SessionMobility::Idle)), Some(pause)) => {
                    self.change(&mut *pump.follower, &pause).await?;
                    standing = SessionMobility::Busy;
                }
                (Some(Some(other)), _) => standing = other,
                (None, _) => {}
            }
        }
    }

    async fn change(
        &mut self,
        follower: &mut dyn SessionTracker,
        pause: &Pause,
    ) -> Result<(), SessionReset> {
        let link = self.link.as_mut().ok_or(SessionReset)?;
        let left = self
            .session
            .finish(
                &link.at,
                timeout(TALK_LIMIT, follower.save_state(&mut link.backend, &pause.verifiers)),
            )
            .await?;
        self.unless_hindered(pause, left.unwrap_or(Err(NO_ANSWER)))?;
        self.change_node(pause).await?;
        follower.connected(self.session.cluster.epoch());
        let link = self.link.as_mut().ok_or(SessionReset)?;
        let arrived = self
            .session
            .finish(&link.at, timeout(TALK_LIMIT, follower.restore_state(&mut link.backend)))
            .await?;
        self.unless_hindered(pause, arrived.unwrap_or(Err(NO_ANSWER)))?;
        self.arrived();
        Ok(())
    }

    fn unless_hindered(
        &mut self,
        pause: &Pause,
        outcome: Result<(), PinReason>,
    ) -> Result<(), SessionReset> {
        outcome.map_err(|obstacle| {
            self.blame = Some((pause.tally.clone(), obstacle));
            SessionReset
        })
    }

    /// The next node is the old one again if the promotion is undone.
    async fn change_node(&mut self, pause: &Pause) -> Result<(), SessionReset> {
        (self.under_way, self.blame) =
            (Some(pause.tally.under_way.enter()), Some((pause.tally.clone(), NO_PRIMARY)));
        self.session.listed = None;
        self.link = None;
        let to = self.session.reach_again(RECONNECT_TIMEOUT).await.ok_or(SessionReset)?;
        self.link_to(to);
        Ok(())
    }

    fn arrived(&mut self) {
        self.blame.take().into_iter().for_each(|(tally, _)| tally.count(Ok(())));
        self.under_way = None;
    }
}
