//! A backup: store the files, write the trees, look at the result as a reader does, publish the record.
//!
//! What counts is that the source came to a good end, that what was written reads back from the place, and that the files and bytes
//! in the stored trees are the ones that were counted on the way in. Only then the record is written, and with it the backup exists.

use super::{
    Repo,
    archive::Archiver,
    assemble::{Assembler, Listed},
    backend::unwrapped,
    base::LOST,
    blobs::{Blobs, read_object},
    feed::Feed,
    locks::{self, Lock},
    nodes,
    packer::{Packer, Uploader, Written},
    snapshots,
    spool::Spool,
    survey::{self, Survey},
    traffic, verify,
};
use crate::{
    record::Record,
    source::{Pending, Tally, admit_label},
};
use mainstay_drivers::{
    progress::Progress,
    storage::{EntryKind, Keep, SnapshotLabel, Source, Stored},
};
use mainstay_model::{Error, ErrorCode, Kind, Result, Time, backup::Check, text::count};
use rustic_core::{
    FileType, Id, SnapshotOptions, TreeId,
    jiff::{Timestamp, tz::TimeZone},
    repofile::SnapshotFile,
};
use std::{
    collections::{HashMap, HashSet},
    path::Path,
    sync::{Arc, PoisonError, atomic::AtomicBool},
    thread,
    time::{Duration, Instant},
};

/// How long another process may delay a backup.
const LOCK_PATIENCE: Duration = Duration::from_secs(3600);
const LOCK_LOOK: Duration = Duration::from_secs(2);

pub fn put(repo: &Repo, label: &SnapshotLabel, source: Box<dyn Source>, progress: &Progress, abandoned: Arc<AtomicBool>) -> Result<Stored> {
    admit_label(label)?;
    if let Some(stored) = already(repo, label)? {
        return Ok(stored);
    }
    let tally = Tally::new(progress, abandoned);
    let lock = locked(repo, progress, &tally)?;
    let uploader = Uploader::new(repo, &tally);
    let stored = traffic::shown(repo, progress, || uploader.is_busy(), || attempt(repo, &lock, label, source, progress, &tally, &uploader));
    stored.inspect_err(|_| abandon(repo, &uploader.written()))
}

/// The right to write there. Who removes data there is waited for as long as that one is alive.
fn locked(repo: &Repo, progress: &Progress, tally: &Tally) -> Result<Lock> {
    let begun = Instant::now();
    Lock::take(repo, false, |by| {
        tally.verdict()?;
        if begun.elapsed() >= LOCK_PATIENCE {
            return Err(locks::locked(repo, by));
        }
        // Said anew each minute: who says nothing for long is taken to hang.
        progress.say(&format!("waiting for {by}, which has locked the repository, for {} min", begun.elapsed().as_secs() / 60));
        // Two that gave way to each other come back at different times.
        thread::sleep(LOCK_LOOK.mul_f64(0.5 + rand::random::<f64>()));
        Ok(())
    })
}

fn attempt(
    repo: &Repo,
    lock: &Lock,
    label: &SnapshotLabel,
    source: Box<dyn Source>,
    progress: &Progress,
    tally: &Arc<Tally>,
    uploader: &Arc<Uploader>,
) -> Result<Stored> {
    progress.say("reading");
    progress.total(source.expected_bytes().unwrap_or(0));
    let mut snapshot = blank(label)?;
    let (tree, record) = store(repo, label, source, progress, tally, uploader).or_else(|e| tally.verdict().and(Err(e)))?;
    snapshot.tree = tree;

    let verify = || {
        progress.say("verifying");
        progress.total(tally.bytes());
        survey::take(&Blobs::open(repo)?, &tree, progress)
    };
    let survey = verify()?;
    compare(&survey, tally)?;
    let written = uploader.written().clone();
    let older = older_packs(&survey, &written);
    written.packs.iter().for_each(|(id, _)| repo.site.note_sound(*id));
    let read_back = read_back(&written, older.len(), reread_after_damage(repo, older, progress, tally)?);
    // Another process may have ignored the lock and deleted data of the unfinished backup.
    let again = match lock.has_lapsed() {
        true => Some(locked(repo, progress, tally)?),
        false => None,
    };
    if again.is_some() {
        verify()?;
    }
    publish(repo, snapshot, label, &written, tally, &survey).map(|published| match published {
        Published::New { snapshot, verified_at } => Stored {
            snapshot,
            facts: record.facts,
            data_bytes: record.data_bytes,
            added_bytes: written.bytes(),
            files: record.files,
            checks: record.checks.into_iter().chain([read_back]).collect(),
            verified_at,
        },
        Published::Already(stored) => *stored,
    })
}

/// Writes everything but the snapshot's record, and returns its root.
fn store(
    repo: &Repo,
    label: &SnapshotLabel,
    source: Box<dyn Source>,
    progress: &Progress,
    tally: &Arc<Tally>,
    uploader: &Arc<Uploader>,
) -> Result<(TreeId, Record)> {
    let lost = |e: Error| Error::failed(LOST, format!("the previous backup is missing: {}", e.message));
    let base = source.base().map(|id| snapshots::get(repo, id).map(|found| found.file.tree)).transpose().map_err(lost)?;
    let (blobs, mut packer) = (Arc::new(Blobs::open(repo)?), Packer::new(repo, uploader)?);
    let archiver = Archiver::new(repo, &blobs, &mut packer)?;
    let feed = Feed::start(source, label.clone(), tally)?;
    let read = read_files(&feed, archiver, tally).inspect_err(|e| tally.fail(e.clone()));
    let record = feed.finish()?;
    let (listed, ids) = read?;
    progress.say("writing the list of files");
    progress.total(tally.bytes());
    let listed = listed.into_iter().peekable();
    let root = Assembler { blobs: &blobs, packer: &mut packer, ids: &ids, listed, progress }.tree(Path::new(""), base)?;
    progress.say("uploading and reading back the last packs");
    packer.finish()?;
    Ok((root, record))
}

/// Returns the entries, and the IDs of their chunks.
fn read_files(feed: &Feed, mut archiver: Archiver, tally: &Tally) -> Result<(Vec<Listed>, Spool)> {
    let mut listed = vec![];
    while let Some((entry, ticket)) = feed.next() {
        let (mut node, path) = (nodes::node(&entry), entry.path);
        let EntryKind::File { size, may_vanish, open, keep } = entry.kind else {
            if node.is_symlink() {
                tally.count_link();
            }
            listed.push(Listed::without_content(path, node));
            continue;
        };
        let no_size = || Error::failed(ErrorCode::SourceInvalid, "an unchanged file has no size");
        let kept_size = (keep != Keep::Nothing).then(|| size.ok_or_else(no_size)).transpose()?;
        let kept = keep.bytes(kept_size.unwrap_or(0));
        if let Some(mut reader) = (Pending { path: path.clone(), may_vanish, open, kept, ticket }).open()? {
            // Before the reader is dropped, which would else be the first error.
            let (read, fresh) = archiver.file(&mut reader).inspect_err(|e| tally.fail(e.clone()))?;
            node.meta.size = kept_size.unwrap_or(read);
            listed.push(Listed { path, node, fresh, keep });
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
fn compare(survey: &Survey, tally: &Tally) -> Result<()> {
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

fn older_packs(survey: &Survey, written: &Written) -> HashMap<Id, u64> {
    let new: HashSet<_> = written.packs.iter().map(|(id, _)| id).collect();
    survey.packs.iter().filter(|(id, _)| !new.contains(id)).map(|(id, size)| (*id, *size)).collect()
}

/// Where one pack was damaged, others may be. Returns how many were read. If there is more damage, the error is transient:
/// the next attempt stores that data again.
fn reread_after_damage(repo: &Repo, mut packs: HashMap<Id, u64>, progress: &Progress, tally: &Tally) -> Result<usize> {
    packs.retain(|id, _| repo.site.doubts(id));
    let count = packs.len();
    if count == 0 {
        return Ok(0);
    }
    progress.say("reading older packs, as this storage had damage");
    progress.total(packs.values().sum());
    match verify::data(repo, Blobs::open(repo)?, packs, progress, tally) {
        Err(e) if e.kind == Kind::Integrity => Err(Error::unavailable(LOST, format!("this backup would use damaged data: {}", e.message))),
        read => read.map(|_| count),
    }
}

/// The content of older packs is what `verify` with depth `Data` reads.
fn read_back(written: &Written, older: usize, reread: usize) -> Check {
    let detail = format!(
        "{} and {}, {} bytes, read back from the storage and verified; it also uses {}, checked by size{}",
        count(written.packs.len(), "pack"),
        count(written.indexes.len(), "index file"),
        written.bytes(),
        count(older, "older pack"),
        if reread > 0 { format!("; {reread} of them were read again after damage") } else { String::new() }
    );
    Check::new("read_back", true, detail)
}

enum Published {
    New { snapshot: String, verified_at: Time },
    Already(Box<Stored>),
}

/// Writes the record, the one step that makes the backup exist, and reads it again.
fn publish(
    repo: &Repo,
    mut snapshot: SnapshotFile,
    label: &SnapshotLabel,
    written: &Written,
    tally: &Arc<Tally>,
    survey: &Survey,
) -> Result<Published> {
    let verified_at = Time::from(Timestamp::now());
    if let Some(summary) = &mut snapshot.summary {
        summary.data_added_packed = written.bytes();
        (summary.total_files_processed, summary.total_bytes_processed) = (survey.files, survey.bytes);
        summary.backup_end = Timestamp::now().to_zoned(TimeZone::UTC);
    }
    let plain = serde_json::to_vec(&SnapshotFile { id: Default::default(), ..snapshot }).map_err(Error::internal)?;
    let sealed = repo.seal.close_object(&plain)?;
    let id = super::seal::name_of(&sealed);

    let _one = repo.site.publishing.lock().unwrap_or_else(PoisonError::into_inner);
    if let Some(stored) = already(repo, label)? {
        return Ok(Published::Already(Box::new(stored)));
    }
    tally.verdict()?;
    // A write whose reply is lost may have been done: what is called failed must not be visible.
    let written = repo.objects.write(FileType::Snapshot, &id, &[sealed.into()]);
    written.and_then(|()| read_object(repo.objects.as_ref(), FileType::Snapshot, &id)).inspect_err(|_| {
        let _ = repo.objects.remove(FileType::Snapshot, &id);
    })?;
    Ok(Published::New { snapshot: id.to_hex().to_string(), verified_at })
}

/// The same backup, when an earlier call published it and its reply was lost.
fn already(repo: &Repo, label: &SnapshotLabel) -> Result<Option<Stored>> {
    let found = snapshots::readable(repo)?.into_iter().find(|s| s.label.as_ref().is_some_and(|l| l.backup == label.backup));
    let Some(found) = found else { return Ok(None) };
    let record = snapshots::record(&Blobs::open(repo)?, &found)?;
    let summary = found.file.summary.unwrap_or_default();
    let mut checks = record.checks;
    checks.push(Check::new("read_back", true, "read back and checked by an earlier attempt"));
    Ok(Some(Stored {
        snapshot: found.id.to_hex().to_string(),
        facts: record.facts,
        data_bytes: record.data_bytes,
        added_bytes: summary.data_added_packed,
        files: record.files,
        checks,
        verified_at: summary.backup_end.timestamp().into(),
    }))
}

/// Deletes what a failed backup wrote, except data that another backup may already use: that waits for the next
/// pruning.
fn abandon(repo: &Repo, written: &Written) {
    let mut named = HashSet::new();
    for (id, _) in &written.indexes {
        match snapshots::index_packs(repo.objects.as_ref(), &repo.seal, id) {
            Ok(packs) => named.extend(packs),
            Err(_) => return,
        }
    }
    for (id, _) in written.packs.iter().filter(|(id, _)| !named.contains(id)) {
        if let Err(e) = repo.objects.remove(FileType::Pack, id) {
            tracing::warn!("data of a failed backup stays until the next prune: {e}");
            if e.is_transient() {
                return;
            }
        }
    }
}
