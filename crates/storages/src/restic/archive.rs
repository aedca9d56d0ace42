//! Stores the content of files. One thread reads the files and splits them into chunks, and other
//! threads hash, compress and encrypt those. The blobs go into packs in the order of the files, so
//! that a restore reads long ranges.
//!
//! To seal a chunk is to compress and encrypt it. A sealed chunk is a blob, and a pack is one
//! stored object with many blobs.

use super::{blobs::Blobs, chunker, crypto::BlobId, packer::Packer, repo::Repo, spool::Spool};
use crate::{
    source::CountingReader,
    workers::{Workers, processors},
};
use mainstay_checksums::{chunker::Chunker, sha256::digests};
use mainstay_drivers::chunks::{ChunkHeader, ChunkId, ChunkIndex};
use mainstay_model::{Error, ErrorCode, Result};
use rustic_core::repofile::BlobType;
use std::{
    io::{self, Read},
    ops::Range,
    sync::Arc,
};

/// Limits a batch by count too, as chunks without content would never fill it.
const MAX_CHUNKS_PER_BATCH: usize = 1024;

/// Chunks of one or several files.
struct Batch {
    bytes: Vec<u8>,
    chunks: Vec<ChunkRange>,
}

struct ChunkRange {
    /// The position of the chunk's content in the batch.
    range: Range<usize>,
    /// The chunk's header, if the source has chunked the file itself.
    source_header: Option<ChunkHeader>,
}

struct Chunk {
    id: BlobId,
    size: u32,
    content: ChunkContent,
}

enum ChunkContent {
    Sealed(Vec<u8>),
    /// The repository has the chunk, or it repeats the previous chunk.
    Stored,
    /// The source omitted the content and the index lacks it, so it must have come earlier in this
    /// backup.
    Earlier,
}

impl ChunkIndex for Blobs {
    /// Returns `false` after an error. The source then sends the content, and storing it reports
    /// that error.
    fn contains(&self, id: &ChunkId) -> bool {
        matches!(self.index.find(BlobType::Data, id), Ok(Some(_)))
    }
}

/// Turns the files of one snapshot into blobs, and passes them to the packer.
pub struct Archiver<'a> {
    chunker: Chunker,
    packer: &'a mut Packer,
    workers: Workers<Batch, Vec<Chunk>>,
    batch: Batch,
    /// The buffer of a finished batch, for reuse.
    spare_buffer: Vec<u8>,
    /// The bytes of the batch that were read and are in no chunk yet.
    uncut: Range<usize>,
    /// The number of chunks that were cut, and the IDs of those that the workers have finished.
    chunk_count: u64,
    ids: Spool,
}

impl<'a> Archiver<'a> {
    pub fn new(repo: &Repo, blobs: &Arc<Blobs>, packer: &'a mut Packer) -> Result<Archiver<'a>> {
        let chunker = chunker::from_config(&repo.config)?;
        let blobs = blobs.clone();
        let threads = processors();
        let workers =
            Workers::new(threads, 2 * threads + 4, move |batch| seal_batch(&blobs, batch))?
                .with_spare_processor()?;
        let batch = Batch { bytes: vec![0; chunker.buffer_size()], chunks: vec![] };
        Ok(Archiver {
            chunker,
            packer,
            workers,
            batch,
            spare_buffer: vec![],
            uncut: 0..0,
            chunk_count: 0,
            ids: Spool::new(repo.scratch.as_deref()),
        })
    }

    /// Reads a file to its end. Returns its size, and the byte range of its chunk IDs in the result
    /// of [`Archiver::finish`].
    pub fn add_file(&mut self, reader: &mut impl Read) -> Result<(u64, Range<u64>)> {
        let mut size = 0;
        let first = self.chunk_count;
        loop {
            if self.uncut.end == self.batch.bytes.len() {
                self.submit()?;
            }
            // The uncut bytes from earlier reads have no chunk boundary, so the first search skips
            // them. Later searches start after a cut, and skip nothing.
            let mut searched = self.uncut.len();
            match reader.read(&mut self.batch.bytes[self.uncut.end..]) {
                Ok(0) => break,
                Ok(read) => {
                    self.uncut.end += read;
                    size += read as u64;
                }
                Err(e) if e.kind() == io::ErrorKind::Interrupted => {}
                Err(e) => return Err(e.into()),
            }
            while let Some(length) = self
                .chunker
                .cut(&self.batch.bytes[self.uncut.clone()], std::mem::take(&mut searched))
            {
                self.cut(length, None);
            }
        }
        if !self.uncut.is_empty() {
            self.cut(self.uncut.len(), None);
        }
        Ok((size, self.ids_since(first)))
    }

    /// Like [`Archiver::add_file`], for a file that its source has chunked.
    pub fn add_chunked_file(&mut self, reader: &mut CountingReader) -> Result<(u64, Range<u64>)> {
        let first = self.chunk_count;
        let mut size = 0;
        while let Some(header) = reader.next_chunk()? {
            if !(1..=self.chunker.max_size()).contains(&(header.size as usize)) {
                return Err(invalid_chunk("has an invalid size"));
            }
            let length = if header.has_content { header.size as usize } else { 0 };
            if self.uncut.end + length > self.batch.bytes.len()
                || self.batch.chunks.len() >= MAX_CHUNKS_PER_BATCH
            {
                self.submit()?;
                self.batch.bytes.resize(length.max(self.batch.bytes.len()), 0);
            }
            self.uncut.end += length;
            reader.read_exact(&mut self.batch.bytes[self.uncut.clone()])?;
            self.cut(length, Some(header));
            size += u64::from(header.size);
        }
        Ok((size, self.ids_since(first)))
    }

    /// Returns the byte range in `ids` for the chunks from number `first` to the latest one.
    fn ids_since(&self, first: u64) -> Range<u64> {
        first * size_of::<BlobId>() as u64..self.chunk_count * size_of::<BlobId>() as u64
    }

    /// Packs the remaining chunks, and returns the IDs of all chunks.
    pub fn finish(mut self) -> Result<Spool> {
        self.submit()?;
        while let Some((_, chunks)) = self.workers.pop()? {
            self.pack(chunks)?;
        }
        self.packer.end_data()?;
        Ok(self.ids)
    }

    /// Makes a chunk of the next `length` uncut bytes.
    fn cut(&mut self, length: usize, source_header: Option<ChunkHeader>) {
        self.batch
            .chunks
            .push(ChunkRange { range: self.uncut.start..self.uncut.start + length, source_header });
        self.uncut.start += length;
        self.chunk_count += 1;
    }

    /// Sends the batch to the workers, and starts the next one with the bytes that are not cut yet.
    fn submit(&mut self) -> Result<()> {
        let rest = &self.batch.bytes[self.uncut.clone()];
        let size = self.chunker.buffer_size().max(2 * rest.len());
        let mut bytes = if self.spare_buffer.len() >= size {
            std::mem::take(&mut self.spare_buffer)
        } else {
            vec![0; size]
        };
        bytes[..rest.len()].copy_from_slice(rest);
        self.uncut = 0..rest.len();
        let batch = std::mem::replace(&mut self.batch, Batch { bytes, chunks: vec![] });
        let Some((finished_batch, chunks)) = self.workers.push(batch)? else { return Ok(()) };
        self.spare_buffer = Arc::into_inner(finished_batch)
            .map(|batch| batch.bytes)
            .filter(|bytes| bytes.len() == self.chunker.buffer_size())
            .unwrap_or_default();
        self.pack(chunks)
    }

    /// Records the IDs of finished chunks, and passes the new ones to the packer.
    fn pack(&mut self, chunks: Vec<Chunk>) -> Result<()> {
        for Chunk { id, size, content } in chunks {
            self.ids.push(&id);
            match content {
                ChunkContent::Sealed(sealed) => {
                    self.packer.add(BlobType::Data, id, sealed, size)?
                }
                ChunkContent::Earlier
                    if self.packer.size_of(BlobType::Data, &id)? != Some(u64::from(size)) =>
                {
                    return Err(invalid_chunk("was left out, but the repository does not have it"));
                }
                ChunkContent::Earlier | ChunkContent::Stored => {}
            }
        }
        Ok(())
    }
}

/// Hashes the batch's chunks, and seals the new ones. It runs on a worker thread. Content is stored
/// only under the hash that is computed here, whatever its source claims.
fn seal_batch(blobs: &Blobs, batch: &Batch) -> Result<Vec<Chunk>> {
    // Files of databases have long runs of zeros, so a chunk that repeats the one before is neither
    // hashed nor sealed. Omitted chunks are empty here.
    let mut distinct: Vec<&[u8]> = vec![];
    let mut numbers = vec![];
    for chunk in &batch.chunks {
        let plain = &batch.bytes[chunk.range.clone()];
        if distinct.last() != Some(&plain) {
            distinct.push(plain);
        }
        numbers.push(distinct.len() - 1);
    }
    let ids = digests(&distinct);
    let mut chunks = vec![];
    let mut previous = None;
    for (ChunkRange { source_header, .. }, number) in batch.chunks.iter().zip(numbers) {
        let id = ids[number];
        let plain = distinct[number];
        let is_repeat = previous.replace(number) == Some(number);
        let chunk = match source_header {
            Some(header) if !header.has_content => find_omitted(blobs, header)?,
            _ if is_repeat => Chunk { id, size: plain.len() as u32, content: ChunkContent::Stored },
            _ => seal_if_new(blobs, id, plain)?,
        };
        if source_header.is_some_and(|header| header.id != chunk.id) {
            return Err(invalid_chunk("does not match its hash"));
        }
        chunks.push(chunk);
    }
    Ok(chunks)
}

/// Seals a chunk with the hash `id`, unless the repository has it.
fn seal_if_new(blobs: &Blobs, id: BlobId, plain: &[u8]) -> Result<Chunk> {
    let is_new = blobs.index.find(BlobType::Data, &id)?.is_none();
    let content = if is_new {
        ChunkContent::Sealed(blobs.repo.cipher.seal_blob(plain)?)
    } else {
        ChunkContent::Stored
    };
    Ok(Chunk { id, size: plain.len() as u32, content })
}

/// Looks up a chunk whose content the source left out, because it took it for already stored.
fn find_omitted(blobs: &Blobs, header: &ChunkHeader) -> Result<Chunk> {
    let is_stored = blobs
        .index
        .find(BlobType::Data, &header.id)?
        .is_some_and(|(_, blob)| blob.size() == u64::from(header.size));
    Ok(Chunk {
        id: header.id,
        size: header.size,
        content: if is_stored { ChunkContent::Stored } else { ChunkContent::Earlier },
    })
}

fn invalid_chunk(reason: &str) -> Error {
    let advice =
        "the backup was discarded, so make a new one, and check that host if it happens again";
    Error::failed(
        ErrorCode::SourceInvalid,
        format!("a chunk from the node's host {reason}; {advice}"),
    )
}
