//! Compares the files of a node with a backup, and fetches what differs, while the node serves. The
//! files are only read. The restore that follows stops the node ("the stop"), and what was done
//! ahead shortens that downtime.
//!
//! A chunk is a part of a file for which the backup has a checksum. A stamp is the metadata of a
//! file that changes with every write, so it shows whether the file has to be compared again after
//! the stop. The engine checks the content that each file will have after the restore: PostgreSQL,
//! for example, verifies the checksums of its pages.

use super::{
    chunk_store::{ChunkStore, Reservation, chunks_in},
    compare::{Comparer, READ_BYTES, require_matching_size},
    comparison::{ComparedFile, Comparison, list_hash},
    directory::{LayoutSink, for_each_chunk_list},
    layout::{Layout, LayoutFile},
    stamp::{self, ClockWatch, Stamp},
};
use crate::{
    agent::{Agent, CallContext},
    node::{
        lifecycle::{IfUnknown, staging_lock_key},
        volumes::{DATA_DIR_NAME, DirectoryState, Label},
    },
};
use mainstay_drivers::{
    delta::{ChunkChecksum, ContentSelection},
    direct_reader::DirectReader,
    engine::{Exposure, Node},
    storage::{FileSink, Storage},
};
use mainstay_model::Result;
use mainstay_rpc::verbs::{CompareAhead, DiscardComparison, Done, OVERWRITE_LABEL};
use std::{
    collections::BTreeMap,
    io,
    ops::Range,
    path::{Path, PathBuf},
    sync::Arc,
};
use tokio::time::Instant;

type ComparedFiles = BTreeMap<PathBuf, ComparedFile>;

impl Agent {
    /// Compares the node's files with the backup, and keeps the result in memory for the restore
    /// that follows. It succeeds without a result if the node has no data, or if no file for the
    /// fetched chunks can be created.
    pub(crate) async fn compare_ahead(
        &self,
        verb: CompareAhead,
        context: &CallContext,
    ) -> Result<Done> {
        let CompareAhead { plan, repository, snapshot, is_replica, prefetch_bytes } = verb;
        // The node's lock is needed only to check the call and save the plan.
        drop(self.lock_node(&plan, context, IfUnknown::Refuse).await?);
        let _staging_lock =
            self.locks.acquire(staging_lock_key(&plan.id), &context.progress).await?;
        self.comparisons.discard(&plan.id);
        let root = self.volumes.verified_root(&plan)?;
        if root.dir_state(DATA_DIR_NAME)? != DirectoryState::NonEmpty {
            return Ok(Done {});
        }
        let chunks = match ChunkStore::create(root.open(DATA_DIR_NAME)?, prefetch_bytes) {
            Ok(chunks) => Arc::new(chunks),
            Err(e) => {
                tracing::warn!(node = %plan.id, "the files are compared only after the stop: {e}");
                return Ok(Done {});
            }
        };
        let live = self.node(&plan).await?;
        let backups = self.backups(&plan.engine)?;
        let storage = self.open_repository(&repository).await?;
        let entries = storage.entries(&snapshot).await?;
        let layout = Layout::new(&live.paths.data, entries, |snapshot_path| {
            backups.restored_path(snapshot_path)
        })?;
        let has_buffered_writes = backups.has_buffered_writes(&live);
        // The engine's checks end after the stop, so they need the path that the files have then.
        // A replica is restored in its data directory, any other node in a staging directory.
        let restored = if is_replica {
            live
        } else {
            let paths = self.volumes.staging_paths(&plan.id, &Label::parse(OVERWRITE_LABEL)?);
            Node { paths, exposure: Exposure::Isolated, ..live }
        };
        let hooks = backups.begin_restore(&restored);
        let comparer =
            Arc::new(Comparer { layout, hooks: hooks.clone(), progress: context.progress.clone() });
        // Stamps contain times, so they prove nothing if the system clock is set from now on.
        let clock = ClockWatch::start()?;
        let files =
            compare_and_fetch(&comparer, storage.as_ref(), &snapshot, &chunks, has_buffered_writes)
                .await?;
        let files =
            check_differing_files(&comparer, storage.as_ref(), &snapshot, &chunks, files).await?;
        let version = plan.version.clone();
        let made_at = Instant::now();
        let comparison = Comparison { hooks, version, is_replica, files, chunks, clock, made_at };
        self.comparisons.insert(plan.id.clone(), comparison);
        Ok(Done {})
    }

    pub(crate) async fn discard_comparison(
        &self,
        verb: DiscardComparison,
        context: &CallContext,
    ) -> Result<Done> {
        let _lock = self.lock_node_by_id(&verb.node, context).await?;
        self.comparisons.discard(&verb.node);
        Ok(Done {})
    }
}

/// Compares all files, and fetches the chunks that differ. Returns the results that hold as long
/// as the file's stamp stays the same; the other files are compared again after the stop. The map
/// is empty if the storage has no checksums of chunks.
async fn compare_and_fetch(
    comparer: &Arc<Comparer>,
    storage: &dyn Storage,
    snapshot: &str,
    store: &Arc<ChunkStore>,
    has_buffered_writes: bool,
) -> Result<ComparedFiles> {
    comparer.progress.start_phase("comparing the files with the backup");
    comparer.progress.set_total(comparer.layout.bytes());
    let shared_store = store.clone();
    let work = move |comparer: &Comparer, snapshot_path: &Path, chunks: &[ChunkChecksum]| {
        compare_file(comparer, snapshot_path, chunks, &shared_store, has_buffered_writes)
    };
    let results = for_each_chunk_list(comparer, storage, snapshot, work).await?.unwrap_or_default();
    let mut files = BTreeMap::new();
    // `wanted` has the ranges to fetch of each file, and `slots` their place in the chunk store.
    let mut wanted = BTreeMap::new();
    let mut slots: BTreeMap<PathBuf, Range<u64>> = BTreeMap::new();
    for (snapshot_path, (compared, Reservation { ranges, slot })) in results {
        if !ranges.is_empty() {
            wanted.insert(snapshot_path.clone(), ranges);
            slots.insert(snapshot_path.clone(), slot);
        }
        if let Some(compared) = compared {
            files.insert(snapshot_path, compared);
        }
    }
    if !wanted.is_empty() {
        let store = store.clone();
        let open = move |snapshot_path: &Path| -> io::Result<Box<dyn FileSink>> {
            Ok(Box::new(store.writer(slots.get(snapshot_path).cloned().unwrap_or_default())?))
        };
        let sink = Arc::new(LayoutSink { comparer: comparer.clone(), open });
        let selection = ContentSelection::Ranges(wanted);
        storage.get_selection(snapshot, selection, sink, &comparer.progress).await?;
    }
    Ok(files)
}

/// Compares one file. A file that is being written is compared too, as what differs now will differ
/// after the stop. Returns the result, or `None` if the file has to be compared again, and the
/// space that was reserved for its differing chunks.
fn compare_file(
    comparer: &Comparer,
    snapshot_path: &Path,
    chunks: &[ChunkChecksum],
    store: &ChunkStore,
    has_buffered_writes: bool,
) -> Result<(Option<ComparedFile>, Reservation)> {
    let file = comparer.layout.file(snapshot_path)?;
    require_matching_size(file, chunks)?;
    let path = comparer.layout.root.join(&file.path);
    let stamp = Stamp::before_reading(&path, stamp::now(), has_buffered_writes);
    let reader = DirectReader::open(&path).ok().filter(|_| stamp != Some(Stamp::Missing));
    let scan = reader.map(|reader| comparer.scan(file, chunks, reader)).transpose()?;
    // The result is certain if the whole file was read, or if the file does not exist.
    let is_known = match &scan {
        Some(scan) => scan.unreadable_from.is_none(),
        None => stamp == Some(Stamp::Missing),
    };
    let differing = match scan {
        Some(scan) => scan.differing,
        None => std::iter::once(0..file.size).collect(),
    };
    let reservation = store.reserve(chunks, &differing);
    let compared = stamp.filter(|_| is_known).map(|stamp| ComparedFile {
        path,
        stamp,
        list_hash: list_hash(chunks),
        // The engine has seen the file during the scan, which counts only if nothing differs.
        is_checked: differing.is_empty(),
        differing,
    });
    Ok((compared, reservation))
}

/// Lets the engine check the files that differ, with the fetched chunks in place of their own, so
/// that they need not be read after the stop.
async fn check_differing_files(
    comparer: &Arc<Comparer>,
    storage: &dyn Storage,
    snapshot: &str,
    store: &Arc<ChunkStore>,
    mut files: ComparedFiles,
) -> Result<ComparedFiles> {
    let mut unchecked = BTreeMap::new();
    for (snapshot_path, file) in &files {
        if !file.is_checked {
            unchecked.insert(snapshot_path.clone(), (file.stamp, file.differing.clone()));
        }
    }
    if unchecked.is_empty() {
        return Ok(files);
    }
    comparer.progress.start_phase("checking the files that differ");
    let store = store.clone();
    let work = move |comparer: &Comparer,
                     snapshot_path: &Path,
                     chunks: &[ChunkChecksum]|
          -> Result<bool> {
        let Some((stamp, differing)) = unchecked.get(snapshot_path) else { return Ok(true) };
        let file = comparer.layout.file(snapshot_path)?;
        check_patched(comparer, file, *stamp, &chunks_in(chunks, differing), &store)
    };
    let checked = for_each_chunk_list(comparer, storage, snapshot, work).await?.unwrap_or_default();
    for (snapshot_path, file) in &mut files {
        file.is_checked |= checked.get(snapshot_path) == Some(&true);
    }
    Ok(files)
}

/// Lets the engine check the file with the `differing` chunks replaced. Returns `false` if one of
/// them was not fetched, or if the file has changed.
fn check_patched(
    comparer: &Comparer,
    file: &LayoutFile,
    stamp: Stamp,
    differing: &[(Range<u64>, ChunkChecksum)],
    store: &ChunkStore,
) -> Result<bool> {
    let path = comparer.layout.root.join(&file.path);
    let mut reader = DirectReader::open(&path).ok();
    let mut engine_check = comparer.engine_check(file)?;
    let mut differing = differing.iter().peekable();
    let mut offset = 0;
    while offset < file.size {
        let start = offset;
        if let Some((range, chunk)) = differing.next_if(|(range, _)| range.start == start) {
            let Some(bytes) = store.get(chunk) else { return Ok(false) };
            engine_check.write(&bytes)?;
            offset = range.end;
        } else {
            let equal_until = differing.peek().map_or(file.size, |(range, _)| range.start);
            offset = equal_until.min(start + READ_BYTES as u64);
            // The engine must not see newer pages, which it could take for damage of the backup.
            match reader.as_mut().map(|reader| reader.read(start..offset)) {
                Some(Ok(bytes)) if Stamp::read(&path) == Some(stamp) => {
                    engine_check.write(bytes)?
                }
                _ => return Ok(false),
            }
        }
        comparer.advance(offset - start)?;
    }
    engine_check.finish()?;
    Ok(true)
}
