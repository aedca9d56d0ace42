//! Checks a snapshot's structure as a reader sees it, from trees to chunks to packs, and counts its
//! files, bytes and packs.

use super::{
    blobs::Blobs,
    seal::{BlobId, raw},
};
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

/// Walks the whole snapshot: every tree is read and hashed, the pieces of every file add up to its
/// size, and every pack that has any of them is there and as long as the index says.
pub fn take(blobs: &Blobs, root: &TreeId, progress: &Progress) -> Result<SnapshotStats> {
    let mut survey = SnapshotStats::default();
    survey.tree_bytes += survey.need(blobs, BlobType::Tree, &raw(root))?;
    blobs.walk(root, |path, node, mut content| {
        match node.node_type {
            NodeType::File => {
                let size = content.try_fold(0, |size, id| survey.need(blobs, BlobType::Data, &id?).map(|more| size + more))?;
                if size != node.meta.size {
                    let recorded = node.meta.size;
                    return Err(Error::integrity(format!(
                        "{} of the snapshot should have {recorded} bytes, but its parts have {size}",
                        path.display()
                    )));
                }
                survey.files += 1;
                survey.bytes += size;
                progress.add(size);
            }
            NodeType::Dir => {
                if let Some(id) = &node.subtree {
                    survey.tree_bytes += survey.need(blobs, BlobType::Tree, &raw(id))?;
                }
            }
            _ => survey.links += 1,
        }
        Ok(())
    })?;
    Ok(survey)
}

impl SnapshotStats {
    /// Returns the blob's size.
    fn need(&mut self, blobs: &Blobs, kind: BlobType, id: &BlobId) -> Result<u64> {
        let (pack, blob) = blobs.find(kind, id)?;
        self.packs.insert(pack.id, pack.size);
        Ok(blob.size())
    }
}
