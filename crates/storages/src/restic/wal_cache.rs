//! What is remembered between two uploads to a WAL archive.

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
    /// There was damage, so the next part builds on nothing.
    pub is_invalid: bool,
    /// The newest snapshots. `None` if they are not known.
    pub published: Option<VecDeque<(BackupId, Id)>>,
    /// The index files that were written since the last merge, which then need not be read.
    pub index_files: HashMap<Id, IndexFile>,
}

pub struct LastPart {
    pub snapshot: Id,
    /// With only those blobs that the snapshot uses.
    pub packs: Vec<IndexPack>,
}

impl WalCache {
    /// The packs that the next part may use.
    pub fn packs(&self) -> HashSet<Id> {
        self.last.iter().flat_map(|last| &last.packs).map(|pack| pack.id).collect()
    }

    pub fn invalidate(&mut self) {
        self.is_invalid = true;
    }
}
