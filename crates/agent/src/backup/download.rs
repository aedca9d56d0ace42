//! Downloads a snapshot as one file for standard tools: the engine's dump, or a `.tar.zst` of the
//! data directory.

use crate::{
    agent::{Agent, CallContext},
    host::files::blocking,
};
use mainstay_drivers::{
    engine::Engine,
    storage::{FileSink, SnapshotEntry, SnapshotEntryKind, SnapshotSink},
};
use mainstay_model::{Error, Result};
use mainstay_rpc::{
    CallStreams,
    verbs::{Done, DownloadSnapshot},
};
use parking_lot::{Condvar, Mutex};
use std::{
    io::{self, Write},
    os::unix::ffi::OsStrExt,
    path::{Path, PathBuf},
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
};

/// The size of a chunk of the stream.
const CHUNK_BYTES: usize = 256 * 1024;
/// A tar archive pads each file to a multiple of this size.
const TAR_BLOCK_BYTES: usize = 512;
/// The fastest zstd level, as the network is slower.
const ZSTD_LEVEL: i32 = 1;

impl Agent {
    /// Sends the engine's dump file if it has one and the cluster is not sharded, and otherwise an
    /// archive of all files.
    pub(crate) async fn download_snapshot(
        &self,
        verb: DownloadSnapshot,
        context: &CallContext,
    ) -> Result<Done> {
        let storage = self.open_repository(&verb.repository).await?;
        let writer = ChunkWriter::new(context.streams.clone());
        if let Some(file) = self.backups(&verb.engine)?.download_file()
            && !verb.is_sharded
        {
            let sink = Arc::new(SingleFileSink {
                path: file.into(),
                writer: Mutex::new(Some(writer)),
                is_complete: Arc::default(),
            });
            storage
                .get(&verb.snapshot, Arc::clone(&sink) as Arc<dyn SnapshotSink>, &context.progress)
                .await?;
            return sink.finish();
        }
        let engine = self.engine(&verb.engine)?;
        let engine = if verb.is_sharded { None } else { Some(Arc::clone(engine)) };
        let archive = Arc::new(TarSink::new(engine, writer)?);
        let result = storage
            .get(&verb.snapshot, Arc::clone(&archive) as Arc<dyn SnapshotSink>, &context.progress)
            .await;
        // The archive is also dropped in that thread, as it writes its end when it is dropped,
        // which may block.
        blocking(move || result.and_then(|()| archive.finish())).await
    }
}

/// A writer that sends its bytes as chunks of the reply.
pub(crate) struct ChunkWriter {
    streams: CallStreams,
    buffer: Vec<u8>,
}

impl ChunkWriter {
    pub(crate) fn new(streams: CallStreams) -> Self {
        ChunkWriter { streams, buffer: Vec::with_capacity(CHUNK_BYTES) }
    }
}

impl Write for ChunkWriter {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let room = CHUNK_BYTES - self.buffer.len();
        let taken = bytes.len().min(room);
        self.buffer.extend_from_slice(&bytes[..taken]);
        if self.buffer.len() == CHUNK_BYTES {
            self.flush()?;
        }
        Ok(taken)
    }
    fn flush(&mut self) -> io::Result<()> {
        if self.buffer.is_empty() {
            return Ok(());
        }
        let full = std::mem::replace(&mut self.buffer, Vec::with_capacity(CHUNK_BYTES));
        self.streams
            .blocking_send_chunk(full)
            .map_err(|e| io::Error::new(io::ErrorKind::BrokenPipe, e.message))
    }
}

/// Passes on the bytes of one file and ignores the others.
struct SingleFileSink {
    path: PathBuf,
    /// The writer is taken when the file arrives.
    writer: Mutex<Option<ChunkWriter>>,
    is_complete: Arc<AtomicBool>,
}

/// Sends the bytes of the file, and tells its [`SingleFileSink`] when they are complete.
struct SingleFileWriter {
    chunks: ChunkWriter,
    is_complete: Arc<AtomicBool>,
}

impl SingleFileSink {
    fn finish(&self) -> Result<Done> {
        match self.is_complete.load(Ordering::Acquire) {
            true => Ok(Done {}),
            false => {
                Err(Error::integrity(format!("the backup has no file {}", self.path.display())))
            }
        }
    }
}

impl SnapshotSink for SingleFileSink {
    fn wants(&self, entry: &SnapshotEntry) -> bool {
        entry.path == self.path
    }
    fn create_dir(&self, _: &SnapshotEntry) -> io::Result<()> {
        Ok(())
    }
    fn create_symlink(&self, _: &SnapshotEntry, _: &Path) -> io::Result<()> {
        Ok(())
    }
    fn create_file(&self, _: &SnapshotEntry) -> io::Result<Box<dyn FileSink>> {
        let chunks = self
            .writer
            .lock()
            .take()
            .ok_or_else(|| io::Error::other("the file to download exists twice"))?;
        Ok(Box::new(SingleFileWriter { chunks, is_complete: Arc::clone(&self.is_complete) }))
    }
}

impl FileSink for SingleFileWriter {
    fn write(&mut self, bytes: &[u8]) -> io::Result<()> {
        self.chunks.write_all(bytes)
    }
    fn finish(mut self: Box<Self>) -> io::Result<()> {
        self.chunks.flush()?;
        self.is_complete.store(true, Ordering::Release);
        Ok(())
    }
}

type Tar = tar::Builder<zstd::Encoder<'static, ChunkWriter>>;

/// The state of the archive, which only one thread may write at a time.
enum TarState {
    Free(Box<Tar>),
    Taken,
    /// Writing a file was interrupted, so the archive is damaged.
    Broken,
}

/// The archive, with the means to wait until no other thread writes to it.
struct SharedTar {
    state: Mutex<TarState>,
    freed: Condvar,
}

impl SharedTar {
    /// Waits until the archive is free, and takes it.
    fn take(&self) -> io::Result<Box<Tar>> {
        let mut state = self.state.lock();
        loop {
            match std::mem::replace(&mut *state, TarState::Taken) {
                TarState::Free(tar) => return Ok(tar),
                TarState::Taken => self.freed.wait(&mut state),
                TarState::Broken => {
                    *state = TarState::Broken;
                    return Err(io::Error::other("the archive is incomplete"));
                }
            }
        }
    }

    fn put(&self, state: TarState) {
        *self.state.lock() = state;
        self.freed.notify_all();
    }

    /// Takes the archive, runs `work` on it, and puts it back.
    fn with_archive(&self, work: impl FnOnce(&mut Tar) -> io::Result<()>) -> io::Result<()> {
        let mut tar = self.take()?;
        let result = work(&mut tar);
        self.put(if result.is_ok() { TarState::Free(tar) } else { TarState::Broken });
        result
    }
}

/// Writes a tar archive of the restored directory. Several threads deliver files, but a tar is
/// written one file at a time. So each thread waits for its turn and then streams, which needs no
/// buffer.
struct TarSink {
    /// The engine maps the paths. Without one, the paths of the snapshot are kept.
    engine: Option<Arc<dyn Engine>>,
    shared: Arc<SharedTar>,
}

impl TarSink {
    fn new(engine: Option<Arc<dyn Engine>>, writer: ChunkWriter) -> Result<TarSink> {
        let tar = tar::Builder::new(zstd::Encoder::new(writer, ZSTD_LEVEL)?);
        let shared =
            SharedTar { state: Mutex::new(TarState::Free(Box::new(tar))), freed: Condvar::new() };
        Ok(TarSink { engine, shared: Arc::new(shared) })
    }

    fn finish(&self) -> Result<Done> {
        let tar = self.shared.take()?;
        tar.into_inner()?.finish()?.flush()?;
        Ok(Done {})
    }

    /// Returns the entry's path in the archive, or `None` if the entry is left out.
    fn restored_path(&self, snapshot_path: &Path) -> Option<PathBuf> {
        let path = self.engine.as_ref().map_or(Some(snapshot_path.into()), |engine| {
            engine.capabilities().backups?.restored_path(snapshot_path)
        });
        path.filter(|p| !p.as_os_str().is_empty())
    }

    fn write_header(
        &self,
        tar: &mut Tar,
        entry: &SnapshotEntry,
        kind: tar::EntryType,
        size: u64,
    ) -> io::Result<()> {
        let path = self
            .restored_path(&entry.path)
            .ok_or_else(|| io::Error::other("an entry was found that should have been skipped"))?;
        let mut header = tar::Header::new_gnu();
        header.set_entry_type(kind);
        header.set_size(size);
        header.set_mode(if kind.is_dir() { 0o700 } else { 0o600 });
        header.set_mtime(u64::try_from(entry.mtime.micros() / 1_000_000).unwrap_or(0));
        // A path that does not fit into the header goes into a PAX extension. The header then gets
        // a random name, which readers ignore.
        if header.set_path(&path).is_err() {
            tar.append_pax_extensions([("path", path.as_os_str().as_bytes())])?;
            header.set_path(format!("{:016x}", rand::random::<u64>()))?;
        }
        if let SnapshotEntryKind::Symlink { target } = &entry.kind {
            header.set_link_name(target)?;
        }
        header.set_cksum();
        tar.get_mut().write_all(header.as_bytes())
    }
}

impl SnapshotSink for TarSink {
    fn wants(&self, entry: &SnapshotEntry) -> bool {
        self.restored_path(&entry.path).is_some()
    }
    fn create_dir(&self, entry: &SnapshotEntry) -> io::Result<()> {
        self.shared.with_archive(|tar| self.write_header(tar, entry, tar::EntryType::Directory, 0))
    }
    fn create_symlink(&self, entry: &SnapshotEntry, _: &Path) -> io::Result<()> {
        self.shared.with_archive(|tar| self.write_header(tar, entry, tar::EntryType::Symlink, 0))
    }
    fn create_file(&self, entry: &SnapshotEntry) -> io::Result<Box<dyn FileSink>> {
        let SnapshotEntryKind::File { size } = entry.kind else {
            return Err(io::Error::other("no file"));
        };
        let mut tar = self.shared.take()?;
        if let Err(e) = self.write_header(&mut tar, entry, tar::EntryType::Regular, size) {
            self.shared.put(TarState::Broken);
            return Err(e);
        }
        Ok(Box::new(ArchivedFile {
            tar: Some(tar),
            shared: Arc::clone(&self.shared),
            size,
            remaining: size,
        }))
    }
}

/// A file that is being written to the archive. It holds the archive until it is finished, and
/// marks the archive as broken if it is dropped earlier.
struct ArchivedFile {
    tar: Option<Box<Tar>>,
    shared: Arc<SharedTar>,
    size: u64,
    remaining: u64,
}

impl FileSink for ArchivedFile {
    fn write(&mut self, bytes: &[u8]) -> io::Result<()> {
        let tar =
            self.tar.as_mut().ok_or_else(|| io::Error::other("data was written after the end"))?;
        self.remaining = self
            .remaining
            .checked_sub(bytes.len() as u64)
            .ok_or_else(|| io::Error::other("a file is longer than expected"))?;
        tar.get_mut().write_all(bytes)
    }
    fn finish(mut self: Box<Self>) -> io::Result<()> {
        if self.remaining > 0 {
            return Err(io::Error::other("a file is shorter than expected"));
        }
        let block = TAR_BLOCK_BYTES as u64;
        let padding = (block - self.size % block) % block;
        if let Some(mut tar) = self.tar.take() {
            let padded = tar.get_mut().write_all(&[0; TAR_BLOCK_BYTES][..padding as usize]);
            self.shared.put(if padded.is_ok() { TarState::Free(tar) } else { TarState::Broken });
            padded?;
        }
        Ok(())
    }
}

impl Drop for ArchivedFile {
    fn drop(&mut self) {
        if self.tar.is_some() {
            self.shared.put(TarState::Broken);
        }
    }
}
