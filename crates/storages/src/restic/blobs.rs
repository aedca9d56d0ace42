//! Reads blobs through the index, and verifies each against its hash.
//!
//! restic splits files into chunks, and stores each chunk and each directory listing (a tree) as a
//! blob. Blobs are bundled into packs, and the index says which pack has which blob. A blob may
//! have copies in several packs.

use super::{
    checked_read::{MAX_READ_BYTES, repair_advice},
    chunk_finder::ChunkFinder,
    crypto::{BlobId, blob_id},
    index::{Index, Pack, PackHealth, Scope},
    nodes,
    repo::Repo,
    table::IndexBlob,
    trees::{FileChunks, Tree},
    window::WindowCache,
};
use mainstay_model::{Error, ErrorKind, Result};
use parking_lot::Mutex;
use rustic_core::{
    FileType, Id, TreeId,
    repofile::{BlobType, Node},
};
use std::{
    io::Read,
    path::{Path, PathBuf},
    sync::Arc,
};

/// A tree up to this size is decompressed whole, as JSON is parsed much faster from memory.
const WHOLE_TREE_BYTES: u32 = 32 << 20;

/// A repository with its index, for reading blobs.
pub struct Blobs {
    pub repo: Repo,
    pub index: Index,
    /// A newer index, read once no copy in `index` was readable: a prune may have moved the blob,
    /// or an index file may be damaged.
    newer_index: Mutex<Option<Arc<Index>>>,
    windows: WindowCache,
}

impl Blobs {
    /// Reads the repository's current index.
    pub fn open(repo: &Repo) -> Result<Self> {
        Ok(Blobs::new(repo, Index::read(repo, Scope::Indexed)?))
    }

    /// Like `open`, with less work if there is an `earlier` index of this repository.
    pub fn reopen(repo: &Repo, earlier: Option<Index>) -> Result<Self> {
        match earlier {
            Some(index) => Ok(Blobs::new(repo, index.reread(repo)?)),
            None => Blobs::open(repo),
        }
    }

    pub fn new(repo: &Repo, index: Index) -> Self {
        Blobs {
            repo: repo.clone(),
            index,
            newer_index: Mutex::default(),
            windows: WindowCache::new(repo.objects.clone()),
        }
    }

    /// Finds a copy of the blob in a sound pack. The error says why there is none.
    pub fn find(&self, kind: BlobType, id: &BlobId) -> Result<(&Pack, IndexBlob)> {
        self.index.find(kind, id)?.ok_or_else(|| self.lost_error(&self.index, kind, id))
    }

    /// Like `find`, for the next chunk of a file.
    pub fn find_next<'a>(
        &self,
        finder: &mut ChunkFinder<'a>,
        id: &BlobId,
    ) -> Result<(&'a Pack, IndexBlob)> {
        finder.find(id)?.ok_or_else(|| self.lost_error(&self.index, BlobType::Data, id))
    }

    /// Finds the copy that is most likely to be readable, even if its pack is not sound.
    pub fn locate(&self, kind: BlobType, id: &BlobId) -> Result<(Id, IndexBlob)> {
        self.with_any_copy(kind, id, |pack, blob| Ok((*pack, *blob)))
    }

    /// Returns the error for a blob without a good copy. It names the bad packs and index files.
    fn lost_error(&self, index: &Index, kind: BlobType, id: &BlobId) -> Error {
        let objects = &self.repo.objects;
        let describe =
            |pack: &Pack| if pack.health == PackHealth::Missing { "missing" } else { "damaged" };
        let packs = index
            .copies(kind, id)
            .unwrap_or_default()
            .into_iter()
            .map(|row| &index.packs[row.pack as usize]);
        let mut causes: Vec<_> = packs
            .map(|pack| format!("{} ({})", objects.name(FileType::Pack, &pack.id), describe(pack)))
            .collect();
        causes.extend(
            index
                .damaged_files
                .iter()
                .take(8)
                .map(|file| format!("{} (damaged)", objects.name(FileType::Index, file))),
        );
        let cause = if causes.is_empty() { "it is in no index".into() } else { causes.join(", ") };
        let advice = repair_advice();
        let text = format!(
            "{}: some data of this backup is lost: {cause}. {advice} (blob {})",
            objects.location(),
            hex::encode(id)
        );
        Error::integrity(text).with_actions(advice.actions)
    }

    /// Calls `open` with each copy until one succeeds. If all fail, it tries again with a newer
    /// index, as only an index read after the failure can prove that no copy is good.
    fn with_any_copy<T>(
        &self,
        kind: BlobType,
        id: &BlobId,
        open: impl Fn(&Id, &IndexBlob) -> Result<T>,
    ) -> Result<T> {
        // `known` is the newer index that an earlier call has read, if there is one.
        let known = self.newer_index.lock().clone();
        let failure =
            match self.try_copies(known.as_deref().unwrap_or(&self.index), kind, id, &open) {
                Err(e) if !e.is_transient() && self.index.scope != Scope::Everything => e,
                result => return result,
            };
        let newer = {
            let mut newer = self.newer_index.lock();
            // Another thread may have read a newer index meanwhile.
            match newer
                .clone()
                .filter(|newer| known.as_ref().is_none_or(|known| !Arc::ptr_eq(known, newer)))
            {
                Some(index) => index,
                None => newer.insert(Arc::new(Index::read(&self.repo, Scope::Everything)?)).clone(),
            }
        };
        self.try_copies(&newer, kind, id, &open)
            .map_err(|e| if e.kind == ErrorKind::Integrity { failure } else { e })
    }

    /// Calls `open` with each copy that `index` has, until one succeeds or fails with a transient
    /// error.
    fn try_copies<T>(
        &self,
        index: &Index,
        kind: BlobType,
        id: &BlobId,
        open: impl Fn(&Id, &IndexBlob) -> Result<T>,
    ) -> Result<T> {
        let mut failure: Option<Error> = None;
        for row in index.copies(kind, id)? {
            let pack = &index.packs[row.pack as usize];
            if pack.health == PackHealth::Missing {
                continue;
            }
            match open(&pack.id, &row.blob) {
                // Prefer an error that is not damage: a copy that could not be read may be good.
                Err(e) if !e.is_transient() => {
                    failure = failure.filter(|first| first.kind != ErrorKind::Integrity).or(Some(e))
                }
                result => return result,
            }
        }
        Err(failure.unwrap_or_else(|| self.lost_error(index, kind, id)))
    }

    /// Reads a blob as it is stored, still encrypted and not verified.
    pub fn read_sealed(&self, pack: &Id, blob: &IndexBlob) -> Result<Vec<u8>> {
        let mut bytes = Vec::with_capacity(blob.length as usize);
        for offset in (u64::from(blob.offset)..blob.end()).step_by(MAX_READ_BYTES as usize) {
            bytes.extend_from_slice(&self.repo.track_read(|| {
                self.windows.read(pack, offset, MAX_READ_BYTES.min(blob.end() - offset) as usize)
            })?);
        }
        Ok(bytes)
    }

    /// Reads and parses a tree from any good copy. Fails if an entry's name is not safe in a path.
    pub fn tree(&self, id: &TreeId) -> Result<Tree> {
        let tree = self.with_any_copy(BlobType::Tree, &blob_id(id), |pack, blob| {
            let mut sealed = self.read_sealed(pack, blob)?;
            let tree = self.repo.cipher.open_in_place(&mut sealed).and_then(|text| {
                let scratch = self.repo.scratch.as_deref();
                let Some(size) = blob.uncompressed_length else {
                    return Tree::parse_bytes(text, &blob.id, scratch);
                };
                if size <= WHOLE_TREE_BYTES {
                    let json = zstd::bulk::Decompressor::new()?.decompress(text, size as usize)?;
                    return Tree::parse_bytes(&json, &blob.id, scratch);
                }
                Tree::parse(zstd::Decoder::with_buffer(text)?.take(size.into()), &blob.id, scratch)
            });
            tree.map_err(|e| self.repo.report_damage(pack, &e.message))
        })?;
        if let Some((node, _)) =
            tree.nodes().find(|(node, _)| !nodes::is_plain_name(Path::new(&node.name())))
        {
            return Err(Error::integrity(format!(
                "a directory of the snapshot has an invalid name {:?}",
                node.name
            )));
        }
        Ok(tree)
    }

    /// Reads, decrypts and verifies one copy of a blob.
    pub fn read_plain(&self, pack: &Id, blob: &IndexBlob) -> Result<Vec<u8>> {
        let mut plain = vec![0; blob.size() as usize];
        self.repo.open_blob(pack, blob, &self.read_sealed(pack, blob)?, &mut plain)?;
        Ok(plain)
    }

    /// Reads a chunk from any good copy.
    pub fn read_chunk(&self, id: &BlobId) -> Result<Vec<u8>> {
        self.with_any_copy(BlobType::Data, id, |pack, blob| self.read_plain(pack, blob))
    }

    /// Reads a small file into memory.
    pub fn read_file(&self, content: FileChunks) -> Result<Vec<u8>> {
        let mut bytes = Vec::new();
        for id in content {
            bytes.append(&mut self.read_chunk(&id?)?);
        }
        Ok(bytes)
    }

    /// Like `read_file`, but does not fetch the megabytes around each chunk. Use it if nothing else
    /// in the pack will be read.
    pub fn read_file_exactly(&self, content: FileChunks) -> Result<Vec<u8>> {
        let repo = &self.repo;
        let open = |pack: &Id, blob: &IndexBlob| -> Result<Vec<u8>> {
            let offset = u64::from(blob.offset);
            let length = blob.length as usize;
            let sealed =
                repo.track_read(|| repo.objects.read_at(FileType::Pack, pack, offset, length))?;
            let mut plain = vec![0; blob.size() as usize];
            repo.open_blob(pack, blob, &sealed, &mut plain).map(|()| plain)
        };
        let mut bytes = Vec::new();
        for id in content {
            bytes.append(&mut self.with_any_copy(BlobType::Data, &id?, open)?);
        }
        Ok(bytes)
    }

    /// Visits every node below `root` in path order, each directory before its entries. It is
    /// iterative, so that no tree is too deep. Returns the tree with the most chunks, which an
    /// incremental backup caches for its base.
    pub fn walk(
        &self,
        root: &TreeId,
        mut visit: impl FnMut(PathBuf, &Node, FileChunks) -> Result<()>,
    ) -> Result<Option<(TreeId, Tree)>> {
        let mut largest: Option<(TreeId, Tree)> = None;
        // Each open directory: its path, its tree's ID, its tree, and the position of its next
        // node.
        let mut stack = vec![(PathBuf::new(), *root, self.tree(root)?, 0)];
        while let Some((dir, _, tree, position)) = stack.last_mut() {
            let Some((node, content)) = tree.get(*position) else {
                let finished = stack.pop().map(|(_, id, tree, _)| (id, tree));
                largest = largest.into_iter().chain(finished).max_by_key(|(_, tree)| tree.chunks());
                continue;
            };
            *position += 1;
            let path = dir.join(node.name());
            visit(path.clone(), node, content)?;
            if node.is_dir() {
                let subtree = node.subtree.ok_or_else(|| {
                    Error::integrity(format!(
                        "directory {} of the snapshot has no content",
                        path.display()
                    ))
                })?;
                stack.push((path, subtree, self.tree(&subtree)?, 0));
            }
        }
        Ok(largest)
    }
}
