//! Makes the files of a directory equal to those of a snapshot. First all are compared, so that the
//! needed space is known; then the differences are fetched. The result does not depend on what the
//! files had before, so an interrupted run is simply repeated.

use super::{compare::Comparer, parallel::in_parallel, patch::Patch};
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

/// The lists of so many files may wait to be compared.
const LISTS_AHEAD: usize = 64;

pub(super) struct Differences {
    comparer: Arc<Comparer>,
    /// The keys are the paths in the snapshot.
    ranges: BTreeMap<PathBuf, Vec<Range<u64>>>,
    /// A storage without the sums of chunks sends everything, and the files are compared while they
    /// arrive.
    has_sums: bool,
}

impl Differences {
    pub async fn find(
        comparer: Arc<Comparer>,
        storage: &dyn Storage,
        snapshot: &str,
    ) -> Result<Differences> {
        comparer.progress.start_phase("comparing the files with the backup");
        comparer.progress.set_total(comparer.layout.bytes());
        let (done, lists) = sync_channel(LISTS_AHEAD);
        let open = move |captured: &Path| -> io::Result<Box<dyn FileSink>> {
            Ok(Box::new(SumList { captured: captured.into(), bytes: vec![], done: done.clone() }))
        };
        let sink = Arc::new(Files { comparer: comparer.clone(), open });
        let own = comparer.clone();
        let comparing = blocking(move || {
            in_parallel(
                lists.into_iter(),
                &own.progress,
                |(captured, chunks): (PathBuf, Vec<ChunkChecksum>)| {
                    let differing = own.differences(own.layout.file(&captured)?, &chunks)?;
                    Ok((captured, differing))
                },
            )
        });
        // The block drops the sink when the storage is done, which ends the comparing threads.
        let listing = async {
            storage
                .get_selection(snapshot, ContentSelection::ChunkSums, sink, &comparer.progress)
                .await
        };
        let (listed, compared) = tokio::join!(listing, comparing);
        // A file differs as a whole unless it was compared.
        let whole =
            comparer.layout.files.iter().map(|(captured, file)| {
                (captured.clone(), std::iter::once(0..file.size).collect())
            });
        let mut ranges: BTreeMap<PathBuf, Vec<Range<u64>>> = whole.collect();
        ranges.extend(compared?);
        ranges.retain(|_, ranges| !ranges.is_empty());
        match listed {
            Err(e) if e.code != ErrorCode::NotSupported => Err(e),
            listed => Ok(Differences { comparer, ranges, has_sums: listed.is_ok() }),
        }
    }

    pub fn bytes(&self) -> u64 {
        self.ranges.values().flatten().map(|range| range.end - range.start).sum()
    }

    /// The caller syncs the directory afterwards.
    pub async fn fetch(self, storage: &dyn Storage, snapshot: &str) -> Result<DeltaBytes> {
        let this = Arc::new(self);
        let progress = &this.comparer.progress;
        let received = Arc::<AtomicU64>::default();
        let open = {
            let this = this.clone();
            let received = received.clone();
            move |captured: &Path| this.patch(captured, received.clone())
        };
        let sink = Arc::new(Files { comparer: this.comparer.clone(), open });
        match this.has_sums {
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
            in_parallel(this.ranges.keys(), &comparer.progress, |captured| {
                comparer.check_changed(comparer.layout.file(captured)?)
            })?;
            Ok(DeltaBytes { fetched_bytes, kept_bytes: comparer.layout.bytes() - fetched_bytes })
        })
        .await
    }

    fn patch(&self, captured: &Path, received: Arc<AtomicU64>) -> io::Result<Box<dyn FileSink>> {
        let layout = &self.comparer.layout;
        let file = layout.edit(layout.file(captured)?)?;
        if !self.has_sums {
            // After a failed write, the cache has what the disk lacks.
            rustix::fs::fadvise(&file, 0, None, Advice::DontNeed)?;
        }
        let ranges = self.ranges.get(captured).cloned().unwrap_or_default().into();
        Ok(Box::new(Patch { file, ranges, skips_equal: !self.has_sums, received }))
    }
}

/// Takes the files of the layout, whose directories exist already.
struct Files<F> {
    comparer: Arc<Comparer>,
    open: F,
}

impl<F: Fn(&Path) -> io::Result<Box<dyn FileSink>> + Send + Sync> SnapshotSink for Files<F> {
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

struct SumList {
    captured: PathBuf,
    bytes: Vec<u8>,
    done: SyncSender<(PathBuf, Vec<ChunkChecksum>)>,
}

impl FileSink for SumList {
    fn write(&mut self, bytes: &[u8]) -> io::Result<()> {
        self.bytes.extend_from_slice(bytes);
        Ok(())
    }
    fn finish(self: Box<Self>) -> io::Result<()> {
        self.done
            .send((self.captured, ChunkChecksum::parse_list(&self.bytes)))
            .map_err(io::Error::other)
    }
}
