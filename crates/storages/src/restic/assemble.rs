//! Writes the trees of a snapshot, once its files are stored. Unchanged data was not read, and gets
//! the chunks of the base snapshot here. Chunks are named by the hash of their content, so only the
//! engine's report of what has changed is taken on trust.
//!
//! A tree is restic's listing of one directory, with a node for each entry. The base is the earlier
//! snapshot that an incremental backup builds on.

use super::{
    base::BASE_LOST,
    blobs::Blobs,
    chunk_finder::ChunkFinder,
    crypto::BlobId,
    nodes,
    packer::Packer,
    spool::Spool,
    trees::{FileChunks, Tree, TreeWriter},
};
use mainstay_drivers::{progress::Progress, storage::BaseReuse};
use mainstay_model::{Error, ErrorCode, Result};
use rustic_core::{
    Id, TreeId,
    repofile::{BlobType, Node},
};
use std::{
    collections::HashMap,
    iter::Peekable,
    ops::Range,
    path::{Path, PathBuf},
};

/// An entry of the source, after its content was stored.
pub struct ReadEntry {
    pub path: PathBuf,
    /// The entry's node, with the size that the file has in the snapshot.
    pub node: Node,
    /// The byte range in `Assembler::ids` with the IDs of the chunks that were read.
    pub new_chunks: Range<u64>,
    pub reuse: BaseReuse,
}

impl ReadEntry {
    pub fn without_content(path: PathBuf, node: Node) -> ReadEntry {
        ReadEntry { path, node, new_chunks: 0..0, reuse: BaseReuse::Nothing }
    }
}

/// Builds and stores the trees from the entries.
pub struct Assembler<'a> {
    pub blobs: &'a Blobs,
    pub packer: &'a mut Packer,
    pub ids: &'a Spool,
    /// The entries in path order, except for `mainstay.json`, which is last.
    pub entries: Peekable<std::vec::IntoIter<ReadEntry>>,
    /// A tree of the base snapshot that is already parsed.
    pub cached_tree: Option<(TreeId, Tree)>,
    pub progress: &'a Progress,
}

impl Assembler<'_> {
    /// Stores the tree of the directory `path`. `base` is that directory's tree in the base
    /// snapshot; if it cannot be read, it counts as empty.
    pub fn write_tree(&mut self, path: &Path, base: Option<TreeId>) -> Result<TreeId> {
        let base = base.and_then(|id| self.base_tree(id));
        let base_nodes: HashMap<&str, _> =
            base.iter().flat_map(Tree::nodes).map(|found| (found.0.name.as_str(), found)).collect();
        let mut entries = vec![];
        while let Some(mut entry) = self.next_in(path) {
            if entry.node.is_dir() {
                let base_subtree =
                    base_nodes.get(entry.node.name.as_str()).and_then(|(node, _)| node.subtree);
                entry.node.subtree = Some(self.write_tree(&entry.path, base_subtree)?);
            }
            entries.push(entry);
        }
        entries.sort_by(|a, b| a.node.name.cmp(&b.node.name));
        if let Some([duplicate, _]) =
            entries.array_windows().find(|[a, b]| a.node.name == b.node.name)
        {
            return Err(Error::failed(
                ErrorCode::SourceInvalid,
                format!("the source has entries below the file {}", duplicate.path.display()),
            ));
        }
        let mut writer = TreeWriter::new()?;
        for entry in entries {
            let base_chunks = base_nodes
                .get(entry.node.name.as_str())
                .filter(|(node, _)| node.is_file())
                .map(|(_, content)| content.clone());
            let size = entry.node.meta.size;
            self.add_entry(&mut writer, entry, base_chunks)?;
            self.progress.add(size);
        }
        let tree = writer.finish(&self.blobs.repo.cipher)?;
        if self.blobs.index.find(BlobType::Tree, &tree.id)?.is_none() {
            self.packer.add(BlobType::Tree, tree.id, tree.bytes, tree.size)?;
        }
        Ok(Id::new(tree.id).into())
    }

    fn base_tree(&mut self, id: TreeId) -> Option<Tree> {
        let cached = self.cached_tree.take_if(|(cached, _)| *cached == id);
        cached.map(|(_, tree)| tree).or_else(|| self.blobs.tree(&id).ok())
    }

    /// Returns the next entry directly in `dir`, or `None` if the next one is outside it. A source
    /// need not list the parent directories of its files, so a missing one is made up here.
    fn next_in(&mut self, dir: &Path) -> Option<ReadEntry> {
        let next = &self.entries.peek()?.path;
        let name = next.strip_prefix(dir).ok()?.iter().next()?;
        let path = dir.join(name);
        if *next == path {
            self.entries.next()
        } else {
            Some(ReadEntry::without_content(path, nodes::implied_dir(name)))
        }
    }

    /// Adds an entry to the tree, with its new chunks, its chunks in the base, or a mix of both.
    /// Reused chunks must still exist, and add up to the file's size.
    fn add_entry(
        &self,
        writer: &mut TreeWriter,
        entry: ReadEntry,
        base_chunks: Option<FileChunks>,
    ) -> Result<()> {
        let new_chunks = FileChunks::new(self.ids, entry.new_chunks);
        let size = entry.node.meta.size;
        let base_lost = || {
            Error::failed(
                BASE_LOST,
                format!("{} is missing in the previous backup", entry.path.display()),
            )
        };
        let mut total = 0;
        match &entry.reuse {
            BaseReuse::Nothing => return writer.add(entry.node, new_chunks),
            BaseReuse::Whole => {
                let mut finder = ChunkFinder::new(&self.blobs.index);
                let counted = |id: Result<BlobId>| {
                    let id = id?;
                    total += self.chunk_size(&mut finder, &id)?.ok_or_else(base_lost)?;
                    Ok(id)
                };
                writer.add(entry.node, base_chunks.ok_or_else(base_lost)?.map(counted))?;
            }
            BaseReuse::Except(changed) => {
                self.add_merged_file(
                    writer,
                    entry.node,
                    changed,
                    (base_chunks.ok_or_else(base_lost)?, new_chunks),
                    &base_lost,
                )?;
                total = size;
            }
        }
        match total == size {
            true => Ok(()),
            false => Err(Error::integrity(format!(
                "{} does not have the expected {size} bytes",
                entry.path.display()
            ))
            .with_code(BASE_LOST)),
        }
    }

    /// Adds a file that has the new chunks in its `changed` ranges, and the base's chunks
    /// everywhere else.
    fn add_merged_file(
        &self,
        writer: &mut TreeWriter,
        node: Node,
        changed: &[Range<u64>],
        chunks: (FileChunks, FileChunks),
        base_lost: &dyn Fn() -> Error,
    ) -> Result<()> {
        let (mut base_chunks, mut new_chunks) = chunks;
        let size = node.meta.size;
        let mut changed = changed.iter().peekable();
        let mut finder = ChunkFinder::new(&self.blobs.index);
        // All chunks but the last have the size of the base's first one, so each position in the
        // file has a fixed chunk number. `base_chunks` advances at every position.
        let chunk_size = self
            .chunk_size(&mut finder, &base_chunks.clone().next().ok_or_else(base_lost)??)?
            .filter(|chunk_size| *chunk_size > 0)
            .ok_or_else(base_lost)?;
        let ids = (0..size.div_ceil(chunk_size)).map(|number| {
            let start = number * chunk_size;
            let end = size.min((number + 1) * chunk_size);
            let base_id = base_chunks.next();
            while changed.next_if(|range| range.end <= start).is_some() {}
            let is_changed =
                changed.peek().is_some_and(|range| range.start <= start && end <= range.end);
            let id =
                if is_changed { new_chunks.next() } else { base_id }.ok_or_else(base_lost)??;
            if self.chunk_size(&mut finder, &id)? == Some(end - start) {
                Ok(id)
            } else {
                Err(base_lost())
            }
        });
        writer.add(node, ids)?;
        // A new chunk that is left over means that the ranges did not fit the base's chunks.
        new_chunks.next().map_or(Ok(()), |_| Err(base_lost()))
    }

    /// Returns the size of a chunk that the repository has or this backup added; otherwise `None`.
    fn chunk_size(&self, finder: &mut ChunkFinder, id: &BlobId) -> Result<Option<u64>> {
        match finder.find(id)? {
            Some((_, blob)) => Ok(Some(blob.size())),
            None => self.packer.size_of(BlobType::Data, id),
        }
    }
}
