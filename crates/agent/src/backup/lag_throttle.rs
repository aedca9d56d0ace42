//! Pauses a backup while the replica that it reads from is too far behind its primary.
//!
//! The lag counts in bytes, and in seconds if the engine reports them. An unknown lag changes
//! nothing. If a pause takes too long, reading from this replica is given up, and the backup reads
//! from another node. Streams are not paused, as engines disconnect a slow reader.

#[cfg(test)]
mod tests;

use crate::backup::pipe::CANCEL_POLL_INTERVAL;
use mainstay_drivers::{
    progress::Progress,
    storage::{FileOpener, Reflinker, SnapshotSource, SourceEntry, SourceEntryKind},
};
use mainstay_model::{Error, ErrorCode, Result, backup::BackupMetadata, node::NodeObservation};
use mainstay_rpc::verbs::LagLimits;
use parking_lot::{Condvar, Mutex};
use std::{
    io::{self, Read},
    sync::Arc,
    time::{Duration, Instant},
};

/// How often the lag is checked.
pub(crate) const LAG_CHECK_INTERVAL: Duration = Duration::from_secs(2);

/// How far a replica is behind.
#[derive(Debug, Clone, Copy, Default, PartialEq)]
struct Lag {
    bytes: Option<u64>,
    seconds: Option<f64>,
}

impl Lag {
    fn between(replica: &NodeObservation, primary: &NodeObservation) -> Lag {
        let positions = replica.position.as_ref().zip(primary.position.as_ref());
        Lag {
            bytes: positions.and_then(|(r, p)| r.bytes_behind(p)).or(replica.lag_bytes),
            seconds: replica.lag_seconds,
        }
    }

    fn exceeds(&self, bytes: u64, seconds: f64) -> bool {
        self.bytes.is_some_and(|b| b > bytes) || self.seconds.is_some_and(|s| s > seconds)
    }

    fn is_known(&self) -> bool {
        self.bytes.is_some() || self.seconds.is_some()
    }

    fn describe(&self) -> String {
        let bytes = self.bytes.map(|b| format!("{} MiB", b >> 20));
        let seconds = self.seconds.map(|s| format!("{s:.0} s"));
        [bytes, seconds].into_iter().flatten().collect::<Vec<_>>().join(" and ")
    }
}

/// The decision after a check of the lag.
#[derive(Debug, PartialEq)]
enum ThrottleDecision {
    Continue,
    Pause(String),
    GiveUp(Error),
}

/// Decides after each check whether the backup pauses. The time is an argument, for tests.
struct LagRule {
    limits: LagLimits,
    replica_name: String,
    paused_since: Option<Instant>,
    last_known: Lag,
}

impl LagRule {
    fn check(&mut self, lag: Lag, now: Instant) -> ThrottleDecision {
        if lag.is_known() {
            self.last_known = lag;
        }
        // A pause ends at half of the limit, so that it does not start again at once.
        let divisor = if self.paused_since.is_some() { 2 } else { 1 };
        let bytes = self.limits.lag_bytes / divisor;
        let seconds = self.limits.lag_seconds / divisor as f64;
        if !self.last_known.exceeds(bytes, seconds) {
            self.paused_since = None;
            return ThrottleDecision::Continue;
        }
        let waited = now.saturating_duration_since(*self.paused_since.get_or_insert(now)).as_secs();
        let behind =
            format!("{} is {} behind its primary", self.replica_name, self.last_known.describe());
        match waited >= self.limits.wait_seconds {
            true => {
                let message = format!("{behind}, even after the backup was paused for {waited} s");
                ThrottleDecision::GiveUp(Error::unavailable(ErrorCode::SourceBehind, message))
            }
            // The time is rounded to half minutes, as each new message counts as progress.
            false => {
                ThrottleDecision::Pause(format!("paused: {behind} (for {} s)", waited / 30 * 30))
            }
        }
    }
}

/// The pause that is shared by the task that checks the lag and the threads that read files.
pub(crate) struct LagThrottle {
    rule: Mutex<LagRule>,
    state: Mutex<State>,
    changed: Condvar,
    progress: Progress,
}

#[derive(Default)]
struct State {
    paused: bool,
    failure: Option<Error>,
}

impl LagThrottle {
    pub fn new(limits: &LagLimits, name: &str, progress: &Progress) -> LagThrottle {
        let rule = LagRule {
            limits: limits.clone(),
            replica_name: name.to_owned(),
            paused_since: None,
            last_known: Lag::default(),
        };
        LagThrottle {
            rule: Mutex::new(rule),
            state: Mutex::default(),
            changed: Condvar::new(),
            progress: progress.clone(),
        }
    }

    /// Pauses, resumes or gives up the backup, according to new probes of the two nodes.
    pub fn check(&self, (replica, primary): (NodeObservation, NodeObservation)) {
        let decision = self.rule.lock().check(Lag::between(&replica, &primary), Instant::now());
        self.apply(decision);
    }

    fn apply(&self, decision: ThrottleDecision) {
        let mut state = self.state.lock();
        let note = match decision {
            ThrottleDecision::Continue => {
                state.paused = false;
                None
            }
            ThrottleDecision::Pause(message) => {
                state.paused = true;
                Some(message)
            }
            ThrottleDecision::GiveUp(e) => {
                state.failure.get_or_insert(e);
                None
            }
        };
        drop(state);
        self.progress.set_note(note);
        self.changed.notify_all();
    }

    /// Returns why reading from this replica was given up.
    pub fn failure(&self) -> Option<Error> {
        self.state.lock().failure.clone()
    }

    /// Blocks while the backup is paused.
    fn wait(&self) -> io::Result<()> {
        let mut state = self.state.lock();
        loop {
            if let Some(e) = &state.failure {
                return Err(io::Error::other(e.message.clone()));
            }
            // A cancelled backup is ended elsewhere.
            if !state.paused || self.progress.is_cancelled() {
                return Ok(());
            }
            self.changed.wait_for(&mut state, CANCEL_POLL_INTERVAL);
        }
    }
}

/// A source that pauses while the replica is too far behind.
pub(crate) struct ThrottledSource {
    pub source: Box<dyn SnapshotSource>,
    pub throttle: Arc<LagThrottle>,
}

impl SnapshotSource for ThrottledSource {
    fn next(&mut self) -> Option<Result<SourceEntry>> {
        let entry = self.source.next()?;
        Some(entry.map(|entry| {
            let kind = match entry.kind {
                // A file without a size is a stream, which is not paused.
                SourceEntryKind::File { size: size @ Some(_), may_vanish, open, reuse } => {
                    SourceEntryKind::File {
                        size,
                        may_vanish,
                        open: throttled(open, self.throttle.clone()),
                        reuse,
                    }
                }
                other => other,
            };
            SourceEntry { kind, ..entry }
        }))
    }
    fn finish(&mut self) -> Result<BackupMetadata> {
        self.source.finish()
    }
    fn expected_bytes(&self) -> Option<u64> {
        self.source.expected_bytes()
    }
    fn offer_reflinker(&mut self, reflinker: Arc<dyn Reflinker>) {
        self.source.offer_reflinker(reflinker);
    }
    fn base_snapshot(&self) -> Option<&str> {
        self.source.base_snapshot()
    }
}

fn throttled(open: FileOpener, throttle: Arc<LagThrottle>) -> FileOpener {
    Box::new(move || {
        throttle.wait()?;
        Ok(Box::new(ThrottledReader { inner: open()?, throttle }))
    })
}

struct ThrottledReader {
    inner: Box<dyn Read + Send>,
    throttle: Arc<LagThrottle>,
}

impl Read for ThrottledReader {
    fn read(&mut self, buf: &mut [u8]) -> io::Result<usize> {
        self.throttle.wait()?;
        self.inner.read(buf)
    }
}
