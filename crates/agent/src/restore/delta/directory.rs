//! Makes the files of a directory equal to those of a snapshot. First all are compared, so that the
//! needed space is known; then the differences are fetched. The result does not depend on what the
//! files had before, so an interrupted run is simply repeated.
//!
//! `ahead` is the result of an earlier comparison, made while the node still served. A chunk is a
//! part of a file for which the backup has a checksum.

use super::{
    compare::Comparer,
    comparison::{Comparison, list_hash},
    parallel::in_parallel,
    patch::Patch,
};
use crate::host::files::blocking;
use mainstay_drivers::{
    delta::{ChunkChecksum, ContentSelection},
    storage::{FileSink, SnapshotEntry, SnapshotSink, Storage},
};
use mainstay_model::{Error, ErrorCode, Result, restore::DeltaBytes};
use rustix::fs::Advice;
use std::{
    collections::BTreeMap,
    io,
    ops::Range,
    path::{Path, PathBuf},
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
        mpsc::{SyncSender, sync_channel},
    },
};

/// How many files' chunk lists may wait to be compared.
const LISTS_AHEAD: usize = 64;

/// The result of comparing all files, which says what is left to fetch and to check.
pub(super) struct Differences {
    comparer: Arc<Comparer>,
    /// The ranges that are still to be fetched, by the file's path in the snapshot.
    ranges: BTreeMap<PathBuf, Vec<Range<u64>>>,
    /// The files that the engine has yet to check.
    unchecked: Vec<PathBuf>,
    /// Whether the storage has checksums of chunks. If not, it sends everything, and the files are
    /// compared while they arrive.
    has_checksums: bool,
    /// The differing bytes that were fetched while the node still served.
    prefetched_bytes: u64,
    /// The size of the files that need not be read again, thanks to `ahead`.
    compared_ahead_bytes: u64,
}

/// The result of comparing one file. `missing` has the ranges that are still to be fetched.
struct FileDifferences {
    missing: Vec<Range<u64>>,
    is_checked: bool,
    prefetched_bytes: u64,
    compared_ahead_bytes: u64,
}

impl Differences {
    /// Compares all files. The files in `ahead` are not read again, and its prefetched chunks are
    /// written to their places.
    pub async fn find(
        comparer: Arc<Comparer>,
        storage: &dyn Storage,
        snapshot: &str,
        ahead: Option<Comparison>,
    ) -> Result<Differences> {
        comparer.progress.start_phase("comparing the files with the backup");
        comparer.progress.set_total(comparer.layout.bytes());
        let work = move |comparer: &Comparer, snapshot_path: &Path, chunks: &[ChunkChecksum]| {
            compare_file(comparer, snapshot_path, chunks, ahead.as_ref())
        };
        let compared = for_each_chunk_list(&comparer, storage, snapshot, work).await?;
        let mut differences = Differences {
            comparer: comparer.clone(),
            ranges: BTreeMap::new(),
            unchecked: vec![],
            has_checksums: compared.is_some(),
            prefetched_bytes: 0,
            compared_ahead_bytes: 0,
        };
        let mut compared = compared.unwrap_or_default();
        for (snapshot_path, file) in &comparer.layout.files {
            // A file differs as a whole unless it was compared.
            let file_differences =
                compared.remove(snapshot_path).unwrap_or_else(|| FileDifferences {
                    missing: std::iter::once(0..file.size).collect(),
                    is_checked: false,
                    prefetched_bytes: 0,
                    compared_ahead_bytes: 0,
                });
            differences.prefetched_bytes += file_differences.prefetched_bytes;
            differences.compared_ahead_bytes += file_differences.compared_ahead_bytes;
            if !file_differences.is_checked {
                differences.unchecked.push(snapshot_path.clone());
            }
            if !file_differences.missing.is_empty() {
                differences.ranges.insert(snapshot_path.clone(), file_differences.missing);
            }
        }
        Ok(differences)
    }

    /// Returns how many bytes are still to be fetched.
    pub fn bytes(&self) -> u64 {
        self.ranges.values().map(|ranges| total_length(ranges)).sum()
    }

    /// Fetches what differs, and lets the engine check the changed files. The caller syncs the
    /// directory afterwards.
    pub async fn fetch(self, storage: &dyn Storage, snapshot: &str) -> Result<DeltaBytes> {
        let this = Arc::new(self);
        let progress = &this.comparer.progress;
        let received = Arc::<AtomicU64>::default();
        let open = {
            let this = this.clone();
            let received = received.clone();
            move |snapshot_path: &Path| this.patch(snapshot_path, received.clone())
        };
        let sink = Arc::new(LayoutSink { comparer: this.comparer.clone(), open });
        match this.has_checksums {
            true if this.ranges.is_empty() => {}
            true => {
                storage
                    .get_selection(
                        snapshot,
                        ContentSelection::Ranges(this.ranges.clone()),
                        sink,
                        progress,
                    )
                    .await?
            }
            false => storage.get(snapshot, sink, progress).await?,
        }
        let fetched_bytes = received.load(Ordering::Relaxed);
        if fetched_bytes != this.bytes() {
            return Err(Error::internal(format!(
                "the storage sent {fetched_bytes} of the {} bytes that differ",
                this.bytes()
            )));
        }
        progress.start_phase("checking the changed files");
        blocking(move || {
            let comparer = &this.comparer;
            in_parallel(this.unchecked.iter(), &comparer.progress, |snapshot_path| {
                comparer.check_changed(comparer.layout.file(snapshot_path)?)
            })?;
            let fetched_bytes = fetched_bytes + this.prefetched_bytes;
            Ok(DeltaBytes {
                fetched_bytes,
                kept_bytes: comparer.layout.bytes() - fetched_bytes,
                prefetched_bytes: this.prefetched_bytes,
                compared_ahead_bytes: this.compared_ahead_bytes,
            })
        })
        .await
    }

    /// Returns the sink that writes the fetched bytes of one file to their places.
    fn patch(
        &self,
        snapshot_path: &Path,
        received: Arc<AtomicU64>,
    ) -> io::Result<Box<dyn FileSink>> {
        let layout = &self.comparer.layout;
        let file = layout.open_for_writing(layout.file(snapshot_path)?)?;
        if !self.has_checksums {
            // After a failed write, the cache has what the disk lacks.
            rustix::fs::fadvise(&file, 0, None, Advice::DontNeed)?;
        }
        let ranges = self.ranges.get(snapshot_path).cloned().unwrap_or_default().into();
        Ok(Box::new(Patch { file, ranges, skips_equal: !self.has_checksums, received }))
    }
}

/// Finds what differs in one file, from `ahead` if that has compared it with the same chunks.
/// Differing chunks that were prefetched are written to the file here.
fn compare_file(
    comparer: &Comparer,
    snapshot_path: &Path,
    chunks: &[ChunkChecksum],
    ahead: Option<&Comparison>,
) -> Result<FileDifferences> {
    let file = comparer.layout.file(snapshot_path)?;
    let known = ahead
        .and_then(|ahead| ahead.files.get(snapshot_path))
        .filter(|known| known.list_hash == list_hash(chunks));
    let differing = match known {
        Some(known) => comparer.advance(file.size).map(|()| known.differing.clone())?,
        None => comparer.differences(file, chunks)?,
    };
    let is_checked = known.map_or(differing.is_empty(), |known| known.is_checked);
    let differing_bytes = total_length(&differing);
    let missing = match ahead {
        Some(ahead) if differing_bytes > 0 => {
            ahead.chunks.write_into(&comparer.layout.open_for_writing(file)?, chunks, &differing)?
        }
        _ => differing,
    };
    Ok(FileDifferences {
        is_checked,
        prefetched_bytes: differing_bytes - total_length(&missing),
        compared_ahead_bytes: if known.is_some() && is_checked { file.size } else { 0 },
        missing,
    })
}

fn total_length(ranges: &[Range<u64>]) -> u64 {
    ranges.iter().map(|range| range.end - range.start).sum()
}

/// Calls `work` with the path in the snapshot and the chunks of each file, on several threads.
/// Returns `None` if the storage has no checksums of chunks.
pub(super) async fn for_each_chunk_list<O: Send + 'static>(
    comparer: &Arc<Comparer>,
    storage: &dyn Storage,
    snapshot: &str,
    work: impl Fn(&Comparer, &Path, &[ChunkChecksum]) -> Result<O> + Send + Sync + 'static,
) -> Result<Option<BTreeMap<PathBuf, O>>> {
    let (sender, lists) = sync_channel(LISTS_AHEAD);
    let open = move |snapshot_path: &Path| -> io::Result<Box<dyn FileSink>> {
        Ok(Box::new(ChunkListSink {
            snapshot_path: snapshot_path.into(),
            bytes: vec![],
            sender: sender.clone(),
        }))
    };
    let sink = Arc::new(LayoutSink { comparer: comparer.clone(), open });
    let shared_comparer = comparer.clone();
    let working = blocking(move || {
        in_parallel(
            lists.into_iter(),
            &shared_comparer.progress,
            |(snapshot_path, chunks): (PathBuf, Vec<ChunkChecksum>)| {
                let result = work(&shared_comparer, &snapshot_path, &chunks)?;
                Ok((snapshot_path, result))
            },
        )
    });
    // The block drops the sink when the storage is done, which ends the working threads.
    let listing = async {
        storage.get_selection(snapshot, ContentSelection::ChunkSums, sink, &comparer.progress).await
    };
    let (listed, results) = tokio::join!(listing, working);
    let results = results?;
    match listed {
        Ok(()) => Ok(Some(results.into_iter().collect())),
        Err(e) if e.code == ErrorCode::NotSupported => Ok(None),
        Err(e) => Err(e),
    }
}

/// A sink that passes each file of the layout to `open`. The directories exist already.
pub(super) struct LayoutSink<F> {
    pub comparer: Arc<Comparer>,
    pub open: F,
}

impl<F: Fn(&Path) -> io::Result<Box<dyn FileSink>> + Send + Sync> SnapshotSink for LayoutSink<F> {
    fn wants(&self, entry: &SnapshotEntry) -> bool {
        self.comparer.layout.files.contains_key(&entry.path)
    }
    fn create_dir(&self, _: &SnapshotEntry) -> io::Result<()> {
        Ok(())
    }
    fn create_symlink(&self, _: &SnapshotEntry, _: &Path) -> io::Result<()> {
        Ok(())
    }
    fn create_file(&self, entry: &SnapshotEntry) -> io::Result<Box<dyn FileSink>> {
        (self.open)(&entry.path)
    }
}

/// Collects the checksums of one file, which the storage sends in place of its content.
struct ChunkListSink {
    snapshot_path: PathBuf,
    bytes: Vec<u8>,
    sender: SyncSender<(PathBuf, Vec<ChunkChecksum>)>,
}

impl FileSink for ChunkListSink {
    fn write(&mut self, bytes: &[u8]) -> io::Result<()> {
        self.bytes.extend_from_slice(bytes);
        Ok(())
    }
    fn finish(self: Box<Self>) -> io::Result<()> {
        self.sender
            .send((self.snapshot_path, ChunkChecksum::parse_list(&self.bytes)))
            .map_err(io::Error::other)
    }
}
