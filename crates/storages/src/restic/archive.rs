//! Stores the content of files. One thread reads and cuts them, others hash, compress and encrypt the chunks, and the blobs go into
//! packs in the order of the files, so that a restore reads long stretches.

use super::{
    blobs::Blobs,
    chunker::Chunker,
    packer::Packer,
    repo::Repo,
    seal::{BlobId, hash},
    spool::Spool,
};
use crate::workers::{Workers, processors};
use mainstay_model::Result;
use rustic_core::repofile::BlobType;
use std::{
    io::{self, Read},
    ops::Range,
    sync::Arc,
};

/// Chunks of one or several files.
struct Batch {
    bytes: Vec<u8>,
    chunks: Vec<Range<usize>>,
}

struct Chunk {
    id: BlobId,
    size: u32,
    /// `None` if the repository has it.
    sealed: Option<Vec<u8>>,
}

pub struct Archiver<'a> {
    chunker: Chunker,
    packer: &'a mut Packer,
    workers: Workers<Batch, Vec<Chunk>>,
    batch: Batch,
    /// The buffer of a batch that is done.
    unused: Vec<u8>,
    /// The bytes of the batch that were read and are in no chunk yet.
    uncut: Range<usize>,
    /// How many chunks were cut, and the IDs of those that came back from the workers.
    count: u64,
    ids: Spool,
}

impl<'a> Archiver<'a> {
    pub fn new(repo: &Repo, blobs: &Arc<Blobs>, packer: &'a mut Packer) -> Result<Archiver<'a>> {
        let (chunker, blobs, threads) = (Chunker::of(&repo.config)?, blobs.clone(), processors());
        let workers = Workers::new(threads, 2 * threads + 4, move |batch| seal(&blobs, batch))?.with_spare_processor()?;
        let batch = Batch { bytes: vec![0; chunker.buffer_size()], chunks: vec![] };
        Ok(Archiver { chunker, packer, workers, batch, unused: vec![], uncut: 0..0, count: 0, ids: Spool::new(repo.scratch.as_deref()) })
    }

    /// Reads a file to its end. Returns its size, and where the IDs of its chunks will be in the result of [`Archiver::finish`].
    pub fn file(&mut self, reader: &mut impl Read) -> Result<(u64, Range<u64>)> {
        let (mut size, first) = (0, self.count);
        loop {
            if self.uncut.end == self.batch.bytes.len() {
                self.submit()?;
            }
            let mut searched = self.uncut.len();
            match reader.read(&mut self.batch.bytes[self.uncut.end..]) {
                Ok(0) => break,
                Ok(read) => (self.uncut.end, size) = (self.uncut.end + read, size + read as u64),
                Err(e) if e.kind() == io::ErrorKind::Interrupted => {}
                Err(e) => return Err(e.into()),
            }
            while let Some(length) = self.chunker.cut(&self.batch.bytes[self.uncut.clone()], std::mem::take(&mut searched)) {
                self.cut(length);
            }
        }
        if !self.uncut.is_empty() {
            self.cut(self.uncut.len());
        }
        Ok((size, first * size_of::<BlobId>() as u64..self.count * size_of::<BlobId>() as u64))
    }

    /// The IDs of all chunks.
    pub fn finish(mut self) -> Result<Spool> {
        self.submit()?;
        while let Some((_, chunks)) = self.workers.pop()? {
            self.pack(chunks)?;
        }
        self.packer.end_data()?;
        Ok(self.ids)
    }

    fn cut(&mut self, length: usize) {
        self.batch.chunks.push(self.uncut.start..self.uncut.start + length);
        self.uncut.start += length;
        self.count += 1;
    }

    /// Passes the batch on, and begins the next one with what is not cut yet.
    fn submit(&mut self) -> Result<()> {
        let rest = &self.batch.bytes[self.uncut.clone()];
        let size = self.chunker.buffer_size().max(2 * rest.len());
        let mut bytes = if self.unused.len() >= size { std::mem::take(&mut self.unused) } else { vec![0; size] };
        bytes[..rest.len()].copy_from_slice(rest);
        self.uncut = 0..rest.len();
        let batch = std::mem::replace(&mut self.batch, Batch { bytes, chunks: vec![] });
        let Some((done, chunks)) = self.workers.push(batch)? else { return Ok(()) };
        self.unused =
            Arc::into_inner(done).map(|batch| batch.bytes).filter(|bytes| bytes.len() == self.chunker.buffer_size()).unwrap_or_default();
        self.pack(chunks)
    }

    fn pack(&mut self, chunks: Vec<Chunk>) -> Result<()> {
        for Chunk { id, size, sealed } in chunks {
            self.ids.push(&id);
            sealed.map_or(Ok(()), |sealed| self.packer.add(BlobType::Data, id, sealed, size))?;
        }
        Ok(())
    }
}

fn seal(blobs: &Blobs, batch: &Batch) -> Result<Vec<Chunk>> {
    let (mut chunks, mut previous) = (Vec::<Chunk>::new(), &[][..]);
    for plain in batch.chunks.iter().map(|range| &batch.bytes[range.clone()]) {
        let size = plain.len() as u32;
        // Files of databases have long runs of zeros.
        if let Some(last) = chunks.last().filter(|_| plain == previous) {
            chunks.push(Chunk { id: last.id, size, sealed: None });
            continue;
        }
        let id = hash(plain);
        let is_new = blobs.index.find(BlobType::Data, &id)?.is_none();
        chunks.push(Chunk { id, size, sealed: is_new.then(|| blobs.repo.seal.close_blob(plain)).transpose()? });
        previous = plain;
    }
    Ok(chunks)
}
