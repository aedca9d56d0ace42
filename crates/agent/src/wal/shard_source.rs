//! Delivers the new WAL of one shard to the first host.
//!
//! The first host names the position up to which it has the shard's WAL. The node's own spool is
//! only a buffer, so whichever node is the primary now can continue from there.

use crate::{
    agent::{Agent, CallContext},
    host::files::blocking,
    node::heartbeat::with_heartbeat,
    peers::{
        relay::{compressing, send_source},
        storage_proxy::blocking_sender,
    },
    wal::{
        archive::{TrimLimits, WAL_END, WAL_START, segment_entry, trim_segments},
        spool::SHARD_DIR,
    },
};
use mainstay_drivers::{
    changes::ChangeLog,
    engine::Node,
    storage::{SnapshotSource, SourceEntry},
    wal_archive::{WalArchiveEnd, WalSegment},
};
use mainstay_model::{
    Error, NodeId, Result, Time, backup::BackupMetadata, change::Change, node::WalPosition,
};
use mainstay_rpc::verbs::{Done, ReleaseShardWal, StreamShardWal};
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use std::{path::Path, sync::Arc};

const KEY_REPORT: &str = "report";
/// More changes would not fit into one message.
const MAX_CHANGES: usize = 500;

/// What a shard says about the segments that it has delivered.
#[derive(Default, Serialize, Deserialize)]
pub(super) struct ShardReport {
    /// Where they end, and the time up to which they have every write. `None` if the shard is
    /// behind.
    pub end: Option<(WalPosition, Time)>,
    /// Why the primary's WAL can never continue from the position that was asked for.
    pub broken: Option<String>,
    pub changes: Vec<Change>,
    pub has_all_changes: bool,
    /// The state with which the changes are read in the next round.
    pub reader: Option<Vec<u8>>,
}

impl ShardReport {
    pub fn read(metadata: &BackupMetadata) -> Result<ShardReport> {
        let text = metadata.names.get(KEY_REPORT).map_or("", String::as_str);
        serde_json::from_str(text).map_err(Error::internal)
    }

    /// Archiving goes on if the changes cannot be read.
    async fn read_changes(
        &mut self,
        log: &dyn ChangeLog,
        node: &Node,
        spool: &Path,
        verb: &StreamShardWal,
    ) {
        let Some((to, _)) = self.end.clone() else { return };
        let changes = Arc::new(Mutex::new(vec![]));
        let found = Arc::clone(&changes);
        let sink = Box::new(move |change: Change| {
            let mut found = found.lock();
            if found.len() <= MAX_CHANGES {
                found.push(change);
            }
            Ok(())
        });
        match log.read_changes(node, spool, &to, verb.reader.as_deref(), sink).await {
            Ok(reader) => {
                self.reader = Some(reader);
                self.changes = std::mem::take(&mut *changes.lock());
                let has_skipped = verb.after.is_some() && verb.reader.is_none();
                self.has_all_changes = !has_skipped && self.changes.len() <= MAX_CHANGES;
            }
            Err(e) => tracing::warn!("the changes of {} were not read: {e}", node.plan.name),
        }
    }
}

/// The segments of one delivery. Their metadata has the report.
pub(super) struct ShardWal {
    segments: std::vec::IntoIter<WalSegment>,
    report: ShardReport,
}

impl SnapshotSource for ShardWal {
    fn next(&mut self) -> Option<Result<SourceEntry>> {
        let segment = self.segments.next()?;
        let path = segment.name.clone().into();
        Some(Ok(SourceEntry { path, mode: 0o600, mtime: Time(0), kind: segment_entry(segment) }))
    }

    fn finish(&mut self) -> Result<BackupMetadata> {
        let report = serde_json::to_string(&self.report).map_err(Error::internal)?;
        let names = [(KEY_REPORT.to_string(), report)].into();
        Ok(BackupMetadata { names, ..BackupMetadata::default() })
    }

    fn expected_bytes(&self) -> Option<u64> {
        None
    }
}

fn lock_key(node: &NodeId) -> String {
    format!("shard-log/{node}")
}

impl Agent {
    pub(crate) async fn stream_shard_wal(
        &self,
        verb: StreamShardWal,
        context: &CallContext,
    ) -> Result<Done> {
        let reading = Box::pin(self.read_shard_wal(&verb, context));
        let source = with_heartbeat(&context.progress, "reading the WAL", reading).await?;
        let send = compressing(blocking_sender(&context.streams), true);
        blocking(move || Ok(send_source(Box::new(source), &send)?)).await?;
        Ok(Done {})
    }

    pub(crate) async fn release_shard_wal(
        &self,
        verb: ReleaseShardWal,
        context: &CallContext,
    ) -> Result<Done> {
        let _lock = self.locks.acquire(lock_key(&verb.plan.id), &context.progress).await?;
        self.release_shard_node(&verb.plan).await?;
        Ok(Done {})
    }

    /// Brings the node's spool up to date, and returns its segments after `verb.after`.
    pub(super) async fn read_shard_wal(
        &self,
        verb: &StreamShardWal,
        context: &CallContext,
    ) -> Result<ShardWal> {
        let plan = self.plan_for_peer(&verb.node, &verb.password)?;
        let _lock = self.locks.acquire(lock_key(&plan.id), &context.progress).await?;
        let node = self.running_node(&plan).await?;
        let archiver = self.wal_archiver(&plan.engine)?;
        let root = self.volumes.verified_root(&plan)?;
        let spool = root.path().join(SHARD_DIR);
        root.ensure_dir(SHARD_DIR, None)?;
        let after = verb.after.unwrap_or(WAL_START);
        let limits =
            TrimLimits { spool_end: WAL_END, archived_until: after, max_bytes: verb.limit_bytes };
        trim_segments(archiver, &spool, limits)?;
        let adjoins = |segment: &WalSegment| {
            segment.range.is_some_and(|(from, to)| from == after || to == after)
        };
        let continues = archiver.list_segments(&spool, WAL_START, WAL_END)?.iter().any(adjoins);
        let mut report = ShardReport::default();
        if verb.after.is_none() || !continues {
            root.discard(SHARD_DIR)?;
            root.ensure_dir(SHARD_DIR, None)?;
            if verb.after.is_some() {
                let position = WalPosition::from_bytes("", "", after);
                let end = WalArchiveEnd { position, last: String::new() };
                report.broken = archiver.resume_archiving(&node, &spool, &end).await?;
            }
        }
        if report.broken.is_none() {
            archiver.ensure_archiving(&node, &spool, verb.after.is_none()).await?;
            let end = archiver.spool_end(&node, &spool).await?;
            report.end = end.at.filter(|_| end.broken.is_none()).map(|at| (end.position, at));
            report.broken = end.broken;
        }
        if let Some(log) = archiver.changes() {
            report.read_changes(log, &node, &spool, verb).await;
        }
        let to = report.end.as_ref().map_or(after, |(position, _)| position.bytes);
        Ok(ShardWal { segments: archiver.list_segments(&spool, after, to)?.into_iter(), report })
    }
}
