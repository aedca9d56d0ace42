//! Reads archives, always as one ordered stream from `borg export-tar`. The data is checked by
//! Borg's authentication and by Mainstay's own hashes, which also detect an archive that was
//! "repaired" with zeroes.

use super::{
    archives::parse_backup_id,
    error_output::{NO_REPOSITORY, pipe_error},
    pipe::{CancelCheck, PipeSession, Reader},
    repo::Repo,
};
use crate::{
    pool::PoolLane,
    rate_limiter::{PIECE_BYTES, RateLimiter},
    record::{self, ListedFile, Record},
    source::cancelled,
};
use mainstay_drivers::{
    progress::Progress,
    storage::{FileSink, ScrubDepth, SnapshotEntry, SnapshotEntryKind, SnapshotSink},
};
use mainstay_model::{Error, ErrorKind, Result};
use sha2::{Digest, Sha256};
use std::{
    cmp::Reverse,
    collections::{HashMap, HashSet},
    io::{self, Read},
    path::{Path, PathBuf},
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    vec,
};

/// The metadata of an archive, read from Mainstay's two files in it.
pub struct ArchiveContents {
    pub record: Record,
    /// The source's entries, in path order.
    pub files: Vec<ListedFile>,
    /// The record and the list of files themselves.
    metadata_files: Vec<ListedFile>,
}

/// Returns a check that reports cancellation only once the guard is dropped.
pub fn cancel_on_drop() -> (CancelCheck, CancelGuard) {
    let dropped = Arc::new(AtomicBool::new(false));
    let flag = dropped.clone();
    (Arc::new(move || flag.load(Ordering::Acquire)), CancelGuard(dropped))
}

/// Cancels its run when it is dropped.
pub struct CancelGuard(Arc<AtomicBool>);

impl Drop for CancelGuard {
    fn drop(&mut self) {
        self.0.store(true, Ordering::Release);
    }
}

/// Like [`cancel_on_drop`], and also cancels when `progress` is cancelled.
fn cancel_with_progress(progress: &Progress) -> (CancelCheck, CancelGuard) {
    let (is_dropped, guard) = cancel_on_drop();
    let progress = progress.clone();
    (Arc::new(move || progress.is_cancelled() || is_dropped()), guard)
}

/// Streams the archive from `borg export-tar`, and calls `visit` for each regular file, in the
/// archive's order. `names` are further arguments for Borg that select files.
async fn for_each_file<T: Send + 'static>(
    repo: &Repo,
    archive: &str,
    names: &[&str],
    (lane, is_cancelled): (PoolLane, CancelCheck),
    mut state: T,
    visit: impl Fn(&mut T, &Path, &mut dyn Read) -> Result<()> + Send + 'static,
) -> Result<T> {
    // WAL uploads wait for this run, so it must not queue behind the reading of backups.
    let lane = if repo.is_wal && matches!(lane, PoolLane::Read | PoolLane::Background) {
        PoolLane::Quick
    } else {
        lane
    };
    let run_dir = repo.new_run_directory().await?;
    let pipe = run_dir.pipe("out")?;
    let mut args = vec!["export-tar".to_owned(), repo.archive_url(archive), "../out".into()];
    args.extend(names.iter().map(|&name| name.to_owned()));
    let limiter = repo.limiter.clone();
    let work = move |session: &PipeSession| {
        let inner = Reader::open(&pipe, session).map_err(pipe_error)?;
        let mut tar = tar::Archive::new(RateLimitedReader { inner, limiter });
        for file in tar.entries().map_err(pipe_error)? {
            let mut file = file.map_err(|e| stream_error(e, session))?;
            if !file.header().entry_type().is_file() {
                continue;
            }
            let path = file.path().map_err(|e| stream_error(e, session))?.into_owned();
            let remaining = file.size();
            visit(&mut state, &path, &mut TarEntryReader { inner: &mut file, remaining })?;
        }
        // Read the padding after the last file, or Borg could not finish writing it.
        io::copy(&mut tar.into_inner(), &mut io::sink()).map_err(|e| stream_error(e, session))?;
        Ok(state)
    };
    repo.run_with_pipes(&run_dir, args, (lane, is_cancelled), work).await.map(|(state, _)| state)
}

/// Applies the rate limit to Borg's output, as Borg has no limit for downloads.
struct RateLimitedReader {
    inner: Reader,
    limiter: Arc<RateLimiter>,
}

impl Read for RateLimitedReader {
    fn read(&mut self, buf: &mut [u8]) -> io::Result<usize> {
        let limit = buf.len().min(PIECE_BYTES);
        let read = self.inner.read(&mut buf[..limit])?;
        self.limiter.acquire_blocking(read);
        self.limiter.meter.count_received(read);
        Ok(read)
    }
}

/// Reads one file of the tar stream, and fails if it ends before its size. The `tar` crate would
/// report a truncated stream as the end of the file.
struct TarEntryReader<'a> {
    inner: &'a mut dyn Read,
    remaining: u64,
}

impl Read for TarEntryReader<'_> {
    fn read(&mut self, buf: &mut [u8]) -> io::Result<usize> {
        let read = self.inner.read(buf)?;
        self.remaining -= (read as u64).min(self.remaining);
        match read == 0 && self.remaining > 0 && !buf.is_empty() {
            true => Err(io::ErrorKind::BrokenPipe.into()),
            false => Ok(read),
        }
    }
}

/// Returns the error for a stream that ended early: a cancellation, or a broken pipe whose cause is
/// in Borg's output.
fn stream_error(e: io::Error, session: &PipeSession) -> Error {
    match session.is_cancelled() {
        true => cancelled(),
        false => pipe_error(io::Error::new(io::ErrorKind::BrokenPipe, e)),
    }
}

/// Reports a failed read as a broken pipe, so that Borg's own error is preferred to it.
fn read_error(e: io::Error) -> Error {
    pipe_error(io::Error::new(io::ErrorKind::BrokenPipe, e))
}

/// Reads the record and the list of files of an archive.
pub async fn contents(repo: &Repo, snapshot: &str) -> Result<ArchiveContents> {
    // There is no separate check that the archive exists, as each run of Borg costs a login and two
    // starts of Python.
    let not_found = || Error::not_found("snapshot", snapshot);
    let backup = parse_backup_id(snapshot).ok_or_else(not_found)?;
    let names = [record::FILE_LIST, record::NAME];
    let (is_cancelled, _guard) = cancel_on_drop();
    let contents = for_each_file(
        repo,
        snapshot,
        &names,
        (PoolLane::Quick, is_cancelled),
        HashMap::<PathBuf, Vec<u8>>::new(),
        |contents, path, file| {
            let mut bytes = Vec::new();
            file.read_to_end(&mut bytes).map_err(read_error)?;
            contents.insert(path.to_owned(), bytes);
            Ok(())
        },
    )
    .await
    .map_err(|e| {
        if e.kind == ErrorKind::NotFound && e.code != NO_REPOSITORY { not_found() } else { e }
    })?;
    let content_of = |name: &str| {
        let missing = || {
            Error::integrity(format!(
                "snapshot {snapshot} has no {name}: it was not made by Mainstay, or it is damaged"
            ))
        };
        contents.get(Path::new(name)).ok_or_else(missing)
    };
    let record = Record::from_json(content_of(record::NAME)?)?;
    if record.label.backup != backup {
        return Err(Error::integrity(format!(
            "archive {snapshot} has the record of backup {}",
            record.label.backup
        )));
    }
    let files = record::from_lines(content_of(record::FILE_LIST)?, snapshot)?;
    let metadata_files =
        contents.iter().map(|(path, bytes)| metadata_file(path, bytes, &record)).collect();
    Ok(ArchiveContents { record, files, metadata_files })
}

fn metadata_file(path: &Path, bytes: &[u8], record: &Record) -> ListedFile {
    let kind = SnapshotEntryKind::File { size: bytes.len() as u64 };
    let entry =
        SnapshotEntry { path: path.to_owned(), mode: 0o600, mtime: record.label.created_at, kind };
    ListedFile { entry, sha256: Some(hex::encode(Sha256::digest(bytes))) }
}

/// Reads a file to its end, and passes each block to `consume`. Returns the size and the SHA-256.
fn read_and_hash(
    file: &mut dyn Read,
    mut consume: impl FnMut(&[u8]) -> Result<()>,
) -> Result<(u64, String)> {
    let mut size = 0;
    let mut hash = Sha256::new();
    let mut block = vec![0; 256 << 10];
    loop {
        let read = match file.read(&mut block) {
            Ok(0) => return Ok((size, hex::encode(hash.finalize()))),
            Ok(read) => read,
            Err(e) if e.kind() == io::ErrorKind::Interrupted => continue,
            Err(e) => return Err(read_error(e)),
        };
        hash.update(&block[..read]);
        consume(&block[..read])?;
        size += read as u64;
    }
}

fn file_size(listed: &ListedFile) -> u64 {
    if let SnapshotEntryKind::File { size } = listed.entry.kind { size } else { 0 }
}

fn mismatch_error(archive: &str, path: &Path, reason: &str) -> Error {
    Error::integrity(format!("{} in archive {archive} {reason}", path.display()))
}

/// Fails unless the size and the SHA-256 that were read match the list of files.
fn require_listed_content(
    archive: &str,
    listed: &ListedFile,
    (size, sha256): (u64, String),
) -> Result<()> {
    match listed.entry.kind == (SnapshotEntryKind::File { size })
        && listed.sha256.as_ref() == Some(&sha256)
    {
        true => Ok(()),
        false => Err(mismatch_error(
            archive,
            &listed.entry.path,
            &format!("has changed: it now has {size} bytes with SHA-256 {sha256}"),
        )),
    }
}

/// Reads the whole archive, and compares every file with `files`. Returns the number of files and
/// of bytes.
pub async fn compare_files(
    repo: &Repo,
    archive: &str,
    files: Vec<ListedFile>,
    progress: &Progress,
    control: (PoolLane, CancelCheck),
) -> Result<(usize, u64)> {
    let is_file = |listed: &ListedFile| matches!(listed.entry.kind, SnapshotEntryKind::File { .. });
    let expected: HashMap<PathBuf, ListedFile> = files
        .into_iter()
        .filter(is_file)
        .map(|listed| (listed.entry.path.clone(), listed))
        .collect();
    progress.set_total(expected.values().map(file_size).sum());
    let name = archive.to_owned();
    let count = expected.len();
    let progress = progress.clone();
    let state = (expected, 0u64);
    let (unseen, bytes) =
        for_each_file(repo, archive, &[], control, state, move |(expected, bytes), path, file| {
            let listed = expected.remove(path).ok_or_else(|| {
                mismatch_error(&name, path, "was not in the backup, or is there twice")
            })?;
            let (size, sha256) = read_and_hash(file, |block| {
                progress.add(block.len() as u64);
                Ok(())
            })?;
            *bytes += size;
            require_listed_content(&name, &listed, (size, sha256))
        })
        .await?;
    match unseen.keys().min() {
        None => Ok((count, bytes)),
        Some(path) => Err(mismatch_error(archive, path, "is missing")),
    }
}

/// Checks that the archive could be restored, and returns the number of bytes read.
pub async fn verify(
    repo: &Repo,
    snapshot: &str,
    depth: ScrubDepth,
    progress: &Progress,
) -> Result<u64> {
    progress.start_phase("checking the structure");
    let contents = contents(repo, snapshot).await?;
    let glob = format!("--glob-archives={snapshot}");
    // `borg check` needs free space to write, so a full repository is checked only by reading. It
    // also goes through the whole index, for which WAL uploads cannot wait.
    if !repo.is_full() && !repo.is_wal {
        repo.run(
            &["check", "--archives-only", &glob],
            std::slice::from_ref(&repo.url),
            super::process::LONG_TIMEOUT,
        )
        .await?;
    }
    if depth == ScrubDepth::Structure {
        return Ok(contents.metadata_files.iter().map(file_size).sum());
    }
    progress.start_phase("reading all data");
    let files = contents.files.into_iter().chain(contents.metadata_files).collect();
    let (is_cancelled, _guard) = cancel_with_progress(progress);
    compare_files(repo, snapshot, files, progress, (PoolLane::Background, is_cancelled))
        .await
        .map(|(_, bytes)| bytes)
}

/// Passes entries to the sink in path order, although symlinks are at the end of the archive.
struct SinkWriter {
    archive: String,
    entries: vec::IntoIter<ListedFile>,
    sink: Arc<dyn SnapshotSink>,
    progress: Progress,
}

impl SinkWriter {
    /// Restores the directories and symlinks up to the next file, and returns that file.
    fn next_file(&mut self) -> Result<Option<ListedFile>> {
        for listed in self.entries.by_ref() {
            let entry = &listed.entry;
            let to_error = |e| write_error(&entry.path, e);
            match &entry.kind {
                SnapshotEntryKind::File { .. } => return Ok(Some(listed)),
                _ if !self.sink.wants(entry) => {}
                SnapshotEntryKind::Dir => self.sink.create_dir(entry).map_err(to_error)?,
                SnapshotEntryKind::Symlink { target } => {
                    self.sink.create_symlink(entry, target).map_err(to_error)?
                }
            }
        }
        Ok(None)
    }

    /// Restores and verifies the next file of the archive. Mainstay's metadata files are skipped.
    fn write_file(&mut self, path: &Path, file: &mut dyn Read) -> Result<()> {
        if [record::NAME, record::FILE_LIST].iter().any(|name| path == Path::new(name)) {
            return Ok(());
        }
        let listed = self.next_file()?.filter(|listed| listed.entry.path == path);
        let listed = listed.ok_or_else(|| {
            mismatch_error(&self.archive, path, "is not where the list of files says")
        })?;
        if !self.sink.wants(&listed.entry) {
            return Ok(());
        }
        let mut target: Box<dyn FileSink> =
            self.sink.create_file(&listed.entry).map_err(|e| write_error(path, e))?;
        let actual = read_and_hash(file, |block| {
            self.progress.add(block.len() as u64);
            target.write(block).map_err(|e| write_error(path, e))
        })?;
        require_listed_content(&self.archive, &listed, actual)?;
        target.finish().map_err(|e| write_error(path, e))
    }
}

fn write_error(path: &Path, e: io::Error) -> Error {
    Error::from(e).context(format!("restoring {}", path.display()))
}

/// Removes the largest files that the sink does not want from `files`, and returns the arguments
/// that keep Borg from reading them.
fn exclude_unwanted(files: &mut Vec<ListedFile>, sink: &dyn SnapshotSink) -> Vec<String> {
    // This many arguments of this length fit into a command line.
    const MAX_EXCLUDES: usize = 5000;
    const MAX_PATH_BYTES: usize = 100;
    let is_plain = |path: &Path| {
        path.to_str().is_some_and(|path| {
            path.len() <= MAX_PATH_BYTES && path.bytes().all(|b| b.is_ascii_graphic())
        })
    };
    let mut unwanted: Vec<&ListedFile> = files
        .iter()
        .filter(|listed| {
            file_size(listed) > 0 && is_plain(&listed.entry.path) && !sink.wants(&listed.entry)
        })
        .collect();
    unwanted.sort_by_key(|listed| Reverse(file_size(listed)));
    let excluded: HashSet<PathBuf> =
        unwanted.iter().take(MAX_EXCLUDES).map(|listed| listed.entry.path.clone()).collect();
    files.retain(|listed| !excluded.contains(&listed.entry.path));
    excluded.iter().map(|path| format!("--exclude=pf:{}", path.display())).collect()
}

/// Restores the entries that `sink` wants, and verifies each file.
pub async fn get(
    repo: &Repo,
    snapshot: &str,
    sink: Arc<dyn SnapshotSink>,
    progress: &Progress,
) -> Result<()> {
    if progress.is_cancelled() {
        return Err(cancelled());
    }
    let ArchiveContents { record, mut files, .. } = contents(repo, snapshot).await?;
    let excludes = exclude_unwanted(&mut files, sink.as_ref());
    let excludes: Vec<&str> = excludes.iter().map(String::as_str).collect();
    progress.start_phase("restoring");
    progress.set_total(record.data_bytes);
    let (is_cancelled, _guard) = cancel_with_progress(progress);
    let writer = SinkWriter {
        archive: snapshot.into(),
        entries: files.into_iter(),
        sink,
        progress: progress.clone(),
    };
    let mut writer = for_each_file(
        repo,
        snapshot,
        &excludes,
        (PoolLane::for_reading(progress), is_cancelled),
        writer,
        SinkWriter::write_file,
    )
    .await?;
    match writer.next_file()? {
        None => Ok(()),
        Some(listed) => Err(mismatch_error(snapshot, &listed.entry.path, "is missing")),
    }
}
