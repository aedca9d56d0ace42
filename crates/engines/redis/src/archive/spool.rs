//! Fills the spool: each round writes a mark, and copies the commands since the last one into a
//! segment. A server without new writes gets no mark.
//!
//! Whichever node has the last mark in its files continues the archive. So a restart or a promotion
//! is no special case, and a node that has lost archived writes cannot continue it.

use super::{
    blocking,
    copy::{self, Clock, Place},
    mark, retained,
    segments::{self, NewSegment, Summary},
    stop::BURST_ENDS_AFTER,
    watcher::{self, Watcher},
};
use crate::{
    cluster::{self, table::Table},
    connect::{Session, admin_session},
    info::Info,
    role,
};
use mainstay_drivers::{Result, engine::Node, files, wal_archive::SpoolEnd};
use mainstay_model::{
    Error, ErrorCode, ErrorKind, Time,
    node::{NodeRole, WalPosition},
};
use redis::cmd;
use rustix::fs::{FlockOperation, flock};
use serde::{Deserialize, Serialize};
use std::{
    fs::File,
    io,
    path::{Path, PathBuf},
    sync::Arc,
    time::Duration,
};

const STATE_FILE: &str = "state.json";
/// The file with the config epoch in which a shard's primary has filled the spool.
const EPOCH_FILE: &str = "epoch";
/// A mark waits while writes are paused. The next round tries again.
const MARK_TIMEOUT: Duration = Duration::from_secs(2);
/// Archiving waits for a clock that is behind the last mark by at most this many microseconds.
const MAX_CLOCK_STEP: u64 = 60_000_000;
const MARK_NOT_FOUND: &str = "the primary's append-only file lacks the last archived write, as it \
                              was rewritten since or has lost writes";

/// What the last round has seen. Without it, a round only takes longer. The names of the fields are
/// stored.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
struct State {
    /// The last mark. It counts only while the spool has no segment.
    mark: u64,
    place: Place,
    counters: Counters,
    /// The time up to which the spool has all writes.
    complete_at: u64,
    /// The time of the last deletion. Only a later segment shows that its burst has ended.
    deleted_at: u64,
}

#[derive(Debug, Clone, Default, Serialize, Deserialize)]
struct Counters {
    run_id: String,
    removed_by_server: u64,
    full_synchronizations: u64,
}

impl Counters {
    fn read(info: &Info) -> Counters {
        let number = |name| info.number::<u64>(name).unwrap_or(0);
        Counters {
            run_id: info.text("run_id").unwrap_or_default().into(),
            removed_by_server: number("expired_keys") + number("evicted_keys"),
            full_synchronizations: number("sync_full"),
        }
    }

    fn removed_since(&self, earlier: &Counters) -> u64 {
        let before = if self.run_id == earlier.run_id { earlier.removed_by_server } else { 0 };
        self.removed_by_server.saturating_sub(before)
    }

    /// Whether no replica has begun a new file since, which would lack the last mark.
    fn has_same_replicas(&self, earlier: &Counters) -> bool {
        self.run_id == earlier.run_id && self.full_synchronizations == earlier.full_synchronizations
    }
}

impl State {
    fn read(spool: &Path) -> io::Result<State> {
        let stored = files::read(spool.join(STATE_FILE)).unwrap_or_default();
        let state: State = serde_json::from_slice(&stored).unwrap_or_default();
        let mark = segments::list(spool)?.last().map_or(state.mark, |newest| newest.to);
        Ok(State { mark, ..state })
    }

    fn write(&self, spool: &Path) -> Result<()> {
        let text = serde_json::to_vec(self).map_err(Error::internal)?;
        Ok(files::write(spool.join(STATE_FILE), text)?)
    }
}

/// Any node of a cluster may continue its marks, so the cluster is their history.
pub(super) fn position(node: &Node, micros: u64) -> WalPosition {
    WalPosition::from_bytes(node.plan.cluster.as_str(), micros.to_string(), micros)
}

async fn primary_session(node: &Node, spool: &Path) -> Result<(Session, Info)> {
    let mut session = admin_session(node).await?;
    let info = session.info().await?;
    if info.role() != Some(NodeRole::Primary) {
        let message =
            format!("{} is not a primary, so its writes are not archived", node.plan.name);
        return Err(Error::unavailable(ErrorCode::NotAPrimary, message));
    }
    if !info.is("loading", "0") {
        let message = format!("{} is still loading its data", node.plan.name);
        return Err(Error::unavailable(ErrorCode::EngineStarting, message));
    }
    if cluster::is_member(node) {
        let epoch = Table::read(&mut session).await?.myself().epoch;
        release_files_after_election(node, &info, spool, epoch).await?;
    }
    Ok((session, info))
}

/// A shard elects its primary without Mainstay, so the node may still have [`retained`] files from
/// before a full synchronization. Every election gives it a new epoch.
async fn release_files_after_election(
    node: &Node,
    info: &Info,
    spool: &Path,
    epoch: u64,
) -> Result<()> {
    let file = spool.join(EPOCH_FILE);
    let epoch = epoch.to_string();
    if files::read_to_string(&file).is_ok_and(|stored| stored == epoch) {
        return Ok(());
    }
    if role::is_writing_first_aof(node, info) {
        let message = format!("{} is still writing its append-only file", node.plan.name);
        return Err(Error::unavailable(ErrorCode::EngineStarting, message));
    }
    let data = node.paths.data.clone();
    blocking(move || {
        watcher::stop(&data);
        retained::restart(&data, true)?;
        Ok(files::write(file, epoch)?)
    })
    .await
}

/// Begins a chain with a segment that has no commands.
pub(super) async fn begin(node: &Node, spool: &Path) -> Result<()> {
    let (mut session, _) = primary_session(node, spool).await?;
    // A server that an earlier version of Mainstay has started lacks this setting.
    let enable = cmd("CONFIG").arg("SET").arg("aof-timestamp-enabled").arg("yes").to_owned();
    session.query::<()>("turning on the times in its append-only file", &enable).await?;
    let data = node.paths.data.clone();
    blocking(move || {
        watcher::stop(&data);
        retained::restart(&data, true)?;
        Ok(watcher::ensure(&data)?)
    })
    .await?;
    let key = mark::key(node, &mut session).await?;
    let (mark, info) = mark::write(&mut session, &key).await?;
    let spool = spool.to_owned();
    blocking(move || {
        NewSegment::create(&spool, &Summary::new(&info, 0))?
            .finish(mark.saturating_sub(1), mark)?;
        State { mark, counters: Counters::read(&info), ..State::default() }.write(&spool)
    })
    .await
}

/// Makes an empty spool continue after this mark. Returns the reason if the node lacks it.
pub(super) async fn resume(node: &Node, spool: &Path, mark: u64) -> Result<Option<String>> {
    primary_session(node, spool).await?;
    let data = node.paths.data.clone();
    let spool = spool.to_owned();
    blocking(move || match copy::find_mark(&data, mark, Place::default())? {
        Some(place) => State { mark, place, ..State::default() }.write(&spool).map(|()| None),
        None => Ok(Some(MARK_NOT_FOUND.into())),
    })
    .await
}

/// How a round has ended.
enum Outcome {
    /// The spool has all writes up to [`State::complete_at`].
    Complete,
    Behind,
    Broken(String),
}

struct Round {
    data: PathBuf,
    spool: PathBuf,
    state: State,
    watcher: Arc<Watcher>,
    /// The locked spool. The copy of a round goes on if its caller has left.
    _lock: File,
}

/// Copies the primary's new commands to the spool.
pub(super) async fn advance(node: &Node, spool: &Path) -> Result<SpoolEnd> {
    let (mut session, info) = primary_session(node, spool).await?;
    let data = node.paths.data.clone();
    let spool = spool.to_owned();
    let (mut round, mut outcome) = blocking(move || {
        let mut round = Round::open(data, spool)?;
        let outcome = round.compare(&info)?;
        Ok((round, outcome))
    })
    .await?;
    if outcome.is_none() {
        let key = mark::key(node, &mut session).await?;
        session.set_timeout(MARK_TIMEOUT);
        match mark::write(&mut session, &key).await {
            Ok((mark, info)) => {
                (round, outcome) = blocking(move || {
                    let outcome = round.copy_up_to(mark, &info)?;
                    Ok((round, Some(outcome)))
                })
                .await?;
            }
            Err(e) if e.kind == ErrorKind::TimedOut => {}
            Err(e) => return Err(e),
        }
    }
    let (at, broken) = match outcome.unwrap_or(Outcome::Behind) {
        Outcome::Complete => (Some(Time::from_micros(round.state.complete_at.cast_signed())), None),
        Outcome::Behind => (None, None),
        Outcome::Broken(reason) => (None, Some(reason)),
    };
    Ok(SpoolEnd { position: position(node, round.state.mark), at, broken, replicas_differ: false })
}

impl Round {
    fn open(data: PathBuf, spool: PathBuf) -> Result<Round> {
        let lock = files::open(&spool)?;
        flock(&lock, FlockOperation::NonBlockingLockExclusive).map_err(|_| {
            Error::unavailable(ErrorCode::LogMissing, "earlier writes are still being copied")
        })?;
        let state = State::read(&spool)?;
        Ok(Round { watcher: watcher::ensure(&data)?, data, spool, state, _lock: lock })
    }

    /// Compares the spool with the server, whose `info` is from before this call. `None` if there
    /// is something to copy.
    fn compare(&mut self, info: &Info) -> Result<Option<Outcome>> {
        let place = match copy::find_mark(&self.data, self.state.mark, self.state.place) {
            Ok(Some(place)) => place,
            Ok(None) => return Ok(Some(Outcome::Broken(MARK_NOT_FOUND.into()))),
            Err(e) => return broken_if_invalid(e).map(Some),
        };
        self.state.place = place;
        let is_idle = info.is("aof_buffer_length", "0")
            && self.state.mark > self.state.deleted_at + 2 * BURST_ENDS_AFTER
            && Counters::read(info).has_same_replicas(&self.state.counters)
            && !copy::has_grown(&self.data, place)?;
        match info.number("server_time_usec").filter(|now| is_idle && *now >= self.state.mark) {
            Some(now) => {
                self.state.complete_at = now;
                self.state.write(&self.spool)?;
                Ok(Some(Outcome::Complete))
            }
            None => {
                // The last commands must not get the time of the mark that follows.
                self.watcher.sample();
                Ok(None)
            }
        }
    }

    fn copy_up_to(&mut self, mark: u64, info: &Info) -> Result<Outcome> {
        let from = self.state.mark;
        let earliest = from.max(self.state.complete_at);
        if mark.saturating_add(MAX_CLOCK_STEP) < earliest {
            return Ok(Outcome::Broken("the primary's clock was set back".into()));
        } else if mark <= earliest {
            return Ok(Outcome::Behind);
        }
        let counters = Counters::read(info);
        let summary = Summary::new(info, counters.removed_since(&self.state.counters));
        let mut segment = NewSegment::create(&self.spool, &summary)?;
        let mut clock = Clock::new(self.watcher.samples(), from, mark);
        let place = match copy::copy_commands(
            &self.data,
            self.state.place,
            &mut clock,
            &mut segment.file,
        ) {
            Ok(Some(place)) => place,
            Ok(None) => return Ok(Outcome::Behind),
            Err(e) => return broken_if_invalid(e),
        };
        segment.finish(from, mark)?;
        let deleted_at = clock.deleted_at.max(self.state.deleted_at);
        self.state = State { mark, place, counters, complete_at: mark, deleted_at };
        self.state.write(&self.spool)?;
        self.watcher.forget_before((place.file, place.offset));
        retained::release_before(&self.data, place.file)?;
        Ok(Outcome::Complete)
    }
}

fn broken_if_invalid(error: io::Error) -> Result<Outcome> {
    if error.kind() != io::ErrorKind::InvalidData {
        return Err(Error::from(error).context("copying the append-only file"));
    }
    Ok(Outcome::Broken(format!("the primary's append-only file cannot be archived: {error}")))
}
