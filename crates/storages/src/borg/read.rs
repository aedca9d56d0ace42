//! Reads archives, always as one ordered stream from `borg export-tar`. The data is checked by
//! Borg's authentication and by Mainstay's own hashes, which also detect an archive that was
//! "repaired" with zeroes.

use super::{
    archives::backup_of,
    error_output::{NO_REPOSITORY, broken},
    pipe::{Over, PipeSession, Reader},
    repo::Repo,
};
use crate::{
    pool::PoolLane,
    rate_limiter::{PIECE, RateLimiter},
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

/// What a snapshot says of itself.
pub struct ArchiveContents {
    pub record: Record,
    /// In path order, without our own files.
    pub files: Vec<ListedFile>,
    own: Vec<ListedFile>,
}

/// A conversation nobody stops before its end, other than by going away.
pub fn to_its_end() -> (Over, DropFlag) {
    let gone = Arc::new(AtomicBool::new(false));
    let flag = gone.clone();
    (Arc::new(move || flag.load(Ordering::Acquire)), DropFlag(gone))
}

/// Says so when it is dropped.
pub struct DropFlag(Arc<AtomicBool>);

impl Drop for DropFlag {
    fn drop(&mut self) {
        self.0.store(true, Ordering::Release);
    }
}

fn until_cancelled(progress: &Progress) -> (Over, DropFlag) {
    let (gone, guard) = to_its_end();
    let progress = progress.clone();
    (Arc::new(move || progress.is_cancelled() || gone()), guard)
}

/// Gives every file of the archive (or those that Borg's arguments `names` select) to `each`, in
/// the archive's order.
async fn export<T: Send + 'static>(
    repo: &Repo,
    archive: &str,
    names: &[&str],
    (lane, over): (PoolLane, Over),
    mut state: T,
    each: impl Fn(&mut T, &Path, &mut dyn Read) -> Result<()> + Send + 'static,
) -> Result<T> {
    // Uploads wait for this run, so it must not queue behind the reading of backups.
    let lane = if repo.is_log && matches!(lane, PoolLane::Read | PoolLane::Quiet) {
        PoolLane::Ask
    } else {
        lane
    };
    let room = repo.room().await?;
    let pipe = room.pipe("out")?;
    let mut args = vec!["export-tar".to_owned(), repo.archive(archive), "../out".into()];
    args.extend(names.iter().map(|&name| name.to_owned()));
    let pace = repo.pace.clone();
    let work = move |line: &PipeSession| {
        let inner = Reader::open(&pipe, line).map_err(broken)?;
        let mut tar = tar::Archive::new(RateLimitedReader { inner, pace });
        for file in tar.entries().map_err(broken)? {
            let mut file = file.map_err(|e| torn(e, line))?;
            if !file.header().entry_type().is_file() {
                continue;
            }
            let path = file.path().map_err(|e| torn(e, line))?.into_owned();
            let left = file.size();
            each(&mut state, &path, &mut TarEntryReader { inner: &mut file, left })?;
        }
        // What fills up the last block: Borg must be able to write it.
        io::copy(&mut tar.into_inner(), &mut io::sink()).map_err(|e| torn(e, line))?;
        Ok(state)
    };
    repo.beside(&room, args, (lane, over), work).await.map(|(state, _)| state)
}

/// Borg knows no limit for what it reads from a repository; what comes out of it is held to ours.
struct RateLimitedReader {
    inner: Reader,
    pace: Arc<RateLimiter>,
}

impl Read for RateLimitedReader {
    fn read(&mut self, buf: &mut [u8]) -> io::Result<usize> {
        let most = buf.len().min(PIECE);
        let read = self.inner.read(&mut buf[..most])?;
        self.pace.pass_blocking(read);
        self.pace.meter.received(read);
        Ok(read)
    }
}

/// A file of the stream. One that ends before its size is a stream that was cut off, which the
/// archive reader calls an end.
struct TarEntryReader<'a> {
    inner: &'a mut dyn Read,
    left: u64,
}

impl Read for TarEntryReader<'_> {
    fn read(&mut self, buf: &mut [u8]) -> io::Result<usize> {
        let read = self.inner.read(buf)?;
        self.left -= (read as u64).min(self.left);
        match read == 0 && self.left > 0 && !buf.is_empty() {
            true => Err(io::ErrorKind::BrokenPipe.into()),
            false => Ok(read),
        }
    }
}

/// A stream that ends early is the echo of what Borg has to say, or of our own going away.
fn torn(e: io::Error, line: &PipeSession) -> Error {
    match line.is_over() {
        true => cancelled(),
        false => broken(io::Error::new(io::ErrorKind::BrokenPipe, e)),
    }
}

fn read_error(e: io::Error) -> Error {
    broken(io::Error::new(io::ErrorKind::BrokenPipe, e))
}

pub async fn contents(repo: &Repo, snapshot: &str) -> Result<ArchiveContents> {
    // Each run of Borg costs a login and two starts of Python: that there is such an archive is not
    // asked before.
    let missing = || Error::not_found("snapshot", snapshot);
    let backup = backup_of(snapshot).ok_or_else(missing)?;
    let names = [record::LIST, record::NAME];
    let (over, _guard) = to_its_end();
    let found = export(
        repo,
        snapshot,
        &names,
        (PoolLane::Ask, over),
        HashMap::<PathBuf, Vec<u8>>::new(),
        |found, path, file| {
            let mut bytes = Vec::new();
            file.read_to_end(&mut bytes).map_err(read_error)?;
            found.insert(path.to_owned(), bytes);
            Ok(())
        },
    )
    .await
    .map_err(|e| {
        if e.kind == ErrorKind::NotFound && e.code != NO_REPOSITORY { missing() } else { e }
    })?;
    let part = |name: &str| {
        let none = || {
            Error::integrity(format!(
                "snapshot {snapshot} has no {name}: it was not made by Mainstay, or it is damaged"
            ))
        };
        found.get(Path::new(name)).ok_or_else(none)
    };
    let record = Record::from_json(part(record::NAME)?)?;
    if record.label.backup != backup {
        return Err(Error::integrity(format!(
            "archive {snapshot} has the record of backup {}",
            record.label.backup
        )));
    }
    let files = record::from_lines(part(record::LIST)?, snapshot)?;
    let own = found.iter().map(|(path, bytes)| own(path, bytes, &record)).collect();
    Ok(ArchiveContents { record, files, own })
}

fn own(path: &Path, bytes: &[u8], record: &Record) -> ListedFile {
    let kind = SnapshotEntryKind::File { size: bytes.len() as u64 };
    let entry =
        SnapshotEntry { path: path.to_owned(), mode: 0o600, mtime: record.label.created_at, kind };
    ListedFile { entry, sha256: Some(hex::encode(Sha256::digest(bytes))) }
}

/// Reads a file to its end, into `to`; its size and hash.
fn drain(file: &mut dyn Read, mut to: impl FnMut(&[u8]) -> Result<()>) -> Result<(u64, String)> {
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
        to(&block[..read])?;
        size += read as u64;
    }
}

fn size_of(listed: &ListedFile) -> u64 {
    if let SnapshotEntryKind::File { size } = listed.entry.kind { size } else { 0 }
}

fn differs(archive: &str, path: &Path, why: &str) -> Error {
    Error::integrity(format!("{} in archive {archive} {why}", path.display()))
}

fn same(archive: &str, listed: &ListedFile, (size, sha256): (u64, String)) -> Result<()> {
    match listed.entry.kind == (SnapshotEntryKind::File { size })
        && listed.sha256.as_ref() == Some(&sha256)
    {
        true => Ok(()),
        false => Err(differs(
            archive,
            &listed.entry.path,
            &format!("has changed: it now has {size} bytes with SHA-256 {sha256}"),
        )),
    }
}

/// Reads the whole archive and holds every file against `files`: how many, and how many bytes.
pub async fn compare(
    repo: &Repo,
    archive: &str,
    files: Vec<ListedFile>,
    progress: &Progress,
    on: (PoolLane, Over),
) -> Result<(usize, u64)> {
    let is_file = |l: &ListedFile| matches!(l.entry.kind, SnapshotEntryKind::File { .. });
    let expected: HashMap<PathBuf, ListedFile> =
        files.into_iter().filter(is_file).map(|l| (l.entry.path.clone(), l)).collect();
    progress.set_total(expected.values().map(size_of).sum());
    let name = archive.to_owned();
    let count = expected.len();
    let progress = progress.clone();
    let state = (expected, 0u64);
    let (missing, bytes) =
        export(repo, archive, &[], on, state, move |(expected, bytes), path, file| {
            let listed = expected
                .remove(path)
                .ok_or_else(|| differs(&name, path, "was not in the backup, or is there twice"))?;
            let got = drain(file, |block| {
                progress.add(block.len() as u64);
                Ok(())
            })?;
            *bytes += got.0;
            same(&name, &listed, got)
        })
        .await?;
    match missing.keys().min() {
        None => Ok((count, bytes)),
        Some(path) => Err(differs(archive, path, "is missing")),
    }
}

/// Whether the archive could be restored.
pub async fn verify(
    repo: &Repo,
    snapshot: &str,
    depth: ScrubDepth,
    progress: &Progress,
) -> Result<u64> {
    progress.start_phase("checking the structure");
    let contents = contents(repo, snapshot).await?;
    let only = format!("--glob-archives={snapshot}");
    // It needs room to write; there all data is read instead. It goes through the whole index, for
    // which uploads of WAL cannot wait.
    if !repo.is_full() && !repo.is_log {
        repo.run(
            &["check", "--archives-only", &only],
            std::slice::from_ref(&repo.url),
            super::child::LONG,
        )
        .await?;
    }
    if depth == ScrubDepth::Structure {
        return Ok(contents.own.iter().map(size_of).sum());
    }
    progress.start_phase("reading all data");
    let files = contents.files.into_iter().chain(contents.own).collect();
    let (over, _guard) = until_cancelled(progress);
    compare(repo, snapshot, files, progress, (PoolLane::Quiet, over)).await.map(|(_, bytes)| bytes)
}

/// Hands entries to the sink in path order, though links lie at the archive's end.
struct Writer {
    archive: String,
    rest: vec::IntoIter<ListedFile>,
    sink: Arc<dyn SnapshotSink>,
    progress: Progress,
}

impl Writer {
    /// Everything up to the next file.
    fn next_file(&mut self) -> Result<Option<ListedFile>> {
        for listed in self.rest.by_ref() {
            let entry = &listed.entry;
            let named = |e| write_error(&entry.path, e);
            match &entry.kind {
                SnapshotEntryKind::File { .. } => return Ok(Some(listed)),
                _ if !self.sink.wants(entry) => {}
                SnapshotEntryKind::Dir => self.sink.create_dir(entry).map_err(named)?,
                SnapshotEntryKind::Symlink { target } => {
                    self.sink.create_symlink(entry, target).map_err(named)?
                }
            }
        }
        Ok(None)
    }

    fn file(&mut self, path: &Path, file: &mut dyn Read) -> Result<()> {
        if [record::NAME, record::LIST].iter().any(|own| path == Path::new(own)) {
            return Ok(());
        }
        let listed = self.next_file()?.filter(|l| l.entry.path == path);
        let listed = listed
            .ok_or_else(|| differs(&self.archive, path, "is not where the list of files says"))?;
        if !self.sink.wants(&listed.entry) {
            return Ok(());
        }
        let mut out: Box<dyn FileSink> =
            self.sink.create_file(&listed.entry).map_err(|e| write_error(path, e))?;
        let got = drain(file, |block| {
            self.progress.add(block.len() as u64);
            out.write(block).map_err(|e| write_error(path, e))
        })?;
        same(&self.archive, &listed, got)?;
        out.finish().map_err(|e| write_error(path, e))
    }
}

fn write_error(path: &Path, e: io::Error) -> Error {
    Error::from(e).context(format!("restoring {}", path.display()))
}

/// Takes the largest files that the sink does not want off the list, and returns the arguments that
/// keep Borg from reading them.
fn exclude_unwanted(files: &mut Vec<ListedFile>, sink: &dyn SnapshotSink) -> Vec<String> {
    // These many arguments of this length fit into a command line.
    const MOST: usize = 5000;
    const LONGEST: usize = 100;
    let is_plain = |path: &Path| {
        path.to_str()
            .is_some_and(|path| path.len() <= LONGEST && path.bytes().all(|b| b.is_ascii_graphic()))
    };
    let mut unwanted: Vec<&ListedFile> = files
        .iter()
        .filter(|l| size_of(l) > 0 && is_plain(&l.entry.path) && !sink.wants(&l.entry))
        .collect();
    unwanted.sort_by_key(|listed| Reverse(size_of(listed)));
    let excluded: HashSet<PathBuf> =
        unwanted.iter().take(MOST).map(|listed| listed.entry.path.clone()).collect();
    files.retain(|listed| !excluded.contains(&listed.entry.path));
    excluded.iter().map(|path| format!("--exclude=pf:{}", path.display())).collect()
}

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
    let (over, _guard) = until_cancelled(progress);
    let writer = Writer {
        archive: snapshot.into(),
        rest: files.into_iter(),
        sink,
        progress: progress.clone(),
    };
    let mut writer = export(
        repo,
        snapshot,
        &excludes,
        (PoolLane::reading(progress), over),
        writer,
        Writer::file,
    )
    .await?;
    match writer.next_file()? {
        None => Ok(()),
        Some(listed) => Err(differs(snapshot, &listed.entry.path, "is missing")),
    }
}
