//! Archives a cluster's WAL. A separate process, the receiver, writes the WAL to a directory next
//! to the nodes, the spool. From there the WAL is stored in parts, in the same repositories as the
//! backups. The receiver keeps running while the agent is stopped.
//!
//! If a storage does not respond, the spool grows up to a limit, or until the disk is almost full.
//! Then the oldest WAL is deleted, which leaves a gap in that storage's archive. The engine limits
//! the WAL that the database itself keeps.
//!
//! A chain is a stretch of WAL without a gap. A part is one snapshot with some segments of a chain,
//! and its metadata (`facts`) says which.

use crate::{
    agent::{Agent, CallContext},
    backup::{
        capture::deletion_outcome,
        copies::{STORAGE_TIMEOUT, with_stall_timeout, with_storage_timeout},
    },
    host::{files::blocking, owner::Owner},
    node::{
        heartbeat::with_heartbeat, lifecycle::require_current_generation_if_given,
        volumes::DirectoryState,
    },
    wal::{
        change_index::{self, CHANGES_FILE, PartChanges},
        rounds,
        spool::{self, SpooledChain},
    },
};
use mainstay_drivers::{
    changes::ListedChanges,
    engine::{Node, NodePlan},
    files,
    runtime::{InstanceId, InstanceState, StopMode},
    storage::{SnapshotSource, SourceEntry, SourceEntryKind, Storage, WAL_KIND},
    wal_archive::{
        KEY_CHAIN, KEY_FIRST_SEGMENT, KEY_FROM, KEY_LAST_SEGMENT, KEY_SEGMENT_COUNT, KEY_UNTIL,
        SEGMENTS_DIR, WalArchiver, WalSegment,
    },
};
use mainstay_model::{ClusterId, Error, ErrorCode, NodeId, Result, Time, backup::BackupMetadata};
use mainstay_rpc::verbs::{
    DeleteOutcome, Done, ReleaseWal, SpoolStatus, SpoolWal, StoreWalPart, StoredWalPart,
};
use std::{
    fs::File,
    io::{self, Read},
    path::{Path, PathBuf},
};

/// The lowest and the highest possible WAL position.
pub(crate) const WAL_START: u64 = 0;
pub(crate) const WAL_END: u64 = u64::MAX;

/// The metadata of a part has this many effects of notable changes at most.
const MAX_LISTED_EFFECTS: usize = 3000;

/// Returns the ID of the instance that receives the WAL of a cluster.
pub(crate) fn receiver_id(cluster: &ClusterId) -> InstanceId {
    InstanceId(format!("{cluster}.log"))
}

pub(crate) fn wal_lock_key(cluster: &ClusterId) -> String {
    format!("log/{cluster}")
}

impl Agent {
    pub(crate) fn wal_archiver(&self, engine: &str) -> Result<&dyn WalArchiver> {
        let engine = self.engine(engine)?;
        let unsupported = || {
            Error::conflict(
                ErrorCode::NoPointInTime,
                format!("{} does not support point-in-time recovery", engine.info().title),
            )
        };
        engine.capabilities().wal_archive.ok_or_else(unsupported)
    }

    /// Makes sure that the receiver runs, trims the spool, and returns how far the spooled WAL
    /// reaches.
    pub(crate) async fn spool_wal(
        &self,
        verb: SpoolWal,
        context: &CallContext,
    ) -> Result<SpoolStatus> {
        let cluster = &verb.plan.cluster;
        let _lock = self.locks.acquire(wal_lock_key(cluster), &context.progress).await?;
        let node = self.running_wal_source(&verb.plan, context).await?;
        let archiver = self.wal_archiver(&verb.plan.engine)?;
        let spool = self.ensure_receiver(&verb, &node, archiver).await?;
        let end = archiver.spool_end(&node, &spool).await?;
        let archived_until = verb.trim_before;
        // A receiver that is not connected reports the position 0.
        if let Some(log) = archiver.changes().filter(|_| end.position.bytes > 0) {
            let started = std::time::Instant::now();
            let reading = change_index::advance(log, &node, &spool, &end.position, archived_until);
            // Archiving goes on without the list of changes, and the next round catches up.
            if let Err(e) = with_heartbeat(&context.progress, "reading the changes", reading).await
            {
                tracing::warn!("the changes of {} were not read: {e}", verb.plan.cluster_name);
            }
            tracing::debug!(seconds = started.elapsed().as_secs_f64(), "read the changes");
        }
        let limits = TrimLimits {
            spool_end: end.position.bytes,
            archived_until,
            max_bytes: verb.limit_bytes,
        };
        trim_segments(archiver, &spool, limits)?;
        Ok(SpoolStatus {
            position: end.position,
            at: end.at,
            broken: end.broken,
            replicas_differ: end.replicas_differ,
            spool_bytes: spool_size(&spool)?,
        })
    }

    /// Returns the node that the WAL is received from. Fails if the call is stale or the node is
    /// not running.
    pub(crate) async fn running_wal_source(
        &self,
        plan: &NodePlan,
        context: &CallContext,
    ) -> Result<Node> {
        require_current_generation_if_given(&self.registry.get(&plan.id)?, context.generation)?;
        if !self.is_running(&plan.id).await? {
            return Err(Error::unavailable(
                ErrorCode::NodeNotRunning,
                format!("{} is not running; its WAL is archived when it runs", plan.name),
            ));
        }
        self.node(plan).await
    }

    /// Starts the receiver for the verb's WAL chain, and returns the path of the spool. A spool
    /// that holds another chain is emptied first.
    async fn ensure_receiver(
        &self,
        verb: &SpoolWal,
        node: &Node,
        archiver: &dyn WalArchiver,
    ) -> Result<PathBuf> {
        let cluster = &verb.plan.cluster;
        let instance = receiver_id(&verb.plan.cluster);
        let wanted = SpooledChain { chain: verb.chain.clone(), node: Some(verb.plan.id.clone()) };
        let recorded = self.spools.get(cluster)?;
        let is_new_chain = recorded.as_ref().is_none_or(|s| s.chain != wanted.chain);
        let owner = Owner::for_user(node.installed.user.as_deref())?;
        let has_other_user = owner
            .as_ref()
            .zip(spool::path(&self.volumes.spools()?, cluster)?)
            .is_some_and(|(owner, dir)| !owner.owns(&dir));
        if recorded.as_ref() != Some(&wanted) || has_other_user {
            // The receiver reads from a node that is no longer the primary, follows an old history,
            // or runs as the node's previous user.
            self.config.runtime.stop(&instance, StopMode::Graceful).await?;
            self.release_retained_wal(&verb.others).await?;
        }
        if is_new_chain {
            spool::clear(self.volumes.spools()?, cluster).await?;
        }
        let spool = spool::ensure(self.volumes.spools()?, cluster, owner).await?;
        if let Some(receiver) = archiver.ensure_archiving(node, &spool, is_new_chain).await? {
            let is_running =
                self.config.runtime.inspect(&instance).await?.state == InstanceState::Running;
            if !is_running {
                node.put_files(receiver.files).await?;
            }
            self.config
                .runtime
                .ensure_running(&instance, &receiver.spec.with_access(&spool))
                .await?;
        }
        if recorded.as_ref() != Some(&wanted) {
            self.spools.put(cluster, wanted).await?;
        }
        Ok(spool)
    }

    /// Stores the spooled WAL from `verb.from` to `verb.to` as one part in the verb's repository,
    /// and then deletes the parts that it replaces. It locks only this cluster's writes to that
    /// storage.
    pub(crate) async fn store_wal_part(
        &self,
        verb: StoreWalPart,
        context: &CallContext,
    ) -> Result<StoredWalPart> {
        let cluster = &verb.plan.cluster;
        let _lock = self
            .locks
            .acquire(
                format!("{}/{}", wal_lock_key(cluster), verb.repository.storage.id),
                &context.progress,
            )
            .await?;
        let storage =
            with_storage_timeout(STORAGE_TIMEOUT, self.open_or_create_repository(&verb.repository))
                .await?;
        let spool = spool::path(&self.volumes.spools()?, cluster)?;
        let has_chain = self.spools.get(cluster)?.is_some_and(|s| s.chain == verb.chain);
        let spool = spool.filter(|_| has_chain).ok_or_else(|| {
            Error::conflict(
                ErrorCode::LineEnded,
                "the WAL on this host does not match the WAL archive",
            )
        })?;
        let (from, to) = (verb.from, verb.to.bytes);
        let segments = match verb.plan.shard {
            Some(_) => rounds::list(&spool, from, to)?,
            None => self.wal_archiver(&verb.plan.engine)?.list_segments(&spool, from, to)?,
        };
        // A file without a range, such as a timeline history file, holds no WAL.
        if segments.iter().all(|segment| segment.range.is_none()) {
            return Err(Error::unavailable(
                ErrorCode::LogMissing,
                "the WAL on this host does not contain the part to archive",
            ));
        }
        let mut source = Box::new(SpoolSource::new(&verb, segments));
        match blocking(move || change_index::collect(&spool, from, to)).await {
            Ok(changes) => source.add_changes(changes)?,
            Err(e) => tracing::warn!("a part of the WAL archive has no list of changes: {e}"),
        }
        let stored = with_stall_timeout(
            &context.progress,
            storage.put(&verb.label, source, &context.progress),
        )
        .await?;
        describe_stored_part(stored, delete_superseded_parts(&*storage, &verb).await)
    }

    /// Ends the cluster's WAL archiving on this host, and deletes the spool.
    pub(crate) async fn release_wal(
        &self,
        verb: ReleaseWal,
        context: &CallContext,
    ) -> Result<Done> {
        let _lock = self.locks.acquire(wal_lock_key(&verb.cluster), &context.progress).await?;
        self.config.runtime.stop(&receiver_id(&verb.cluster), StopMode::Graceful).await?;
        self.config.runtime.remove(&receiver_id(&verb.cluster)).await?;
        self.release_retained_wal(&verb.nodes).await?;
        spool::clear(self.volumes.spools()?, &verb.cluster).await?;
        self.spools.remove(&verb.cluster).await?;
        Ok(Done {})
    }

    /// Lets the nodes delete WAL that they retained for the archive. A stopped node does this at
    /// its next start as a replica, or when the next chain begins.
    async fn release_retained_wal(&self, nodes: &[NodePlan]) -> Result<()> {
        for plan in nodes {
            if plan.shard.is_some() {
                self.release_shard_node(plan).await?;
            } else if self.registry.find(&plan.id)?.is_some() && self.is_running(&plan.id).await? {
                self.wal_archiver(&plan.engine)?.release_wal(&self.node(plan).await?).await?;
            }
        }
        Ok(())
    }

    /// Deletes what a node of a shard has kept for the archive, also if it is stopped.
    pub(super) async fn release_shard_node(&self, plan: &NodePlan) -> Result<()> {
        let Some(root) = self.volumes.root(&plan.id)? else { return Ok(()) };
        if root.dir_state(spool::SHARD_DIR)? == DirectoryState::Missing {
            return Ok(());
        }
        self.wal_archiver(&plan.engine)?.release_wal(&self.node(plan).await?).await?;
        blocking(move || root.discard(spool::SHARD_DIR)).await
    }

    /// Stops the receiver and deletes the spool, if the WAL comes from this node.
    pub(crate) async fn remove_spool_of_node(
        &self,
        node: &NodeId,
        cluster: &ClusterId,
    ) -> Result<()> {
        if self.spools.get(cluster)?.is_some_and(|s| s.node.as_ref() == Some(node)) {
            self.remove_spool(cluster).await?;
        }
        Ok(())
    }

    /// Stops the receiver, and deletes the spool and its record.
    pub(crate) async fn remove_spool(&self, cluster: &ClusterId) -> Result<()> {
        self.config.runtime.stop(&receiver_id(cluster), StopMode::Graceful).await?;
        self.config.runtime.remove(&receiver_id(cluster)).await?;
        spool::clear(self.volumes.spools()?, cluster).await?;
        self.spools.remove(cluster).await
    }
}

/// Deletes the parts that the new one replaces. Returns `None` if that fails, which does not affect
/// the new part.
async fn delete_superseded_parts(
    storage: &dyn Storage,
    verb: &StoreWalPart,
) -> Option<DeleteOutcome> {
    if verb.garbage.is_empty() {
        return Some(DeleteOutcome::default());
    }
    match deletion_outcome(
        with_storage_timeout(STORAGE_TIMEOUT, storage.delete(&verb.garbage)).await,
    ) {
        Ok(outcome) => Some(outcome),
        Err(e) => {
            tracing::warn!(
                inside = e.internal_detail,
                "expired parts of the WAL archive are still in storage {}: {e}",
                verb.repository.storage.name
            );
            None
        }
    }
}

/// The bounds that decide which segments [`trim_segments`] deletes.
#[derive(Clone, Copy)]
pub(crate) struct TrimLimits {
    /// Segments after this WAL position are ignored.
    pub spool_end: u64,
    /// The WAL position up to which all storages have the WAL.
    pub archived_until: u64,
    /// The size that the spool may have.
    pub max_bytes: u64,
}

/// Deletes the segments that all storages have, which end at or before `archived_until`. Then it
/// deletes the oldest ones while the spool is too large. The newest segment stays, as the receiver
/// continues from it.
pub(crate) fn trim_segments(
    archiver: &dyn WalArchiver,
    spool: &Path,
    TrimLimits { spool_end, archived_until, max_bytes }: TrimLimits,
) -> Result<()> {
    let segments: Vec<WalSegment> = archiver
        .list_segments(spool, WAL_START, spool_end)?
        .into_iter()
        .filter(|segment| segment.range.is_some())
        .collect();
    let mut total: u64 = segments.iter().map(|segment| segment.size).sum();
    for segment in segments.iter().take(segments.len().saturating_sub(1)) {
        let (_, end) = segment.range.unwrap_or_default();
        if end > archived_until && total <= max_bytes {
            break;
        }
        files::remove_file(&segment.path)?;
        total -= segment.size;
    }
    Ok(())
}

pub(super) fn spool_size(spool: &Path) -> Result<u64> {
    let mut total = 0;
    for entry in files::read_dir(spool)? {
        total += entry?.metadata().map_or(0, |m| m.len());
    }
    Ok(total)
}

/// Builds the reply from the snapshot's metadata, as an earlier call whose reply was lost may have
/// stored the part.
fn describe_stored_part(
    stored: mainstay_drivers::storage::StoredSnapshot,
    superseded_deletion: Option<DeleteOutcome>,
) -> Result<StoredWalPart> {
    let missing = || {
        Error::integrity(format!(
            "part {} of the WAL archive has no list of its contents",
            stored.snapshot
        ))
    };
    let names = &stored.facts.names;
    let from = names.get(KEY_FROM).and_then(|text| text.parse().ok()).ok_or_else(missing)?;
    let until = names.get(KEY_UNTIL).and_then(|text| Time::parse(text)).ok_or_else(missing)?;
    let to = stored.facts.stop.clone().ok_or_else(missing)?;
    let (first, last) = names
        .get(KEY_FIRST_SEGMENT)
        .cloned()
        .zip(names.get(KEY_LAST_SEGMENT).cloned())
        .ok_or_else(missing)?;
    let segments = stored.facts.exact.get(KEY_SEGMENT_COUNT).copied().ok_or_else(missing)?;
    Ok(StoredWalPart { from, to, until, first, last, segments, stored, superseded_deletion })
}

/// The files of one part of the WAL archive.
struct SpoolSource {
    /// The first entry, `None`, stands for the directory of the segments.
    entries: std::vec::IntoIter<Option<WalSegment>>,
    /// The content of the file with the part's changes, which sorts before the directory.
    changes: Vec<u8>,
    metadata: BackupMetadata,
    bytes: u64,
    mtime: Time,
}

impl SpoolSource {
    fn new(verb: &StoreWalPart, segments: Vec<WalSegment>) -> SpoolSource {
        let with_wal: Vec<&WalSegment> =
            segments.iter().filter(|segment| segment.range.is_some()).collect();
        let from = with_wal
            .iter()
            .filter_map(|segment| segment.range)
            .map(|(from, _)| from)
            .min()
            .unwrap_or_default();
        let name = |segment: Option<&&WalSegment>| {
            segment.map(|segment| segment.name.clone()).unwrap_or_default()
        };
        let names = [
            (KEY_FROM, from.to_string()),
            (KEY_UNTIL, verb.until.to_string()),
            (KEY_FIRST_SEGMENT, name(with_wal.first())),
            (KEY_LAST_SEGMENT, name(with_wal.last())),
            (KEY_CHAIN, verb.chain.clone()),
        ];
        // The segments of one round of all shards count as one.
        let count = with_wal.chunk_by(|segment, next| segment.range == next.range).count();
        let metadata = BackupMetadata {
            engine: verb.plan.engine.clone(),
            engine_version: verb.plan.version.clone(),
            history: verb.to.history.clone(),
            stop: Some(verb.to.clone()),
            exact: [(KEY_SEGMENT_COUNT.to_string(), count as u64)].into(),
            names: names.into_iter().map(|(key, value)| (key.to_string(), value)).collect(),
            node: verb.plan.name.clone(),
            stopped_at: Some(verb.until),
            ..BackupMetadata::default()
        };
        let bytes = segments.iter().map(|segment| segment.size).sum();
        let mut segments = segments;
        segments.sort_by(|a, b| a.name.cmp(&b.name));
        let entries: Vec<_> = std::iter::once(None).chain(segments.into_iter().map(Some)).collect();
        debug_assert_eq!(verb.label.kind, WAL_KIND);
        let mtime = verb.label.created_at;
        SpoolSource { entries: entries.into_iter(), changes: vec![], metadata, bytes, mtime }
    }

    fn add_changes(
        &mut self,
        PartChanges { all, notable, is_complete }: PartChanges,
    ) -> Result<()> {
        self.bytes += all.len() as u64;
        self.changes = all;
        let mut listed = ListedChanges { notable, is_complete };
        let mut room = MAX_LISTED_EFFECTS;
        listed.fit_into(&mut room);
        listed.write(&mut self.metadata)
    }
}

impl SnapshotSource for SpoolSource {
    fn next(&mut self) -> Option<Result<SourceEntry>> {
        if !self.changes.is_empty() {
            let content = std::mem::take(&mut self.changes);
            let size = Some(content.len() as u64);
            let open = move || Ok(Box::new(io::Cursor::new(content)) as Box<dyn Read + Send>);
            let kind = SourceEntryKind::whole_file(size, Box::new(open));
            let path = CHANGES_FILE.into();
            return Some(Ok(SourceEntry { path, mode: 0o600, mtime: self.mtime, kind }));
        }
        let (path, kind) = match self.entries.next()? {
            None => (SEGMENTS_DIR.into(), SourceEntryKind::Dir),
            Some(segment) => (Path::new(SEGMENTS_DIR).join(&segment.name), segment_entry(segment)),
        };
        Some(Ok(SourceEntry { path, mode: 0o700, mtime: self.mtime, kind }))
    }
    fn finish(&mut self) -> Result<BackupMetadata> {
        Ok(self.metadata.clone())
    }
    fn expected_bytes(&self) -> Option<u64> {
        Some(self.bytes)
    }
}

/// Returns the snapshot entry of a segment. Bytes beyond the end of the WAL are replaced by zeros,
/// as they may still change.
pub(super) fn segment_entry(segment: WalSegment) -> SourceEntryKind {
    let size = segment.size;
    let valid_bytes = segment.valid_bytes;
    let open = move || {
        let opened = match (files::open(&segment.path), &segment.completed) {
            (Err(e), Some(completed)) if e.kind() == io::ErrorKind::NotFound => {
                files::open(completed)?
            }
            (opened, _) => opened?,
        };
        let wal = ExactReader { inner: opened, remaining: valid_bytes };
        Ok(Box::new(wal.chain(io::repeat(0).take(size - valid_bytes))) as Box<dyn Read + Send>)
    };
    SourceEntryKind::whole_file(Some(size), Box::new(open))
}

/// Reads exactly `remaining` bytes, and fails if the file has fewer.
struct ExactReader {
    inner: File,
    remaining: u64,
}

impl Read for ExactReader {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let wanted = usize::try_from(self.remaining).unwrap_or(usize::MAX).min(buffer.len());
        let read = self.inner.read(&mut buffer[..wanted])?;
        if read == 0 && wanted > 0 {
            return Err(io::Error::new(
                io::ErrorKind::UnexpectedEof,
                "a WAL file was truncated while it was read",
            ));
        }
        self.remaining -= read as u64;
        Ok(read)
    }
}
