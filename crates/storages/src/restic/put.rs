//! Writes a backup: stores the files, writes the trees, verifies the result as a reader sees it,
//! and publishes the snapshot record.
//!
//! The source must end without an error, everything written must read back from the storage, and
//! the stored trees must have as many files and bytes as were read. Only then is the record
//! written, which makes the backup exist.

use super::{
    archive::Archiver,
    assemble::{Assembler, ReadEntry},
    backend::unwrapped,
    base::LOST,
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
    snapshots,
    spool::Spool,
    stopwatch::Stopwatch,
    survey::{self, SnapshotStats},
    traffic,
    trees::Tree,
    verify::{self, VerifyProgress},
};
use crate::{
    record::{self, Record},
    source::{Tally, UnopenedFile, admit_label},
};
use mainstay_drivers::{
    progress::Progress,
    storage::{
        BaseReuse, ScrubDepth, SnapshotLabel, SnapshotSource, SourceEntryKind, StoredSnapshot,
    },
};
use mainstay_model::{Error, ErrorCode, ErrorKind, Result, Time, backup::Check, text::pluralize};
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
const LOCK_LOOK: Duration = Duration::from_secs(2);
/// Keys that are added to an index stay in memory, so a larger backup is checked with a new one.
const MOST_ADDED_INDEX_FILES: usize = 10;

/// All of a snapshot but its record.
pub struct SnapshotContents {
    snapshot: SnapshotFile,
    record: Record,
    /// The IDs of the chunks that were read.
    pub chunks: Spool,
    /// Empty, unless the packer keeps them.
    pub index_files: Vec<(Id, IndexFile)>,
}

pub fn put(
    repo: &Repo,
    cache: &ReadCache,
    label: &SnapshotLabel,
    source: Box<dyn SnapshotSource>,
    progress: &Progress,
    abandoned: Arc<AtomicBool>,
) -> Result<StoredSnapshot> {
    admit_label(label)?;
    let mut watch = Stopwatch::start();
    let base_index = cache.take_base_index();
    let base_tree = cache.take_base_tree();
    let earlier = snapshots::ids_in(repo)?;
    let candidates = cache.candidates_for(&label.backup, &earlier);
    if let Some(stored) = find_published(repo, label, candidates)? {
        return Ok(stored);
    }
    let tally = Tally::new(progress, abandoned);
    let lock = locked(repo, progress, &tally)?;
    let uploader = Uploader::new(repo, &tally);
    watch.lap("list the snapshots, and lock");
    let attempt = || {
        let (blobs, rebuilt) = open_mended(repo, base_index, progress)?;
        watch.lap("read the index for the backup");
        let blobs = Arc::new(blobs);
        let packer = Packer::new(repo, &uploader)?;
        let contents = store(blobs.clone(), base_tree, packer, label, source, progress, &tally)?;
        let written = uploader.written().clone();
        // A thread that stands still on the spare processor may not have let go of it.
        let index = Arc::into_inner(blobs)
            .map(|blobs| blobs.index)
            .filter(|_| written.indexes.len() <= MOST_ADDED_INDEX_FILES);
        let older = check(repo, index, &contents, &written, progress, &tally)?;
        let mut watch = Stopwatch::start();
        // Another process may have ignored the lock and deleted data of the unfinished backup.
        let again = lock.has_lapsed().then(|| locked(repo, progress, &tally)).transpose()?;
        if again.is_some() {
            check(repo, None, &contents, &written, progress, &tally)?;
        }
        let _one = repo.site.publishing.lock();
        let earlier: HashSet<Id> = earlier.into_iter().collect();
        let later = snapshots::ids_in(repo)?.into_iter().filter(|id| !earlier.contains(id));
        if let Some(stored) = find_published(repo, label, later.collect())? {
            return Ok(stored);
        }
        let check = read_back(&written, &format!("{older}{rebuilt}"));
        let (_, stored) = write_record(repo, contents, &written, &tally, check)?;
        watch.lap("publish the record");
        Ok(stored)
    };
    traffic::shown(repo, progress, || uploader.is_busy(), attempt)
        .inspect_err(|_| uploader.abandon())
}

/// restic could restore no backup beside a damaged index file, so it is replaced first. Returns
/// what is to be said about that.
fn open_mended(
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

/// The right to write there. Who removes data there is waited for as long as that one is alive.
pub fn locked(repo: &Repo, progress: &Progress, tally: &Tally) -> Result<Lock> {
    let begun = Instant::now();
    Lock::take(repo, false, |by| {
        tally.verdict()?;
        if begun.elapsed() >= LOCK_TIMEOUT {
            return Err(repository_lock::locked(repo, by));
        }
        // Said anew each minute: who says nothing for long is taken to hang.
        progress.start_phase(&format!(
            "waiting for {by}, which has locked the repository, for {} min",
            begun.elapsed().as_secs() / 60
        ));
        // Two that gave way to each other come back at different times.
        thread::sleep(LOCK_LOOK.mul_f64(0.5 + rand::random::<f64>()));
        Ok(())
    })
}

pub fn lapsed(repo: &Repo) -> Error {
    let why = format!(
        "the lock on the repository at {} could not be kept, so the work was stopped",
        repo.objects.location()
    );
    Error::unavailable(ErrorCode::RepositoryChanged, why)
}

/// Writes everything but the snapshot's record. Chunks that `blobs` has are not stored again.
pub fn store(
    blobs: Arc<Blobs>,
    parsed: Option<(TreeId, Tree)>,
    mut packer: Packer,
    label: &SnapshotLabel,
    mut source: Box<dyn SnapshotSource>,
    progress: &Progress,
    tally: &Arc<Tally>,
) -> Result<SnapshotContents> {
    progress.start_phase("reading");
    progress.set_total(source.expected_bytes().unwrap_or(0));
    let mut snapshot = blank(label)?;
    let write = || {
        let mut watch = Stopwatch::start();
        let lost = |e: Error| {
            Error::failed(LOST, format!("the previous backup is missing: {}", e.message))
        };
        let base = source
            .base_snapshot()
            .map(|id| snapshots::get(&blobs.repo, id).map(|found| found.file.tree))
            .transpose()
            .map_err(lost)?;
        let archiver = Archiver::new(&blobs.repo, &blobs, &mut packer)?;
        let is_chunked = source.offer_chunk_index(blobs.clone());
        let feed = SourceFeed::start(source, label.clone(), tally)?;
        let read =
            read_files(&feed, archiver, is_chunked, tally).inspect_err(|e| tally.fail(e.clone()));
        let record = feed.finish()?;
        let (listed, chunks) = read?;
        watch.lap("read the files");
        progress.start_phase("writing the list of files");
        progress.set_total(tally.bytes());
        let listed = listed.into_iter().peekable();
        snapshot.tree = Assembler {
            blobs: &blobs,
            packer: &mut packer,
            ids: &chunks,
            listed,
            parsed,
            progress,
        }
        .tree(Path::new(""), base)?;
        watch.lap("write the trees");
        progress.start_phase("uploading and reading back the last packs");
        let index_files = packer.finish()?;
        watch.lap("upload and read back the last packs");
        Ok(SnapshotContents { snapshot, record, chunks, index_files })
    };
    write().or_else(|e| tally.verdict().and(Err(e)))
}

/// Returns the entries, and the IDs of their chunks.
fn read_files(
    feed: &SourceFeed,
    mut archiver: Archiver,
    is_chunked: bool,
    tally: &Tally,
) -> Result<(Vec<ReadEntry>, Spool)> {
    let mut listed = vec![];
    while let Some((entry, ticket)) = feed.next() {
        let mut node = nodes::node(&entry);
        let path = entry.path;
        let SourceEntryKind::File { size, may_vanish, open, reuse } = entry.kind else {
            if node.is_symlink() {
                tally.count_link();
            }
            listed.push(ReadEntry::without_content(path, node));
            continue;
        };
        let no_size = || Error::failed(ErrorCode::SourceInvalid, "an unchanged file has no size");
        let kept_size =
            (reuse != BaseReuse::Nothing).then(|| size.ok_or_else(no_size)).transpose()?;
        let kept = reuse.reused_bytes(kept_size.unwrap_or(0));
        if let Some(mut reader) =
            (UnopenedFile { path: path.clone(), may_vanish, open, kept, ticket }).open()?
        {
            // Our own record does not come from the source.
            let has_heads = is_chunked && path != Path::new(record::NAME);
            let archived = if has_heads {
                archiver.chunked_file(&mut reader)
            } else {
                archiver.file(&mut reader)
            };
            // Before the reader is dropped, which would else be the first error.
            let (read, fresh) = archived.inspect_err(|e| tally.fail(e.clone()))?;
            node.meta.size = kept_size.unwrap_or(read);
            listed.push(ReadEntry { path, node, fresh, keep: reuse });
        }
    }
    tally.verdict()?;
    Ok((listed, archiver.finish()?))
}

/// The record without its tree.
fn blank(label: &SnapshotLabel) -> Result<SnapshotFile> {
    let time = Timestamp::from_microsecond(label.created_at.micros()).map_err(Error::internal)?;
    let options = SnapshotOptions::default()
        .host("mainstay".to_owned())
        .label(label.cluster_name.clone())
        .description(label.description.clone())
        .command("mainstay".to_owned())
        .time(time.to_zoned(TimeZone::UTC))
        .add_tags(&snapshots::tags(label))
        .map_err(|e| unwrapped("labelling the snapshot", e))?;
    let mut snapshot = options.to_snapshot().map_err(|e| unwrapped("labelling the snapshot", e))?;
    snapshot.paths.add("/".into());
    Ok(snapshot)
}

/// What the trees hold must be what was read, our own file included.
fn compare(survey: &SnapshotStats, tally: &Tally) -> Result<()> {
    let read = (tally.files(), tally.links(), tally.bytes());
    let stored = (survey.files, survey.links, survey.bytes);
    if read == stored {
        return Ok(());
    }
    Err(Error::integrity(format!(
        "the stored backup is different from the source: {} files, {} links and {} bytes were read, but {} files, {} links and {} bytes \
         were stored; the backup was discarded, so make a new one",
        read.0, read.1, read.2, stored.0, stored.1, stored.2
    )))
}

/// Looks at the new snapshot as a reader does. Returns what is to be said about the older packs
/// that it uses.
fn check(
    repo: &Repo,
    earlier: Option<Index>,
    contents: &SnapshotContents,
    written: &WrittenObjects,
    progress: &Progress,
    tally: &Tally,
) -> Result<String> {
    progress.start_phase("verifying");
    progress.set_total(tally.bytes());
    let mut watch = Stopwatch::start();
    let blobs = Blobs::reopen(repo, earlier)?;
    watch.lap("read the index for the check");
    let survey = survey::take(&blobs, &contents.snapshot.tree, progress)?;
    watch.lap("check the trees");
    compare(&survey, tally)?;
    let mut older: HashSet<Id> = survey.packs.keys().copied().collect();
    let doubted: HashSet<Id> = {
        let mut damage = repo.site.damage.lock();
        for (id, _) in &written.packs {
            damage.note_sound(*id);
            older.remove(id);
        }
        older.iter().copied().filter(|id| damage.doubts(id)).collect()
    };
    let mut reading = VerifyProgress::default();
    // Where one pack was damaged, others may be.
    if !doubted.is_empty() {
        progress.start_phase("reading older packs, as this storage had damage");
    }
    let is_good = doubted.is_empty()
        || reading.read(
            &blobs,
            |pack| doubted.contains(&pack.id),
            ScrubDepth::Data,
            progress,
            tally,
        )?;
    if !is_good || survey.packs.keys().any(|id| repo.site.damage.lock().has(id)) {
        // The error is transient: the next attempt stores that data again.
        let why = reading.first_damage.map_or("a pack could not be read".into(), |e| e.message);
        return Err(Error::unavailable(LOST, format!("this backup would use damaged data: {why}")));
    }
    let used = format!("; it also uses {}, checked by size", pluralize(older.len(), "older pack"));
    Ok(match (older.len(), doubted.len()) {
        (0, _) => String::new(),
        (_, 0) => used,
        (_, reread) => format!("{used}; {reread} of them were read again after damage"),
    })
}

/// The content of older packs is what `verify` with depth `Data` reads.
pub fn read_back(written: &WrittenObjects, more: &str) -> Check {
    let packs = pluralize(written.packs.len(), "pack");
    let files = pluralize(written.indexes.len(), "index file");
    Check::new(
        "read_back",
        true,
        format!(
            "{packs} and {files}, {} bytes, read back from the storage and verified{more}",
            written.bytes()
        ),
    )
}

/// Writes the record, the one step that makes the backup exist, and reads it again.
pub fn write_record(
    repo: &Repo,
    contents: SnapshotContents,
    written: &WrittenObjects,
    tally: &Tally,
    read_back: Check,
) -> Result<(Id, StoredSnapshot)> {
    let SnapshotContents { mut snapshot, record, .. } = contents;
    let verified_at = (repo.clock)();
    if let Some(summary) = &mut snapshot.summary {
        summary.data_added_packed = written.bytes();
        (summary.total_files_processed, summary.total_bytes_processed) =
            (tally.files(), tally.bytes());
        summary.backup_end = repo.now().to_zoned(TimeZone::UTC);
    }
    let plain = serde_json::to_vec(&SnapshotFile { id: Default::default(), ..snapshot })
        .map_err(Error::internal)?;
    let sealed = repo.seal.close_object(&plain)?;
    let id = super::seal::name_of(&sealed);
    tally.verdict()?;
    // A write whose reply is lost may have been done: what is called failed must not be visible.
    let published = repo.objects.write(FileType::Snapshot, &id, &[sealed.into()]);
    published
        .and_then(|()| read_object(repo.objects.as_ref(), FileType::Snapshot, &id))
        .inspect_err(|_| {
            let _ = repo.objects.remove(FileType::Snapshot, &id);
        })?;
    Ok((id, stored(&id, record, written.bytes(), verified_at, read_back)))
}

fn stored(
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

/// The same backup among these snapshots, when an earlier call published it and its reply was lost.
/// If it is damaged by now, it is deleted, to be stored again.
pub fn find_published(
    repo: &Repo,
    label: &SnapshotLabel,
    candidates: Vec<Id>,
) -> Result<Option<StoredSnapshot>> {
    if candidates.is_empty() {
        return Ok(None);
    }
    let mut records = snapshots::read_all(repo, candidates)?.sound.into_iter();
    let Some(found) = records.find(|s| s.label.as_ref().is_some_and(|l| l.backup == label.backup))
    else {
        return Ok(None);
    };
    let mut blobs = Blobs::open(repo)?;
    match verify::structure(&mut blobs, &found, &Progress::default()) {
        Err(e) if e.kind == ErrorKind::Integrity => {
            return repo.objects.remove(FileType::Snapshot, &found.id).map(|()| None);
        }
        checked => drop(checked?),
    }
    let record = snapshots::record(&blobs, &found)?;
    let summary = found.file.summary.unwrap_or_default();
    let read_back = Check::new("read_back", true, "read back and checked by an earlier attempt");
    Ok(Some(stored(
        &found.id,
        record,
        summary.data_added_packed,
        summary.backup_end.timestamp().into(),
        read_back,
    )))
}
