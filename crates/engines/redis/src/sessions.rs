//! Tracks client sessions, to move them to the new primary in a switchover.
//!
//! A session is idle when every command has its reply, outside `MULTI` and `WATCH`. The commands
//! that set it up (`AUTH`, `HELLO`, `SELECT`, some of `CLIENT`) are recorded as they were sent, and
//! replayed on the new primary, as are its [`scripts`]. Its [`cursors`] cannot move.
//!
//! A session that cannot move is *pinned*. Commands are numbered from 1 in the order in which they
//! were sent.

mod cursors;
mod frames;
mod scripts;

use crate::RedisFamily;
use async_trait::async_trait;
use cursors::{Cursors, IssuedCursors};
use frames::{Frames, words};
use mainstay_drivers::sessions::{
    Duplex, LOGIN_REFUSED, NO_ANSWER, PinReason, SessionHandover, SessionMobility, SessionTracker,
    TrackerFactory, UNKNOWN_PROTOCOL,
};
use mainstay_model::route::PasswordVerifiers;
use scripts::{ScriptCache, Scripts};
use std::collections::VecDeque;
use tokio::io::{AsyncReadExt, AsyncWriteExt};

/// How many bytes of each command are inspected.
const HEAD_BYTES: usize = 1024;
const MAX_SETUP_COMMANDS: usize = 32;
const MAX_UNCONFIRMED_COMMANDS: usize = 32 * MAX_SETUP_COMMANDS;
const TOO_MUCH_SETUP: PinReason = "session settings";

#[async_trait]
impl SessionHandover for RedisFamily {
    fn tracker_factory(&self) -> TrackerFactory {
        let script_cache = ScriptCache::default();
        let issued_cursors = IssuedCursors::default();
        Box::new(move || Box::new(Session::new(&script_cache, &issued_cursors)))
    }
}

/// The effect of a command on the state of its session.
#[derive(Debug, PartialEq)]
enum Effect {
    Nothing,
    /// Sets the named property. A later command for the same property replaces this one.
    Sets(&'static str),
    LogsIn,
    Resets,
    Multi,
    EndsMulti,
    /// `WATCH` (true) or `UNWATCH` (false).
    Watches(bool),
    Blocks,
    /// The argument at this index is a script.
    SendsScript(usize),
    /// The arguments at these indexes are SHA-1 digests of scripts.
    NamesScripts(std::ops::Range<usize>),
    /// The argument at this index is a cursor.
    Scans(usize),
    /// `CLIENT TRACKING`. The session cannot move, but each command still has one reply.
    EnablesCaching,
    /// The session cannot move, and its replies can no longer be matched to its commands.
    EndsTracking(PinReason),
}

/// Classifies a command. `None` if not even its name is in `command`.
fn classify_command(command: &[u8]) -> Option<Effect> {
    let mut words = words(command);
    let mut name_buffer = [0; 12];
    let mut subcommand_buffer = [0; 12];
    Some(match to_lowercase(words.next()?, &mut name_buffer) {
        b"auth" => Effect::LogsIn,
        b"hello" if words.next().is_some() => Effect::LogsIn,
        b"select" => Effect::Sets("database"),
        b"eval" | b"eval_ro" => Effect::SendsScript(1),
        b"evalsha" | b"evalsha_ro" => Effect::NamesScripts(1..2),
        b"script" => match to_lowercase(words.next().unwrap_or_default(), &mut subcommand_buffer) {
            b"load" => Effect::SendsScript(2),
            b"exists" => Effect::NamesScripts(2..usize::MAX),
            _ => Effect::Nothing,
        },
        b"scan" => Effect::Scans(1),
        b"hscan" | b"sscan" | b"zscan" => Effect::Scans(2),
        b"reset" => Effect::Resets,
        b"multi" => Effect::Multi,
        b"exec" | b"discard" => Effect::EndsMulti,
        b"watch" => Effect::Watches(true),
        b"unwatch" => Effect::Watches(false),
        b"blpop" | b"brpop" | b"blmove" | b"brpoplpush" | b"blmpop" | b"bzpopmin" | b"bzpopmax"
        | b"bzmpop" => Effect::Blocks,
        b"xread" | b"xreadgroup" if words.any(|word| word.eq_ignore_ascii_case(b"block")) => {
            Effect::Blocks
        }
        b"subscribe" | b"psubscribe" | b"ssubscribe" => Effect::EndsTracking("subscriptions"),
        // These commands have one reply for each channel.
        b"unsubscribe" | b"punsubscribe" | b"sunsubscribe" if words.nth(1).is_some() => {
            Effect::EndsTracking("subscriptions")
        }
        b"monitor" | b"sync" | b"psync" | b"replconf" => {
            Effect::EndsTracking("MONITOR or replication")
        }
        b"client" => match to_lowercase(words.next().unwrap_or_default(), &mut subcommand_buffer) {
            b"setname" => Effect::Sets("name"),
            b"setinfo"
                if words.next().is_some_and(|word| word.eq_ignore_ascii_case(b"lib-name")) =>
            {
                Effect::Sets("library")
            }
            b"setinfo" => Effect::Sets("version"),
            b"no-evict" => Effect::Sets("no-evict"),
            b"no-touch" => Effect::Sets("no-touch"),
            b"capa" => Effect::Sets("capabilities"),
            b"tracking" => Effect::EnablesCaching,
            b"reply" => Effect::EndsTracking("CLIENT REPLY"),
            _ => Effect::Nothing,
        },
        _ => Effect::Nothing,
    })
}

/// Copies the word into `buffer` in lower case. The result is empty if the word is longer than any
/// name that matters here.
fn to_lowercase<'a>(word: &[u8], buffer: &'a mut [u8; 12]) -> &'a [u8] {
    let Some(lowercase) = buffer.get_mut(..word.len()) else { return &[] };
    lowercase.copy_from_slice(word);
    lowercase.make_ascii_lowercase();
    lowercase
}

#[derive(Default)]
struct Session {
    commands: Frames,
    replies: Frames,
    /// The beginning of the current command.
    head: Vec<u8>,
    /// The first byte of the current reply.
    reply_kind: u8,
    commands_sent: u64,
    replies_received: u64,
    /// Setup commands that wait for their reply, with their sequence numbers. They count only if
    /// they succeed.
    unconfirmed: VecDeque<(u64, Effect, Vec<u8>)>,
    /// The commands to replay on the new primary.
    setup: Vec<(Effect, Vec<u8>)>,
    scripts: Scripts,
    cursors: Cursors,
    /// The `SCRIPT LOAD` commands for the new primary, during a move.
    script_loads: Vec<Vec<u8>>,
    is_in_multi: bool,
    is_watching: bool,
    /// The sequence number of the last blocking command.
    last_blocking: u64,
    /// A reason why the session cannot move. It is still parsed, to track its cursors.
    pinned_by: Option<PinReason>,
    /// A reason why the session can neither move nor be parsed any further.
    untracked_by: Option<PinReason>,
}

impl Session {
    fn new(script_cache: &ScriptCache, issued_cursors: &IssuedCursors) -> Session {
        Session {
            commands: Frames::for_client(),
            scripts: Scripts::new(script_cache),
            cursors: Cursors::new(issued_cursors),
            ..Session::default()
        }
    }

    fn is_logged_in(&self) -> bool {
        self.setup.iter().any(|(effect, _)| *effect == Effect::LogsIn)
    }

    fn is_between_transactions(&self) -> bool {
        self.commands.is_between_values() && !self.is_in_multi && !self.is_watching
    }

    /// Appends the bytes to `head`, up to its limit. That is higher for scripts and scans.
    fn extend_head(&mut self, bytes: &[u8]) {
        let (first, rest) =
            bytes.split_at(bytes.len().min(HEAD_BYTES.saturating_sub(self.head.len())));
        self.head.extend_from_slice(first);
        if !rest.is_empty()
            && matches!(
                classify_command(&self.head),
                Some(Effect::SendsScript(_) | Effect::Scans(_))
            )
        {
            self.head.extend_from_slice(
                &rest[..rest.len().min(scripts::COMMAND_BYTES - self.head.len())],
            );
        }
    }

    /// Invalidates a cursor that an earlier process issued, by replacing its last digit with a
    /// letter. The server then replies "invalid cursor". `bytes` have just been appended to `head`,
    /// at `offset`.
    fn invalidate_stale_cursor(&mut self, bytes: &mut [u8], offset: usize) {
        let Some(Effect::Scans(index)) = classify_command(&self.head) else { return };
        let Some((scan, cursor, end)) = cursors::parse_scan_command(&self.head, index) else {
            return;
        };
        if let Some(last_digit) = (end - 1).checked_sub(offset).and_then(|at| bytes.get_mut(at))
            && !self.cursors.try_use(scan, cursor)
        {
            *last_digit = b'x';
        }
    }

    /// Updates the state for the complete command that begins with `head`. A `head` of exactly
    /// [`HEAD_BYTES`] counts as truncated, so that command cannot be replayed.
    fn record_command(&mut self) {
        // An empty line has no reply, but a command with an overlong name has one.
        let Some(effect) = classify_command(&self.head)
            .or((self.head.len() == HEAD_BYTES).then_some(Effect::Nothing))
        else {
            return;
        };
        self.commands_sent += 1;
        let scan = if let Effect::Scans(index) = effect {
            cursors::parse_scan_command(&self.head, index).map(|(scan, ..)| scan)
        } else {
            None
        };
        // Note which reply will have a cursor. Inside `MULTI`, the server queues all commands but
        // these four kinds, and their results come with the reply to `EXEC`.
        match effect {
            _ if !self.is_in_multi => self.cursors.record_command(self.commands_sent, scan),
            Effect::EndsMulti | Effect::Resets => self.cursors.record_exec(self.commands_sent),
            Effect::Multi | Effect::Watches(true) => {}
            _ => self.cursors.record_queued(scan),
        }
        // Apply the effect. The arms that pin the session must precede those that record its setup.
        match effect {
            Effect::SendsScript(index) => {
                let body = words(&self.head).nth(index).filter(|_| self.is_logged_in());
                self.scripts.record_body(body);
            }
            Effect::NamesScripts(range) => words(&self.head)
                .take(range.end)
                .skip(range.start)
                .for_each(|sha| self.scripts.record_digest(sha)),
            Effect::Multi => self.is_in_multi = true,
            Effect::EndsMulti if self.is_in_multi => {
                self.is_in_multi = false;
                self.is_watching = false;
            }
            Effect::Watches(is_watching) if !self.is_in_multi => self.is_watching = is_watching,
            Effect::Blocks if !self.is_in_multi => self.last_blocking = self.commands_sent,
            Effect::EnablesCaching => self.pinned_by = Some("client-side caching"),
            Effect::EndsTracking(reason) => self.untracked_by = Some(reason),
            Effect::Sets(_) | Effect::LogsIn
                if self.is_in_multi || self.head.len() == HEAD_BYTES =>
            {
                self.pinned_by = Some(TOO_MUCH_SETUP)
            }
            Effect::Sets(_) | Effect::LogsIn | Effect::Resets
                if self.unconfirmed.len() >= MAX_UNCONFIRMED_COMMANDS =>
            {
                self.pinned_by = Some(TOO_MUCH_SETUP);
            }
            Effect::Sets(_) | Effect::LogsIn => {
                self.unconfirmed.push_back((self.commands_sent, effect, self.head.clone()))
            }
            Effect::Resets => {
                self.is_in_multi = false;
                self.is_watching = false;
                self.unconfirmed.push_back((self.commands_sent, effect, vec![]));
            }
            _ => {}
        }
    }

    /// Counts a complete reply. If it confirms a setup command, that command replaces the earlier
    /// one for the same property. Logins are all kept, as a `HELLO` may rely on an earlier `AUTH`.
    fn record_reply(&mut self) {
        self.replies_received += 1;
        self.cursors.finish_reply(self.replies_received);
        if self.replies_received > self.commands_sent {
            self.untracked_by = Some(UNKNOWN_PROTOCOL);
        }
        let Some((_, effect, command)) =
            self.unconfirmed.pop_front_if(|(number, ..)| *number == self.replies_received)
        else {
            return;
        };
        let last_login = self.setup.iter().rfind(|(effect, _)| *effect == Effect::LogsIn);
        match effect {
            // A failed command and a repetition of the last login change nothing.
            _ if is_error(self.reply_kind)
                || last_login.is_some_and(|(_, last)| *last == command) => {}
            Effect::Resets => self.setup.clear(),
            _ if self.setup.len() == MAX_SETUP_COMMANDS => self.pinned_by = Some(TOO_MUCH_SETUP),
            _ => {
                self.setup.retain(|(earlier, _)| *earlier != effect || effect == Effect::LogsIn);
                self.setup.push((effect, command));
            }
        }
    }
}

fn is_error(kind: u8) -> bool {
    matches!(kind, b'-' | b'!')
}

#[async_trait]
impl SessionTracker for Session {
    fn connected(&mut self, epoch: u64) {
        self.cursors.advance_epoch(epoch);
    }

    fn client_sent(&mut self, bytes: &mut [u8], is_pausing: bool) -> usize {
        let mut position = 0;
        while position < bytes.len() && self.untracked_by.is_none() {
            if is_pausing && self.pinned_by.is_none() && self.is_between_transactions() {
                return position;
            }
            let Ok(taken) = self.commands.take(&bytes[position..]) else {
                self.untracked_by = Some(UNKNOWN_PROTOCOL);
                break;
            };
            let head_length = self.head.len();
            self.extend_head(&bytes[position..position + taken]);
            self.invalidate_stale_cursor(&mut bytes[position..position + taken], head_length);
            position += taken;
            if self.commands.is_between_values() {
                self.record_command();
                self.head.clear();
                self.head.shrink_to(HEAD_BYTES);
            }
        }
        bytes.len()
    }

    fn node_sent(&mut self, mut bytes: &[u8]) {
        while !bytes.is_empty() && self.untracked_by.is_none() {
            if self.replies.is_between_values() {
                self.reply_kind = bytes[0];
            }
            let Ok(taken) = self.replies.take(bytes) else {
                return self.untracked_by = Some(UNKNOWN_PROTOCOL);
            };
            // A push message of client-side caching is not the reply to a command.
            if self.reply_kind != b'>' || self.pinned_by.is_none() {
                self.cursors.read_reply(self.replies_received + 1, &bytes[..taken]);
                if self.replies.is_between_values() {
                    self.record_reply();
                }
            }
            bytes = &bytes[taken..];
        }
    }

    fn mobility(&self) -> SessionMobility {
        match self.pinned_by.or(self.untracked_by) {
            Some(reason) => SessionMobility::Pinned(reason),
            None if self.replies_received < self.last_blocking => {
                SessionMobility::Pinned("blocking commands")
            }
            None if self.replies_received == self.commands_sent
                && self.replies.is_between_values()
                && self.is_between_transactions() =>
            {
                SessionMobility::Idle
            }
            None => SessionMobility::Busy,
        }
    }

    async fn save_state(
        &mut self,
        _: &mut dyn Duplex,
        _: &PasswordVerifiers,
    ) -> Result<(), PinReason> {
        self.scripts.load_commands().map(|loads| self.script_loads = loads)
    }

    async fn restore_state(&mut self, node: &mut dyn Duplex) -> Result<(), PinReason> {
        let loads = std::mem::take(&mut self.script_loads);
        let commands = self
            .setup
            .iter()
            .map(|(_, command)| &command[..])
            .chain(loads.iter().map(Vec::as_slice))
            .collect::<Vec<_>>()
            .concat();
        node.write_all(&commands).await.and(node.flush().await).map_err(|_| NO_ANSWER)?;
        let mut replies = Frames::default();
        let mut missing_replies = self.setup.len() + loads.len();
        let mut buffer = [0; 512];
        while missing_replies > 0 {
            let read =
                node.read(&mut buffer).await.ok().filter(|read| *read > 0).ok_or(NO_ANSWER)?;
            let mut bytes = &buffer[..read];
            while !bytes.is_empty() {
                if replies.is_between_values() && (is_error(bytes[0]) || missing_replies == 0) {
                    // The replies to the setup commands come before those to the scripts.
                    return Err(if missing_replies > loads.len() {
                        LOGIN_REFUSED
                    } else {
                        "Lua scripts"
                    });
                }
                bytes = &bytes[replies.take(bytes).map_err(|_| UNKNOWN_PROTOCOL)?..];
                missing_replies -= usize::from(replies.is_between_values());
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use rand::{RngExt, SeedableRng, rngs::StdRng};

    fn array(command: &str) -> String {
        let words: Vec<_> =
            command.split(' ').map(|word| format!("${}\r\n{word}\r\n", word.len())).collect();
        format!("*{}\r\n{}", words.len(), words.concat())
    }

    /// Returns a session after these commands and replies, which are passed in pieces of this size.
    fn session_after(exchanges: &[(&str, &str)], piece: usize) -> Session {
        session_with_cache(&ScriptCache::default(), exchanges, piece)
    }

    fn session_with_cache(
        cluster: &ScriptCache,
        exchanges: &[(&str, &str)],
        piece: usize,
    ) -> Session {
        let mut session = Session::new(cluster, &IssuedCursors::default());
        for (command, reply) in exchanges {
            let mut sent =
                if command.ends_with('\n') { command.to_string() } else { array(command) }
                    .into_bytes();
            sent.chunks_mut(piece)
                .for_each(|bytes| assert_eq!(session.client_sent(bytes, false), bytes.len()));
            reply.as_bytes().chunks(piece).for_each(|bytes| session.node_sent(bytes));
        }
        session
    }

    #[test]
    fn every_kind_of_session_has_its_standing() {
        use SessionMobility::*;
        let ok = "+OK\r\n";
        let long = format!("set k {}", "\r\n".repeat(2000) + "x");
        let rows: &[(&[(&str, &str)], SessionMobility)] = &[
            (&[], Idle),
            (&[("get k", "")], Busy),
            (&[("get k", "$5\r\na\r\n")], Busy),
            (
                &[
                    ("get k", "$5\r\na\r\n*3\r\n"),
                    ("get k", "$-1\r\n"),
                    (&long, ok),
                    ("get k", "$0\r\n\r\n"),
                ],
                Idle,
            ),
            (&[("hgetall k", "|1\r\n+a\r\n:1\r\n%1\r\n$1\r\nk\r\n~2\r\n_\r\n*0\r\n")], Idle),
            (&[("\r\n", ""), ("PING\r\n", "+PONG\r\n"), ("$5 x\n", "-ERR unknown\r\n")], Idle),
            (&[("MULTI", ok), ("blpop k 0", "+QUEUED\r\n")], Busy),
            (
                &[
                    ("watch k", ok),
                    ("multi", ok),
                    ("blpop k 0", "+QUEUED\r\n"),
                    ("exec", "*1\r\n*-1\r\n"),
                ],
                Idle,
            ),
            (&[("watch k", ok), ("exec", "-ERR EXEC without MULTI\r\n")], Busy),
            (&[("watch k", ok), ("unwatch", ok)], Idle),
            (&[("blpop k 0", "")], Pinned("blocking commands")),
            (&[("xread block 0 streams s $", "")], Pinned("blocking commands")),
            (&[("blpop k 1", "*-1\r\n")], Idle),
            (&[("subscribe a", "")], Pinned("subscriptions")),
            (&[("client tracking on", ok)], Pinned("client-side caching")),
            (&[("multi", ok), ("select 1", "+QUEUED\r\n")], Pinned(TOO_MUCH_SETUP)),
            (&[("ping", "+PONG\r\n+PONG\r\n")], Pinned(UNKNOWN_PROTOCOL)),
        ];
        for (exchanges, mobility) in rows {
            for piece in [1, 3, 10_000] {
                assert_eq!(
                    session_after(exchanges, piece).mobility(),
                    *mobility,
                    "{:?}",
                    exchanges.last()
                );
            }
        }
    }

    #[test]
    fn only_setup_that_succeeded_and_still_holds_is_repeated() {
        let ok = "+OK\r\n";
        let exchanges = [
            ("auth old", ok),
            ("reset", ok),
            ("auth a b", ok),
            ("select 1", ok),
            ("auth x", "-WRONGPASS\r\n"),
            ("select 2", ok),
        ];
        let kept: Vec<_> = session_after(&[&exchanges[..], &[("auth a b", ok)]].concat(), 2)
            .setup
            .into_iter()
            .map(|(_, command)| command)
            .collect();
        assert_eq!(kept, ["auth a b", "select 2"].map(|command| array(command).into_bytes()));
    }

    #[test]
    fn a_session_moves_only_with_the_scripts_that_it_calls() {
        use sha1::Digest;
        let body = "return'once'".to_string() + &"-".repeat(3 * HEAD_BYTES);
        let call = format!("evalsha {} 0", hex::encode(sha1::Sha1::digest(&body)));
        let cluster = ScriptCache::default();
        let load = format!("script load {body}");
        let logged_in = [("auth secret", "+OK\r\n"), (load.as_str(), "+sha\r\n")];
        let caller = session_with_cache(&cluster, &[(&call, ":1\r\n")], 7);
        session_after(&logged_in, 700);
        assert!(caller.scripts.load_commands().is_err(), "the script is another cluster's");
        session_with_cache(
            &cluster,
            &[("auth wrong", "-WRONGPASS\r\n"), (&load, "-NOAUTH\r\n")],
            700,
        );
        assert!(caller.scripts.load_commands().is_err(), "its client had not logged in");
        assert_eq!(session_with_cache(&cluster, &logged_in, 700).mobility(), SessionMobility::Idle);
        assert_eq!(
            caller.scripts.load_commands(),
            Ok(vec![array(&format!("SCRIPT LOAD {body}")).into_bytes()])
        );
    }

    #[test]
    fn only_cursors_of_an_earlier_process_are_spoiled() {
        let page =
            |cursor: &str| format!("*2\r\n${}\r\n{cursor}\r\n*1\r\n$1\r\nk\r\n", cursor.len());
        let long = format!("sscan {}", "k".repeat(2 * HEAD_BYTES));
        for piece in [1, 3, 10_000] {
            let issued = IssuedCursors::default();
            // Each call has its own connection. It returns whether the commands reached the node
            // unchanged.
            let passes = |epoch, exchanges: &[(&str, &str)]| {
                let mut session = Session::new(&ScriptCache::default(), &issued);
                session.connected(epoch);
                exchanges.iter().all(|(command, reply)| {
                    let mut sent = array(command).into_bytes();
                    sent.chunks_mut(piece).for_each(|bytes| _ = session.client_sent(bytes, false));
                    reply.as_bytes().chunks(piece).for_each(|bytes| session.node_sent(bytes));
                    sent == array(command).as_bytes()
                })
            };
            let ok = "+OK\r\n";
            let queued = "+QUEUED\r\n";
            let executed = format!("*2\r\n{}{}", page("5"), page("33"));
            assert!(passes(
                0,
                &[
                    ("scan 0", &page("17")),
                    ("scan 17 count 5", &page("240")),
                    (&format!("{long} 0"), &page("9"))
                ]
            ));
            assert!(passes(
                0,
                &[
                    ("multi", ok),
                    ("lrange l 0 1", queued),
                    ("zscan z 0", queued),
                    ("exec", &executed)
                ]
            ));
            assert!(passes(
                0,
                &[
                    ("client tracking on", ok),
                    ("hscan h 0", &format!(">1\r\n+invalidate\r\n{}", page("64")))
                ]
            ));
            assert!(passes(0, &[("scan 17", &page("240"))]), "a cursor may be used again");
            for old in [
                "scan 17",
                "SCAN 240 match a*",
                "zscan z 33",
                "hscan h 64",
                &format!("{long} 9"),
                "scan 240",
            ] {
                assert!(!passes(1, &[(old, "")]), "{old:.20}");
            }
            for other in
                ["scan 0", "scan 24", "scan 2400", "zscan z 5", "hscan other 64", "get 240"]
            {
                assert!(passes(1, &[(other, "")]), "{other}");
            }
            assert!(passes(1, &[("scan 0", &page("240"))]), "a new scan has the same number");
            assert!(passes(1, &[("scan 240", &page("0"))]), "a new scan has the same number");
            assert!(!passes(1, &[("scan 240", "")]), "the new scan is past it");
        }
    }

    #[test]
    fn a_pause_lets_only_the_transaction_under_way_pass() {
        let mut session = session_after(&[("multi", "+OK\r\n")], 100);
        let mut bytes = ["incr n", "exec", "incr n"].map(array).concat().into_bytes();
        assert_eq!(session.client_sent(&mut bytes, true), bytes.len() - array("incr n").len());
    }

    #[test]
    fn any_bytes_pass() {
        const PARTS: &[&str] = &[
            "*",
            "$",
            "%",
            "|",
            "-",
            "1",
            "2",
            "0",
            "99999999999",
            "2147483647",
            "\r\n",
            "\n",
            "auth",
            "client",
            " ",
            "scan ",
        ];
        for seed in 0..3000 {
            let mut rng = StdRng::seed_from_u64(seed);
            let mut session = session_after(&[], 1);
            for _ in 0..20 {
                let mut bytes: Vec<u8> =
                    (0..6).flat_map(|_| PARTS[rng.random_range(0..PARTS.len())].bytes()).collect();
                match rng.random_bool(0.7) {
                    true => assert_eq!(
                        session.client_sent(&mut bytes, false),
                        bytes.len(),
                        "seed {seed}"
                    ),
                    false => session.node_sent(&bytes),
                }
            }
        }
    }
}
