//! Measures the peak memory of backups, restores, WAL uploads and prunes of a simulated terabyte
//! database, and prints it in MB as rows of a Markdown table. Usage: `terabyte DIR [GB]`.
//!
//! Chunks have 64 bytes instead of 64 KiB, so the index and the trees are those of a database that
//! is 1024 times as large as the data.

#![allow(clippy::result_large_err, reason = "the product's one error is as large as it is")]

use mainstay_drivers::{Result, engine::Chunking, progress::Progress, storage::*};
use mainstay_model::{
    BackupId, ClusterId, ProjectId, Secret, StorageId, Time, backup::BackupMetadata,
};
use mainstay_storages::OpenStorages;
use std::{
    fs,
    io::{self, Cursor},
    path::Path,
    sync::Arc,
};

const CHUNK: u64 = 64;
/// A data file of PostgreSQL has 1 GiB, which is this many chunks of 64 KiB.
const CHUNKS_IN_FILE: u64 = 16_384;
/// Each day, one chunk in so many changes.
const CHANGE_EVERY: u64 = 50;
const DAYS: u64 = 30;

fn is_changed(chunk: u64) -> bool {
    chunk % CHANGE_EVERY == 1
}

/// Generates a file as it is on `day`: all chunks if `is_whole`, or else only those that change. A
/// chunk is eight numbers of eight bytes.
fn content(file: u64, day: u64, is_whole: bool) -> Vec<u8> {
    let chunks = (0..CHUNKS_IN_FILE).filter(|chunk| is_whole || is_changed(*chunk));
    chunks
        .flat_map(|chunk| [file, chunk, if is_changed(chunk) { day } else { 0 }, 0, 0, 0, 0, 0])
        .flat_map(u64::to_le_bytes)
        .collect()
}

/// The simulated database, as the source of one backup.
struct Database {
    /// The numbers of the files that are still to be read.
    files: std::ops::Range<u64>,
    day: u64,
    is_whole: bool,
    /// The snapshot whose unchanged chunks an incremental backup reuses.
    base: Option<String>,
}

impl SnapshotSource for Database {
    fn next(&mut self) -> Option<Result<SourceEntry>> {
        let file = self.files.next()?;
        let day = self.day;
        let is_whole = self.is_whole;
        let changed = (0..CHUNKS_IN_FILE)
            .filter(|chunk| is_changed(*chunk))
            .map(|chunk| chunk * CHUNK..(chunk + 1) * CHUNK);
        let reuse = if self.base.is_some() {
            BaseReuse::Except(changed.collect())
        } else {
            BaseReuse::Nothing
        };
        let open: FileOpener =
            Box::new(move || Ok(Box::new(Cursor::new(content(file, day, is_whole)))));
        let kind = SourceEntryKind::File {
            size: Some(CHUNKS_IN_FILE * CHUNK),
            may_vanish: false,
            open,
            reuse,
        };
        Some(Ok(SourceEntry {
            path: format!("base/{file:06}").into(),
            mode: 0o600,
            mtime: Time(0),
            kind,
        }))
    }
    fn finish(&mut self) -> Result<BackupMetadata> {
        Ok(BackupMetadata::default())
    }
    fn expected_bytes(&self) -> Option<u64> {
        None
    }
    fn base_snapshot(&self) -> Option<&str> {
        self.base.as_deref()
    }
}

/// Compares each file with what it has to be on the last day.
struct Compare(Cursor<Vec<u8>>);

impl SnapshotSink for Compare {
    fn create_dir(&self, _: &SnapshotEntry) -> io::Result<()> {
        Ok(())
    }
    fn create_symlink(&self, _: &SnapshotEntry, _: &Path) -> io::Result<()> {
        Ok(())
    }
    fn create_file(&self, entry: &SnapshotEntry) -> io::Result<Box<dyn FileSink>> {
        let file = entry
            .path
            .to_string_lossy()
            .trim_start_matches("base/")
            .parse()
            .map_err(io::Error::other)?;
        Ok(Box::new(Compare(Cursor::new(content(file, DAYS, true)))))
    }
}

impl FileSink for Compare {
    fn write(&mut self, bytes: &[u8]) -> io::Result<()> {
        let mut wanted = vec![0; bytes.len()];
        io::Read::read_exact(&mut self.0, &mut wanted)?;
        if wanted == bytes { Ok(()) } else { Err(io::Error::other("other bytes were restored")) }
    }
    fn finish(self: Box<Self>) -> io::Result<()> {
        Ok(())
    }
}

/// Runs `work`, and prints a table row with the peak of resident memory during it.
async fn measure<T>(name: &str, work: impl Future<Output = Result<T>>) -> Result<T> {
    // Writing 5 resets the peak, which the kernel reports as `VmHWM`.
    fs::write("/proc/self/clear_refs", "5")?;
    let done = work.await?;
    let status = fs::read_to_string("/proc/self/status")?;
    let peak = status.lines().find_map(|line| {
        line.strip_prefix("VmHWM:")?.split_whitespace().next()?.parse::<u64>().ok()
    });
    println!("| {name} | {} |", peak.expect("the peak of memory") * 1024 / 1_000_000);
    Ok(done)
}

#[tokio::main]
async fn main() -> Result<()> {
    let dir = std::path::PathBuf::from(std::env::args().nth(1).expect("a directory"));
    let gigabytes: u64 = std::env::args().nth(2).map_or(1000, |n| n.parse().expect("gigabytes"));
    let files = 0..gigabytes * 1_000_000_000 / (CHUNKS_IN_FILE * CHUNK * 1024);
    let place = StorageLocation::Local { path: dir.join("repository") };
    let reference = RepositoryRef {
        storage: StorageSpec {
            id: StorageId::new(),
            name: "here".into(),
            place,
            secret: None,
            limits: Default::default(),
            edition: 1,
            holds_backups: false,
        },
        project: ProjectId::new(),
        cluster: ClusterId::new(),
        chunking: Chunking::Fixed(CHUNK as u32),
        keys: RepositoryKeys { own: Secret::new("example"), recovery: Vec::new() },
    };
    let storage = OpenStorages::new().with_scratch(dir).open(&reference, true).await?;
    let progress = Progress::default();
    let put_as = async |kind: &str, files, day, is_whole, base| {
        let backup = BackupId::new();
        let cluster = reference.cluster.clone();
        let kind = kind.into();
        let label = SnapshotLabel {
            backup,
            cluster,
            cluster_name: "large".into(),
            kind,
            description: String::new(),
            created_at: Time(0),
        };
        Ok(storage
            .put(&label, Box::new(Database { files, day, is_whole, base }), &progress)
            .await?
            .snapshot)
    };
    let put = async |files, day, is_whole, base| put_as("manual", files, day, is_whole, base).await;
    let first = measure("first backup", put(files.clone(), 0, true, None)).await?;
    // One backup of further files stands for the days in between. It adds as many chunks to the
    // index as their backups would, in much less time.
    let between = put(files.end..files.end * DAYS, 1, false, None).await?;
    let last = measure("backup on the last day", async {
        storage.bases().expect("restic has bases").load_base(&first, &[]).await?;
        put(files, DAYS, false, Some(first)).await
    });
    let last = last.await?;
    measure("its restore", storage.get(&last, Arc::new(Compare(Cursor::default())), &progress))
        .await?;
    measure("upload of WAL", put_as(WAL_KIND, 0..1, DAYS + 1, false, None)).await?;
    storage.delete(&[between]).await?;
    measure("prune of a third of the chunks", storage.prune()).await.map(drop)
}
