//! Checks a snapshot's structure as a reader sees it, from trees to chunks to packs, and counts its
//! files, bytes and packs.

use super::{blobs::Blobs, chunk_finder::ChunkFinder, crypto::blob_id, trees::FileChunks};
use mainstay_drivers::progress::Progress;
use mainstay_model::{Error, Result};
use rustic_core::{
    Id, TreeId,
    repofile::{BlobType, NodeType},
};
use std::collections::HashMap;

#[derive(Default)]
pub struct SnapshotStats {
    pub files: u64,
    pub links: u64,
    pub bytes: u64,
    pub tree_bytes: u64,
    /// The packs that the snapshot needs, with their sizes.
    pub packs: HashMap<Id, u64>,
}

/// Walks the whole snapshot. It reads and verifies every tree, checks that each file's chunks add
/// up to its size, and that every chunk is in a sound pack.
pub fn collect(blobs: &Blobs, root: &TreeId, progress: &Progress) -> Result<SnapshotStats> {
    let mut stats = SnapshotStats::default();
    stats.tree_bytes += stats.add_tree(blobs, root)?;
    blobs.walk(root, |path, node, content| {
        match node.node_type {
            NodeType::File => {
                let size = stats.add_chunks(blobs, content)?;
                if size != node.meta.size {
                    let recorded = node.meta.size;
                    return Err(Error::integrity(format!(
                        "{} of the snapshot should have {recorded} bytes, but its parts have {size}",
                        path.display()
                    )));
                }
                stats.files += 1;
                stats.bytes += size;
                progress.add(size);
            }
            NodeType::Dir => {
                if let Some(id) = &node.subtree {
                    stats.tree_bytes += stats.add_tree(blobs, id)?;
                }
            }
            _ => stats.links += 1,
        }
        Ok(())
    })?;
    Ok(stats)
}

impl SnapshotStats {
    /// Records the tree's pack, and returns the tree's size.
    fn add_tree(&mut self, blobs: &Blobs, id: &TreeId) -> Result<u64> {
        let (pack, blob) = blobs.find(BlobType::Tree, &blob_id(id))?;
        self.packs.insert(pack.id, pack.size);
        Ok(blob.size())
    }

    /// Records the packs of a file's chunks, and returns their total size.
    fn add_chunks(&mut self, blobs: &Blobs, content: FileChunks) -> Result<u64> {
        let mut finder = ChunkFinder::new(&blobs.index);
        let mut last_pack = None;
        let mut size = 0;
        for id in content {
            let (pack, blob) = blobs.find_next(&mut finder, &id?)?;
            if last_pack.replace(pack.id) != Some(pack.id) {
                self.packs.insert(pack.id, pack.size);
            }
            size += blob.size();
        }
        Ok(size)
    }
}
