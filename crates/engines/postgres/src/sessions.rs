//! Tracks a client's session so that the gateway can move it to a new primary. A session can move
//! when the server has answered every request and reports no open transaction. Its settings and
//! prepared statements move with it ([`state`]), and its login is repeated ([`login`]).

mod custom;
mod login;
mod messages;
mod settings;
mod state;
mod statements;
mod tags;

use crate::{
    Postgres,
    cells::Cells,
    connect::{connect_admin, sql},
};
use async_trait::async_trait;
use custom::{CustomParameters, LOOKAHEAD_BYTES, MAX_NAMES};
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
use statements::STATEMENTS_REASON;
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};
use tags::{backend, frontend};

/// The transaction status of a session that has no open transaction.
const STATUS_IDLE: u8 = b'I';
/// The major version with which a startup message begins.
const PROTOCOL_VERSION_3: [u8; 2] = [0, 3];

/// The codes that a CancelRequest, an SSLRequest and a GSSENCRequest have in place of the version.
const CANCEL_REQUEST: [u8; 4] = 80_877_102_u32.to_be_bytes();
const ENCRYPTION_REQUESTS: [[u8; 4]; 2] =
    [80_877_103_u32.to_be_bytes(), 80_877_104_u32.to_be_bytes()];
/// A longer statement is scanned in windows that overlap.
const WINDOW_BYTES: usize = 64 << 10;
const OVERLAP_BYTES: usize = 2 * LOOKAHEAD_BYTES;
/// The OID of `set_config`, as a FunctionCall message has it.
const SET_CONFIG: [u8; 4] = 2078_u32.to_be_bytes();
/// The settings with which the server parses a statement's constants. It reports each change of
/// them.
const PARSING_SETTINGS: [&str; 5] = [
    "DateStyle\0",
    "IntervalStyle\0",
    "TimeZone\0",
    "client_encoding\0",
    "standard_conforming_strings\0",
];

/// Maps the cancel key of a client's first server, which the client keeps using, to that of its
/// current server.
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
            session.shared_custom_names = Arc::clone(&names);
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

/// The protocol state of one client session.
#[derive(Default)]
struct Session {
    requests: Frames,
    responses: Frames,
    /// The body of the current request, and whether it is *cut*: longer than [`WINDOW_BYTES`], so
    /// that its beginning was discarded.
    request: (Vec<u8>, bool),
    /// The body of the current response, if it is of a kind that is inspected.
    response: Vec<u8>,
    /// Whether a request for encryption has reached the server, which refuses it with a single
    /// byte.
    awaits_refusal: bool,
    login: Login,
    /// The cancel key that the client got from its first server.
    cancel_key: Vec<u8>,
    /// The transaction status of the last ReadyForQuery. `None` during the login.
    status: Option<u8>,
    /// The number of ReadyForQuery messages that the server has yet to send.
    pending_ready: u64,
    /// The tag of the last request that the server answers with a ReadyForQuery.
    last_ready_tag: u8,
    /// Whether requests of the extended protocol wait for their Sync.
    needs_sync: bool,
    is_copying_in: bool,
    /// The Parse message of the unnamed statement, which the server does not list.
    unnamed: Option<Vec<u8>>,
    /// Whether the unnamed statement was too long to keep, and is not bound yet.
    needs_bind: bool,
    custom: CustomParameters,
    /// The custom parameters that any session has named. The function or role default that set one
    /// may be gone by now.
    shared_custom_names: Arc<Mutex<BTreeSet<String>>>,
    /// Whether the session may have prepared a named statement.
    has_prepared: bool,
    /// Whether one of [`PARSING_SETTINGS`] has changed since a statement was prepared.
    has_parsing_changed: bool,
    saved_state: State,
    /// Why the session cannot move. Once this is set, its traffic is no longer parsed.
    pin_reason: Option<PinReason>,
}

impl Session {
    fn is_between_requests(&self) -> bool {
        self.status.is_some()
            && self.requests.is_between_messages()
            && !self.needs_sync
            && !self.needs_bind
            && !self.is_copying_in
    }

    /// Whether a pause holds back a request with this tag. Whether it begins a transaction is known
    /// only when all earlier requests are answered.
    fn should_hold(&self, tag: u8) -> bool {
        self.is_between_requests()
            && !matches!(
                tag,
                frontend::TERMINATE
                    | frontend::COPY_DATA
                    | frontend::COPY_DONE
                    | frontend::COPY_FAIL
            )
            && (self.pending_ready > 0 || self.status == Some(STATUS_IDLE))
    }

    /// Consumes the bytes of at most one message of the client. It scans SQL for custom parameters,
    /// and records the message once it is complete.
    fn read_request(&mut self, bytes: &mut &[u8]) -> Result<(), PinReason> {
        // A client's messages begin with a tag only after its startup message.
        let fragment = self.requests.take(bytes, !self.login.startup.is_empty())?;
        let tag = self.requests.tag;
        let (body, is_cut) = &mut self.request;
        if matches!(
            tag,
            UNTAGGED
                | frontend::PASSWORD
                | frontend::QUERY
                | frontend::PARSE
                | frontend::FUNCTION_CALL
        ) {
            body.extend_from_slice(fragment.body);
        }
        if matches!(tag, frontend::QUERY | frontend::PARSE)
            && (fragment.is_last || body.len() > WINDOW_BYTES)
        {
            let known_before = self.custom.names.len();
            self.custom.scan(body);
            // Only a client that has logged in may add to the names that all sessions share.
            if self.custom.names.len() > known_before && self.status.is_some() {
                let mut shared_custom_names = self.shared_custom_names.lock();
                let capacity = MAX_NAMES.saturating_sub(shared_custom_names.len());
                let new: Vec<_> = self
                    .custom
                    .names
                    .difference(&shared_custom_names)
                    .take(capacity)
                    .cloned()
                    .collect();
                shared_custom_names.extend(new);
            }
        }
        self.custom.are_unknown |=
            tag == frontend::FUNCTION_CALL && !*is_cut && body.starts_with(&SET_CONFIG);
        if body.len() > WINDOW_BYTES {
            body.drain(..body.len() - OVERLAP_BYTES);
            *is_cut = true;
        }
        if fragment.is_last {
            let (body, is_cut) = std::mem::take(&mut self.request);
            self.record_request(tag, body, is_cut)?;
        }
        Ok(())
    }

    /// Updates the state for a complete message of the client. The body of a Parse begins with the
    /// statement's name, so a leading zero means the unnamed statement. A cut Parse has lost its
    /// name, and counts as both named and unnamed.
    fn record_request(&mut self, tag: u8, body: Vec<u8>, is_cut: bool) -> Result<(), PinReason> {
        self.has_prepared |= tag == frontend::PARSE && (is_cut || !body.starts_with(b"\0"));
        match tag {
            UNTAGGED if ENCRYPTION_REQUESTS.iter().any(|code| body == code) => {
                self.awaits_refusal = true
            }
            UNTAGGED if body.starts_with(&PROTOCOL_VERSION_3) && !is_cut => {
                self.login.startup = body;
                self.pending_ready = 1;
            }
            UNTAGGED if body.starts_with(&CANCEL_REQUEST) => {}
            frontend::PASSWORD => self.login.record_client_message(&body),
            // The server ignores Sync and Flush during a COPY.
            frontend::SYNC | frontend::FLUSH if self.is_copying_in => {}
            frontend::QUERY | frontend::SYNC | frontend::FUNCTION_CALL => {
                self.pending_ready += 1;
                self.last_ready_tag = tag;
                self.needs_sync = false;
                if tag == frontend::QUERY {
                    self.unnamed = None;
                    self.needs_bind = false;
                }
            }
            frontend::PARSE if is_cut || body.starts_with(b"\0") => {
                self.unnamed = (!is_cut).then_some(body);
                self.needs_bind = is_cut;
                self.needs_sync = true;
            }
            frontend::BIND => {
                self.needs_bind = false;
                self.needs_sync = true;
            }
            frontend::PARSE | frontend::DESCRIBE | frontend::EXECUTE | frontend::CLOSE => {
                self.needs_sync = true
            }
            frontend::COPY_DONE | frontend::COPY_FAIL => self.is_copying_in = false,
            frontend::COPY_DATA | frontend::FLUSH | frontend::TERMINATE => {}
            _ => return Err(UNKNOWN_PROTOCOL),
        }
        Ok(())
    }

    /// Consumes the bytes of at most one message of the server, and updates the state once the
    /// message is complete.
    fn read_response(&mut self, bytes: &mut &[u8]) -> Result<(), PinReason> {
        if std::mem::take(&mut self.awaits_refusal) {
            *bytes = bytes.strip_prefix(b"N").ok_or(UNKNOWN_PROTOCOL)?;
            return Ok(());
        }
        // `true`: every message of the server begins with a tag.
        let fragment = self.responses.take(bytes, true)?;
        if matches!(
            self.responses.tag,
            backend::AUTHENTICATION
                | backend::BACKEND_KEY_DATA
                | backend::READY_FOR_QUERY
                | backend::COMMAND_COMPLETE
                | backend::PARAMETER_STATUS
        ) && self.response.len() < WINDOW_BYTES
        {
            self.response.extend_from_slice(fragment.body);
        }
        if !fragment.is_last {
            return Ok(());
        }
        match self.responses.tag {
            backend::AUTHENTICATION => self.login.record_server_message(&self.response),
            backend::BACKEND_KEY_DATA => self.cancel_key.clone_from(&self.response),
            backend::COMMAND_COMPLETE if self.response == b"PREPARE\0" => self.has_prepared = true,
            backend::PARAMETER_STATUS => {
                self.has_parsing_changed |= self.has_prepared
                    && PARSING_SETTINGS
                        .iter()
                        .any(|name| self.response.starts_with(name.as_bytes()))
            }
            backend::READY_FOR_QUERY => {
                self.pending_ready = self.pending_ready.checked_sub(1).ok_or(UNKNOWN_PROTOCOL)?;
                self.status = self.response.first().copied();
                self.is_copying_in = false;
            }
            backend::COPY_IN_RESPONSE => {
                // Clients send a Sync right after the Execute, and the server ignores it during the
                // COPY.
                if self.last_ready_tag == frontend::SYNC && !self.needs_sync {
                    self.pending_ready = self.pending_ready.saturating_sub(1);
                    self.needs_sync = true;
                }
                self.is_copying_in = true;
            }
            backend::COPY_BOTH_RESPONSE => return Err("replication"),
            _ => {}
        }
        self.response.clear();
        Ok(())
    }
}

/// Replaces the key in a complete CancelRequest with that of the session's current server. The
/// message is its length in 4 bytes, [`CANCEL_REQUEST`], and the key.
fn redirect_cancel(bytes: &mut [u8]) {
    if let Some((head, key)) =
        bytes.split_at_mut_checked(8).filter(|(head, _)| head.ends_with(&CANCEL_REQUEST))
        && let Some(current_key) = cancel_keys().get(&*key).filter(|current_key| {
            current_key.len() == key.len() && head[..4] == (key.len() as u32 + 8).to_be_bytes()
        })
    {
        key.copy_from_slice(current_key);
    }
}

#[async_trait]
impl SessionTracker for Session {
    fn client_sent(&mut self, bytes: &mut [u8], is_pausing: bool) -> usize {
        if self.login.startup.is_empty() && self.requests.is_between_messages() {
            redirect_cancel(bytes);
        }
        let mut rest = &*bytes;
        while !rest.is_empty() && self.pin_reason.is_none() {
            if is_pausing && self.should_hold(rest[0]) {
                return bytes.len() - rest.len();
            }
            self.pin_reason = self.read_request(&mut rest).err();
        }
        bytes.len()
    }

    fn node_sent(&mut self, mut bytes: &[u8]) {
        while !bytes.is_empty() && self.pin_reason.is_none() {
            self.pin_reason = self.read_response(&mut bytes).err();
        }
    }

    fn mobility(&self) -> SessionMobility {
        let is_idle = self.pending_ready == 0
            && self.status == Some(STATUS_IDLE)
            && self.is_between_requests()
            && self.responses.is_between_messages();
        self.pin_reason.map_or(
            if is_idle { SessionMobility::Idle } else { SessionMobility::Busy },
            SessionMobility::Pinned,
        )
    }

    async fn save_state(
        &mut self,
        node: &mut dyn Duplex,
        verifiers: &PasswordVerifiers,
    ) -> Result<(), PinReason> {
        let mut node = NodeExchange::new(node);
        let shared_custom_names = self.shared_custom_names.lock().iter().cloned().collect();
        self.saved_state = State::read(
            &mut node,
            self.custom.clone(),
            shared_custom_names,
            self.unnamed.as_deref(),
        )
        .await?;
        if self.has_parsing_changed && self.saved_state.statements.have_constants() {
            return Err(STATEMENTS_REASON);
        }
        self.login.recover_key(verifiers)?;
        node.send(&message(frontend::TERMINATE, &[])).await
    }

    async fn restore_state(&mut self, node: &mut dyn Duplex) -> Result<(), PinReason> {
        let mut node = NodeExchange::new(node);
        let cancel_key = self.login.repeat(&mut node).await?;
        cancel_keys().insert(self.cancel_key.clone(), cancel_key);
        std::mem::take(&mut self.saved_state).apply(&mut node).await?;
        node.finish()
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
    fn encode(word: &str) -> Vec<u8> {
        message(word.as_bytes()[1], &[&word.as_bytes()[2..]])
    }

    fn session_after(messages: &str, chunk_size: usize) -> Session {
        let mut session = Session::default();
        session.client_sent(&mut message(UNTAGGED, &[&ENCRYPTION_REQUESTS[0]]), false);
        session.node_sent(b"N");
        message(UNTAGGED, &[b"\0\x03\0\0user\0ann\0\0"])
            .chunks_mut(chunk_size)
            .for_each(|bytes| _ = session.client_sent(bytes, false));
        for word in messages.split_whitespace() {
            for bytes in encode(word).chunks_mut(chunk_size) {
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
        for (messages, mobility) in [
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
            for chunk_size in [1, 4, 10_000] {
                assert_eq!(
                    session_after(messages, chunk_size).mobility(),
                    mobility,
                    "{messages:.60}"
                );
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
            let mut bytes: Vec<u8> = sent.split(' ').flat_map(encode).collect();
            assert_eq!(
                session_after(before, 100).client_sent(&mut bytes, true),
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
            let mut session = session_after("", 100);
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
