//! Backs up a directory to a local storage, or restores or verifies the backup, and prints the time
//! taken. It shows a minimal source and sink.
//!
//! TARGET must exist. PLACE, the storage's directory, is created.
//!
//! `directory backup PLACE DIR [chunk KiB]`, `directory restore PLACE TARGET`,
//! `directory verify PLACE`

#![allow(clippy::result_large_err, reason = "the product's one error is as large as it is")]

use mainstay_drivers::{Result, engine::Chunking, progress::Progress, storage::*};
use mainstay_model::{
    BackupId, ClusterId, ProjectId, Secret, StorageId, Time, backup::BackupMetadata,
};
use mainstay_storages::OpenStorages;
use std::{
    fs, io,
    io::Write,
    os::unix::fs::MetadataExt,
    path::{Path, PathBuf},
    sync::Arc,
    time::Instant,
};

/// The source of a backup, which walks a directory depth first.
struct Directory {
    root: PathBuf,
    /// The relative paths that are still to be visited, the next one last.
    left: Vec<PathBuf>,
}

impl Directory {
    /// Queues the entries of `dir`, so that they are visited in the order of their names.
    fn list(&mut self, dir: &Path) -> io::Result<()> {
        let mut names: Vec<_> = fs::read_dir(self.root.join(dir))?
            .map(|e| Ok(dir.join(e?.file_name())))
            .collect::<io::Result<_>>()?;
        names.sort();
        self.left.extend(names.into_iter().rev());
        Ok(())
    }

    fn entry(&mut self, path: PathBuf) -> io::Result<SourceEntry> {
        let full = self.root.join(&path);
        let meta = full.symlink_metadata()?;
        let kind = if meta.is_dir() {
            self.list(&path)?;
            SourceEntryKind::Dir
        } else if meta.is_symlink() {
            SourceEntryKind::Symlink { target: fs::read_link(&full)? }
        } else {
            let open: FileOpener = Box::new(move || Ok(Box::new(fs::File::open(full)?)));
            SourceEntryKind::File {
                size: Some(meta.len()),
                may_vanish: false,
                open,
                reuse: BaseReuse::Nothing,
            }
        };
        let mtime = Time(meta.mtime() * 1_000_000 + meta.mtime_nsec() / 1000);
        Ok(SourceEntry { path, mode: meta.mode(), mtime, kind })
    }
}

impl SnapshotSource for Directory {
    fn next(&mut self) -> Option<Result<SourceEntry>> {
        let path = self.left.pop()?;
        Some(self.entry(path).map_err(Into::into))
    }
    fn finish(&mut self) -> Result<BackupMetadata> {
        Ok(BackupMetadata::default())
    }
    fn expected_bytes(&self) -> Option<u64> {
        None
    }
}

/// The sink of a restore, which writes into this directory.
struct Target(PathBuf);

impl SnapshotSink for Target {
    fn create_dir(&self, entry: &SnapshotEntry) -> io::Result<()> {
        fs::create_dir_all(self.0.join(&entry.path))
    }
    fn create_symlink(&self, entry: &SnapshotEntry, target: &Path) -> io::Result<()> {
        std::os::unix::fs::symlink(target, self.0.join(&entry.path))
    }
    fn create_file(&self, entry: &SnapshotEntry) -> io::Result<Box<dyn FileSink>> {
        Ok(Box::new(Plain(fs::File::create(self.0.join(&entry.path))?)))
    }
}

struct Plain(fs::File);

impl FileSink for Plain {
    fn write(&mut self, bytes: &[u8]) -> io::Result<()> {
        self.0.write_all(bytes)
    }
    fn finish(self: Box<Self>) -> io::Result<()> {
        Ok(())
    }
}

/// Returns an ID that is the same in every run, so that a restore finds the backup's repository.
fn fixed_id<T>(prefix: &str, parse: impl Fn(&str) -> Option<T>) -> T {
    parse(&format!("{prefix}_00000000000000000000000000")).expect("a well-formed id")
}

#[tokio::main]
async fn main() -> Result<()> {
    let args: Vec<String> = std::env::args().skip(1).collect();
    let [verb, place, rest @ ..] = args.as_slice() else { panic!("a verb and a place are needed") };
    // The chunk size is in KiB, and 0 chooses content-defined chunks.
    let chunk = rest.get(1).and_then(|n| n.parse::<u32>().ok()).unwrap_or(64);
    let reference = RepositoryRef {
        storage: StorageSpec {
            id: StorageId::new(),
            name: "here".into(),
            place: StorageLocation::Local { path: place.into() },
            secret: None,
            limits: Default::default(),
            edition: 1,
            holds_backups: false,
        },
        project: fixed_id("pj", ProjectId::parse),
        cluster: fixed_id("cl", ClusterId::parse),
        chunking: if chunk == 0 { Chunking::ContentDefined } else { Chunking::Fixed(chunk << 10) },
        keys: RepositoryKeys { own: Secret::new("example"), recovery: Vec::new() },
    };
    let storage = OpenStorages::new().open(&reference, verb == "backup").await?;
    let start = Instant::now();
    let progress = Progress::default();
    match (verb.as_str(), rest) {
        ("backup", [dir, ..]) => {
            let mut source = Directory { root: dir.into(), left: Vec::new() };
            source.list(Path::new(""))?;
            let label = SnapshotLabel {
                backup: BackupId::new(),
                cluster: reference.cluster.clone(),
                cluster_name: "example".into(),
                kind: "manual".into(),
                description: String::new(),
                created_at: Time(1_790_000_000_000_000 + i64::from(std::process::id())),
            };
            let stored = storage.put(&label, Box::new(source), &progress).await?;
            println!(
                "{} files, {} bytes, {} added",
                stored.files, stored.data_bytes, stored.added_bytes
            );
        }
        (verb, rest) => {
            let latest = storage.list().await?.pop().expect("a backup").id;
            match (verb, rest) {
                ("restore", [target, ..]) => {
                    storage.get(&latest, Arc::new(Target(target.into())), &progress).await?
                }
                _ => println!(
                    "{} bytes good",
                    storage.verify(&latest, ScrubDepth::Data, &progress).await?
                ),
            }
        }
    }
    let status = fs::read_to_string("/proc/self/status")?;
    // `VmHWM` is the peak of the process's resident memory.
    let peak = status.lines().find(|l| l.starts_with("VmHWM")).unwrap_or_default();
    println!("{:.2} s, {peak}", start.elapsed().as_secs_f64());
    Ok(())
}
