//! The state that is cached between two uploads to a WAL archive.
//!
//! The archive consists of parts, each a snapshot with a stretch of WAL. The newest part is
//! uploaded again as it grows, and reuses the packs of its previous upload.

use super::index_format::{IndexFile, IndexPack};
use mainstay_model::BackupId;
use rustic_core::Id;
use std::{
    collections::{HashMap, HashSet, VecDeque},
    sync::Arc,
};

#[derive(Default)]
pub struct WalCache {
    pub last: Option<Arc<LastPart>>,
    /// Whether damage was found, so that the next part must reuse nothing.
    pub is_invalid: bool,
    /// The backup ID and the ID of each of the newest snapshots, by which a repeated upload finds
    /// that its part is already stored. `None` if they are unknown.
    pub published: Option<VecDeque<(BackupId, Id)>>,
    /// The index files written since the last merge, so that the merge need not read them.
    pub index_files: HashMap<Id, IndexFile>,
}

pub struct LastPart {
    pub snapshot: Id,
    /// The part's packs, with only the blobs that it uses.
    pub packs: Vec<IndexPack>,
}

impl WalCache {
    /// Returns the packs that the next part may reuse.
    pub fn packs(&self) -> HashSet<Id> {
        self.last.iter().flat_map(|last| &last.packs).map(|pack| pack.id).collect()
    }

    pub fn invalidate(&mut self) {
        self.is_invalid = true;
    }
}
