//! Writes a backup: stores the files, writes the trees, verifies the result as a reader sees it,
//! and publishes the snapshot file.
//!
//! The source must end without an error, everything written must read back from the storage, and
//! the stored trees must have as many files and bytes as were read. Only then is the snapshot file
//! written, which makes the backup exist.

use super::{
    archive::Archiver,
    assemble::{Assembler, ReadEntry},
    backend::from_rustic,
    base::BASE_LOST,
    blobs::Blobs,
    checked_read::read_object,
    feed::SourceFeed,
    index::Index,
    index_format::IndexFile,
    merge, nodes,
    packer::{Packer, Uploader, WrittenObjects},
    read_cache::ReadCache,
    repo::Repo,
    repository_lock::{self, Lock},
    snapshot_stats::{self, SnapshotStats},
    snapshots,
    spool::Spool,
    stopwatch::Stopwatch,
    traffic,
    trees::Tree,
    verify::{self, PackVerifier},
};
use crate::{
    record::{self, Record},
    source::{JobTracker, UnopenedFile, validate_label},
};
use mainstay_drivers::{
    progress::Progress,
    storage::{
        BUILD_KIND, BaseReuse, CONTROL_PLANE_KIND, ScrubDepth, SnapshotLabel, SnapshotSource,
        SourceEntryKind, StoredSnapshot, WAL_KIND,
    },
    test_results::TEST_RESULTS_KIND,
};
use mainstay_model::{
    Error, ErrorCode, ErrorKind, Message, Result, Time, amount::approximate_size, backup::Check,
    text::pluralize,
};
use rustic_core::{
    FileType, Id, SnapshotOptions, TreeId,
    jiff::{Timestamp, tz::TimeZone},
    repofile::SnapshotFile,
};
use std::{
    collections::HashSet,
    path::Path,
    sync::{Arc, atomic::AtomicBool},
    thread,
    time::{Duration, Instant},
};

/// How long another process may delay a backup.
const LOCK_TIMEOUT: Duration = Duration::from_secs(3600);
/// The kinds of snapshots that background tasks upload again after a failure. They wait only
/// briefly for a lock: a long wait would raise no alert, and would delay other storages.
const REPEATED_KINDS: [&str; 4] = [WAL_KIND, CONTROL_PLANE_KIND, BUILD_KIND, TEST_RESULTS_KIND];
const LOCK_POLL_INTERVAL: Duration = Duration::from_secs(2);
/// A backup that wrote more index files than this is verified with a newly read index. Entries that
/// are added to the existing index would all stay in memory.
const MAX_ADDED_INDEX_FILES: usize = 10;

/// A snapshot that is stored except for its snapshot file.
pub struct SnapshotContents {
    snapshot: SnapshotFile,
    record: Record,
    /// The IDs of the chunks that were read.
    pub chunks: Spool,
    /// The index files that were written; empty unless the packer returns them.
    pub index_files: Vec<(Id, IndexFile)>,
}

/// Stores a backup under a shared lock, unless another call has published it. After a failure, the
/// packs that no index file lists are deleted.
pub fn put(
    repo: &Repo,
    cache: &ReadCache,
    label: &SnapshotLabel,
    source: Box<dyn SnapshotSource>,
    progress: &Progress,
    abandoned: Arc<AtomicBool>,
) -> Result<StoredSnapshot> {
    validate_label(label)?;
    let mut stopwatch = Stopwatch::start();
    let base_index = cache.take_base_index();
    let base_tree = cache.take_base_tree();
    let ids_before = snapshots::list_ids(repo)?;
    let candidates = cache.candidates_for(&label.backup, &ids_before);
    if let Some(stored) = find_published(repo, label, candidates)? {
        return Ok(stored);
    }
    let tracker = JobTracker::new(progress, abandoned);
    let lock = take_shared_lock(repo, label, progress, &tracker)?;
    let uploader = Uploader::new(repo, &tracker);
    stopwatch.lap("list the snapshots, and lock");
    let attempt = || {
        let (blobs, rebuilt_note) = open_and_repair_index(repo, base_index, progress)?;
        stopwatch.lap("read the index for the backup");
        let blobs = Arc::new(blobs);
        let packer = Packer::new(repo, &uploader)?;
        let contents = store(blobs.clone(), base_tree, packer, label, source, progress, &tracker)?;
        let written = uploader.written().clone();
        // A stalled worker thread (see `workers`) may still hold a reference.
        let index = Arc::into_inner(blobs).map(|blobs| blobs.index);
        // An index that has too many files to add is freed here, before a new one is read.
        let index = index.filter(|_| written.indexes.len() <= MAX_ADDED_INDEX_FILES);
        let older_note = verify_snapshot(repo, index, &contents, &written, progress, &tracker)?;
        let mut stopwatch = Stopwatch::start();
        // Another process may have ignored the lock and deleted data of the unfinished backup.
        let new_lock = lock
            .has_lapsed()
            .then(|| take_shared_lock(repo, label, progress, &tracker))
            .transpose()?;
        if new_lock.is_some() {
            verify_snapshot(repo, None, &contents, &written, progress, &tracker)?;
        }
        // A concurrent call may have published the same backup meanwhile.
        let _guard = repo.state.publishing.lock();
        let ids_before: HashSet<Id> = ids_before.into_iter().collect();
        let new_ids = snapshots::list_ids(repo)?.into_iter().filter(|id| !ids_before.contains(id));
        if let Some(stored) = find_published(repo, label, new_ids.collect())? {
            return Ok(stored);
        }
        let check = read_back_check(&written, &format!("{older_note}{rebuilt_note}"));
        let (_, stored) = write_record(repo, contents, &written, &tracker, check)?;
        stopwatch.lap("publish the record");
        Ok(stored)
    };
    traffic::with_progress(repo, progress, || uploader.is_busy(), attempt)
        .inspect_err(|_| uploader.delete_unindexed_packs())
}

/// Reads the index, and first replaces damaged index files, with which restic could restore no
/// backup. Also returns a note about that for the check's text.
fn open_and_repair_index(
    repo: &Repo,
    earlier: Option<Index>,
    progress: &Progress,
) -> Result<(Blobs, String)> {
    let blobs = Blobs::reopen(repo, earlier)?;
    if blobs.index.damaged_files.is_empty() {
        return Ok((blobs, String::new()));
    }
    drop(blobs);
    progress.start_phase("rebuilding a damaged index file");
    let rebuilt = pluralize(merge::rebuild(repo)?, "damaged index file");
    Ok((Blobs::open(repo)?, format!("; {rebuilt} had to be rebuilt, so check the storage")))
}

/// Takes a shared lock to store `label`. Waits while another process holds an exclusive one.
pub fn take_shared_lock(
    repo: &Repo,
    label: &SnapshotLabel,
    progress: &Progress,
    tracker: &JobTracker,
) -> Result<Lock> {
    let is_repeated = REPEATED_KINDS.contains(&label.kind.as_str());
    let timeout = if is_repeated { repo.short_lock_timeout } else { LOCK_TIMEOUT };
    let start = Instant::now();
    Lock::take_shared(repo, |holder| {
        tracker.require_running()?;
        if start.elapsed() >= timeout {
            return Err(repository_lock::locked_error(repo, holder));
        }
        // The text changes each minute, as work without new progress counts as stuck.
        progress.start_phase(&format!(
            "waiting for {holder}, which has locked the repository, for {} min",
            start.elapsed().as_secs() / 60
        ));
        // The jitter separates two processes that backed off from each other.
        thread::sleep(LOCK_POLL_INTERVAL.mul_f64(0.5 + rand::random::<f64>()));
        Ok(())
    })
}

/// Returns the error for a lock that was not refreshed in time, so that others may have ignored it.
pub fn lapsed_error(repo: &Repo) -> Error {
    let message = format!(
        "the lock on the repository at {} could not be kept, so the work was stopped",
        repo.objects.location()
    );
    Error::unavailable(ErrorCode::RepositoryChanged, message)
}

/// Writes everything but the snapshot file. Chunks that `blobs` has are not stored again.
pub fn store(
    blobs: Arc<Blobs>,
    cached_tree: Option<(TreeId, Tree)>,
    mut packer: Packer,
    label: &SnapshotLabel,
    mut source: Box<dyn SnapshotSource>,
    progress: &Progress,
    tracker: &Arc<JobTracker>,
) -> Result<SnapshotContents> {
    progress.start_phase("reading");
    progress.set_total(source.expected_bytes().unwrap_or(0));
    let mut snapshot = new_snapshot_file(label)?;
    let write = || {
        let mut stopwatch = Stopwatch::start();
        let base_lost = |e: Error| {
            Error::failed(BASE_LOST, format!("the previous backup is missing: {}", e.message))
                .with_actions(e.actions)
        };
        let base = source
            .base_snapshot()
            .map(|id| snapshots::get(&blobs.repo, id).map(|parsed| parsed.file.tree))
            .transpose()
            .map_err(base_lost)?;
        let archiver = Archiver::new(&blobs.repo, &blobs, &mut packer)?;
        let is_chunked = source.offer_chunk_index(blobs.clone());
        let feed = SourceFeed::start(source, label.clone(), tracker)?;
        let read = read_files(&feed, archiver, is_chunked, tracker)
            .inspect_err(|e| tracker.fail(e.clone()));
        // This comes before the check of `read`, as it waits for the source and has the first
        // error.
        let record = feed.finish()?;
        let (entries, chunks) = read?;
        stopwatch.lap("read the files");
        progress.start_phase("writing the list of files");
        progress.set_total(tracker.bytes());
        let entries = entries.into_iter().peekable();
        snapshot.tree = Assembler {
            blobs: &blobs,
            packer: &mut packer,
            ids: &chunks,
            entries,
            cached_tree,
            progress,
        }
        .write_tree(Path::new(""), base)?;
        stopwatch.lap("write the trees");
        progress.start_phase("uploading and reading back the last packs");
        let index_files = packer.finish()?;
        stopwatch.lap("upload and read back the last packs");
        Ok(SnapshotContents { snapshot, record, chunks, index_files })
    };
    // If the job has stopped, its first error is the cause, and replaces this one.
    write().or_else(|e| tracker.require_running().and(Err(e)))
}

/// Stores the content of all files. Returns the entries, and the IDs of their chunks. `is_chunked`
/// is whether the source splits its files into chunks itself.
fn read_files(
    feed: &SourceFeed,
    mut archiver: Archiver,
    is_chunked: bool,
    tracker: &JobTracker,
) -> Result<(Vec<ReadEntry>, Spool)> {
    let mut entries = vec![];
    while let Some((entry, ticket)) = feed.next() {
        let mut node = nodes::node(&entry);
        let path = entry.path;
        let SourceEntryKind::File { size, may_vanish, open, reuse } = entry.kind else {
            if node.is_symlink() {
                tracker.count_link();
            }
            entries.push(ReadEntry::without_content(path, node));
            continue;
        };
        let no_size = || Error::failed(ErrorCode::SourceInvalid, "an unchanged file has no size");
        let reused_file_size =
            (reuse != BaseReuse::Nothing).then(|| size.ok_or_else(no_size)).transpose()?;
        let reused_bytes = reuse.reused_bytes(reused_file_size.unwrap_or(0));
        if let Some(mut reader) =
            (UnopenedFile { path: path.clone(), may_vanish, open, reused_bytes, ticket }).open()?
        {
            // `mainstay.json` does not come from the source, so it is not chunked.
            let has_headers = is_chunked && path != Path::new(record::NAME);
            let archived = if has_headers {
                archiver.add_chunked_file(&mut reader)
            } else {
                archiver.add_file(&mut reader)
            };
            // Record the error before the reader is dropped, whose error would otherwise be the
            // first.
            let (read, new_chunks) = archived.inspect_err(|e| tracker.fail(e.clone()))?;
            node.meta.size = reused_file_size.unwrap_or(read);
            entries.push(ReadEntry { path, node, new_chunks, reuse });
        }
    }
    tracker.require_running()?;
    Ok((entries, archiver.finish()?))
}

/// Returns the snapshot file without its tree.
fn new_snapshot_file(label: &SnapshotLabel) -> Result<SnapshotFile> {
    let time = Timestamp::from_microsecond(label.created_at.micros()).map_err(Error::internal)?;
    let options = SnapshotOptions::default()
        .host("mainstay".to_owned())
        .label(label.cluster_name.clone())
        .description(label.description.clone())
        .command("mainstay".to_owned())
        .time(time.to_zoned(TimeZone::UTC))
        .add_tags(&snapshots::tags(label))
        .map_err(|e| from_rustic("labelling the snapshot", e))?;
    let mut snapshot =
        options.to_snapshot().map_err(|e| from_rustic("labelling the snapshot", e))?;
    snapshot.paths.add("/".into());
    Ok(snapshot)
}

/// Checks that the trees have as many files, links and bytes as were read, including
/// `mainstay.json`.
fn require_same_totals(stats: &SnapshotStats, tracker: &JobTracker) -> Result<()> {
    let read = (tracker.files(), tracker.links(), tracker.bytes());
    let stored = (stats.files, stats.links, stats.bytes);
    if read == stored {
        return Ok(());
    }
    Err(Error::integrity(format!(
        "the stored backup is different from the source: {} files, {} links and {} bytes were read, but {} files, {} links and {} bytes \
         were stored; the backup was discarded, so make a new one",
        read.0, read.1, read.2, stored.0, stored.1, stored.2
    )))
}

/// Checks the new snapshot as a reader sees it. Returns a note about the older packs that it
/// reuses.
fn verify_snapshot(
    repo: &Repo,
    earlier: Option<Index>,
    contents: &SnapshotContents,
    written: &WrittenObjects,
    progress: &Progress,
    tracker: &JobTracker,
) -> Result<String> {
    progress.start_phase("verifying");
    progress.set_total(tracker.bytes());
    let mut stopwatch = Stopwatch::start();
    let blobs = Blobs::reopen(repo, earlier)?;
    stopwatch.lap("read the index for the check");
    let stats = snapshot_stats::collect(&blobs, &contents.snapshot.tree, progress)?;
    stopwatch.lap("check the trees");
    require_same_totals(&stats, tracker)?;
    // `older` becomes the packs that the snapshot needs and that this backup did not write.
    let mut older: HashSet<Id> = stats.packs.keys().copied().collect();
    let suspect: HashSet<Id> = {
        let mut damage = repo.state.damage.lock();
        for (id, _) in &written.packs {
            damage.record_sound(*id);
            older.remove(id);
        }
        older.iter().copied().filter(|id| damage.is_suspect(id)).collect()
    };
    let mut verifier = PackVerifier::default();
    // If one pack was damaged, others may be too.
    if !suspect.is_empty() {
        progress.start_phase("reading older packs, as this storage had damage");
    }
    let is_good = suspect.is_empty()
        || verifier.read_packs(
            &blobs,
            |pack| suspect.contains(&pack.id),
            ScrubDepth::Data,
            progress,
            tracker,
        )?;
    if !is_good || stats.packs.keys().any(|id| repo.state.damage.lock().is_damaged(id)) {
        // The error is transient: the next attempt stores that data again.
        let reason = verifier
            .first_damage
            .map_or_else(|| Message::from("a pack could not be read"), Message::from);
        return Err(
            Error::unavailable(BASE_LOST, reason).context("this backup would use damaged data")
        );
    }
    let used = format!("; it also uses {}, checked by size", pluralize(older.len(), "older pack"));
    Ok(match (older.len(), suspect.len()) {
        (0, _) => String::new(),
        (_, 0) => used,
        (_, reread) => format!("{used}; {reread} of them were read again after damage"),
    })
}

/// Returns the check that reports what was read back. Older packs are read only by `verify` with
/// the depth `Data`.
pub fn read_back_check(written: &WrittenObjects, suffix: &str) -> Check {
    let packs = pluralize(written.packs.len(), "pack");
    let files = pluralize(written.indexes.len(), "index file");
    Check::new(
        "read_back",
        true,
        format!(
            "{packs} and {files}, {}, read back from the storage and verified{suffix}",
            approximate_size(written.bytes())
        ),
    )
}

/// Writes the snapshot file, which is the one step that publishes the backup, and reads it back.
pub fn write_record(
    repo: &Repo,
    contents: SnapshotContents,
    written: &WrittenObjects,
    tracker: &JobTracker,
    read_back: Check,
) -> Result<(Id, StoredSnapshot)> {
    let SnapshotContents { mut snapshot, record, .. } = contents;
    let verified_at = (repo.clock)();
    if let Some(summary) = &mut snapshot.summary {
        summary.data_added_packed = written.bytes();
        summary.total_files_processed = tracker.files();
        summary.total_bytes_processed = tracker.bytes();
        summary.backup_end = repo.now().to_zoned(TimeZone::UTC);
    }
    let plain = serde_json::to_vec(&SnapshotFile { id: Default::default(), ..snapshot })
        .map_err(Error::internal)?;
    let sealed = repo.cipher.seal_object(&plain)?;
    let id = super::crypto::object_id(&sealed);
    tracker.require_running()?;
    // A write whose reply is lost may have succeeded, and a failed backup must not be visible.
    let published = repo.objects.write(FileType::Snapshot, &id, &[sealed.into()]);
    published
        .and_then(|()| read_object(repo.objects.as_ref(), FileType::Snapshot, &id))
        .inspect_err(|_| {
            let _ = repo.objects.remove(FileType::Snapshot, &id);
        })?;
    Ok((id, stored_snapshot(&id, record, written.bytes(), verified_at, read_back)))
}

fn stored_snapshot(
    snapshot: &Id,
    record: Record,
    added_bytes: u64,
    verified_at: Time,
    read_back: Check,
) -> StoredSnapshot {
    let Record { facts, data_bytes, files, mut checks, .. } = record;
    checks.push(read_back);
    StoredSnapshot {
        snapshot: snapshot.to_hex().to_string(),
        facts,
        data_bytes,
        added_bytes,
        files,
        checks,
        verified_at,
    }
}

/// Finds the backup among `candidates`, in case an earlier call published it and its reply was
/// lost. If it is damaged by now, it is deleted, so that it is stored again.
pub fn find_published(
    repo: &Repo,
    label: &SnapshotLabel,
    candidates: Vec<Id>,
) -> Result<Option<StoredSnapshot>> {
    if candidates.is_empty() {
        return Ok(None);
    }
    let mut records = snapshots::read_all(repo, candidates)?.sound.into_iter();
    let Some(parsed) = records.find(|parsed| {
        parsed.label.as_ref().is_some_and(|found_label| found_label.backup == label.backup)
    }) else {
        return Ok(None);
    };
    let mut blobs = Blobs::open(repo)?;
    match verify::check_structure(&mut blobs, &parsed, &Progress::default()) {
        Err(e) if e.kind == ErrorKind::Integrity => {
            return repo.objects.remove(FileType::Snapshot, &parsed.id).map(|()| None);
        }
        checked => drop(checked?),
    }
    let record = snapshots::read_record(&blobs, &parsed)?;
    let summary = parsed.file.summary.unwrap_or_default();
    let read_back = Check::new("read_back", true, "read back and checked by an earlier attempt");
    Ok(Some(stored_snapshot(
        &parsed.id,
        record,
        summary.data_added_packed,
        summary.backup_end.timestamp().into(),
        read_back,
    )))
}
