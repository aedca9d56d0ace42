//! Tracks a client's session so that the gateway can move it to a new primary. A session can move
//! when the server has answered every request and reports no open transaction. Its settings and
//! prepared statements move with it ([`state`]), and its login is repeated ([`login`]).

mod custom;
mod login;
mod messages;
mod settings;
mod state;
mod statements;

use crate::{
    Postgres,
    cells::Cells,
    connect::{connect_admin, sql},
};
use async_trait::async_trait;
use custom::{CustomParameters, LOOKAHEAD_BYTES, MOST_NAMES};
use login::Login;
use mainstay_drivers::{
    Result,
    engine::Node,
    sessions::{
        Duplex, PinReason, SessionHandover, SessionMobility, SessionTracker, TrackerFactory,
        UNKNOWN_PROTOCOL,
    },
};
use mainstay_model::{Secret, route::PasswordVerifiers};
use messages::{Frames, NodeExchange, UNTAGGED, message};
use parking_lot::{Mutex, MutexGuard};
use state::State;
use statements::STATEMENTS;
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

const CANCEL: [u8; 4] = 80_877_102_u32.to_be_bytes();
const ENCRYPTION: [[u8; 4]; 2] = [80_877_103_u32.to_be_bytes(), 80_877_104_u32.to_be_bytes()];
/// A longer statement is scanned in windows that overlap.
const WINDOW_BYTES: usize = 64 << 10;
const OVERLAP_BYTES: usize = 2 * LOOKAHEAD_BYTES;
const SET_CONFIG: [u8; 4] = 2078_u32.to_be_bytes();
/// The settings by which the server reads a statement's constants. It reports each change of them.
const READING: [&str; 5] = [
    "DateStyle\0",
    "IntervalStyle\0",
    "TimeZone\0",
    "client_encoding\0",
    "standard_conforming_strings\0",
];

/// A client cancels queries with the key of its first server: by that key, the one of the server
/// that it has now.
static CANCEL_KEYS: Mutex<BTreeMap<Vec<u8>, Vec<u8>>> = Mutex::new(BTreeMap::new());

fn cancel_keys() -> MutexGuard<'static, BTreeMap<Vec<u8>, Vec<u8>>> {
    CANCEL_KEYS.lock()
}

#[async_trait]
impl SessionHandover for Postgres {
    fn tracker_factory(&self) -> TrackerFactory {
        let names = Arc::default();
        Box::new(move || {
            let mut session = Session::default();
            session.cluster_names = Arc::clone(&names);
            Box::new(session)
        })
    }

    async fn verifiers(&self, node: &Node) -> Result<PasswordVerifiers> {
        let rows = connect_admin(node)
            .await?
            .query(login::STORED_KEYS, &[])
            .await
            .map_err(sql("reading the verifiers of passwords"))?;
        rows.iter().map(|row| Ok((row.cell(0)?, Secret::new(row.cell::<String>(1)?)))).collect()
    }
}

#[derive(Default)]
struct Session {
    requests: Frames,
    answers: Frames,
    /// The body of the request under way, and whether its beginning is gone.
    request: (Vec<u8>, bool),
    answer: Vec<u8>,
    /// A request for encryption reached the server, whose refusal is one byte.
    awaits_refusal: bool,
    login: Login,
    cancel_key: Vec<u8>,
    /// Of the last ReadyForQuery; `None` during the login.
    status: Option<u8>,
    /// How many ReadyForQuery are to come.
    pending: u64,
    /// The tag of the last request that has a ReadyForQuery.
    last_end: u8,
    /// Requests of the extended protocol wait for their Sync.
    needs_sync: bool,
    is_copying_in: bool,
    /// The Parse of the unnamed statement, which the server does not list.
    unnamed: Option<Vec<u8>>,
    /// That was too long to keep, and is not bound yet.
    needs_bind: bool,
    custom: CustomParameters,
    /// Custom parameters that any session has named: the function or the role's default that set
    /// one may be gone by now.
    cluster_names: Arc<Mutex<BTreeSet<String>>>,
    has_prepared: bool,
    /// One of [`READING`] has changed since a statement was prepared.
    reads_differently: bool,
    moving: State,
    /// Once set, nothing more is looked at.
    obstacle: Option<PinReason>,
}

impl Session {
    fn is_between_requests(&self) -> bool {
        self.status.is_some()
            && self.requests.is_between()
            && !self.needs_sync
            && !self.needs_bind
            && !self.is_copying_in
    }

    /// Whether a request begins a transaction is known only when all before it are answered.
    fn holds(&self, tag: u8) -> bool {
        self.is_between_requests()
            && !matches!(tag, b'X' | b'd' | b'c' | b'f')
            && (self.pending > 0 || self.status == Some(b'I'))
    }

    fn take_request(&mut self, bytes: &mut &[u8]) -> Result<(), PinReason> {
        let piece = self.requests.take(bytes, !self.login.startup.is_empty())?;
        let tag = self.requests.tag;
        let (body, is_cut) = &mut self.request;
        if matches!(tag, UNTAGGED | b'p' | b'Q' | b'P' | b'F') {
            body.extend_from_slice(piece.body);
        }
        if matches!(tag, b'Q' | b'P') && (piece.is_last || body.len() > WINDOW_BYTES) {
            let known = self.custom.names.len();
            self.custom.scan(body);
            if self.custom.names.len() > known && self.status.is_some() {
                let mut all = self.cluster_names.lock();
                let room = MOST_NAMES.saturating_sub(all.len());
                let new: Vec<_> = self.custom.names.difference(&all).take(room).cloned().collect();
                all.extend(new);
            }
        }
        self.custom.are_unknown |= tag == b'F' && !*is_cut && body.starts_with(&SET_CONFIG);
        if body.len() > WINDOW_BYTES {
            body.drain(..body.len() - OVERLAP_BYTES);
            *is_cut = true;
        }
        if piece.is_last {
            let (body, is_cut) = std::mem::take(&mut self.request);
            self.note_request(tag, body, is_cut)?;
        }
        Ok(())
    }

    fn note_request(&mut self, tag: u8, body: Vec<u8>, is_cut: bool) -> Result<(), PinReason> {
        self.has_prepared |= tag == b'P' && (is_cut || !body.starts_with(b"\0"));
        match tag {
            UNTAGGED if ENCRYPTION.iter().any(|code| body == code) => self.awaits_refusal = true,
            UNTAGGED if body.starts_with(&[0, 3]) && !is_cut => {
                (self.login.startup, self.pending) = (body, 1)
            }
            UNTAGGED if body.starts_with(&CANCEL) => {}
            b'p' => self.login.client_said(&body),
            // The server passes over these in a COPY.
            b'S' | b'H' if self.is_copying_in => {}
            b'Q' | b'S' | b'F' => {
                (self.pending, self.last_end, self.needs_sync) = (self.pending + 1, tag, false);
                if tag == b'Q' {
                    (self.unnamed, self.needs_bind) = (None, false);
                }
            }
            b'P' if is_cut || body.starts_with(b"\0") => {
                (self.unnamed, self.needs_bind, self.needs_sync) =
                    ((!is_cut).then_some(body), is_cut, true)
            }
            b'B' => (self.needs_bind, self.needs_sync) = (false, true),
            b'P' | b'D' | b'E' | b'C' => self.needs_sync = true,
            b'c' | b'f' => self.is_copying_in = false,
            b'd' | b'H' | b'X' => {}
            _ => return Err(UNKNOWN_PROTOCOL),
        }
        Ok(())
    }

    fn take_answer(&mut self, bytes: &mut &[u8]) -> Result<(), PinReason> {
        if std::mem::take(&mut self.awaits_refusal) {
            *bytes = bytes.strip_prefix(b"N").ok_or(UNKNOWN_PROTOCOL)?;
            return Ok(());
        }
        let piece = self.answers.take(bytes, true)?;
        if matches!(self.answers.tag, b'R' | b'K' | b'Z' | b'C' | b'S')
            && self.answer.len() < WINDOW_BYTES
        {
            self.answer.extend_from_slice(piece.body);
        }
        if !piece.is_last {
            return Ok(());
        }
        match self.answers.tag {
            b'R' => self.login.node_said(&self.answer),
            b'K' => self.cancel_key.clone_from(&self.answer),
            b'C' if self.answer == b"PREPARE\0" => self.has_prepared = true,
            b'S' => {
                self.reads_differently |= self.has_prepared
                    && READING.iter().any(|name| self.answer.starts_with(name.as_bytes()))
            }
            b'Z' => {
                self.pending = self.pending.checked_sub(1).ok_or(UNKNOWN_PROTOCOL)?;
                (self.status, self.is_copying_in) = (self.answer.first().copied(), false);
            }
            b'G' => {
                // The Sync that clients send right after the Execute is one of those that the
                // server passes over.
                if self.last_end == b'S' && !self.needs_sync {
                    (self.pending, self.needs_sync) = (self.pending.saturating_sub(1), true);
                }
                self.is_copying_in = true;
            }
            b'W' => return Err("replication"),
            _ => {}
        }
        self.answer.clear();
        Ok(())
    }
}

/// Puts the present key into a whole CancelRequest.
fn redirect_cancel(bytes: &mut [u8]) {
    if let Some((head, key)) =
        bytes.split_at_mut_checked(8).filter(|(head, _)| head.ends_with(&CANCEL))
        && let Some(now) = cancel_keys().get(&*key).filter(|now| {
            now.len() == key.len() && head[..4] == (key.len() as u32 + 8).to_be_bytes()
        })
    {
        key.copy_from_slice(now);
    }
}

#[async_trait]
impl SessionTracker for Session {
    fn client_sent(&mut self, bytes: &mut [u8], is_pausing: bool) -> usize {
        if self.login.startup.is_empty() && self.requests.is_between() {
            redirect_cancel(bytes);
        }
        let mut rest = &*bytes;
        while !rest.is_empty() && self.obstacle.is_none() {
            if is_pausing && self.holds(rest[0]) {
                return bytes.len() - rest.len();
            }
            self.obstacle = self.take_request(&mut rest).err();
        }
        bytes.len()
    }

    fn node_sent(&mut self, mut bytes: &[u8]) {
        while !bytes.is_empty() && self.obstacle.is_none() {
            self.obstacle = self.take_answer(&mut bytes).err();
        }
    }

    fn mobility(&self) -> SessionMobility {
        let is_idle = self.pending == 0
            && self.status == Some(b'I')
            && self.is_between_requests()
            && self.answers.is_between();
        self.obstacle.map_or(
            if is_idle { SessionMobility::Idle } else { SessionMobility::Busy },
            SessionMobility::Pinned,
        )
    }

    async fn save_state(
        &mut self,
        node: &mut dyn Duplex,
        verifiers: &PasswordVerifiers,
    ) -> Result<(), PinReason> {
        let mut node = NodeExchange::with(node);
        let others = self.cluster_names.lock().iter().cloned().collect();
        self.moving =
            State::ask(&mut node, self.custom.clone(), others, self.unnamed.as_deref()).await?;
        if self.reads_differently && self.moving.statements.have_constants() {
            return Err(STATEMENTS);
        }
        self.login.recover_key(verifiers)?;
        node.say(&message(b'X', &[])).await
    }

    async fn restore_state(&mut self, node: &mut dyn Duplex) -> Result<(), PinReason> {
        let mut node = NodeExchange::with(node);
        let cancel_key = self.login.repeat(&mut node).await?;
        cancel_keys().insert(self.cancel_key.clone(), cancel_key);
        std::mem::take(&mut self.moving).set_up(&mut node).await?;
        node.end()
    }
}

impl Drop for Session {
    fn drop(&mut self) {
        cancel_keys().remove(&self.cancel_key);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use rand::{RngExt, SeedableRng, rngs::StdRng};

    /// `>Q` is a request, `<Z` an answer; the rest of a word is the body.
    fn bytes_of(word: &str) -> Vec<u8> {
        message(word.as_bytes()[1], &[&word.as_bytes()[2..]])
    }

    fn after(talk: &str, piece: usize) -> Session {
        let mut session = Session::default();
        session.client_sent(&mut message(UNTAGGED, &[&ENCRYPTION[0]]), false);
        session.node_sent(b"N");
        message(UNTAGGED, &[b"\0\x03\0\0user\0ann\0\0"])
            .chunks_mut(piece)
            .for_each(|bytes| _ = session.client_sent(bytes, false));
        for word in talk.split_whitespace() {
            for bytes in bytes_of(word).chunks_mut(piece) {
                match word.starts_with('>') {
                    true => assert_eq!(session.client_sent(bytes, false), bytes.len()),
                    false => session.node_sent(bytes),
                }
            }
        }
        session
    }

    #[test]
    fn every_kind_of_session_has_its_standing() {
        use SessionMobility::*;
        let long = format!("<ZI >P\0{} >S <1 <ZI", "x".repeat(2 * WINDOW_BYTES));
        for (talk, standing) in [
            ("<R", Busy),
            ("<R <K <ZI", Idle),
            ("<ZI >Q", Busy),
            ("<ZI >Q <C <ZT", Busy),
            ("<ZI >Q <E <ZE", Busy),
            ("<ZI >Q <ZT >Q <DZI <ZI <N", Idle),
            ("<ZI >P >B >E >H <C", Busy),
            ("<ZI >B >E >S >B >E >S <ZI", Busy),
            ("<ZI >B >E >S >B >E >S <ZI <ZI", Idle),
            ("<ZI >Q <G >d", Busy),
            ("<ZI >Q <G >d >c <C <ZI", Idle),
            ("<ZI >Q <G >d <E <ZI >d >c", Idle),
            ("<ZI >B >E >S <G >d >c", Busy),
            ("<ZI >B >E >S <G >d >c >S <C <ZI", Idle),
            (&long, Busy),
            (&format!("{long} >B >E >S <ZI"), Idle),
            ("<ZI <ZI", Pinned(UNKNOWN_PROTOCOL)),
        ] {
            for piece in [1, 4, 10_000] {
                assert_eq!(after(talk, piece).mobility(), standing, "{talk:.60}");
            }
        }
    }

    #[test]
    fn a_pause_lets_only_the_transaction_under_way_pass() {
        for (before, sent, passed) in [
            ("<ZI", ">Q", 0),
            ("<ZI", ">X", 1),
            ("<R", ">p", 1),
            ("<ZI >Q <ZT", ">Q >Q", 1),
            ("<ZI >Q <ZT", ">B >E >S >B", 3),
            ("<ZI >B", ">E >S >B", 2),
            ("<ZI >Q <G", ">d >c >Q", 2),
        ] {
            let mut bytes: Vec<u8> = sent.split(' ').flat_map(bytes_of).collect();
            assert_eq!(
                after(before, 100).client_sent(&mut bytes, true),
                5 * passed,
                "{before} {sent}"
            );
        }
    }

    #[test]
    fn any_bytes_pass() {
        const PARTS: &[&[u8]] = &[
            b"\0",
            b",",
            b"set ",
            b"set_config(",
            b"'",
            b"a.b",
            b")",
            b"\0\0\0\x0b",
            b"I",
            b",p=",
            b"/*",
            b"\"",
            b"\\",
        ];
        for seed in 0..3000 {
            let mut rng = StdRng::seed_from_u64(seed);
            let mut session = after("", 100);
            for _ in 0..20 {
                let body: Vec<_> = (0..rng.random_range(0..6))
                    .map(|_| PARTS[rng.random_range(0..PARTS.len())])
                    .collect();
                let mut bytes = message(b"pQPSBRKZGc"[rng.random_range(0..10)], &body);
                bytes.truncate(if rng.random_bool(0.05) { 3 } else { usize::MAX });
                match rng.random_bool(0.6) {
                    true => assert_eq!(
                        session.client_sent(&mut bytes, false),
                        bytes.len(),
                        "seed {seed}"
                    ),
                    false => session.node_sent(&bytes),
                }
            }
            assert!(
                session.login.recover_key(&[("ann".into(), Secret::new("AAAA"))].into()).is_err(),
                "seed {seed}"
            );
        }
    }
}
