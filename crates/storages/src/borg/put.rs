//! Writes a backup: streams the files to Borg, reads the archive back, and renames it.
//!
//! `borg create` gets the paths one at a time through a pipe. Each file is a named pipe too
//! (`--read-special`), so that a stream of unknown length can be stored.
//!
//! Borg reads paths in blocks of 4096 characters and waits until a block is full. So every path is
//! padded to that length with `./././`, which Borg strips. Otherwise Borg would deadlock with a
//! source that waits for a file to be read.
//!
//! Borg follows symbolic links to pipes, so links are passed last, when no pipe is left.
//!
//! Killing a run closes its pipes, and a closed pipe looks like the end of a file. So Borg's exit
//! status alone never counts as success, and the archive has only a temporary name until it is
//! verified.

use super::{
    archives::{self, pending_name},
    error_output::pipe_error,
    maintenance,
    pipe::{self, CancelCheck, PipeSession, Writer},
    process::SHORT_TIMEOUT,
    read,
    repo::Repo,
    run_directory::{RunDirectory, create_private_dir, run_dir_error},
};
use crate::{
    pool::PoolLane,
    record::{self, ListedFile, Record},
    source::{FileTicket, JobTracker, PathOrderCheck, UnopenedFile},
};
use mainstay_drivers::{
    engine::Chunking,
    progress::Progress,
    storage::{
        SnapshotEntry, SnapshotEntryKind, SnapshotLabel, SnapshotSource, SourceEntry,
        SourceEntryKind, StoredSnapshot,
    },
};
use mainstay_model::{
    Error, ErrorCode, ErrorKind, Result, Time, amount::approximate_size, backup::Check, text,
};
use serde::Deserialize;
use sha2::{Digest, Sha256};
use std::{
    fs::{self, Permissions},
    io::{Read, Write},
    os::unix::fs::{FileTypeExt, PermissionsExt, symlink},
    path::{Path, PathBuf},
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
};

/// Sets its flag when it is dropped, which tells the feeding thread that the caller has stopped
/// waiting.
struct AbandonOnDrop(Arc<AtomicBool>);

impl Drop for AbandonOnDrop {
    fn drop(&mut self) {
        self.0.store(true, Ordering::Release);
    }
}

/// Stores a backup, unless an earlier call has published it. The pending archive of an interrupted
/// attempt is deleted first.
pub async fn put(
    repo: &Repo,
    label: &SnapshotLabel,
    source: Box<dyn SnapshotSource>,
    progress: &Progress,
) -> Result<StoredSnapshot> {
    let pending = pending_name(&label.backup);
    let archives = repo.list_archives().await?;
    if archives.iter().any(|archive| archive.name == label.backup.as_str()) {
        return existing_snapshot(repo, label).await;
    }
    if archives.iter().any(|archive| archive.name == pending) {
        maintenance::delete_archives(repo, std::slice::from_ref(&pending)).await?;
    }
    let written = write(repo, label, source, progress).await;
    written.map(|(stored, _)| stored)
}

/// Stores a snapshot of which the repository has no archive yet. Also returns the compressed size
/// of all its chunks.
pub async fn write(
    repo: &Repo,
    label: &SnapshotLabel,
    source: Box<dyn SnapshotSource>,
    progress: &Progress,
) -> Result<(StoredSnapshot, u64)> {
    let pending = pending_name(&label.backup);
    let abandon = AbandonOnDrop(Arc::default());
    let tracker = JobTracker::new(progress, abandon.0.clone());
    progress.start_phase("reading");
    progress.set_total(source.expected_bytes().unwrap_or(0));
    let created = create_archive(repo, label, source, &tracker).await?;
    let checked = read_back(repo, &pending, &created, progress, &tracker)
        .await
        .map_err(|e| with_remedy(repo, e));
    let still_running = tracker.require_running();
    if let Err(e) = checked.as_ref().map_err(Clone::clone).and(still_running) {
        // A pending archive is no backup, so deleting it only frees space.
        if let Err(cleanup_error) = maintenance::delete_archives(repo, &[pending]).await {
            tracing::warn!("data of a failed backup stays until the next prune: {cleanup_error}");
        }
        return Err(e);
    }
    let verified_at = Time::from(jiff::Timestamp::now());
    repo.run(
        &["rename"],
        &[repo.archive_url(&pending), repo.archive_name(&label.backup)],
        SHORT_TIMEOUT,
    )
    .await?;
    let mut stored = stored_snapshot(
        repo.archive_name(&label.backup),
        &created.record,
        created.stats.deduplicated_size,
        verified_at,
    );
    stored.checks.push(checked?);
    Ok((stored, created.stats.compressed_size))
}

/// Adds the repair command to an integrity error. Borg does not store a chunk again that it
/// believes it has, so another attempt would fail in the same way.
fn with_remedy(repo: &Repo, mut e: Error) -> Error {
    if e.kind == ErrorKind::Integrity && !repo.is_wal {
        let remedy = format!(
            "New backups reuse damaged data and fail until you run: borg check --repair --verify-data {}",
            repo.url
        );
        e.message = format!("{}. {remedy}", e.message);
    }
    e
}

/// Returns the snapshot that an earlier call has published, when that call's reply was lost.
pub async fn existing_snapshot(repo: &Repo, label: &SnapshotLabel) -> Result<StoredSnapshot> {
    let name = repo.archive_name(&label.backup);
    let contents = read::contents(repo, &name).await?;
    let output = repo.run(&["info", "--json"], &[repo.archive_url(&name)], SHORT_TIMEOUT).await?;
    let info: InfoOutput = serde_json::from_slice(&output.stdout).map_err(Error::internal)?;
    let archive = info.archives.first().ok_or_else(|| Error::not_found("snapshot", &name))?;
    let mut stored = stored_snapshot(
        name,
        &contents.record,
        archive.stats.deduplicated_size,
        archives::parse_time(&archive.end)?,
    );
    stored.checks.push(Check::new(
        "read_back",
        true,
        "read back and compared by an earlier attempt",
    ));
    Ok(stored)
}

#[derive(Deserialize)]
struct InfoOutput {
    archives: Vec<ArchiveInfo>,
}

#[derive(Deserialize)]
struct ArchiveInfo {
    stats: ArchiveStats,
    end: String,
}

#[derive(Deserialize)]
struct ArchiveStats {
    compressed_size: u64,
    deduplicated_size: u64,
}

/// The output of `borg create --json`.
#[derive(Deserialize)]
struct CreateOutput {
    archive: ArchiveInfo,
}

fn stored_snapshot(
    snapshot: String,
    record: &Record,
    added_bytes: u64,
    verified_at: Time,
) -> StoredSnapshot {
    StoredSnapshot {
        snapshot,
        facts: record.facts.clone(),
        data_bytes: record.data_bytes,
        added_bytes,
        files: record.files,
        checks: record.checks.clone(),
        verified_at,
    }
}

/// An archive that was written but not yet verified.
pub struct CreatedArchive {
    record: Record,
    /// The entries in the order in which Borg got them, with Mainstay's metadata files last.
    files: Vec<ListedFile>,
    stats: ArchiveStats,
}

/// Runs `borg create` under the pending name, while another thread feeds it the source.
async fn create_archive(
    repo: &Repo,
    label: &SnapshotLabel,
    source: Box<dyn SnapshotSource>,
    tracker: &Arc<JobTracker>,
) -> Result<CreatedArchive> {
    let run_dir = repo.new_run_directory().await?;
    run_dir.pipe("paths")?;
    let mut args = vec![
        "create".into(),
        "--json".into(),
        "--read-special".into(),
        "--files-cache=disabled".into(),
        "--noacls".into(),
        "--noxattrs".into(),
        "--noflags".into(),
        "--checkpoint-interval=0".into(),
        "--compression=zstd,1".into(),
        format!("--chunker-params={}", chunker_params(repo.chunking)),
        format!("--comment={}", archives::label_comment(label)?),
        "--paths-from-command".into(),
        r"--paths-delimiter=\0".into(),
        repo.archive_url(&pending_name(&label.backup)),
        "cat".into(),
        "../paths".into(),
    ];
    args.extend(rate_limit_option(repo));
    let label = label.clone();
    let tracker = tracker.clone();
    let feeder_dir = run_dir.clone();
    let repo = repo.clone();
    let is_cancelled = cancel_check(&tracker);
    let feeder_repo = repo.clone();
    let feed = move |session: &PipeSession| {
        BorgFeeder::open(&feeder_dir, session, &tracker, &feeder_repo)?.run(label, source)
    };
    let ((record, files), output) =
        repo.run_with_pipes(&run_dir, args, (PoolLane::Write, is_cancelled), feed).await?;
    let parsed: CreateOutput = serde_json::from_slice(&output.stdout).map_err(Error::internal)?;
    Ok(CreatedArchive { record, files, stats: parsed.archive.stats })
}

impl Repo {
    /// Counts bytes that are fed to Borg, and applies the rate limit if the repository is local.
    /// Borg's own limit works only over SSH.
    fn throttle(&self, bytes: usize) {
        self.limiter.meter.count_sent(bytes);
        match self.address.is_remote() {
            true => self.limiter.count_transferred(bytes),
            false => self.limiter.acquire_blocking(bytes),
        }
    }
}

/// Returns Borg's option for the rate limit over SSH. It is in KiB per second and for one run, so
/// the parallel runs divide the rate.
fn rate_limit_option(repo: &Repo) -> Option<String> {
    let rate = repo.limiter.rate().filter(|_| repo.address.is_remote())?;
    Some(format!(
        "--upload-ratelimit={}",
        (rate / u64::from(repo.parallel_runs.max(1)) / 1024).max(1)
    ))
}

fn cancel_check(tracker: &Arc<JobTracker>) -> CancelCheck {
    let tracker = tracker.clone();
    Arc::new(move || tracker.is_stopped())
}

/// Returns `--chunker-params`: the minimum, maximum and average chunk size as powers of two, and
/// the size of the hash window. Borg's fixed-size chunker cannot read pipes. Its content-defined
/// chunker, with that size as the average, finds unchanged pages as well.
fn chunker_params(chunking: Chunking) -> String {
    match chunking {
        Chunking::Fixed(bytes) => {
            let average_bits = bytes.max(1 << 14).ilog2().min(21);
            format!("{},{},{average_bits},4095", average_bits - 1, average_bits + 2)
        }
        // Borg's default: chunks of 2^19 to 2^23 bytes, 2^21 on average, and a hash window of 4095.
        _ => "19,23,21,4095".into(),
    }
}

/// Feeds a source to `borg create`: the paths through one pipe, and each file through its own.
struct BorgFeeder<'a> {
    repo: &'a Repo,
    /// Borg's working directory, in which the source's entries are recreated for Borg to read.
    tree: PathBuf,
    session: &'a PipeSession,
    tracker: &'a Arc<JobTracker>,
    paths: Writer,
    files: Vec<ListedFile>,
    /// Each symbolic link with its target. They are fed last.
    links: Vec<(PathBuf, PathBuf)>,
}

/// The number of characters that Borg reads at once, including the delimiter.
const BLOCK_CHARS: usize = 4096;
const MAX_PATH_BYTES: usize = 3500;
const METADATA_FILE_MODE: u32 = 0o600;

impl<'a> BorgFeeder<'a> {
    fn open(
        run_dir: &RunDirectory,
        session: &'a PipeSession,
        tracker: &'a Arc<JobTracker>,
        repo: &'a Repo,
    ) -> Result<Self> {
        let tree = run_dir.working_dir();
        let paths = Writer::open(&tree.with_file_name("paths"), session).map_err(pipe_error)?;
        Ok(BorgFeeder { repo, tree, session, tracker, paths, files: Vec::new(), links: Vec::new() })
    }

    fn run(
        mut self,
        label: SnapshotLabel,
        source: Box<dyn SnapshotSource>,
    ) -> Result<(Record, Vec<ListedFile>)> {
        match self.feed_source(label, source) {
            Ok(record) => Ok((record, self.files)),
            Err(e) => {
                self.session.keep_open(self.paths);
                Err(e)
            }
        }
    }

    /// Feeds the source's entries, then Mainstay's two metadata files, and last the symbolic links.
    fn feed_source(
        &mut self,
        label: SnapshotLabel,
        mut source: Box<dyn SnapshotSource>,
    ) -> Result<Record> {
        let mut order = PathOrderCheck::default();
        while let Some(entry) = source.next() {
            let entry = entry?;
            order.validate_entry(&entry)?;
            self.tracker.require_running()?;
            self.feed_entry(entry)?;
        }
        self.tracker.require_running()?;
        let metadata = source.finish()?;
        self.tracker.require_running()?;
        let data_bytes = self.tracker.bytes();
        let files = self.tracker.files();
        let record = Record {
            version: 1,
            label,
            facts: metadata,
            data_bytes,
            files,
            checks: self.tracker.checks(),
        };
        let mtime = record.label.created_at;
        self.feed_metadata_file(record::FILE_LIST, &record::to_lines(&self.files)?, mtime)?;
        self.feed_metadata_file(record::NAME, &record.to_json()?, mtime)?;
        for (path, target) in std::mem::take(&mut self.links) {
            self.feed_link(&path, &target)?;
        }
        Ok(record)
    }

    fn feed_entry(&mut self, entry: SourceEntry) -> Result<()> {
        let path = entry.path;
        let mode = entry.mode & 0o7777;
        // Refuse a path that Borg cannot take unchanged.
        path_text(&path)?;
        let (kind, sha256) = match entry.kind {
            SourceEntryKind::Dir => {
                self.make_dir(&path, Some(mode))?;
                self.send_path(&path)?;
                (SnapshotEntryKind::Dir, None)
            }
            SourceEntryKind::Symlink { target } => {
                self.tracker.count_link();
                self.links.push((path.clone(), target.clone()));
                (SnapshotEntryKind::Symlink { target }, None)
            }
            SourceEntryKind::File { may_vanish, open, .. } => {
                let file = UnopenedFile {
                    path: path.clone(),
                    may_vanish,
                    open,
                    reused_bytes: 0,
                    ticket: FileTicket::new(self.tracker),
                };
                let Some(mut reader) = file.open().map_err(|e| {
                    self.tracker.require_running().err().unwrap_or_else(|| e.into())
                })?
                else {
                    return Ok(());
                };
                let (size, sha256) = self.feed_file(&path, mode, &mut reader)?;
                (SnapshotEntryKind::File { size }, Some(sha256))
            }
        };
        self.files.push(ListedFile {
            entry: SnapshotEntry { path, mode, mtime: entry.mtime, kind },
            sha256,
        });
        Ok(())
    }

    fn feed_metadata_file(&mut self, name: &str, content: &[u8], mtime: Time) -> Result<()> {
        let (size, sha256) =
            self.feed_file(Path::new(name), METADATA_FILE_MODE, &mut &content[..])?;
        let entry = SnapshotEntry {
            path: name.into(),
            mode: METADATA_FILE_MODE,
            mtime,
            kind: SnapshotEntryKind::File { size },
        };
        self.files.push(ListedFile { entry, sha256: Some(sha256) });
        Ok(())
    }

    /// Creates a directory that its owner can always enter. The true mode is in the list of files.
    fn make_dir(&self, path: &Path, mode: Option<u32>) -> Result<()> {
        let full_path = self.tree.join(path);
        create_private_dir(&full_path)?;
        let set_mode = |mode: u32| {
            fs::set_permissions(&full_path, Permissions::from_mode(mode & 0o777 | 0o700))
        };
        mode.map_or(Ok(()), set_mode).map_err(|e| run_dir_error("making", &full_path, &e))
    }

    /// Streams a file to Borg through a temporary pipe. Returns its size and SHA-256.
    fn feed_file(
        &mut self,
        path: &Path,
        mode: u32,
        reader: &mut dyn Read,
    ) -> Result<(u64, String)> {
        if let Some(parent) = path.parent() {
            self.make_dir(parent, None)?;
        }
        let full_path = self.tree.join(path);
        pipe::create(&full_path, mode & 0o777 | 0o600)
            .map_err(|e| run_dir_error("making", &full_path, &e))?;
        self.send_path(path)?;
        let mut writer = Writer::open(&full_path, self.session).map_err(pipe_error)?;
        let mut size = 0;
        let mut hash = Sha256::new();
        let mut block = vec![0; 256 << 10];
        loop {
            let read = match reader.read(&mut block) {
                Ok(0) => break,
                Ok(read) => read,
                Err(e) if e.kind() == std::io::ErrorKind::Interrupted => continue,
                Err(e) => {
                    return Err(self.tracker.require_running().err().unwrap_or_else(|| e.into()));
                }
            };
            hash.update(&block[..read]);
            self.repo.throttle(read);
            writer.write_all(&block[..read]).map_err(pipe_error)?;
            size += read as u64;
        }
        drop(writer);
        fs::remove_file(&full_path).map_err(|e| run_dir_error("removing", &full_path, &e))?;
        Ok((size, hex::encode(hash.finalize())))
    }

    fn feed_link(&mut self, path: &Path, target: &Path) -> Result<()> {
        if let Some(parent) = path.parent() {
            self.make_dir(parent, None)?;
        }
        let full_path = self.tree.join(path);
        symlink(target, &full_path).map_err(|e| run_dir_error("making", &full_path, &e))?;
        let kind = fs::metadata(&full_path).map(|m| m.file_type());
        if kind.is_ok_and(|t| t.is_fifo() || t.is_char_device() || t.is_block_device()) {
            let message = format!(
                "\"{}\" is a link to a device or a pipe, which Borg cannot back up",
                path.display()
            );
            return Err(Error::failed(ErrorCode::SourceInvalid, message));
        }
        self.send_path(path)
    }

    fn send_path(&mut self, path: &Path) -> Result<()> {
        self.paths.write_all(pad_path(path_text(path)?).as_bytes()).map_err(pipe_error)
    }
}

/// Returns the path as text, if Borg can take it unchanged. Borg translates carriage returns, for
/// example.
fn path_text(path: &Path) -> Result<&str> {
    let text =
        path.to_str().filter(|t| !t.chars().any(char::is_control) && t.len() <= MAX_PATH_BYTES);
    let reason = || {
        format!(
            "the source has an invalid entry \"{}\": paths in a Borg repository must be UTF-8, at most {MAX_PATH_BYTES} bytes long, without \
             control characters",
            path.display()
        )
    };
    text.ok_or_else(|| Error::failed(ErrorCode::SourceInvalid, reason()))
}

/// Pads the path at its start, so that it fills one block together with its delimiter.
fn pad_path(path: &str) -> String {
    let padding = BLOCK_CHARS - 1 - path.chars().count();
    let slash = if padding % 2 == 1 { "/" } else { "" };
    format!("{}{slash}{path}\0", "./".repeat(padding / 2))
}

/// Reads the whole archive back, and compares every file with what was fed.
async fn read_back(
    repo: &Repo,
    archive: &str,
    created: &CreatedArchive,
    progress: &Progress,
    tracker: &Arc<JobTracker>,
) -> Result<Check> {
    progress.start_phase("verifying");
    let (count, bytes) = read::compare_files(
        repo,
        archive,
        created.files.clone(),
        progress,
        (PoolLane::Write, cancel_check(tracker)),
    )
    .await?;
    let detail = format!(
        "{}, {}, read back from Borg and identical to the source",
        text::pluralize(count, "file"),
        approximate_size(bytes)
    );
    Ok(Check::new("read_back", true, detail))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_path_fills_a_block_and_stays_itself() {
        for path in ["a", "ab", "a/ü", "a-b/with space", "x".repeat(MAX_PATH_BYTES).as_str()] {
            let block = pad_path(path);
            assert_eq!(block.chars().count(), BLOCK_CHARS, "{path}");
            assert!(block.starts_with("./"), "an absolute path would leave the tree");
            let normal: PathBuf = Path::new(block.trim_end_matches('\0'))
                .components()
                .filter(|c| c.as_os_str() != ".")
                .collect();
            assert_eq!(normal, Path::new(path));
        }
    }

    #[test]
    fn paths_that_borg_would_change_are_refused() {
        for bad in ["a\rb", "a\nb", "a\0b", "x".repeat(MAX_PATH_BYTES + 1).as_str()] {
            assert!(path_text(Path::new(bad)).is_err(), "{bad:?}");
        }
    }

    #[test]
    fn chunks_are_of_a_size_that_borg_takes() {
        for (bytes, expected) in [
            (8 << 10, "13,16,14,4095"),
            (64 << 10, "15,18,16,4095"),
            (1 << 20, "19,22,20,4095"),
            (64 << 20, "20,23,21,4095"),
        ] {
            assert_eq!(chunker_params(Chunking::Fixed(bytes)), expected);
        }
    }
}
