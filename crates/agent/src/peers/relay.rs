//! Carries the files of a snapshot between hosts: from a [`SnapshotSource`] to a storage, and from
//! a storage to a [`SnapshotSink`].
//!
//! Each message is a [`Frame`]. Every file and the whole have an explicit end, so a lost connection
//! never looks like one.

use crate::backup::pipe::{Backlog, Budget, CHUNK_BYTES, Pipe};
use mainstay_drivers::{
    progress::Progress,
    storage::{
        BaseReuse, FileOpener, FileSink, SnapshotEntry, SnapshotEntryKind, SnapshotSink,
        SnapshotSource, SourceEntry, SourceEntryKind,
    },
};
use mainstay_model::{Error, ErrorCode, Result, Time, backup::BackupMetadata};
use serde::{Deserialize, Serialize};
use std::{
    collections::{HashMap, HashSet},
    io::{self, Read},
    path::{Path, PathBuf},
    sync::{
        Arc,
        atomic::{AtomicU32, Ordering},
        mpsc::{Receiver, SyncSender, sync_channel},
    },
};

/// What a storage has not taken yet.
const BUFFERED_BYTES: usize = 8 << 20;
const ENTRIES_AHEAD: usize = 256;
const BYTES: u8 = 0;
/// Followed by a frame of bytes, in zstd.
const COMPRESSED: u8 = 1;
const ZSTD_LEVEL: i32 = 1;
/// The longest frame of bytes.
const MAX_FRAME: usize = 5 + CHUNK_BYTES;

/// Files are numbered, as a storage writes several at once. A source sends one after the other, all
/// as 0.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) enum Frame {
    /// From a source. A file goes on with `Opened` or `Unreadable`.
    Entry(Head),
    Opened,
    Unreadable {
        is_gone: bool,
        why: String,
    },
    Finished(Box<Result<BackupMetadata>>),
    /// From a storage.
    Stored(u32, SnapshotEntry),
    /// Bytes that the storage has moved, as a sign of life.
    Moved(u64),
    /// Not as JSON: a zero, the number, and the bytes.
    #[serde(skip)]
    Bytes(u32, Vec<u8>),
    End(u32),
    /// Nothing follows.
    Whole,
}

#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Head {
    path: PathBuf,
    mode: u32,
    mtime: Time,
    kind: RelayedEntryKind,
}

#[derive(Debug, Serialize, Deserialize)]
enum RelayedEntryKind {
    Dir,
    Symlink(PathBuf),
    File { size: Option<u64>, may_vanish: bool, keep: BaseReuse },
}

impl Frame {
    pub fn write(&self) -> io::Result<Vec<u8>> {
        match self {
            Frame::Bytes(file, bytes) => Ok(bytes_frame(*file, bytes)),
            other => Ok(serde_json::to_vec(other)?),
        }
    }

    pub fn read(message: &[u8]) -> io::Result<Frame> {
        let plain = message
            .strip_prefix(&[COMPRESSED])
            .map(|packed| zstd::bulk::decompress(packed, MAX_FRAME))
            .transpose()?;
        match *plain.as_deref().unwrap_or(message) {
            [BYTES, a, b, c, d, ref bytes @ ..] => {
                Ok(Frame::Bytes(u32::from_be_bytes([a, b, c, d]), bytes.to_vec()))
            }
            _ => Ok(serde_json::from_slice(message)?),
        }
    }
}

pub(crate) fn bytes_frame(file: u32, bytes: &[u8]) -> Vec<u8> {
    [&[BYTES][..], &file.to_be_bytes(), bytes].concat()
}

/// Sends a message and waits for room. An error if the other side is gone.
pub(crate) type Sender = Arc<dyn Fn(Vec<u8>) -> io::Result<()> + Send + Sync>;

/// Compresses the frames of bytes that get shorter by it. Older hosts cannot read these, so the
/// receiver has to agree.
pub(crate) fn compressing(send: Sender, is_agreed: bool) -> Sender {
    if !is_agreed {
        return send;
    }
    Arc::new(move |message| send(compress(message)?))
}

pub(crate) fn compress(message: Vec<u8>) -> io::Result<Vec<u8>> {
    if message.first() != Some(&BYTES) {
        return Ok(message);
    }
    let packed = [&[COMPRESSED][..], &zstd::bulk::compress(&message, ZSTD_LEVEL)?].concat();
    Ok(if packed.len() < message.len() { packed } else { message })
}

fn broken_off() -> io::Error {
    io::Error::other("the connection between the hosts was lost")
}

fn lost() -> Error {
    Error::unavailable(ErrorCode::HostLost, broken_off().to_string())
}

/// Reads all of the source, errors included, and sends it.
pub(crate) fn send_source(mut source: Box<dyn SnapshotSource>, send: &Sender) -> io::Result<()> {
    while let Some(entry) = source.next() {
        let SourceEntry { path, mode, mtime, kind } = match entry {
            Ok(entry) => entry,
            Err(e) => return send(Frame::Finished(Box::new(Err(e))).write()?),
        };
        let (kind, open) = match kind {
            SourceEntryKind::Dir => (RelayedEntryKind::Dir, None),
            SourceEntryKind::Symlink { target } => (RelayedEntryKind::Symlink(target), None),
            SourceEntryKind::File { size, may_vanish, open, reuse } => {
                (RelayedEntryKind::File { size, may_vanish, keep: reuse }, Some(open))
            }
        };
        send(Frame::Entry(Head { path, mode, mtime, kind }).write()?)?;
        if let Some(open) = open {
            send(send_file(open, send)?.write()?)?;
        }
    }
    send(Frame::Finished(Box::new(source.finish())).write()?)
}

/// Returns the frame that ends the file.
fn send_file(open: FileOpener, send: &Sender) -> io::Result<Frame> {
    let unreadable = |e: io::Error| Frame::Unreadable {
        is_gone: e.kind() == io::ErrorKind::NotFound,
        why: e.to_string(),
    };
    let mut reader = match open() {
        Ok(reader) => reader,
        Err(e) => return Ok(unreadable(e)),
    };
    send(Frame::Opened.write()?)?;
    loop {
        let mut message = bytes_frame(0, &[]);
        match reader.by_ref().take(CHUNK_BYTES as u64).read_to_end(&mut message) {
            Ok(0) => return Ok(Frame::End(0)),
            Ok(_) => send(message)?,
            Err(e) => return Ok(unreadable(e)),
        }
    }
}

enum RelayEvent {
    Entry(SourceEntry),
    Finished(Box<Result<BackupMetadata>>),
}

/// The source that [`send_source`] reads on another host.
pub(crate) struct RelayedSource {
    arrived: Receiver<RelayEvent>,
    facts: Option<BackupMetadata>,
    base: Option<String>,
    expected_bytes: Option<u64>,
}

impl RelayedSource {
    /// `next` waits for a message, on a thread of its own. That ends with the messages, or when
    /// `progress` is cancelled.
    pub fn new(
        next: impl FnMut() -> Option<Vec<u8>> + Send + 'static,
        base: Option<String>,
        expected_bytes: Option<u64>,
        progress: &Progress,
    ) -> RelayedSource {
        let (arrive, arrived) = sync_channel(ENTRIES_AHEAD);
        let progress = progress.clone();
        std::thread::spawn(move || {
            let mut file = None;
            let _ = take_in(next, &arrive, &mut file, &progress);
            file.inspect(|pipe| pipe.end(Err(&broken_off())));
        });
        RelayedSource { arrived, facts: None, base, expected_bytes }
    }
}

fn take_in(
    mut next: impl FnMut() -> Option<Vec<u8>>,
    arrive: &SyncSender<RelayEvent>,
    file: &mut Option<Arc<Pipe>>,
    progress: &Progress,
) -> Option<()> {
    let budget = Budget::new(BUFFERED_BYTES);
    let meter = Arc::<Backlog>::default();
    loop {
        match Frame::read(&next()?).ok()? {
            Frame::Entry(Head { path, mode, mtime, kind }) if file.is_none() => {
                let kind = match kind {
                    RelayedEntryKind::Dir => SourceEntryKind::Dir,
                    RelayedEntryKind::Symlink(target) => SourceEntryKind::Symlink { target },
                    RelayedEntryKind::File { size, may_vanish, keep: reuse } => {
                        SourceEntryKind::File {
                            size,
                            may_vanish,
                            reuse,
                            open: file.insert(Pipe::new(&meter, progress)).clone().opener(),
                        }
                    }
                };
                arrive.send(RelayEvent::Entry(SourceEntry { path, mode, mtime, kind })).ok()?;
            }
            Frame::Opened => file.as_ref()?.open(),
            Frame::Bytes(_, bytes) => {
                file.as_ref()?.push(budget.chunk(&bytes, || progress.is_cancelled())?)
            }
            Frame::End(_) => file.take()?.end(Ok(())),
            Frame::Unreadable { is_gone, why: reason } => {
                file.take()?.end(Err(&io::Error::new(
                    if is_gone { io::ErrorKind::NotFound } else { io::ErrorKind::Other },
                    reason,
                )));
            }
            Frame::Finished(facts) => return arrive.send(RelayEvent::Finished(facts)).ok(),
            _ => return None,
        }
    }
}

impl SnapshotSource for RelayedSource {
    fn next(&mut self) -> Option<Result<SourceEntry>> {
        if self.facts.is_some() {
            return None;
        }
        match self.arrived.recv() {
            Ok(RelayEvent::Entry(entry)) => Some(Ok(entry)),
            Ok(RelayEvent::Finished(facts)) => {
                facts.map(|facts| self.facts = Some(facts)).err().map(Err)
            }
            Err(_) => Some(Err(lost())),
        }
    }

    fn finish(&mut self) -> Result<BackupMetadata> {
        self.facts.clone().ok_or_else(lost)
    }

    fn expected_bytes(&self) -> Option<u64> {
        self.expected_bytes
    }

    fn base_snapshot(&self) -> Option<&str> {
        self.base.as_deref()
    }
}

/// Sends what is written to it, for [`write_all`] on another host.
pub(crate) struct RelaySink {
    send: Sender,
    files: AtomicU32,
    skipped: HashSet<PathBuf>,
}

impl RelaySink {
    pub fn new(send: Sender) -> RelaySink {
        RelaySink { send, files: AtomicU32::new(0), skipped: HashSet::new() }
    }

    pub fn except(self, skipped: Vec<PathBuf>) -> RelaySink {
        RelaySink { skipped: skipped.into_iter().collect(), ..self }
    }

    fn begin(&self, entry: &SnapshotEntry) -> io::Result<u32> {
        let number = self.files.fetch_add(1, Ordering::Relaxed);
        (self.send)(Frame::Stored(number, entry.clone()).write()?).map(|()| number)
    }
}

impl SnapshotSink for RelaySink {
    fn wants(&self, entry: &SnapshotEntry) -> bool {
        !self.skipped.contains(&entry.path)
    }
    fn create_dir(&self, entry: &SnapshotEntry) -> io::Result<()> {
        self.begin(entry).map(drop)
    }
    fn create_symlink(&self, entry: &SnapshotEntry, _: &Path) -> io::Result<()> {
        self.begin(entry).map(drop)
    }
    fn create_file(&self, entry: &SnapshotEntry) -> io::Result<Box<dyn FileSink>> {
        Ok(Box::new(SendingFile(self.begin(entry)?, self.send.clone())))
    }
}

struct SendingFile(u32, Sender);

impl FileSink for SendingFile {
    fn write(&mut self, bytes: &[u8]) -> io::Result<()> {
        bytes.chunks(CHUNK_BYTES).try_for_each(|chunk| self.1(bytes_frame(self.0, chunk)))
    }
    fn finish(self: Box<Self>) -> io::Result<()> {
        self.1(Frame::End(self.0).write()?)
    }
}

/// Writes what [`RelaySink`] sent, up to [`Frame::Whole`].
pub(crate) fn write_all(
    mut next: impl FnMut() -> Result<Option<Vec<u8>>>,
    sink: &dyn SnapshotSink,
) -> Result<()> {
    // `None` for a file that is not wanted.
    let mut files: HashMap<u32, Option<Box<dyn FileSink>>> = HashMap::new();
    loop {
        match Frame::read(&next()?.ok_or_else(lost)?)? {
            Frame::Stored(number, entry) => match &entry.kind {
                SnapshotEntryKind::File { .. } => drop(files.insert(
                    number,
                    sink.wants(&entry).then(|| sink.create_file(&entry)).transpose()?,
                )),
                _ if !sink.wants(&entry) => {}
                SnapshotEntryKind::Dir => sink.create_dir(&entry)?,
                SnapshotEntryKind::Symlink { target } => sink.create_symlink(&entry, target)?,
            },
            Frame::Bytes(number, bytes) => files
                .get_mut(&number)
                .ok_or_else(lost)?
                .iter_mut()
                .try_for_each(|file| file.write(&bytes))?,
            Frame::End(number) => {
                files.remove(&number).ok_or_else(lost)?.map_or(Ok(()), FileSink::finish)?
            }
            Frame::Whole if files.is_empty() => return Ok(()),
            _ => return Err(lost()),
        }
    }
}

#[cfg(test)]
mod tests;
