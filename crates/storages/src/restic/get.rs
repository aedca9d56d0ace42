//! Restores a snapshot as a stream. The calling thread plans the reads and writes the files in
//! order. Other threads fetch ranges of packs ahead of it, and decode them. The memory used does
//! not depend on the size of the snapshot.
//!
//! A file is stored in chunks. A blob is a chunk that is *sealed*: compressed and encrypted. To
//! *open* it is to undo that and to check its hash. A pack is a stored file with many blobs.

use super::{
    blobs::Blobs, lanes, nodes, read_cache::ReadCache, repo::Repo, snapshots, table::IndexBlob,
};
use crate::{
    record,
    source::cancelled,
    workers::{Workers, processors},
};
use bytes::Bytes;
use mainstay_drivers::{
    delta::ChunkChecksum,
    progress::Progress,
    storage::{FileSink, SnapshotEntry, SnapshotEntryKind, SnapshotSink},
};
use mainstay_model::{Error, Result};
use rustic_core::{FileType, Id, TreeId, repofile::BlobType};
use std::{
    collections::{BTreeMap, HashMap},
    io,
    ops::Range,
    path::{Path, PathBuf},
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
};

/// A batch ends with this many bytes to fetch, or this many steps.
const BATCH_BYTES: u64 = 1 << 20;
const REMOTE_BATCH_BYTES: u64 = 4 << 20;
const BATCH_STEPS: usize = 4096;
/// A gap up to this size between two blobs is read too, which saves a request.
const MAX_GAP_BYTES: u64 = 64 << 10;
/// This much is decoded and written at once, so that it stays in the processor's cache.
const SLICE_BYTES: u64 = 1 << 20;

/// The concurrency and the batch size of one restore.
#[derive(Clone, Copy)]
struct Limits {
    readers: usize,
    decoders: usize,
    batch_bytes: u64,
    batch_ranges: usize,
}

/// The limits for one of several WAL parts that are fetched at once. A part that was uploaded bit
/// by bit is in many small packs, and one reader fetches the ranges of a batch in sequence, so
/// batches have few ranges.
const WAL_PART_LIMITS: Limits =
    Limits { readers: 4, decoders: 1, batch_bytes: BATCH_BYTES, batch_ranges: 4 };

/// Lists the snapshot's entries in path order, without `mainstay.json`.
pub fn entries(repo: &Repo, snapshot: &str) -> Result<Vec<SnapshotEntry>> {
    let parsed = snapshots::get(repo, snapshot)?;
    let mut entries = Vec::new();
    Blobs::open(repo)?.walk(&parsed.file.tree, |path, node, _| {
        entries.extend(nodes::entry(path, node).filter(|e| !is_record(e)));
        Ok(())
    })?;
    Ok(entries)
}

fn is_record(entry: &SnapshotEntry) -> bool {
    entry.path == Path::new(record::NAME)
}

/// Passes each wanted file to `sink` with the checksums of its chunks as its content. Only trees
/// and the index are read.
pub fn chunk_sums(repo: &Repo, snapshot: &str, sink: &dyn SnapshotSink) -> Result<()> {
    let parsed = snapshots::get(repo, snapshot)?;
    let blobs = Blobs::open(repo)?;
    blobs.walk(&parsed.file.tree, |path, node, content| {
        let Some(entry) = nodes::entry(path, node)
            .filter(|entry| node.is_file() && !is_record(entry) && sink.wants(entry))
        else {
            return Ok(());
        };
        let mut checksums = vec![];
        for id in content {
            let (_, blob) = blobs.locate(BlobType::Data, &id?)?;
            ChunkChecksum { size: blob.size() as u32, sha256: blob.id }.append_to(&mut checksums);
        }
        let mut target = sink.create_file(&entry)?;
        target.write(&checksums)?;
        Ok(target.finish()?)
    })?;
    Ok(())
}

/// The byte ranges to restore of each file, in ascending order. Each must consist of whole chunks,
/// as a chunk is restored whole if its first byte is in a range.
type Ranges = BTreeMap<PathBuf, Vec<Range<u64>>>;

fn total_length(ranges: &[Range<u64>]) -> u64 {
    ranges.iter().map(|range| range.end.saturating_sub(range.start)).fold(0, u64::saturating_add)
}

/// Whether one of the sorted `ranges` contains `offset`.
fn covers(ranges: &[Range<u64>], offset: u64) -> bool {
    ranges
        .get(ranges.partition_point(|range| range.end <= offset))
        .is_some_and(|range| range.contains(&offset))
}

/// Restores the entries that `sink` wants. With a `selection`, only those [`Ranges`] of those files
/// are restored. It ends early if `progress` is cancelled, or if `abandoned` is set, which means
/// that the caller has dropped its future and no longer waits.
pub fn get(
    repo: &Repo,
    snapshot: &str,
    selection: Option<&Ranges>,
    sink: &dyn SnapshotSink,
    progress: &Progress,
    abandoned: &AtomicBool,
) -> Result<()> {
    let parsed = snapshots::get(repo, snapshot)?;
    let blobs = Arc::new(Blobs::open(repo)?);
    progress.start_phase("restoring");
    let total_bytes = parsed.file.summary.as_ref().map_or(0, |s| s.total_bytes_processed);
    progress.set_total(selection.map_or(total_bytes, |selection| {
        selection.values().map(|ranges| total_length(ranges)).fold(0, u64::saturating_add)
    }));
    let limits = Limits {
        readers: repo.readers(),
        decoders: processors(),
        batch_bytes: if repo.objects.is_remote() { REMOTE_BATCH_BYTES } else { BATCH_BYTES },
        batch_ranges: usize::MAX,
    };
    let writer = Writer { sink, selection, progress, abandoned, file: None };
    restore_tree(repo, &blobs, &parsed.file.tree, limits, writer)
}

/// Like `get`, for one of many parts of a WAL archive. The parts share one cached index, which
/// grows with the database and may be larger than a part.
pub fn get_wal_part(
    repo: &Repo,
    cache: &ReadCache,
    snapshot: &str,
    sink: &dyn SnapshotSink,
    progress: &Progress,
    abandoned: &AtomicBool,
) -> Result<()> {
    let parsed = snapshots::get(repo, snapshot)?;
    let blobs = cache.blobs_for(repo, &parsed)?;
    let writer = Writer { sink, selection: None, progress, abandoned, file: None };
    restore_tree(repo, &blobs, &parsed.file.tree, WAL_PART_LIMITS, writer)
}

/// Walks the tree, and sends each wanted entry and its blobs through a [`Pipeline`] to `writer`.
fn restore_tree(
    repo: &Repo,
    blobs: &Arc<Blobs>,
    root: &TreeId,
    limits: Limits,
    writer: Writer,
) -> Result<()> {
    let Writer { sink, selection, .. } = writer;
    let Limits { readers, decoders, .. } = limits;
    let reader_repo = repo.clone();
    let decoder_blobs = blobs.clone();
    let read_batch = move |batch: &Batch| {
        batch.ranges.iter().map(|(pack, bytes)| read_range(&reader_repo, pack, bytes)).collect()
    };
    let mut pipeline = Pipeline {
        batch: Batch::default(),
        limits,
        fetchers: Workers::new(readers, readers, read_batch)?,
        decoders: Workers::new(decoders, 2 * decoders + 2, move |slice| {
            decode(&decoder_blobs, slice)
        })?,
        writer,
    };
    blobs.walk(root, |path, node, content| {
        let Some(entry) = nodes::entry(path, node).filter(|e| !is_record(e) && sink.wants(e))
        else {
            return Ok(());
        };
        let ranges = selection.and_then(|selection| selection.get(&entry.path));
        if node.is_file() && selection.is_some() && ranges.is_none() {
            return Ok(());
        }
        pipeline.batch.steps.push(Step::Entry(entry));
        let mut offset = 0;
        for id in content.filter(|_| node.is_file()) {
            let (pack, blob) = blobs.locate(BlobType::Data, &id?)?;
            if ranges.is_none_or(|ranges| covers(ranges, offset)) {
                pipeline.batch.add(pack, blob);
                pipeline.advance()?;
            }
            offset += blob.size();
        }
        pipeline.advance()
    })?;
    pipeline.finish()
}

/// The bytes of a range; `None` if they cannot be read from this pack, so that other copies are
/// tried.
type Fetched = Option<Bytes>;

fn read_range(repo: &Repo, pack: &Id, bytes: &Range<u64>) -> Result<Fetched> {
    match repo.track_read(|| {
        repo.objects.read_at(FileType::Pack, pack, bytes.start, (bytes.end - bytes.start) as usize)
    }) {
        Err(e) if e.is_transient() => Err(e),
        read => Ok(read.ok()),
    }
}

/// One step of a restore. The blobs that follow an entry are that file's content.
enum Step {
    Entry(SnapshotEntry),
    /// A blob, and the index of the batch's range that contains it.
    Blob(IndexBlob, usize),
}

/// Consecutive steps of a restore, and the ranges of packs that they need. The chunks of a later
/// backup are in the packs of all earlier ones, so there may be many ranges.
#[derive(Default)]
struct Batch {
    steps: Vec<Step>,
    ranges: Vec<(Id, Range<u64>)>,
    /// The index of each pack's last range.
    last_range: HashMap<Id, usize>,
    bytes: u64,
}

impl Batch {
    /// Adds a blob. It extends the pack's last range if the blob is near, and otherwise starts a
    /// new one.
    fn add(&mut self, pack: Id, blob: IndexBlob) {
        let start = u64::from(blob.offset);
        let is_near = |number: &usize| {
            let (_, range) = &self.ranges[*number];
            (range.start..=range.end + MAX_GAP_BYTES).contains(&start)
        };
        let number =
            self.last_range.get(&pack).copied().filter(is_near).unwrap_or(self.ranges.len());
        if number == self.ranges.len() {
            self.ranges.push((pack, start..start));
            self.last_range.insert(pack, number);
        }
        let (_, range) = &mut self.ranges[number];
        self.bytes += blob.end().saturating_sub(range.end);
        range.end = range.end.max(blob.end());
        self.steps.push(Step::Blob(blob, number));
    }
}

/// Some steps of a batch that was fetched.
struct BatchSlice {
    batch: Arc<Batch>,
    fetched: Arc<Vec<Fetched>>,
    steps: Range<usize>,
    size: u64,
}

impl BatchSlice {
    fn steps(&self) -> &[Step] {
        &self.batch.steps[self.steps.clone()]
    }
}

/// Returns the verified content of all blobs of the slice. Several are opened at once where
/// possible, as that hashes them faster. A blob that was not fetched or is damaged is read again
/// from any good copy.
fn decode(blobs: &Blobs, slice: &BatchSlice) -> Result<Vec<u8>> {
    let mut packs = vec![];
    // Each blob with its sealed bytes, or with `None` if they could not be fetched.
    let mut stored = vec![];
    for step in slice.steps() {
        let Step::Blob(blob, number) = step else { continue };
        let (pack, range) = &slice.batch.ranges[*number];
        let start = (u64::from(blob.offset) - range.start) as usize;
        let fetched = slice.fetched[*number].as_ref();
        packs.push(pack);
        stored.push((blob, fetched.map(|bytes| &bytes[start..][..blob.length as usize])));
    }
    let mut plain = vec![0; slice.size as usize];
    let mut offset = 0;
    let mut next = 0;
    while let Some(&(blob, sealed)) = stored.get(next) {
        // A repeat of the previous blob is copied. Files of databases have long runs of zeros.
        let is_repeat = next > 0 && stored[next - 1].0.id == blob.id;
        if !is_repeat
            && let Some(group) =
                lanes::open_group(&blobs.repo.cipher, &stored[next..], &mut plain[offset..])
        {
            offset += group.iter().map(|(blob, _)| blob.size() as usize).sum::<usize>();
            next += group.len();
            continue;
        }
        let size = blob.size() as usize;
        if is_repeat {
            plain.copy_within(offset - size..offset, offset);
        } else {
            let target = &mut plain[offset..offset + size];
            let pack = packs[next];
            if sealed.is_none_or(|sealed| blobs.repo.open_blob(pack, blob, sealed, target).is_err())
            {
                target.copy_from_slice(&blobs.read_chunk(&blob.id)?);
            }
        }
        offset += size;
        next += 1;
    }
    Ok(plain)
}

/// Moves batches through fetching, decoding and writing.
struct Pipeline<'a> {
    batch: Batch,
    limits: Limits,
    fetchers: Workers<Batch, Vec<Fetched>>,
    decoders: Workers<BatchSlice, Vec<u8>>,
    writer: Writer<'a>,
}

impl Pipeline<'_> {
    /// Sends the batch to the fetchers if it is full.
    fn advance(&mut self) -> Result<()> {
        if self.batch.bytes >= self.limits.batch_bytes
            || self.batch.ranges.len() >= self.limits.batch_ranges
            || self.batch.steps.len() >= BATCH_STEPS
        {
            self.send_batch()
        } else {
            Ok(())
        }
    }

    /// Sends the current batch to the fetchers, and passes on the oldest one if their queue is
    /// full.
    fn send_batch(&mut self) -> Result<()> {
        self.fetchers
            .push(std::mem::take(&mut self.batch))?
            .map_or(Ok(()), |(batch, fetched)| self.send_slices(&batch, fetched))
    }

    /// Splits a fetched batch into slices for the decoders, and writes the slices that they return.
    fn send_slices(&mut self, batch: &Arc<Batch>, fetched: Vec<Fetched>) -> Result<()> {
        let fetched = Arc::new(fetched);
        let mut first = 0;
        let mut size = 0;
        let mut blobs = 0;
        for (number, step) in batch.steps.iter().enumerate() {
            if let Step::Blob(blob, _) = step {
                size += blob.size();
                blobs += 1;
            }
            // Two blobs are hashed faster together.
            if (size >= SLICE_BYTES && blobs >= 2) || number + 1 == batch.steps.len() {
                let slice = BatchSlice {
                    batch: batch.clone(),
                    fetched: fetched.clone(),
                    steps: first..number + 1,
                    size,
                };
                first = number + 1;
                size = 0;
                blobs = 0;
                self.decoders
                    .push(slice)?
                    .map_or(Ok(()), |(slice, plain)| self.writer.write(&slice, &plain))?;
            }
        }
        Ok(())
    }

    fn finish(mut self) -> Result<()> {
        self.send_batch()?;
        while let Some((batch, fetched)) = self.fetchers.pop()? {
            self.send_slices(&batch, fetched)?;
        }
        while let Some((slice, plain)) = self.decoders.pop()? {
            self.writer.write(&slice, &plain)?;
        }
        self.writer.finish_file()
    }
}

struct OpenFile {
    entry: SnapshotEntry,
    target: Box<dyn FileSink>,
    written: u64,
}

/// Writes the decoded slices to the sink, in order.
struct Writer<'a> {
    sink: &'a dyn SnapshotSink,
    selection: Option<&'a Ranges>,
    progress: &'a Progress,
    abandoned: &'a AtomicBool,
    file: Option<OpenFile>,
}

impl Writer<'_> {
    /// Writes one slice. `plain` has the content of all its blobs, which may belong to several
    /// files.
    fn write(&mut self, slice: &BatchSlice, plain: &[u8]) -> Result<()> {
        if self.progress.is_cancelled() || self.abandoned.load(Ordering::Acquire) {
            return Err(cancelled());
        }
        let mut unwritten = 0..0;
        for step in slice.steps() {
            match step {
                Step::Blob(blob, _) => unwritten.end += blob.size() as usize,
                Step::Entry(entry) => {
                    self.write_data(&plain[unwritten.clone()])?;
                    unwritten.start = unwritten.end;
                    self.start_entry(entry.clone())?;
                }
            }
        }
        self.write_data(&plain[unwritten])
    }

    fn start_entry(&mut self, entry: SnapshotEntry) -> Result<()> {
        self.finish_file()?;
        let to_error = |e| write_error(&entry.path, e);
        match &entry.kind {
            SnapshotEntryKind::Dir => self.sink.create_dir(&entry).map_err(to_error),
            SnapshotEntryKind::Symlink { target } => {
                self.sink.create_symlink(&entry, target).map_err(to_error)
            }
            SnapshotEntryKind::File { .. } => {
                let target = self.sink.create_file(&entry).map_err(to_error)?;
                self.file = Some(OpenFile { entry, target, written: 0 });
                Ok(())
            }
        }
    }

    fn write_data(&mut self, bytes: &[u8]) -> Result<()> {
        if bytes.is_empty() {
            return Ok(());
        }
        let open = self.file.as_mut().ok_or_else(|| Error::internal("data without a file"))?;
        open.target.write(bytes).map_err(|e| write_error(&open.entry.path, e))?;
        open.written += bytes.len() as u64;
        self.progress.add(bytes.len() as u64);
        Ok(())
    }

    fn finish_file(&mut self) -> Result<()> {
        let Some(OpenFile { entry, target, written }) = self.file.take() else { return Ok(()) };
        let is_complete = match self.selection.and_then(|selection| selection.get(&entry.path)) {
            Some(ranges) => total_length(ranges) == written,
            None => entry.kind == SnapshotEntryKind::File { size: written },
        };
        if !is_complete {
            return Err(Error::integrity(format!(
                "{} has {written} bytes, which is not the size it was stored with",
                entry.path.display()
            )));
        }
        target.finish().map_err(|e| write_error(&entry.path, e))
    }
}

fn write_error(path: &Path, e: io::Error) -> Error {
    Error::from(e).context(format!("restoring {}", path.display()))
}
