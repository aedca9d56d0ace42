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
    archives::{self, pending},
    child::QUICK,
    error_output::broken,
    pipe::{self, Over, PipeSession, Writer},
    read,
    repo::Repo,
    run_directory::{RunDirectory, private_dir, trouble as io_trouble},
    upkeep,
};
use crate::{
    pool::PoolLane,
    record::{self, ListedFile, Record},
    source::{FileTicket, PathOrderCheck, Tally, UnopenedFile},
};
use mainstay_drivers::{
    engine::Chunking,
    progress::Progress,
    storage::{
        SnapshotEntry, SnapshotEntryKind, SnapshotLabel, SnapshotSource, SourceEntry,
        SourceEntryKind, StoredSnapshot,
    },
};
use mainstay_model::{Error, ErrorCode, ErrorKind, Result, Time, backup::Check, text};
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

/// Turns true when the caller of a `put` is gone.
struct Abandon(Arc<AtomicBool>);

impl Drop for Abandon {
    fn drop(&mut self) {
        self.0.store(true, Ordering::Release);
    }
}

pub async fn put(
    repo: &Repo,
    label: &SnapshotLabel,
    source: Box<dyn SnapshotSource>,
    progress: &Progress,
) -> Result<StoredSnapshot> {
    let provisional = pending(&label.backup);
    let there = repo.archives().await?;
    if there.iter().any(|a| a.name == label.backup.as_str()) {
        return already(repo, label).await;
    }
    if there.iter().any(|a| a.name == provisional) {
        upkeep::drop_archives(repo, std::slice::from_ref(&provisional)).await?;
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
    let provisional = pending(&label.backup);
    let abandon = Abandon(Arc::default());
    let tally = Tally::new(progress, abandon.0.clone());
    progress.start_phase("reading");
    progress.set_total(source.expected_bytes().unwrap_or(0));
    let fed = create(repo, label, source, &tally).await?;
    let checked = read_back(repo, &provisional, &fed, progress, &tally)
        .await
        .map_err(|e| with_remedy(repo, e));
    if let Err(e) = checked.as_ref().map_err(Clone::clone).and(tally.verdict()) {
        // It counts for nothing as it is; taking it away is only tidy.
        if let Err(left) = upkeep::drop_archives(repo, &[provisional]).await {
            tracing::warn!("data of a failed backup stays until the next prune: {left}");
        }
        return Err(e);
    }
    let verified_at = Time::from(jiff::Timestamp::now());
    repo.run(&["rename"], &[repo.archive(&provisional), repo.name_of(&label.backup)], QUICK)
        .await?;
    let mut stored =
        stored(repo.name_of(&label.backup), &fed.record, fed.stats.deduplicated_size, verified_at);
    stored.checks.push(checked?);
    Ok((stored, fed.stats.compressed_size))
}

/// Borg does not store a chunk again that it believes it has, so another attempt would fail in the
/// same way.
fn with_remedy(repo: &Repo, mut e: Error) -> Error {
    if e.kind == ErrorKind::Integrity && !repo.is_log {
        let remedy = format!(
            "New backups reuse damaged data and fail until you run: borg check --repair --verify-data {}",
            repo.url
        );
        e.message = format!("{}. {remedy}", e.message);
    }
    e
}

/// The same backup, when an earlier call published it and its reply was lost.
pub async fn already(repo: &Repo, label: &SnapshotLabel) -> Result<StoredSnapshot> {
    let name = repo.name_of(&label.backup);
    let contents = read::contents(repo, &name).await?;
    let out = repo.run(&["info", "--json"], &[repo.archive(&name)], QUICK).await?;
    let info: Info = serde_json::from_slice(&out.stdout).map_err(Error::internal)?;
    let archive = info.archives.first().ok_or_else(|| Error::not_found("snapshot", &name))?;
    let mut stored = stored(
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
struct Info {
    archives: Vec<Sizes>,
}

#[derive(Deserialize)]
struct Sizes {
    stats: Stats,
    end: String,
}

#[derive(Deserialize)]
struct Stats {
    compressed_size: u64,
    deduplicated_size: u64,
}

/// What `borg create --json` says.
#[derive(Deserialize)]
struct CreateOutput {
    archive: Sizes,
}

fn stored(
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

/// What was fed, in order, our own files last.
pub struct FedFiles {
    record: Record,
    files: Vec<ListedFile>,
    stats: Stats,
}

async fn create(
    repo: &Repo,
    label: &SnapshotLabel,
    source: Box<dyn SnapshotSource>,
    tally: &Arc<Tally>,
) -> Result<FedFiles> {
    let room = repo.room().await?;
    room.pipe("paths")?;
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
        format!("--chunker-params={}", chunker(repo.chunking)),
        format!("--comment={}", archives::comment(label)?),
        "--paths-from-command".into(),
        r"--paths-delimiter=\0".into(),
        repo.archive(&pending(&label.backup)),
        "cat".into(),
        "../paths".into(),
    ];
    args.extend(ratelimit(repo));
    let label = label.clone();
    let tally = tally.clone();
    let at = room.clone();
    let repo = repo.clone();
    let over = over(&tally);
    let into = repo.clone();
    let feed =
        move |line: &PipeSession| BorgFeeder::open(&at, line, &tally, &into)?.run(label, source);
    let ((record, files), out) = repo.beside(&room, args, (PoolLane::Write, over), feed).await?;
    let created: CreateOutput = serde_json::from_slice(&out.stdout).map_err(Error::internal)?;
    Ok(FedFiles { record, files, stats: created.archive.stats })
}

impl Repo {
    /// Borg holds its limit on connections only; into a directory what is fed is held to it.
    fn passes(&self, bytes: usize) {
        self.pace.meter.sent(bytes);
        match self.address.is_far() {
            true => self.pace.count(bytes),
            false => self.pace.pass_blocking(bytes),
        }
    }
}

/// Borg's own limit is one for a run and in KiB a second: each run has its share.
fn ratelimit(repo: &Repo) -> Option<String> {
    let rate = repo.pace.rate().filter(|_| repo.address.is_far())?;
    Some(format!("--upload-ratelimit={}", (rate / u64::from(repo.shares.max(1)) / 1024).max(1)))
}

fn over(tally: &Arc<Tally>) -> Over {
    let tally = tally.clone();
    Arc::new(move || tally.is_over())
}

/// Borg's chunker for pieces of one size cannot read pipes. The one that looks at content, told
/// that size for its middle, finds unchanged pages as well.
fn chunker(chunking: Chunking) -> String {
    match chunking {
        Chunking::Fixed(bytes) => {
            let middle = bytes.max(1 << 14).ilog2().min(21);
            format!("{},{},{middle},4095", middle - 1, middle + 2)
        }
        _ => "19,23,21,4095".into(),
    }
}

struct BorgFeeder<'a> {
    repo: &'a Repo,
    tree: PathBuf,
    line: &'a PipeSession,
    tally: &'a Arc<Tally>,
    paths: Writer,
    files: Vec<ListedFile>,
    links: Vec<(PathBuf, PathBuf)>,
}

/// As many characters as Borg asks for at once, the delimiter among them.
const BLOCK: usize = 4096;
const LONGEST: usize = 3500;
const OUR_MODE: u32 = 0o600;

impl<'a> BorgFeeder<'a> {
    fn open(
        room: &RunDirectory,
        line: &'a PipeSession,
        tally: &'a Arc<Tally>,
        repo: &'a Repo,
    ) -> Result<Self> {
        let tree = room.tree();
        let paths = Writer::open(&tree.with_file_name("paths"), line).map_err(broken)?;
        Ok(BorgFeeder { repo, tree, line, tally, paths, files: Vec::new(), links: Vec::new() })
    }

    fn run(
        mut self,
        label: SnapshotLabel,
        source: Box<dyn SnapshotSource>,
    ) -> Result<(Record, Vec<ListedFile>)> {
        match self.all(label, source) {
            Ok(record) => Ok((record, self.files)),
            Err(e) => {
                self.line.keep(self.paths);
                Err(e)
            }
        }
    }

    fn all(&mut self, label: SnapshotLabel, mut source: Box<dyn SnapshotSource>) -> Result<Record> {
        let mut order = PathOrderCheck::default();
        while let Some(entry) = source.next() {
            let entry = entry?;
            order.admit(&entry)?;
            self.tally.verdict()?;
            self.entry(entry)?;
        }
        self.tally.verdict()?;
        let facts = source.finish()?;
        self.tally.verdict()?;
        let data_bytes = self.tally.bytes();
        let files = self.tally.files();
        let record =
            Record { version: 1, label, facts, data_bytes, files, checks: self.tally.checks() };
        let at = record.label.created_at;
        self.own(record::LIST, &record::to_lines(&self.files)?, at)?;
        self.own(record::NAME, &record.to_json()?, at)?;
        for (path, target) in std::mem::take(&mut self.links) {
            self.link(&path, &target)?;
        }
        Ok(record)
    }

    fn entry(&mut self, entry: SourceEntry) -> Result<()> {
        let path = entry.path;
        let mode = entry.mode & 0o7777;
        plain(&path)?;
        let (kind, sha256) = match entry.kind {
            SourceEntryKind::Dir => {
                self.make_dir(&path, Some(mode))?;
                self.say(&path)?;
                (SnapshotEntryKind::Dir, None)
            }
            SourceEntryKind::Symlink { target } => {
                self.tally.count_link();
                self.links.push((path.clone(), target.clone()));
                (SnapshotEntryKind::Symlink { target }, None)
            }
            SourceEntryKind::File { may_vanish, open, .. } => {
                let pending = UnopenedFile {
                    path: path.clone(),
                    may_vanish,
                    open,
                    kept: 0,
                    ticket: FileTicket::new(self.tally),
                };
                let Some(mut reader) = pending
                    .open()
                    .map_err(|e| self.tally.verdict().err().unwrap_or_else(|| e.into()))?
                else {
                    return Ok(());
                };
                let (size, sha256) = self.file(&path, mode, &mut reader)?;
                (SnapshotEntryKind::File { size }, Some(sha256))
            }
        };
        self.files.push(ListedFile {
            entry: SnapshotEntry { path, mode, mtime: entry.mtime, kind },
            sha256,
        });
        Ok(())
    }

    fn own(&mut self, name: &str, content: &[u8], mtime: Time) -> Result<()> {
        let (size, sha256) = self.file(Path::new(name), OUR_MODE, &mut &content[..])?;
        let entry = SnapshotEntry {
            path: name.into(),
            mode: OUR_MODE,
            mtime,
            kind: SnapshotEntryKind::File { size },
        };
        self.files.push(ListedFile { entry, sha256: Some(sha256) });
        Ok(())
    }

    /// We and Borg must get into it; the true mode is in our list.
    fn make_dir(&self, path: &Path, mode: Option<u32>) -> Result<()> {
        let full = self.tree.join(path);
        private_dir(&full)?;
        let set =
            |mode: u32| fs::set_permissions(&full, Permissions::from_mode(mode & 0o777 | 0o700));
        mode.map_or(Ok(()), set).map_err(|e| io_trouble("making", &full, &e))
    }

    /// Its size and hash. The pipe is gone afterwards.
    fn file(&mut self, path: &Path, mode: u32, reader: &mut dyn Read) -> Result<(u64, String)> {
        if let Some(parent) = path.parent() {
            self.make_dir(parent, None)?;
        }
        let full = self.tree.join(path);
        pipe::make(&full, mode & 0o777 | 0o600).map_err(|e| io_trouble("making", &full, &e))?;
        self.say(path)?;
        let mut out = Writer::open(&full, self.line).map_err(broken)?;
        let mut size = 0;
        let mut hash = Sha256::new();
        let mut block = vec![0; 256 << 10];
        loop {
            let read = match reader.read(&mut block) {
                Ok(0) => break,
                Ok(read) => read,
                Err(e) if e.kind() == std::io::ErrorKind::Interrupted => continue,
                Err(e) => return Err(self.tally.verdict().err().unwrap_or_else(|| e.into())),
            };
            hash.update(&block[..read]);
            self.repo.passes(read);
            out.write_all(&block[..read]).map_err(broken)?;
            size += read as u64;
        }
        drop(out);
        fs::remove_file(&full).map_err(|e| io_trouble("removing", &full, &e))?;
        Ok((size, hex::encode(hash.finalize())))
    }

    fn link(&mut self, path: &Path, target: &Path) -> Result<()> {
        if let Some(parent) = path.parent() {
            self.make_dir(parent, None)?;
        }
        let full = self.tree.join(path);
        symlink(target, &full).map_err(|e| io_trouble("making", &full, &e))?;
        let kind = fs::metadata(&full).map(|m| m.file_type());
        if kind.is_ok_and(|t| t.is_fifo() || t.is_char_device() || t.is_block_device()) {
            let why = format!(
                "\"{}\" is a link to a device or a pipe, which Borg cannot back up",
                path.display()
            );
            return Err(Error::failed(ErrorCode::SourceInvalid, why));
        }
        self.say(path)
    }

    fn say(&mut self, path: &Path) -> Result<()> {
        self.paths.write_all(padded(plain(path)?).as_bytes()).map_err(broken)
    }
}

/// Borg is told paths as text, and turns carriage returns into something else.
fn plain(path: &Path) -> Result<&str> {
    let text = path.to_str().filter(|t| !t.chars().any(char::is_control) && t.len() <= LONGEST);
    let why = || {
        format!(
            "the source has an invalid entry \"{}\": paths in a Borg repository must be UTF-8, at most {LONGEST} bytes long, without \
             control characters",
            path.display()
        )
    };
    text.ok_or_else(|| Error::failed(ErrorCode::SourceInvalid, why()))
}

fn padded(path: &str) -> String {
    let missing = BLOCK - 1 - path.chars().count();
    let slash = if missing % 2 == 1 { "/" } else { "" };
    format!("{}{slash}{path}\0", "./".repeat(missing / 2))
}

/// Reads the whole archive out of the repository again and holds every file against what was fed.
async fn read_back(
    repo: &Repo,
    archive: &str,
    fed: &FedFiles,
    progress: &Progress,
    tally: &Arc<Tally>,
) -> Result<Check> {
    progress.start_phase("verifying");
    let (count, bytes) =
        read::compare(repo, archive, fed.files.clone(), progress, (PoolLane::Write, over(tally)))
            .await?;
    let detail = format!(
        "{}, {bytes} bytes, read back from Borg and identical to the source",
        text::pluralize(count, "file")
    );
    Ok(Check::new("read_back", true, detail))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_path_fills_a_block_and_stays_itself() {
        for path in ["a", "ab", "a/ü", "a-b/with space", "x".repeat(LONGEST).as_str()] {
            let block = padded(path);
            assert_eq!(block.chars().count(), BLOCK, "{path}");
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
        for bad in ["a\rb", "a\nb", "a\0b", "x".repeat(LONGEST + 1).as_str()] {
            assert!(plain(Path::new(bad)).is_err(), "{bad:?}");
        }
    }

    #[test]
    fn chunks_are_of_a_size_that_borg_takes() {
        for (bytes, said) in [
            (8 << 10, "13,16,14,4095"),
            (64 << 10, "15,18,16,4095"),
            (1 << 20, "19,22,20,4095"),
            (64 << 20, "20,23,21,4095"),
        ] {
            assert_eq!(chunker(Chunking::Fixed(bytes)), said);
        }
    }
}
