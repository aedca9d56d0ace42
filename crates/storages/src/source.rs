//! The checks on a `SnapshotSource` that all storages share: paths are valid and sorted, all bytes
//! are counted, errors are recorded, and every file is read to its end.

use crate::record;
use mainstay_drivers::{
    chunks::ChunkHeader,
    progress::Progress,
    storage::{BaseReuse, SnapshotLabel, SourceEntry, SourceEntryKind},
};
use mainstay_model::{
    Error, ErrorCode, Result, amount::approximate_size, backup::Check, text::pluralize,
};
use parking_lot::{Condvar, Mutex};
use std::{
    io::{self, Read},
    path::{Component, Path, PathBuf},
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicU64, Ordering},
    },
    time::Duration,
};

/// Tracks one job, such as a backup or a prune, for all its threads: its counters, its first error
/// and its cancellation.
pub struct JobTracker {
    progress: Progress,
    /// Set when the caller has stopped waiting for the job.
    abandoned: Arc<AtomicBool>,
    first_error: Mutex<Option<Error>>,
    has_failed: AtomicBool,
    bytes: AtomicU64,
    files: AtomicU64,
    links: AtomicU64,
    /// The files that were deleted before they could be opened, and were allowed to.
    vanished: AtomicU64,
    reused_bytes: AtomicU64,
    unread_files: Mutex<u64>,
    file_done: Condvar,
}

/// Returns the error with which cancelled work ends.
pub fn cancelled() -> Error {
    Error::failed(ErrorCode::Cancelled, "cancelled before it finished; no backup was stored")
}

impl JobTracker {
    pub fn new(progress: &Progress, abandoned: Arc<AtomicBool>) -> Arc<Self> {
        Arc::new(JobTracker {
            progress: progress.clone(),
            abandoned,
            first_error: Mutex::default(),
            has_failed: AtomicBool::new(false),
            bytes: AtomicU64::new(0),
            files: AtomicU64::new(0),
            links: AtomicU64::new(0),
            vanished: AtomicU64::new(0),
            reused_bytes: AtomicU64::new(0),
            unread_files: Mutex::default(),
            file_done: Condvar::new(),
        })
    }

    /// Stops the job. Only the first error is kept, as later ones are mostly caused by it.
    pub fn fail(&self, error: Error) {
        self.first_error.lock().get_or_insert(error);
        self.has_failed.store(true, Ordering::Release);
        self.file_done.notify_all();
    }

    /// Whether the job has failed, was cancelled, or was abandoned by its caller.
    pub fn is_stopped(&self) -> bool {
        if !self.has_failed.load(Ordering::Acquire)
            && (self.progress.is_cancelled() || self.abandoned.load(Ordering::Acquire))
        {
            self.fail(cancelled());
        }
        self.has_failed.load(Ordering::Acquire)
    }

    pub fn progress(&self) -> &Progress {
        &self.progress
    }

    /// Returns the job's first error if it has stopped.
    pub fn require_running(&self) -> Result<()> {
        match self.is_stopped() {
            false => Ok(()),
            true => Err(self.first_error.lock().clone().unwrap_or_else(cancelled)),
        }
    }

    pub fn bytes(&self) -> u64 {
        self.bytes.load(Ordering::Acquire)
    }
    pub fn files(&self) -> u64 {
        self.files.load(Ordering::Acquire)
    }
    pub fn links(&self) -> u64 {
        self.links.load(Ordering::Acquire)
    }
    /// The bytes so far that were reused from the base instead of being read.
    pub fn reused_bytes(&self) -> u64 {
        self.reused_bytes.load(Ordering::Acquire)
    }
    pub fn count_link(&self) {
        self.links.fetch_add(1, Ordering::AcqRel);
    }

    /// Returns the check that reports how much of the source was read.
    pub fn checks(&self) -> Vec<Check> {
        let files = pluralize(self.files(), "file");
        let size = approximate_size(self.bytes());
        let mut detail = match self.reused_bytes() {
            0 => format!("{files}, {size}, all read completely"),
            reused_bytes => format!(
                "{files}, {size}: {} are unchanged since the previous backup and were reused, the rest was read completely",
                approximate_size(reused_bytes)
            ),
        };
        let vanished = self.vanished.load(Ordering::Acquire);
        if vanished > 0 {
            detail.push_str(&format!(
                "; deleted while the backup ran, which is normal for this database: {}",
                pluralize(vanished, "file")
            ));
        }
        vec![Check::new("source_read", true, detail)]
    }

    /// Waits until every file with a ticket was read and dropped. Returns `false` if the job has
    /// stopped.
    pub fn wait_until_read(&self) -> bool {
        let mut unread = self.unread_files.lock();
        while *unread > 0 {
            if self.is_stopped() {
                return false;
            }
            let tick = Duration::from_millis(100);
            self.file_done.wait_for(&mut unread, tick);
        }
        !self.is_stopped()
    }
}

/// Counts a file as unread, from when the source yields it until its reader is dropped.
pub struct FileTicket(Arc<JobTracker>);

impl FileTicket {
    pub fn new(tracker: &Arc<JobTracker>) -> Self {
        *tracker.unread_files.lock() += 1;
        FileTicket(tracker.clone())
    }
}

impl Drop for FileTicket {
    fn drop(&mut self) {
        *self.0.unread_files.lock() -= 1;
        self.0.file_done.notify_all();
    }
}

/// A file of the source, before it is opened.
pub struct UnopenedFile {
    pub path: PathBuf,
    pub may_vanish: bool,
    pub open: mainstay_drivers::storage::FileOpener,
    /// The bytes of the file that the storage takes from the base instead of reading them.
    pub reused_bytes: u64,
    pub ticket: FileTicket,
}

impl UnopenedFile {
    /// Opens the file. Returns `None` if it has vanished and was allowed to.
    pub fn open(self) -> io::Result<Option<CountingReader>> {
        let tracker = self.ticket.0.clone();
        if tracker.is_stopped() {
            return Err(io::Error::other("the backup has ended"));
        }
        match (self.open)() {
            Ok(inner) => Ok(Some(CountingReader {
                inner,
                path: self.path,
                read_bytes: 0,
                reused_bytes: self.reused_bytes,
                has_ended: false,
                ticket: self.ticket,
            })),
            Err(e) if self.may_vanish && e.kind() == io::ErrorKind::NotFound => {
                tracker.vanished.fetch_add(1, Ordering::AcqRel);
                Ok(None)
            }
            Err(e) => {
                tracker.fail(unreadable_error("opening", &self.path, &e));
                Err(e)
            }
        }
    }
}

fn unreadable_error(action: &str, path: &Path, e: &io::Error) -> Error {
    Error::failed(
        ErrorCode::SourceUnreadable,
        format!("{action} {} for the backup: {e}", path.display()),
    )
    .with_internal_detail(format!("{e:?}"))
}

/// Counts the bytes of a file as they are read. The field order matters: `inner` must be dropped
/// before `ticket`, because a source may wait for the ticket to know that the file is closed.
pub struct CountingReader {
    inner: Box<dyn Read + Send>,
    path: PathBuf,
    read_bytes: u64,
    reused_bytes: u64,
    has_ended: bool,
    ticket: FileTicket,
}

impl CountingReader {
    /// Reads the next chunk header of a file that its source has chunked. Omitted content counts as
    /// read, since the source has read it.
    pub fn next_chunk(&mut self) -> io::Result<Option<ChunkHeader>> {
        let header = self.read_checked(ChunkHeader::read)?;
        match header {
            None => self.count_end(),
            Some(ChunkHeader { size, has_content: false, .. }) => self.count_bytes(size.into()),
            Some(_) => {}
        }
        Ok(header)
    }

    /// Calls `read` unless the job has stopped, and records its error as the job's.
    fn read_checked<T>(
        &mut self,
        read: impl FnOnce(&mut Box<dyn Read + Send>) -> io::Result<T>,
    ) -> io::Result<T> {
        if self.ticket.0.is_stopped() {
            return Err(io::Error::other("the backup has ended"));
        }
        read(&mut self.inner).inspect_err(|e| {
            if e.kind() != io::ErrorKind::Interrupted {
                self.ticket.0.fail(unreadable_error("reading", &self.path, e));
            }
        })
    }

    fn count_bytes(&mut self, bytes: u64) {
        self.read_bytes += bytes;
        self.ticket.0.progress.add(bytes);
    }

    /// Adds the file to the job's totals when its end is first reached.
    fn count_end(&mut self) {
        let tracker = &self.ticket.0;
        if !std::mem::replace(&mut self.has_ended, true) {
            tracker.bytes.fetch_add(self.read_bytes + self.reused_bytes, Ordering::AcqRel);
            tracker.reused_bytes.fetch_add(self.reused_bytes, Ordering::AcqRel);
            tracker.progress.add(self.reused_bytes);
            tracker.files.fetch_add(1, Ordering::AcqRel);
        }
    }
}

impl Read for CountingReader {
    fn read(&mut self, buf: &mut [u8]) -> io::Result<usize> {
        let read = self.read_checked(|inner| inner.read(buf))?;
        match read {
            0 if !buf.is_empty() => self.count_end(),
            _ => self.count_bytes(read as u64),
        }
        Ok(read)
    }
}

impl Drop for CountingReader {
    fn drop(&mut self) {
        let tracker = &self.ticket.0;
        if !self.has_ended && !tracker.is_stopped() {
            tracker.fail(Error::failed(
                ErrorCode::SourceUnread,
                format!("{} was closed before it was read completely", self.path.display()),
            ));
        }
    }
}

/// Checks that a source may use this path. The error is the reason why it may not.
pub fn validate_path(path: &Path) -> std::result::Result<(), &'static str> {
    let is_plain = path.components().all(|c| matches!(c, Component::Normal(_)));
    let clean: PathBuf = path.components().collect();
    if path.as_os_str().is_empty() || !is_plain || clean.as_os_str() != path.as_os_str() {
        return Err("paths must be relative, without . and ..");
    }
    match path.starts_with(record::NAME) || path.starts_with(record::FILE_LIST) {
        true => Err("this name is reserved for Mainstay"),
        false => Ok(()),
    }
}

/// Rejects paths that are not relative and plain, and entries that are out of order. A tree built
/// from such entries would contain a directory twice.
#[derive(Default)]
pub struct PathOrderCheck {
    last: Option<PathBuf>,
    /// Whether files may be reused from a base snapshot.
    has_base: bool,
}

impl PathOrderCheck {
    pub fn with_base(has_base: bool) -> Self {
        PathOrderCheck { has_base, ..PathOrderCheck::default() }
    }

    pub fn validate_entry(&mut self, entry: &SourceEntry) -> Result<()> {
        let path = &entry.path;
        let refuse = |reason: &str| {
            Err(Error::failed(
                ErrorCode::SourceInvalid,
                format!("the source has an invalid entry \"{}\": {reason}", path.display()),
            ))
        };
        if let Err(reason) = validate_path(path) {
            return refuse(reason);
        }
        if self.last.as_ref().is_some_and(|last| path <= last) {
            return refuse("entries must be sorted by path, without duplicates");
        }
        if !self.has_base
            && !matches!(
                &entry.kind,
                SourceEntryKind::File { reuse: BaseReuse::Nothing, .. }
                    | SourceEntryKind::Dir
                    | SourceEntryKind::Symlink { .. }
            )
        {
            return refuse("it refers to an earlier snapshot, but there is none");
        }
        self.last = Some(path.clone());
        Ok(())
    }
}

/// Checks that the label can be stored as tags.
pub fn validate_label(label: &SnapshotLabel) -> Result<()> {
    let is_allowed = |c: char| c.is_ascii_alphanumeric() || c == '_' || c == '-';
    match !label.kind.is_empty() && label.kind.chars().all(is_allowed) {
        true => Ok(()),
        false => Err(Error::invalid(
            "kind",
            "the kind of a backup can only have letters, digits, - and _",
        )),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use mainstay_drivers::storage::SourceEntryKind;
    use mainstay_model::Time;

    fn dir(path: &str) -> SourceEntry {
        SourceEntry { path: path.into(), mode: 0o700, mtime: Time(0), kind: SourceEntryKind::Dir }
    }

    #[test]
    fn paths_are_relative_plain_and_in_order() {
        for bad in [
            "",
            "/a",
            "..",
            "a/../b",
            "./a",
            "a//b",
            "a/",
            "mainstay.json",
            "mainstay.json/x",
            "mainstay.files",
        ] {
            assert!(PathOrderCheck::default().validate_entry(&dir(bad)).is_err(), "{bad}");
        }
        let mut order = PathOrderCheck::default();
        for good in ["a", "a/b", "a/b/c", "a-b", "b"] {
            order.validate_entry(&dir(good)).expect(good);
        }
        assert!(order.validate_entry(&dir("b")).is_err());
        assert!(order.validate_entry(&dir("a/z")).is_err());
    }

    #[test]
    fn a_reader_that_is_put_away_early_fails_the_backup() {
        let tracker = JobTracker::new(&Progress::default(), Arc::default());
        let file = UnopenedFile {
            path: "x".into(),
            may_vanish: false,
            open: Box::new(|| Ok(Box::new(io::Cursor::new(vec![1; 10])))),
            reused_bytes: 0,
            ticket: FileTicket::new(&tracker),
        };
        let mut reader = file.open().unwrap().unwrap();
        reader.read_exact(&mut [0; 4]).unwrap();
        drop(reader);
        assert_eq!(tracker.require_running().unwrap_err().code, "source_unread");
    }
}
