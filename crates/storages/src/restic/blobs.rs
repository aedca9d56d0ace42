//! Reads blobs through the index, and verifies each against its hash.

use super::{
    checked_read::{ADVICE, SLICE},
    chunk_finder::ChunkFinder,
    index::{Index, Pack, PackHealth, Scope},
    nodes,
    repo::Repo,
    seal::{BlobId, raw},
    table::IndexBlob,
    trees::{FileChunks, Tree},
    window::Windows,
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

pub struct Blobs {
    pub repo: Repo,
    pub index: Index,
    /// Read when no copy that `index` names could be read: a prune may have moved the blob, or an
    /// index file may be damaged.
    later: Mutex<Option<Arc<Index>>>,
    windows: Windows,
}

impl Blobs {
    /// Reads the index as it is in the place now.
    pub fn open(repo: &Repo) -> Result<Self> {
        Ok(Blobs::new(repo, Index::read(repo, Scope::Named)?))
    }

    /// Does the same, with less work if there is an `earlier` index of this repository.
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
            later: Mutex::default(),
            windows: Windows::new(repo.objects.clone()),
        }
    }

    /// A copy that counts as good. An error says why there is none.
    pub fn find(&self, kind: BlobType, id: &BlobId) -> Result<(&Pack, IndexBlob)> {
        self.index.find(kind, id)?.ok_or_else(|| self.lost(&self.index, kind, id))
    }

    /// Does the same for the next chunk of a file.
    pub fn find_next<'a>(
        &self,
        chunks: &mut ChunkFinder<'a>,
        id: &BlobId,
    ) -> Result<(&'a Pack, IndexBlob)> {
        chunks.find(id)?.ok_or_else(|| self.lost(&self.index, BlobType::Data, id))
    }

    /// The copy that is the most likely to be readable, whether it counts as good or not.
    pub fn locate(&self, kind: BlobType, id: &BlobId) -> Result<(Id, IndexBlob)> {
        self.with_any_copy(kind, id, |pack, blob| Ok((*pack, *blob)))
    }

    fn lost(&self, index: &Index, kind: BlobType, id: &BlobId) -> Error {
        let objects = &self.repo.objects;
        let state =
            |pack: &Pack| if pack.standing == PackHealth::Missing { "missing" } else { "damaged" };
        let packs = index
            .copies(kind, id)
            .unwrap_or_default()
            .into_iter()
            .map(|row| &index.packs[row.pack as usize]);
        let mut causes: Vec<_> = packs
            .map(|pack| format!("{} ({})", objects.name(FileType::Pack, &pack.id), state(pack)))
            .collect();
        causes.extend(
            index
                .damaged_files
                .iter()
                .take(8)
                .map(|file| format!("{} (damaged)", objects.name(FileType::Index, file))),
        );
        let cause = if causes.is_empty() { "it is in no index".into() } else { causes.join(", ") };
        Error::integrity(format!(
            "{}: some data of this backup is lost: {cause}. {ADVICE} (blob {})",
            objects.location(),
            hex::encode(id)
        ))
    }

    /// Calls `open` with one copy after the other, until one is good. Only an index that was read
    /// after the failure can show that there is none.
    fn with_any_copy<T>(
        &self,
        kind: BlobType,
        id: &BlobId,
        open: impl Fn(&Id, &IndexBlob) -> Result<T>,
    ) -> Result<T> {
        let earlier = self.later.lock().clone();
        let failure =
            match self.try_copies(earlier.as_deref().unwrap_or(&self.index), kind, id, &open) {
                Err(e) if !e.is_transient() && self.index.scope != Scope::Everything => e,
                done => return done,
            };
        let later = {
            let mut later = self.later.lock();
            // Another thread may have read it in the meantime.
            match later
                .clone()
                .filter(|later| earlier.as_ref().is_none_or(|earlier| !Arc::ptr_eq(earlier, later)))
            {
                Some(index) => index,
                None => later.insert(Arc::new(Index::read(&self.repo, Scope::Everything)?)).clone(),
            }
        };
        self.try_copies(&later, kind, id, &open)
            .map_err(|e| if e.kind == ErrorKind::Integrity { failure } else { e })
    }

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
            if pack.standing == PackHealth::Missing {
                continue;
            }
            match open(&pack.id, &row.blob) {
                // A copy that could not be read may be good.
                Err(e) if !e.is_transient() => {
                    failure = failure.filter(|first| first.kind != ErrorKind::Integrity).or(Some(e))
                }
                done => return done,
            }
        }
        Err(failure.unwrap_or_else(|| self.lost(index, kind, id)))
    }

    pub fn sealed(&self, pack: &Id, blob: &IndexBlob) -> Result<Vec<u8>> {
        let mut bytes = Vec::with_capacity(blob.length as usize);
        for at in (u64::from(blob.offset)..blob.end()).step_by(SLICE as usize) {
            bytes.extend_from_slice(
                &self
                    .repo
                    .reading(|| self.windows.read(pack, at, SLICE.min(blob.end() - at) as usize))?,
            );
        }
        Ok(bytes)
    }

    pub fn tree(&self, id: &TreeId) -> Result<Tree> {
        let tree = self.with_any_copy(BlobType::Tree, &raw(id), |pack, blob| {
            let mut sealed = self.sealed(pack, blob)?;
            let tree = self.repo.seal.open_in_place(&mut sealed).and_then(|text| {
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
            tree.map_err(|e| self.repo.found_damaged(pack, &e.message))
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

    /// The content of this copy.
    pub fn plain(&self, pack: &Id, blob: &IndexBlob) -> Result<Vec<u8>> {
        let mut plain = vec![0; blob.size() as usize];
        self.repo.open_blob(pack, blob, &self.sealed(pack, blob)?, &mut plain)?;
        Ok(plain)
    }

    /// The content of a chunk, from any good copy.
    pub fn data(&self, id: &BlobId) -> Result<Vec<u8>> {
        self.with_any_copy(BlobType::Data, id, |pack, blob| self.plain(pack, blob))
    }

    /// The bytes of a small file.
    pub fn read(&self, content: FileChunks) -> Result<Vec<u8>> {
        let mut all = Vec::new();
        for id in content {
            all.append(&mut self.data(&id?)?);
        }
        Ok(all)
    }

    /// Does the same without fetching the megabytes around it, for a file whose neighbours in the
    /// pack nobody reads.
    pub fn read_alone(&self, content: FileChunks) -> Result<Vec<u8>> {
        let repo = &self.repo;
        let open = |pack: &Id, blob: &IndexBlob| -> Result<Vec<u8>> {
            let offset = u64::from(blob.offset);
            let length = blob.length as usize;
            let sealed =
                repo.reading(|| repo.objects.read_at(FileType::Pack, pack, offset, length))?;
            let mut plain = vec![0; blob.size() as usize];
            repo.open_blob(pack, blob, &sealed, &mut plain).map(|()| plain)
        };
        let mut all = Vec::new();
        for id in content {
            all.append(&mut self.with_any_copy(BlobType::Data, &id?, open)?);
        }
        Ok(all)
    }

    /// Every node below `root` in path order, directories before what they hold. Iterative, so that
    /// no tree is too deep. Returns the directory with the most chunks.
    pub fn walk(
        &self,
        root: &TreeId,
        mut visit: impl FnMut(PathBuf, &Node, FileChunks) -> Result<()>,
    ) -> Result<Option<(TreeId, Tree)>> {
        let mut largest: Option<(TreeId, Tree)> = None;
        let mut open = vec![(PathBuf::new(), *root, self.tree(root)?, 0)];
        while let Some((dir, _, tree, place)) = open.last_mut() {
            let Some((node, content)) = tree.get(*place) else {
                let finished = open.pop().map(|(_, id, tree, _)| (id, tree));
                largest = largest.into_iter().chain(finished).max_by_key(|(_, tree)| tree.chunks());
                continue;
            };
            *place += 1;
            let path = dir.join(node.name());
            visit(path.clone(), node, content)?;
            if node.is_dir() {
                let subtree = node.subtree.ok_or_else(|| {
                    Error::integrity(format!(
                        "directory {} of the snapshot has no content",
                        path.display()
                    ))
                })?;
                open.push((path, subtree, self.tree(&subtree)?, 0));
            }
        }
        Ok(largest)
    }
}
