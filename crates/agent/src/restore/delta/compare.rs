//! Finds the chunks of a file that differ from those of a backup. The engine checks the file in the
//! same pass.

use super::layout::{Layout, LayoutFile};
use crate::node::locks::cancelled;
use mainstay_checksums::sha256::{LANES, digests};
use mainstay_drivers::{
    delta::ChunkChecksum, direct_reader::DirectReader, engine::RestoreHooks, progress::Progress,
    storage::FileSink,
};
use mainstay_model::{Error, Result};
use std::{io, ops::Range, sync::Arc};

/// How much is read at once, unless one chunk is larger.
pub(super) const READ_BYTES: usize = 1 << 20;

/// Compares the files of a directory with a backup. `hooks` are the engine's checks of file
/// content, if it has any.
pub(super) struct Comparer {
    pub layout: Layout,
    pub hooks: Option<Arc<dyn RestoreHooks>>,
    pub progress: Progress,
}

pub(super) struct Scan {
    pub differing: Vec<Range<u64>>,
    /// The offset of a read that failed. The rest of the file differs.
    pub unreadable_from: Option<u64>,
}

impl Comparer {
    /// Returns the ranges that differ. If there are none, the engine has checked the whole file. A
    /// file is truncated where it cannot be read, so that the rest is written anew.
    pub fn differences(
        &self,
        file: &LayoutFile,
        chunks: &[ChunkChecksum],
    ) -> Result<Vec<Range<u64>>> {
        require_matching_size(file, chunks)?;
        let reader = DirectReader::open(&self.layout.root.join(&file.path))?;
        let scan = self.scan(file, chunks, reader)?;
        if let Some(offset) = scan.unreadable_from {
            self.layout.open_for_writing(file)?.set_len(offset)?;
        }
        Ok(scan.differing)
    }

    /// Compares a file without changing it. The engine sees only bytes that are equal to the
    /// backup's, so the file may be in use.
    pub fn scan(
        &self,
        file: &LayoutFile,
        chunks: &[ChunkChecksum],
        mut reader: DirectReader,
    ) -> Result<Scan> {
        let mut engine_check = self.engine_check(file)?;
        let mut differing: Vec<Range<u64>> = vec![];
        let mut offset = 0;
        let largest = chunks.iter().map(|chunk| chunk.size as usize).fold(1, usize::max);
        // A group is read and hashed at once. It has at most `LANES` chunks, and fits into
        // `READ_BYTES` unless it has only one.
        for group in chunks.chunks((READ_BYTES / largest).clamp(1, LANES)) {
            self.advance(total_size(group))?;
            let bytes: &[u8] = match reader.read(offset..offset + total_size(group)) {
                Ok(bytes) => bytes,
                Err(e) => {
                    tracing::warn!(
                        "{} cannot be read at byte {offset}, so the rest of it is fetched: {e}",
                        file.path.display()
                    );
                    differing.push(offset..file.size);
                    return Ok(Scan { differing, unreadable_from: Some(offset) });
                }
            };
            for (chunk, is_equal) in group.iter().zip(equal_chunks(group, bytes)) {
                let end = offset + u64::from(chunk.size);
                match differing.last_mut() {
                    _ if is_equal => {}
                    Some(last) if last.end == offset => last.end = end,
                    _ => differing.push(offset..end),
                }
                offset = end;
            }
            if differing.is_empty() {
                engine_check.write(bytes)?;
            }
        }
        if differing.is_empty() {
            engine_check.finish()?;
        }
        Ok(Scan { differing, unreadable_from: None })
    }

    /// Lets the engine check a file that was changed.
    pub fn check_changed(&self, file: &LayoutFile) -> Result<()> {
        let mut reader = DirectReader::open(&self.layout.root.join(&file.path))?;
        let mut engine_check = self.engine_check(file)?;
        for offset in (0..file.size).step_by(READ_BYTES) {
            let bytes = reader.read(offset..file.size.min(offset + READ_BYTES as u64))?;
            self.advance(bytes.len() as u64)?;
            engine_check.write(bytes)?;
        }
        Ok(engine_check.finish()?)
    }

    /// Returns a sink through which the engine checks a file's bytes.
    pub fn engine_check(&self, file: &LayoutFile) -> io::Result<Box<dyn FileSink>> {
        match &self.hooks {
            Some(hooks) => hooks.wrap_file(&file.path, Box::new(Discard)),
            None => Ok(Box::new(Discard)),
        }
    }

    /// Adds to the progress, and fails if the work was cancelled.
    pub fn advance(&self, bytes: u64) -> Result<()> {
        self.progress.add(bytes);
        if self.progress.is_cancelled() { Err(cancelled()) } else { Ok(()) }
    }
}

pub(super) fn require_matching_size(file: &LayoutFile, chunks: &[ChunkChecksum]) -> Result<()> {
    if total_size(chunks) == file.size {
        return Ok(());
    }
    Err(Error::integrity(format!(
        "the chunks of {} do not have the size that it was stored with",
        file.path.display()
    )))
}

fn total_size(chunks: &[ChunkChecksum]) -> u64 {
    chunks.iter().map(|chunk| u64::from(chunk.size)).sum()
}

/// Returns for each chunk whether it is equal to its part of `bytes`.
fn equal_chunks(chunks: &[ChunkChecksum], mut bytes: &[u8]) -> Vec<bool> {
    let next_part = |chunk: &ChunkChecksum| {
        let (part, rest) = bytes.split_at(bytes.len().min(chunk.size as usize));
        bytes = rest;
        part
    };
    let parts: Vec<&[u8]> = chunks.iter().map(next_part).collect();
    chunks.iter().zip(digests(&parts)).map(|(chunk, hash)| chunk.sha256 == hash).collect()
}

/// A sink that drops its bytes, as only the engine's check in front of it needs them.
struct Discard;

impl FileSink for Discard {
    fn write(&mut self, _: &[u8]) -> io::Result<()> {
        Ok(())
    }
    fn finish(self: Box<Self>) -> io::Result<()> {
        Ok(())
    }
}
