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
const CHUNK: usize = 256 * 1024;
/// The fastest level, as the network is slower.
const LEVEL: i32 = 1;

impl Agent {
    pub(crate) async fn download_snapshot(
        &self,
        verb: DownloadSnapshot,
        context: &CallContext,
    ) -> Result<Done> {
        let storage = self.open_repository(&verb.repository).await?;
        let out = Chunks::new(context.streams.clone());
        if let Some(file) = self.backups(&verb.engine)?.download_file().filter(|_| !verb.is_sharded)
        {
            let sink = Arc::new(OneFile {
                path: file.into(),
                out: Mutex::new(Some(out)),
                whole: Arc::default(),
            });
            storage
                .get(&verb.snapshot, Arc::clone(&sink) as Arc<dyn SnapshotSink>, &context.progress)
                .await?;
            return sink.finish();
        }
        let engine = Some(Arc::clone(self.engine(&verb.engine)?)).filter(|_| !verb.is_sharded);
        let archive = Arc::new(TarSink::new(engine, out)?);
        let got = storage
            .get(&verb.snapshot, Arc::clone(&archive) as Arc<dyn SnapshotSink>, &context.progress)
            .await;
        // Also dropped in that thread: an archive writes its end when it is dropped, which may
        // block.
        blocking(move || got.and_then(|()| archive.finish())).await
    }
}

/// Writes to the byte stream of the reply.
pub(crate) struct Chunks {
    out: CallStreams,
    buffer: Vec<u8>,
}

impl Chunks {
    pub(crate) fn new(out: CallStreams) -> Self {
        Chunks { out, buffer: Vec::with_capacity(CHUNK) }
    }
}

impl Write for Chunks {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let room = CHUNK - self.buffer.len();
        let taken = bytes.len().min(room);
        self.buffer.extend_from_slice(&bytes[..taken]);
        if self.buffer.len() == CHUNK {
            self.flush()?;
        }
        Ok(taken)
    }
    fn flush(&mut self) -> io::Result<()> {
        if self.buffer.is_empty() {
            return Ok(());
        }
        let full = std::mem::replace(&mut self.buffer, Vec::with_capacity(CHUNK));
        self.out
            .blocking_send_chunk(full)
            .map_err(|e| io::Error::new(io::ErrorKind::BrokenPipe, e.message))
    }
}

/// Passes on the bytes of one file and ignores the others.
struct OneFile {
    path: PathBuf,
    /// Taken when the file arrives.
    out: Mutex<Option<Chunks>>,
    whole: Arc<AtomicBool>,
}

struct OneFileWriter {
    chunks: Chunks,
    whole: Arc<AtomicBool>,
}

impl OneFile {
    fn finish(&self) -> Result<Done> {
        match self.whole.load(Ordering::Acquire) {
            true => Ok(Done {}),
            false => {
                Err(Error::integrity(format!("the backup has no file {}", self.path.display())))
            }
        }
    }
}

impl SnapshotSink for OneFile {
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
            .out
            .lock()
            .take()
            .ok_or_else(|| io::Error::other("the file to download exists twice"))?;
        Ok(Box::new(OneFileWriter { chunks, whole: Arc::clone(&self.whole) }))
    }
}

impl FileSink for OneFileWriter {
    fn write(&mut self, bytes: &[u8]) -> io::Result<()> {
        self.chunks.write_all(bytes)
    }
    fn finish(mut self: Box<Self>) -> io::Result<()> {
        self.chunks.flush()?;
        self.whole.store(true, Ordering::Release);
        Ok(())
    }
}

type Tar = tar::Builder<zstd::Encoder<'static, Chunks>>;

/// Who may write to the archive.
enum TarState {
    Free(Box<Tar>),
    Taken,
    /// Writing a file was interrupted, so the archive is damaged.
    Broken,
}

struct SharedTar {
    turn: Mutex<TarState>,
    freed: Condvar,
}

impl SharedTar {
    /// Waits until the archive is free, and takes it.
    fn take(&self) -> io::Result<Box<Tar>> {
        let mut turn = self.turn.lock();
        loop {
            match std::mem::replace(&mut *turn, TarState::Taken) {
                TarState::Free(tar) => return Ok(tar),
                TarState::Taken => self.freed.wait(&mut turn),
                TarState::Broken => {
                    *turn = TarState::Broken;
                    return Err(io::Error::other("the archive is incomplete"));
                }
            }
        }
    }

    fn put(&self, turn: TarState) {
        *self.turn.lock() = turn;
        self.freed.notify_all();
    }

    /// Does one complete step with the archive.
    fn with(&self, work: impl FnOnce(&mut Tar) -> io::Result<()>) -> io::Result<()> {
        let mut tar = self.take()?;
        let result = work(&mut tar);
        self.put(if result.is_ok() { TarState::Free(tar) } else { TarState::Broken });
        result
    }
}

/// A tar archive of the restored directory. Several threads deliver files, but a tar is written one
/// file at a time. So each thread waits for its turn and then streams, which needs no buffer.
struct TarSink {
    /// `None` keeps the paths of the snapshot.
    engine: Option<Arc<dyn Engine>>,
    shared: Arc<SharedTar>,
}

impl TarSink {
    fn new(engine: Option<Arc<dyn Engine>>, out: Chunks) -> Result<TarSink> {
        let tar = tar::Builder::new(zstd::Encoder::new(out, LEVEL)?);
        let shared =
            SharedTar { turn: Mutex::new(TarState::Free(Box::new(tar))), freed: Condvar::new() };
        Ok(TarSink { engine, shared: Arc::new(shared) })
    }

    fn finish(&self) -> Result<Done> {
        let tar = self.shared.take()?;
        tar.into_inner()?.finish()?.flush()?;
        Ok(Done {})
    }

    fn restored(&self, snapshot_path: &Path) -> Option<PathBuf> {
        let path = self.engine.as_ref().map_or(Some(snapshot_path.into()), |engine| {
            engine.capabilities().backups?.restored_path(snapshot_path)
        });
        path.filter(|p| !p.as_os_str().is_empty())
    }

    fn begin(
        &self,
        tar: &mut Tar,
        entry: &SnapshotEntry,
        kind: tar::EntryType,
        size: u64,
    ) -> io::Result<()> {
        let path = self
            .restored(&entry.path)
            .ok_or_else(|| io::Error::other("an entry was found that should have been skipped"))?;
        let mut header = tar::Header::new_gnu();
        header.set_entry_type(kind);
        header.set_size(size);
        header.set_mode(if kind.is_dir() { 0o700 } else { 0o600 });
        header.set_mtime(u64::try_from(entry.mtime.micros() / 1_000_000).unwrap_or(0));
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
        self.restored(&entry.path).is_some()
    }
    fn create_dir(&self, entry: &SnapshotEntry) -> io::Result<()> {
        self.shared.with(|tar| self.begin(tar, entry, tar::EntryType::Directory, 0))
    }
    fn create_symlink(&self, entry: &SnapshotEntry, _: &Path) -> io::Result<()> {
        self.shared.with(|tar| self.begin(tar, entry, tar::EntryType::Symlink, 0))
    }
    fn create_file(&self, entry: &SnapshotEntry) -> io::Result<Box<dyn FileSink>> {
        let SnapshotEntryKind::File { size } = entry.kind else {
            return Err(io::Error::other("no file"));
        };
        let mut tar = self.shared.take()?;
        if let Err(e) = self.begin(&mut tar, entry, tar::EntryType::Regular, size) {
            self.shared.put(TarState::Broken);
            return Err(e);
        }
        Ok(Box::new(ArchivedFile {
            tar: Some(tar),
            shared: Arc::clone(&self.shared),
            size,
            left: size,
        }))
    }
}

struct ArchivedFile {
    tar: Option<Box<Tar>>,
    shared: Arc<SharedTar>,
    size: u64,
    left: u64,
}

impl FileSink for ArchivedFile {
    fn write(&mut self, bytes: &[u8]) -> io::Result<()> {
        let tar =
            self.tar.as_mut().ok_or_else(|| io::Error::other("data was written after the end"))?;
        self.left = self
            .left
            .checked_sub(bytes.len() as u64)
            .ok_or_else(|| io::Error::other("a file is longer than expected"))?;
        tar.get_mut().write_all(bytes)
    }
    fn finish(mut self: Box<Self>) -> io::Result<()> {
        if self.left > 0 {
            return Err(io::Error::other("a file is shorter than expected"));
        }
        let padding = (512 - self.size % 512) % 512;
        if let Some(mut tar) = self.tar.take() {
            let padded = tar.get_mut().write_all(&[0; 512][..padding as usize]);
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
