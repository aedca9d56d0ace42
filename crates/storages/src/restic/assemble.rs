//! Writes the trees of a snapshot, once its files are stored. Unchanged data, which was not read,
//! gets the chunks of the earlier snapshot here. Chunks are named by the hash of their content, so
//! the only thing taken on trust is what the engine reports about each file.

use super::{
    base::LOST,
    blobs::Blobs,
    chunk_finder::ChunkFinder,
    nodes,
    packer::Packer,
    seal::BlobId,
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

/// An entry that was read.
pub struct ReadEntry {
    pub path: PathBuf,
    /// With the size that the file has in the snapshot.
    pub node: Node,
    /// Where the IDs of the chunks that were read lie.
    pub fresh: Range<u64>,
    pub keep: BaseReuse,
}

impl ReadEntry {
    pub fn without_content(path: PathBuf, node: Node) -> ReadEntry {
        ReadEntry { path, node, fresh: 0..0, keep: BaseReuse::Nothing }
    }
}

pub struct Assembler<'a> {
    pub blobs: &'a Blobs,
    pub packer: &'a mut Packer,
    pub ids: &'a Spool,
    /// In path order, but for our own record, which comes last.
    pub listed: Peekable<std::vec::IntoIter<ReadEntry>>,
    /// A directory of the earlier snapshot that need not be read again.
    pub parsed: Option<(TreeId, Tree)>,
    pub progress: &'a Progress,
}

impl Assembler<'_> {
    /// Stores the directory `path`. `base` is the same one in the earlier snapshot; if that cannot
    /// be read, it counts as empty.
    pub fn tree(&mut self, path: &Path, base: Option<TreeId>) -> Result<TreeId> {
        let base = base.and_then(|id| self.earlier_tree(id));
        let earlier: HashMap<&str, _> =
            base.iter().flat_map(Tree::nodes).map(|found| (found.0.name.as_str(), found)).collect();
        let mut entries = vec![];
        while let Some(mut entry) = self.next_in(path) {
            if entry.node.is_dir() {
                let below =
                    earlier.get(entry.node.name.as_str()).and_then(|(node, _)| node.subtree);
                entry.node.subtree = Some(self.tree(&entry.path, below)?);
            }
            entries.push(entry);
        }
        entries.sort_by(|a, b| a.node.name.cmp(&b.node.name));
        if let Some([twice, _]) = entries.array_windows().find(|[a, b]| a.node.name == b.node.name)
        {
            return Err(Error::failed(
                ErrorCode::SourceInvalid,
                format!("the source has entries below the file {}", twice.path.display()),
            ));
        }
        let mut writer = TreeWriter::new()?;
        for entry in entries {
            let old = earlier
                .get(entry.node.name.as_str())
                .filter(|(node, _)| node.is_file())
                .map(|(_, content)| content.clone());
            let size = entry.node.meta.size;
            self.add(&mut writer, entry, old)?;
            self.progress.add(size);
        }
        let tree = writer.finish(&self.blobs.repo.seal)?;
        if self.blobs.index.find(BlobType::Tree, &tree.id)?.is_none() {
            self.packer.add(BlobType::Tree, tree.id, tree.bytes, tree.size)?;
        }
        Ok(Id::new(tree.id).into())
    }

    fn earlier_tree(&mut self, id: TreeId) -> Option<Tree> {
        let parsed = self.parsed.take_if(|(parsed, _)| *parsed == id);
        parsed.map(|(_, tree)| tree).or_else(|| self.blobs.tree(&id).ok())
    }

    /// The next entry of `dir`. A source need not name the directories that its files lie in.
    fn next_in(&mut self, dir: &Path) -> Option<ReadEntry> {
        let next = &self.listed.peek()?.path;
        let name = next.strip_prefix(dir).ok()?.iter().next()?;
        let path = dir.join(name);
        if *next == path {
            self.listed.next()
        } else {
            Some(ReadEntry::without_content(path, nodes::implied_dir(name)))
        }
    }

    fn add(
        &self,
        writer: &mut TreeWriter,
        entry: ReadEntry,
        old: Option<FileChunks>,
    ) -> Result<()> {
        let fresh = FileChunks::new(self.ids, entry.fresh);
        let size = entry.node.meta.size;
        let lost = || {
            Error::failed(
                LOST,
                format!("{} is missing in the previous backup", entry.path.display()),
            )
        };
        let mut total = 0;
        match &entry.keep {
            BaseReuse::Nothing => return writer.add(entry.node, fresh),
            BaseReuse::Whole => {
                let mut finder = ChunkFinder::new(&self.blobs.index);
                let counted = |id: Result<BlobId>| {
                    let id = id?;
                    total += self.size_of(&mut finder, &id)?.ok_or_else(lost)?;
                    Ok(id)
                };
                writer.add(entry.node, old.ok_or_else(lost)?.map(counted))?;
            }
            BaseReuse::Except(changed) => {
                self.weave(writer, entry.node, changed, (old.ok_or_else(lost)?, fresh), &lost)?;
                total = size;
            }
        }
        match total == size {
            true => Ok(()),
            false => Err(Error::integrity(format!(
                "{} does not have the expected {size} bytes",
                entry.path.display()
            ))
            .with_code(LOST)),
        }
    }

    /// Adds a file whose `changed` stretches are the fresh chunks. All others are the old chunks at
    /// the same place.
    fn weave(
        &self,
        writer: &mut TreeWriter,
        node: Node,
        changed: &[Range<u64>],
        chunks: (FileChunks, FileChunks),
        lost: &dyn Fn() -> Error,
    ) -> Result<()> {
        let (mut old, mut fresh) = chunks;
        let size = node.meta.size;
        let mut changed = changed.iter().peekable();
        let mut finder = ChunkFinder::new(&self.blobs.index);
        let piece = self
            .size_of(&mut finder, &old.clone().next().ok_or_else(lost)??)?
            .filter(|piece| *piece > 0)
            .ok_or_else(lost)?;
        let woven = (0..size.div_ceil(piece)).map(|number| {
            let start = number * piece;
            let end = size.min((number + 1) * piece);
            let kept = old.next();
            while changed.next_if(|stretch| stretch.end <= start).is_some() {}
            let is_fresh =
                changed.peek().is_some_and(|stretch| stretch.start <= start && end <= stretch.end);
            let id = if is_fresh { fresh.next() } else { kept }.ok_or_else(lost)??;
            if self.size_of(&mut finder, &id)? == Some(end - start) { Ok(id) } else { Err(lost()) }
        });
        writer.add(node, woven)?;
        fresh.next().map_or(Ok(()), |_| Err(lost()))
    }

    fn size_of(&self, finder: &mut ChunkFinder, id: &BlobId) -> Result<Option<u64>> {
        match finder.find(id)? {
            Some((_, blob)) => Ok(Some(blob.size())),
            None => self.packer.size_of(BlobType::Data, id),
        }
    }
}
