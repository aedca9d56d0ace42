//! Holds the result of comparing a node's files while the node served. The result is kept only in
//! memory, and is used once. Without it, the restore compares everything after it has
//! stopped the node.

use super::{
    chunk_store::ChunkStore,
    stamp::{ClockWatch, Stamp},
};
use crate::host::files::blocking;
use mainstay_drivers::{
    delta::ChunkChecksum,
    engine::{NodePlan, RestoreHooks},
};
use mainstay_model::{NodeId, Result};
use parking_lot::Mutex;
use sha2::{Digest, Sha256};
use std::{collections::BTreeMap, ops::Range, path::PathBuf, sync::Arc, time::Duration};
use tokio::time::Instant;

/// How long a comparison is kept. An abandoned restore does not discard its comparison, whose
/// chunks take disk space.
const LIFETIME: Duration = Duration::from_secs(24 * 3600);

pub(super) struct ComparedFile {
    /// The absolute path of the file.
    pub path: PathBuf,
    /// The file's metadata from before it was read, which changes with every write.
    pub stamp: Stamp,
    /// The hash of the list of chunks that the file was compared with. A replica is restored from a
    /// newer backup, in which the file may have another list.
    pub list_hash: [u8; 32],
    /// The byte ranges in which the file differs from the backup.
    pub differing: Vec<Range<u64>>,
    /// Whether the engine has checked the file with the differing chunks replaced.
    pub is_checked: bool,
}

pub(crate) struct Comparison {
    /// The engine's hooks, which have seen the checked files. They apply only to this version and
    /// this role.
    pub hooks: Option<Arc<dyn RestoreHooks>>,
    pub(super) version: String,
    pub(super) is_replica: bool,
    /// The compared files, by their paths in the snapshot.
    pub(super) files: BTreeMap<PathBuf, ComparedFile>,
    /// The differing chunks that were fetched already.
    pub(super) chunks: Arc<ChunkStore>,
    /// The watch on the clock, which was started before the first stamp was read.
    pub(super) clock: ClockWatch,
    pub(super) made_at: Instant,
}

impl Comparison {
    fn drop_changed_files(&mut self) {
        self.files.retain(|_, file| Stamp::read(&file.path) == Some(file.stamp));
        if self.clock.was_set() {
            tracing::warn!("the clock was set during a restore, so all files are compared again");
            self.files.clear();
        }
    }
}

pub(super) fn list_hash(chunks: &[ChunkChecksum]) -> [u8; 32] {
    let mut list = vec![];
    chunks.iter().for_each(|chunk| chunk.append_to(&mut list));
    Sha256::digest(&list).into()
}

/// The last comparison of each node.
#[derive(Default)]
pub(crate) struct Comparisons(Arc<Mutex<BTreeMap<NodeId, Comparison>>>);

impl Comparisons {
    /// Stores the node's comparison, and deletes it after [`LIFETIME`] unless it was used.
    pub(super) fn insert(&self, node: NodeId, comparison: Comparison) {
        self.0.lock().insert(node, comparison);
        let comparisons = Arc::downgrade(&self.0);
        tokio::spawn(async move {
            tokio::time::sleep(LIFETIME).await;
            if let Some(comparisons) = comparisons.upgrade() {
                comparisons.lock().retain(|_, comparison| comparison.made_at.elapsed() < LIFETIME);
            }
        });
    }

    /// Returns the comparison without the files that have changed since. Call it after the node has
    /// stopped and before its files are moved, which changes their stamps. Returns `None` if there
    /// is none for this version and role.
    pub(super) async fn take(
        &self,
        plan: &NodePlan,
        is_replica: bool,
    ) -> Result<Option<Comparison>> {
        let stored = self.0.lock().remove(&plan.id);
        let usable = stored
            .filter(|stored| stored.version == plan.version && stored.is_replica == is_replica);
        let Some(mut comparison) = usable else { return Ok(None) };
        blocking(move || {
            comparison.drop_changed_files();
            Ok(Some(comparison))
        })
        .await
    }

    pub fn discard(&self, node: &NodeId) {
        let removed = self.0.lock().remove(node);
        if let Some(comparison) = removed {
            // The disk takes a while to free a large file.
            tokio::task::spawn_blocking(move || drop(comparison));
        }
    }
}
