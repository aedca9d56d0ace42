//! Reading what the index points to, every blob held against its own hash.

use super::{
    Repo, Site,
    index::{Index, Pack},
    nodes,
    seal::{BlobId, Hashing, Seal, name_of, raw},
    table::IndexBlob,
    trees::{Content, Tree},
    window::Windows,
};
use crate::place::Objects;
use bytes::Bytes;
use mainstay_model::{Error, Result};
use rustic_core::{
    FileType, Id, TreeId,
    repofile::{BlobType, Node},
};
use std::{
    io::{self, Read, Write},
    path::{Path, PathBuf},
    sync::Arc,
};

/// The most that one request reads. A pack of data fits into it.
pub const SLICE: u64 = 24 << 20;

pub struct Blobs {
    pub objects: Arc<dyn Objects>,
    pub index: Index,
    pub seal: Seal,
    site: Arc<Site>,
    scratch: Option<PathBuf>,
    windows: Windows,
}

impl Blobs {
    /// Reads the index as it is in the place now.
    pub fn open(repo: &Repo) -> Result<Self> {
        Ok(Blobs {
            objects: repo.objects.clone(),
            index: Index::read(repo)?,
            seal: repo.seal.clone(),
            site: repo.site.clone(),
            scratch: repo.scratch.clone(),
            windows: Windows::new(repo.objects.clone()),
        })
    }

    pub fn find(&self, kind: BlobType, id: &BlobId) -> Result<(&Pack, IndexBlob)> {
        self.index.find(kind, id)?.ok_or_else(|| self.lost(id))
    }

    /// The error for a blob that no sound pack holds, naming the packs that are not.
    fn lost(&self, blob: &BlobId) -> Error {
        let name = |id: &Id| self.objects.name(FileType::Pack, id);
        let mut unsound: Vec<_> = self.site.damaged().iter().map(|id| format!("{} (damaged)", name(id))).collect();
        unsound.extend(self.index.missing.iter().take(8).map(|id| format!("{} (missing)", name(id))));
        let cause = if unsound.is_empty() { "it is in no index".into() } else { unsound.join(", ") };
        Error::integrity(format!(
            "{}: some data of this backup is lost: {cause}. Restore another backup, check the disk, then make a new backup, which stores \
             the data again (blob {})",
            self.objects.location(),
            hex::encode(blob)
        ))
    }

    /// Remembers that a pack's bytes are wrong, and returns the error for it.
    pub fn damaged(&self, pack: &Id, why: &str) -> Error {
        self.site.note_damaged(*pack);
        damaged(&self.objects.name(FileType::Pack, pack), why)
    }

    /// `plain` has the blob's size.
    pub fn open_blob(&self, pack: &Id, blob: &IndexBlob, sealed: &[u8], plain: &mut [u8]) -> Result<()> {
        self.seal.open_blob(sealed, blob.uncompressed_length.is_some(), &blob.id, plain).map_err(|e| self.damaged(pack, &e.message))
    }

    fn sealed(&self, pack: &Id, blob: &IndexBlob) -> Result<Vec<u8>> {
        let mut bytes = Vec::with_capacity(blob.length as usize);
        for at in (u64::from(blob.offset)..blob.end()).step_by(SLICE as usize) {
            bytes.extend_from_slice(&self.windows.read(pack, at, SLICE.min(blob.end() - at) as usize)?);
        }
        Ok(bytes)
    }

    pub fn tree(&self, id: &TreeId) -> Result<Tree> {
        let (pack, blob) = self.find(BlobType::Tree, &raw(id))?;
        let mut sealed = self.sealed(&pack.id, &blob)?;
        let tree = self.seal.open_in_place(&mut sealed).and_then(|text| {
            let json: Box<dyn Read> = match blob.uncompressed_length {
                Some(size) => Box::new(zstd::Decoder::with_buffer(text)?.take(size.into())),
                None => Box::new(text),
            };
            Tree::parse(json, &blob.id, self.scratch.as_deref())
        });
        let tree = tree.map_err(|e| self.damaged(&pack.id, &e.message))?;
        if let Some((node, _)) = tree.nodes().find(|(node, _)| !nodes::is_plain_name(Path::new(&node.name()))) {
            return Err(Error::integrity(format!("a directory of the snapshot has an invalid name {:?}", node.name)));
        }
        Ok(tree)
    }

    /// The bytes of a small file.
    pub fn read(&self, content: Content) -> Result<Vec<u8>> {
        let mut all = Vec::new();
        for id in content {
            let (pack, blob) = self.find(BlobType::Data, &id?)?;
            let mut plain = vec![0; blob.size() as usize];
            self.open_blob(&pack.id, &blob, &self.sealed(&pack.id, &blob)?, &mut plain)?;
            all.append(&mut plain);
        }
        Ok(all)
    }

    /// Every node below `root` in path order, directories before what they hold. Iterative, so that
    /// no tree is too deep.
    pub fn walk(&self, root: &TreeId, mut visit: impl FnMut(PathBuf, &Node, Content) -> Result<()>) -> Result<()> {
        let mut open = vec![(PathBuf::new(), self.tree(root)?, 0)];
        while let Some((dir, tree, place)) = open.last_mut() {
            let Some((node, content)) = tree.get(*place) else {
                open.pop();
                continue;
            };
            *place += 1;
            let path = dir.join(node.name());
            visit(path.clone(), node, content)?;
            if node.is_dir() {
                let subtree =
                    node.subtree.ok_or_else(|| Error::integrity(format!("directory {} of the snapshot has no content", path.display())))?;
                open.push((path, self.tree(&subtree)?, 0));
            }
        }
        Ok(())
    }
}

/// The error for a pack whose bytes are wrong.
pub fn damaged(name: &str, why: &str) -> Error {
    Error::integrity(format!(
        "{name} is damaged: {why}. Backups that use it may be damaged: restore another one, check the disk, then make a new backup, \
         which stores the data again"
    ))
}

/// Reads an object from its place and holds it against the name it was stored under, in slices.
pub fn check_object(objects: &dyn Objects, kind: FileType, id: &Id, size: u64) -> Result<()> {
    let (mut hashing, slice) = (Hashing::new(io::sink()), if objects.is_far() { SLICE } else { 1 << 20 });
    for at in (0..size).step_by(slice as usize) {
        hashing.write_all(&objects.read_at(kind, id, at, slice.min(size - at) as usize)?)?;
    }
    match Id::new(hashing.finish().1) == *id {
        true => Ok(()),
        false => Err(damaged(&objects.name(kind, id), "its content does not match its hash")),
    }
}

/// Reads a whole small object and checks it.
pub fn read_object(objects: &dyn Objects, kind: FileType, id: &Id) -> Result<Bytes> {
    let bytes = objects.read(kind, id)?;
    match name_of(&bytes) == *id {
        true => Ok(bytes),
        false => Err(damaged(&objects.name(kind, id), "its content does not match its hash")),
    }
}
