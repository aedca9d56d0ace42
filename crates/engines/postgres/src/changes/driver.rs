//! Implements `ChangeLog`, and keeps the reader's state from one call to the next.

use super::{
    seed,
    tracker::Tracker,
    wal::{pages::Assembler, spool::Spool},
};
use crate::{
    Postgres,
    extract::undo,
    next_timeline::{read_history, switch_points},
};
use async_trait::async_trait;
use mainstay_drivers::{
    Result,
    changes::{ChangeLog, ChangeSink, UndoSpec},
    engine::Node,
    extract::OpenTransaction,
    progress::Progress,
};
use mainstay_engine_support::version_key;
use mainstay_model::{
    Error, ErrorCode,
    change::{Change, UndoCounts},
    node::WalPosition,
};
use serde::{Deserialize, Serialize};
use std::path::Path;

/// The newest major version whose WAL and catalogues are known.
const NEWEST_MAJOR: u32 = 18;

#[derive(Serialize, Deserialize)]
struct State {
    /// The system identifier and the timeline of the WAL that was read last.
    system: String,
    timeline: u32,
    assembler: Assembler,
    tracker: Tracker,
}

/// The WAL that a call reads.
struct Source<'a> {
    node: &'a Node,
    system: &'a str,
    timeline: u32,
    spool: Spool,
}

impl<'a> Source<'a> {
    async fn new(node: &'a Node, dir: &Path, to: &'a WalPosition) -> Result<Source<'a>> {
        let history = to.history.split_once('/').filter(|_| to.bytes > 0);
        let Some((system, Ok(timeline))) = history.map(|(system, t)| (system, t.parse())) else {
            let message = format!("no WAL of {} was received yet", node.plan.name);
            return Err(Error::unavailable(ErrorCode::PositionUnknown, message));
        };
        let mut timelines = switch_points(&read_history(node, timeline).await);
        timelines.push((timeline, u64::MAX));
        Ok(Source { node, system, timeline, spool: Spool { dir: dir.into(), timelines } })
    }

    async fn begin(&self, from: u64) -> Result<State> {
        let major = version_key(&self.node.installed.version).first().copied().unwrap_or_default();
        if major > NEWEST_MAJOR {
            let message = format!("this version cannot list the changes of PostgreSQL {major}");
            return Err(Error::failed(ErrorCode::EngineRefused, message));
        }
        let (tracker, segment_bytes) = seed::begin(self.node, major).await?;
        let assembler = Assembler::new(from, segment_bytes);
        Ok(State { system: self.system.into(), timeline: self.timeline, assembler, tracker })
    }

    /// Makes the state one of this timeline, which may have branched off before its position.
    async fn follow(&self, mut state: State) -> Result<State> {
        let ended = self.spool.timelines.iter().find(|(timeline, _)| *timeline == state.timeline);
        let Some((_, end)) = ended.filter(|_| state.system == self.system).copied() else {
            let message = "the WAL does not continue that from which the changes were read";
            return Err(Error::integrity(message).with_code(ErrorCode::LogMissing));
        };
        if end < state.assembler.complete_until {
            return self.begin(end).await;
        }
        if end < state.assembler.position {
            state.assembler = Assembler::new(end, state.assembler.segment_bytes);
        }
        for database in state.tracker.databases.values_mut() {
            database.is_stale |= database.is_ahead_of(end);
        }
        Ok(State { timeline: self.timeline, ..state })
    }
}

async fn blocking<T: Send + 'static>(
    work: impl FnOnce() -> Result<T> + Send + 'static,
) -> Result<T> {
    tokio::task::spawn_blocking(work).await.map_err(Error::internal)?
}

#[async_trait]
impl ChangeLog for Postgres {
    async fn read_changes(
        &self,
        node: &Node,
        spool: &Path,
        to: &WalPosition,
        state: Option<&[u8]>,
        mut sink: ChangeSink,
    ) -> Result<Vec<u8>> {
        let source = Source::new(node, spool, to).await?;
        let mut state = match state.map(Vec::from) {
            Some(bytes) => {
                let parse = move || serde_json::from_slice(&bytes).map_err(Error::internal);
                source.follow(blocking(parse).await?).await?
            }
            None => source.begin(to.bytes).await?,
        };
        let spool = source.spool;
        let to = to.bytes;
        let read = move || {
            let State { assembler, tracker, .. } = &mut state;
            spool.read(assembler, to, |record| tracker.read(record)?.map_or(Ok(()), &mut sink))?;
            Ok(state)
        };
        let mut state = blocking(read).await?;
        if let Err(e) = seed::refresh(node, &mut state.tracker).await {
            tracing::warn!(node = node.plan.name, "{e}");
        }
        blocking(move || serde_json::to_vec(&state).map_err(Error::internal)).await
    }

    async fn check_undo(&self, target: &Node, spec: &UndoSpec) -> Result<()> {
        undo::check(target, &spec.change).await
    }

    async fn save_rows(
        &self,
        before: &Node,
        after: &Node,
        change: &Change,
        dir: &Path,
        progress: &Progress,
    ) -> Result<()> {
        undo::save(before, after, change, dir, progress).await
    }

    async fn count_undo(
        &self,
        target: &Node,
        spec: &UndoSpec,
        dir: &Path,
        progress: &Progress,
    ) -> Result<UndoCounts> {
        undo::count(target, spec, dir, progress).await
    }

    async fn undo(
        &self,
        target: &Node,
        spec: &UndoSpec,
        dir: &Path,
        progress: &Progress,
    ) -> Result<(UndoCounts, Box<dyn OpenTransaction>)> {
        undo::revert(target, spec, dir, progress).await
    }

    async fn clean_up(&self, target: &Node, spec: &UndoSpec) -> Result<()> {
        undo::clean_up(target, spec).await
    }
}
