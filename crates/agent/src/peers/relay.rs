//! Carries the files of a snapshot between hosts: from a [`SnapshotSource`] to a storage, and from
//! a storage to a [`SnapshotSink`].
//!
//! Each message is a [`Frame`]. Every file and the whole snapshot have an explicit end, so a lost
//! connection never looks like an end.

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

/// The limit of received bytes that a storage has not taken yet.
const BUFFERED_BYTES: usize = 8 << 20;
const ENTRIES_AHEAD: usize = 256;
/// The first byte of a frame of bytes.
const TAG_BYTES: u8 = 0;
/// The first byte of a frame of bytes that is compressed with zstd.
const TAG_COMPRESSED: u8 = 1;
const ZSTD_LEVEL: i32 = 1;
/// The file number in a stream that sends one file after the other.
pub(crate) const ONLY_FILE: u32 = 0;
/// The length of the longest frame of bytes: the tag, four bytes of file number, and a chunk.
const MAX_FRAME_BYTES: usize = 5 + CHUNK_BYTES;

/// One message. Files are numbered, as a storage writes several at once. A source sends one file
/// after the other, all with the number [`ONLY_FILE`]. Renamed variants keep their earlier names in
/// JSON, as the other host may run an earlier version.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) enum Frame {
    /// An entry of a source. For a file, `Opened` or `Unreadable` follows.
    Entry(EntryHeader),
    Opened,
    Unreadable {
        is_gone: bool,
        why: String,
    },
    /// The end of a source, with its metadata or its error.
    Finished(Box<Result<BackupMetadata>>),
    /// An entry that a storage restores, with its number.
    #[serde(rename = "Stored")]
    RestoredEntry(u32, SnapshotEntry),
    /// The bytes that the storage has transferred so far, as a sign of life.
    #[serde(rename = "Moved")]
    TransferredBytes(u64),
    /// A part of a file. It is not sent as JSON, but as a zero, the number, and the bytes.
    #[serde(skip)]
    Bytes(u32, Vec<u8>),
    /// The end of a file.
    End(u32),
    /// The end of the snapshot.
    #[serde(rename = "Whole")]
    SnapshotEnd,
}

#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct EntryHeader {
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
    /// Encodes the frame as one message: in binary if it has bytes of a file, and otherwise as
    /// JSON.
    pub fn write(&self) -> io::Result<Vec<u8>> {
        match self {
            Frame::Bytes(file, bytes) => Ok(bytes_frame(*file, bytes)),
            other => Ok(serde_json::to_vec(other)?),
        }
    }

    /// Decodes a message. JSON never begins with one of the two tags, so the first byte tells the
    /// formats apart.
    pub fn read(message: &[u8]) -> io::Result<Frame> {
        let plain = message
            .strip_prefix(&[TAG_COMPRESSED])
            .map(|compressed| zstd::bulk::decompress(compressed, MAX_FRAME_BYTES))
            .transpose()?;
        match *plain.as_deref().unwrap_or(message) {
            [TAG_BYTES, a, b, c, d, ref bytes @ ..] => {
                Ok(Frame::Bytes(u32::from_be_bytes([a, b, c, d]), bytes.to_vec()))
            }
            _ => Ok(serde_json::from_slice(message)?),
        }
    }
}

pub(crate) fn bytes_frame(file: u32, bytes: &[u8]) -> Vec<u8> {
    [&[TAG_BYTES][..], &file.to_be_bytes(), bytes].concat()
}

/// A function that sends a message, and blocks until there is room. It fails if the other side is
/// gone.
pub(crate) type Sender = Arc<dyn Fn(Vec<u8>) -> io::Result<()> + Send + Sync>;

/// Wraps `send` so that it compresses frames of bytes where that makes them shorter. Older hosts
/// cannot read such frames, so the receiver has to agree.
pub(crate) fn compressing(send: Sender, is_supported: bool) -> Sender {
    if !is_supported {
        return send;
    }
    Arc::new(move |message| send(compress(message)?))
}

/// Compresses a frame of bytes if that makes it shorter. Other messages are returned as they are.
pub(crate) fn compress(message: Vec<u8>) -> io::Result<Vec<u8>> {
    if message.first() != Some(&TAG_BYTES) {
        return Ok(message);
    }
    let compressed = [&[TAG_COMPRESSED][..], &zstd::bulk::compress(&message, ZSTD_LEVEL)?].concat();
    Ok(if compressed.len() < message.len() { compressed } else { message })
}

fn link_broken() -> io::Error {
    io::Error::other("the connection between the hosts was lost")
}

fn host_lost() -> Error {
    Error::unavailable(ErrorCode::HostLost, link_broken().to_string())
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
        send(Frame::Entry(EntryHeader { path, mode, mtime, kind }).write()?)?;
        if let Some(open) = open {
            send(send_file(open, send)?.write()?)?;
        }
    }
    send(Frame::Finished(Box::new(source.finish())).write()?)
}

/// Sends the content of a file, and returns the frame that ends it.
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
        let mut message = bytes_frame(ONLY_FILE, &[]);
        match reader.by_ref().take(CHUNK_BYTES as u64).read_to_end(&mut message) {
            Ok(0) => return Ok(Frame::End(ONLY_FILE)),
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
    events: Receiver<RelayEvent>,
    /// Set once the source has ended without an error.
    metadata: Option<BackupMetadata>,
    base: Option<String>,
    expected_bytes: Option<u64>,
}

impl RelayedSource {
    /// Starts a thread that calls `next_message`, which may block. The thread ends with the
    /// messages, or when `progress` is cancelled.
    pub fn new(
        next_message: impl FnMut() -> Option<Vec<u8>> + Send + 'static,
        base: Option<String>,
        expected_bytes: Option<u64>,
        progress: &Progress,
    ) -> RelayedSource {
        let (event_sender, events) = sync_channel(ENTRIES_AHEAD);
        let progress = progress.clone();
        std::thread::spawn(move || {
            let mut file = None;
            let _ = receive_frames(next_message, &event_sender, &mut file, &progress);
            // A file that is still open at the end was cut off.
            file.inspect(|pipe| pipe.end(Err(&link_broken())));
        });
        RelayedSource { events, metadata: None, base, expected_bytes }
    }
}

/// Turns frames into events, and feeds the content of the current file into the pipe in `file`.
/// Returns `None` if the frames end early or are out of order.
fn receive_frames(
    mut next_message: impl FnMut() -> Option<Vec<u8>>,
    event_sender: &SyncSender<RelayEvent>,
    file: &mut Option<Arc<Pipe>>,
    progress: &Progress,
) -> Option<()> {
    let budget = Budget::new(BUFFERED_BYTES);
    let backlog = Arc::<Backlog>::default();
    loop {
        match Frame::read(&next_message()?).ok()? {
            Frame::Entry(EntryHeader { path, mode, mtime, kind }) if file.is_none() => {
                let kind = match kind {
                    RelayedEntryKind::Dir => SourceEntryKind::Dir,
                    RelayedEntryKind::Symlink(target) => SourceEntryKind::Symlink { target },
                    RelayedEntryKind::File { size, may_vanish, keep: reuse } => {
                        SourceEntryKind::File {
                            size,
                            may_vanish,
                            reuse,
                            open: file.insert(Pipe::new(&backlog, progress)).clone().opener(),
                        }
                    }
                };
                event_sender
                    .send(RelayEvent::Entry(SourceEntry { path, mode, mtime, kind }))
                    .ok()?;
            }
            Frame::Opened => file.as_ref()?.open(),
            Frame::Bytes(_, bytes) => {
                file.as_ref()?.push(budget.chunk(&bytes, || progress.is_cancelled())?)
            }
            Frame::End(_) => file.take()?.end(Ok(())),
            Frame::Unreadable { is_gone, why: reason } => {
                let kind = if is_gone { io::ErrorKind::NotFound } else { io::ErrorKind::Other };
                file.take()?.end(Err(&io::Error::new(kind, reason)));
            }
            Frame::Finished(metadata) => {
                return event_sender.send(RelayEvent::Finished(metadata)).ok();
            }
            _ => return None,
        }
    }
}

impl SnapshotSource for RelayedSource {
    fn next(&mut self) -> Option<Result<SourceEntry>> {
        if self.metadata.is_some() {
            return None;
        }
        match self.events.recv() {
            Ok(RelayEvent::Entry(entry)) => Some(Ok(entry)),
            Ok(RelayEvent::Finished(metadata)) => match *metadata {
                Ok(metadata) => {
                    self.metadata = Some(metadata);
                    None
                }
                Err(e) => Some(Err(e)),
            },
            Err(_) => Some(Err(host_lost())),
        }
    }

    fn finish(&mut self) -> Result<BackupMetadata> {
        self.metadata.clone().ok_or_else(host_lost)
    }

    fn expected_bytes(&self) -> Option<u64> {
        self.expected_bytes
    }

    fn base_snapshot(&self) -> Option<&str> {
        self.base.as_deref()
    }
}

/// A sink that sends what is written to it, for [`write_all`] on another host.
pub(crate) struct RelaySink {
    send: Sender,
    file_count: AtomicU32,
    skipped: HashSet<PathBuf>,
}

impl RelaySink {
    pub fn new(send: Sender) -> RelaySink {
        RelaySink { send, file_count: AtomicU32::new(0), skipped: HashSet::new() }
    }

    /// Makes the sink leave out these paths.
    pub fn except(self, skipped: Vec<PathBuf>) -> RelaySink {
        RelaySink { skipped: skipped.into_iter().collect(), ..self }
    }

    /// Sends an entry, and returns the number that the frames of its content must have.
    fn send_entry(&self, entry: &SnapshotEntry) -> io::Result<u32> {
        let number = self.file_count.fetch_add(1, Ordering::Relaxed);
        (self.send)(Frame::RestoredEntry(number, entry.clone()).write()?).map(|()| number)
    }
}

impl SnapshotSink for RelaySink {
    fn wants(&self, entry: &SnapshotEntry) -> bool {
        !self.skipped.contains(&entry.path)
    }
    fn create_dir(&self, entry: &SnapshotEntry) -> io::Result<()> {
        self.send_entry(entry).map(drop)
    }
    fn create_symlink(&self, entry: &SnapshotEntry, _: &Path) -> io::Result<()> {
        self.send_entry(entry).map(drop)
    }
    fn create_file(&self, entry: &SnapshotEntry) -> io::Result<Box<dyn FileSink>> {
        Ok(Box::new(SendingFile { number: self.send_entry(entry)?, send: self.send.clone() }))
    }
}

struct SendingFile {
    number: u32,
    send: Sender,
}

impl FileSink for SendingFile {
    fn write(&mut self, bytes: &[u8]) -> io::Result<()> {
        bytes.chunks(CHUNK_BYTES).try_for_each(|chunk| (self.send)(bytes_frame(self.number, chunk)))
    }
    fn finish(self: Box<Self>) -> io::Result<()> {
        (self.send)(Frame::End(self.number).write()?)
    }
}

/// Writes what [`RelaySink`] sent, up to [`Frame::SnapshotEnd`].
pub(crate) fn write_all(
    mut next_message: impl FnMut() -> Result<Option<Vec<u8>>>,
    sink: &dyn SnapshotSink,
) -> Result<()> {
    // A file that is not wanted has `None`.
    let mut files: HashMap<u32, Option<Box<dyn FileSink>>> = HashMap::new();
    loop {
        match Frame::read(&next_message()?.ok_or_else(host_lost)?)? {
            Frame::RestoredEntry(number, entry) => match &entry.kind {
                SnapshotEntryKind::File { .. } => {
                    let file = sink.wants(&entry).then(|| sink.create_file(&entry)).transpose()?;
                    files.insert(number, file);
                }
                _ if !sink.wants(&entry) => {}
                SnapshotEntryKind::Dir => sink.create_dir(&entry)?,
                SnapshotEntryKind::Symlink { target } => sink.create_symlink(&entry, target)?,
            },
            Frame::Bytes(number, bytes) => {
                if let Some(file) = files.get_mut(&number).ok_or_else(host_lost)? {
                    file.write(&bytes)?;
                }
            }
            Frame::End(number) => {
                files.remove(&number).ok_or_else(host_lost)?.map_or(Ok(()), FileSink::finish)?
            }
            Frame::SnapshotEnd if files.is_empty() => return Ok(()),
            _ => return Err(host_lost()),
        }
    }
}

#[cfg(test)]
mod tests;
