//! Puts new blobs into packs, and the packs into the storage. Each object is read back at once, while the next ones are written, and an
//! index file names only packs that were read back.

use super::{
    PACK_BYTES, Repo,
    blobs::{SLICE, check_object},
    index::{IndexFile, IndexPack},
    seal::{BlobId, Seal, name_of},
    table::{IndexBlob, Table},
};
use crate::{place::Objects, source::Tally, workers::Workers};
use bytes::Bytes;
use mainstay_model::{Error, Result};
use rustic_core::{FileType, Id, repofile::BlobType};
use std::{
    sync::{
        Arc, Mutex, MutexGuard, PoisonError,
        atomic::{AtomicUsize, Ordering},
    },
    time::{Duration, Instant},
};

const MOST_BLOBS_IN_PACK: usize = 10_000;
const MOST_BLOBS_IN_INDEX: usize = 50_000;
/// What an index file names need not be sent again after a backup was interrupted.
const INDEX_EVERY: Duration = Duration::from_secs(300);
/// How many packs are under way. A near storage writes one while another is read back.
const UPLOADS: usize = 2;
const FAR_UPLOADS: usize = 4;

/// The objects that one backup wrote, with their sizes.
#[derive(Default, Clone)]
pub struct Written {
    pub packs: Vec<(Id, u64)>,
    pub indexes: Vec<(Id, u64)>,
}

impl Written {
    pub fn bytes(&self) -> u64 {
        self.packs.iter().chain(&self.indexes).map(|(_, size)| size).sum()
    }
}

/// Writes the objects of one backup.
pub struct Uploader {
    objects: Arc<dyn Objects>,
    tally: Arc<Tally>,
    written: Mutex<Written>,
    under_way: AtomicUsize,
}

impl Uploader {
    pub fn new(repo: &Repo, tally: &Arc<Tally>) -> Arc<Uploader> {
        Arc::new(Uploader {
            objects: repo.objects.clone(),
            tally: tally.clone(),
            written: Mutex::default(),
            under_way: AtomicUsize::new(0),
        })
    }

    pub fn is_busy(&self) -> bool {
        self.under_way.load(Ordering::Relaxed) > 0
    }

    pub fn written(&self) -> MutexGuard<'_, Written> {
        self.written.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// An error ends the whole backup at once.
    fn upload(&self, kind: FileType, bytes: &Bytes) -> Result<Id> {
        let (id, size) = (name_of(bytes), bytes.len() as u64);
        let upload = || {
            self.tally.verdict()?;
            self.objects.write(kind, &id, std::slice::from_ref(bytes)).map_err(|e| e.context("writing to the repository"))?;
            match kind {
                FileType::Pack => self.written().packs.push((id, size)),
                _ => self.written().indexes.push((id, size)),
            }
            self.tally.verdict()?;
            check_object(self.objects.as_ref(), kind, &id, size)
        };
        self.under_way.fetch_add(1, Ordering::Relaxed);
        let uploaded = upload();
        self.under_way.fetch_sub(1, Ordering::Relaxed);
        uploaded.map(|()| id).inspect_err(|e| self.tally.fail(e.clone()))
    }
}

#[derive(Default)]
struct OpenPack {
    bytes: Vec<u8>,
    blobs: Vec<IndexBlob>,
}

type ClosedPack = (Bytes, Vec<IndexBlob>);

pub struct Packer {
    seal: Seal,
    uploader: Arc<Uploader>,
    /// All blobs that were added. Their packs have no numbers.
    added: Table,
    open: OpenPack,
    uploads: Workers<ClosedPack, Id>,
    /// The packs that no index file names yet, and since when.
    unnamed: (IndexFile, Instant),
}

impl Packer {
    pub fn new(repo: &Repo, uploader: &Arc<Uploader>) -> Result<Packer> {
        let (count, shared) = (if repo.objects.is_far() { FAR_UPLOADS } else { UPLOADS }, uploader.clone());
        Ok(Packer {
            seal: repo.seal.clone(),
            uploader: uploader.clone(),
            added: Table::new(repo.scratch.as_deref()),
            open: OpenPack::default(),
            uploads: Workers::new(count, count, move |(bytes, _): &ClosedPack| shared.upload(FileType::Pack, bytes))?,
            unnamed: (IndexFile::default(), Instant::now()),
        })
    }

    /// The size of a blob that was added.
    pub fn size_of(&self, kind: BlobType, id: &BlobId) -> Result<Option<u64>> {
        Ok(self.added.find(kind, id)?.map(|(_, blob)| blob.size()))
    }

    /// Adds a compressed blob with `size` bytes of content, unless it was added before.
    pub fn add(&mut self, kind: BlobType, id: BlobId, sealed: Vec<u8>, size: u32) -> Result<()> {
        if self.size_of(kind, &id)?.is_some() {
            return Ok(());
        }
        // A blob that fills a pack becomes that pack without being copied.
        let is_large = sealed.len() >= PACK_BYTES;
        if is_large || self.open.blobs.first().is_some_and(|blob| blob.kind != kind) {
            self.close_pack()?;
        }
        let blob =
            IndexBlob { id, kind, offset: self.open.bytes.len() as u32, length: sealed.len() as u32, uncompressed_length: Some(size) };
        self.added.insert(0, &blob);
        self.open.blobs.push(blob);
        match is_large {
            true => self.open.bytes = sealed,
            false => {
                // Growing step by step would copy it, and leave the old parts to the allocator.
                self.open.bytes.reserve((SLICE as usize).saturating_sub(self.open.bytes.len()));
                self.open.bytes.extend_from_slice(&sealed);
            }
        }
        if self.open.bytes.len() >= PACK_BYTES || self.open.blobs.len() == MOST_BLOBS_IN_PACK { self.close_pack() } else { Ok(()) }
    }

    /// Frees memory for the trees.
    pub fn end_data(&mut self) -> Result<()> {
        self.added.freeze();
        self.close_pack()
    }

    /// Returns when all blobs are in the storage, and in its index.
    pub fn finish(mut self) -> Result<()> {
        self.close_pack()?;
        while let Some((pack, id)) = self.uploads.pop()? {
            self.note(id, &pack.1)?;
        }
        self.write_index()
    }

    fn close_pack(&mut self) -> Result<()> {
        let OpenPack { mut bytes, blobs } = std::mem::take(&mut self.open);
        if blobs.is_empty() {
            return Ok(());
        }
        let header = self.seal.close(&header(&blobs))?;
        bytes.extend_from_slice(&header);
        bytes.extend_from_slice(&(header.len() as u32).to_le_bytes());
        self.uploads.push((bytes.into(), blobs))?.map_or(Ok(()), |(pack, id)| self.note(id, &pack.1))
    }

    fn note(&mut self, id: Id, blobs: &[IndexBlob]) -> Result<()> {
        let (file, since) = &mut self.unnamed;
        file.packs.push(IndexPack { id, blobs: blobs.to_vec(), time: jiff::Timestamp::now() });
        let is_full = file.packs.iter().map(|pack| pack.blobs.len()).sum::<usize>() >= MOST_BLOBS_IN_INDEX;
        if is_full || since.elapsed() >= INDEX_EVERY { self.write_index() } else { Ok(()) }
    }

    fn write_index(&mut self) -> Result<()> {
        let (file, _) = std::mem::replace(&mut self.unnamed, (IndexFile::default(), Instant::now()));
        if file.packs.is_empty() {
            return Ok(());
        }
        let sealed = self.seal.close_object(&serde_json::to_vec(&file).map_err(Error::internal)?)?;
        self.uploader.upload(FileType::Index, &sealed.into()).map(drop)
    }
}

/// For each blob: its type, 2 for compressed data and 3 for a compressed tree; its stored and its plain length; its ID.
fn header(blobs: &[IndexBlob]) -> Vec<u8> {
    let mut header = Vec::new();
    for blob in blobs {
        header.push(if blob.kind == BlobType::Tree { 3 } else { 2 });
        header.extend_from_slice(&blob.length.to_le_bytes());
        header.extend_from_slice(&(blob.size() as u32).to_le_bytes());
        header.extend_from_slice(&blob.id);
    }
    header
}
