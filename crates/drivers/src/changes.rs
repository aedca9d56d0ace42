//! Reading the [changes](mainstay_model::change) of a cluster from its WAL, and undoing one.
//!
//! For an undo, the agent restores the data just before the change and just after it. The engine
//! saves what differs in a directory, from which it counts and undoes as often as it is asked to. A
//! dropped table or database is restored by the [`Extractor`](crate::extract::Extractor) instead.

use crate::{Result, extract::OpenTransaction, node::Node, progress::Progress};
use async_trait::async_trait;
use mainstay_model::{
    Error,
    backup::BackupMetadata,
    change::{Change, UndoCounts},
    node::WalPosition,
};
use serde::{Deserialize, Serialize};
use std::path::Path;

/// The file with some rows of the change, one `ChangedRow` as JSON on each line.
pub const SAMPLE_FILE: &str = "sample.jsonl";
/// The file with all rows that the last undo or count has kept, in the same format.
pub const KEPT_FILE: &str = "kept.jsonl";

/// Takes each change that was read, in the order of the WAL. It may block.
pub type ChangeSink = Box<dyn FnMut(Change) -> Result<()> + Send>;

/// The metadata key for the notable changes in a snapshot of the WAL archive, as JSON.
const KEY_CHANGES: &str = "changes";

/// What the metadata of a part says about the changes in its WAL.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub struct ListedChanges {
    pub notable: Vec<Change>,
    /// Whether all WAL of the part was read for changes.
    pub is_complete: bool,
}

impl ListedChanges {
    /// A part without a readable list counts as not read for changes.
    pub fn read(metadata: &BackupMetadata) -> ListedChanges {
        let text = metadata.names.get(KEY_CHANGES);
        text.and_then(|text| serde_json::from_str(text).ok()).unwrap_or_default()
    }

    /// Drops the changes for which `room`, a number of effects, is too small. The list then counts
    /// as incomplete, and only a search finds them.
    pub fn fit_into(&mut self, room: &mut usize) {
        let count = self.notable.len();
        self.notable.retain(|change| {
            room.checked_sub(change.effects.len().max(1)).map(|left| *room = left).is_some()
        });
        self.is_complete &= self.notable.len() == count;
    }

    pub fn write(&self, metadata: &mut BackupMetadata) -> Result<()> {
        let text = serde_json::to_string(self).map_err(Error::internal)?;
        metadata.names.insert(KEY_CHANGES.into(), text);
        Ok(())
    }
}

/// The change at which a replay stops, in place of a time.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReplayStop {
    /// The [`Change::position`].
    pub position: u64,
    /// The [`Change::transaction`].
    pub transaction: String,
    /// Whether the change is the last one that is replayed, or the first one that is not. The data
    /// of the two replays differs only in what the change did.
    pub is_inclusive: bool,
}

/// One undo of a change.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct UndoSpec {
    pub change: Change,
    /// A unique name for temporary objects. It begins with `mainstay_`, and is made of lower-case
    /// letters, digits and underscores. A repeated attempt has the same name.
    pub stage: String,
    /// For keys only: a key that was written again stays, and its old value gets this prefix.
    pub old_prefix: Option<String>,
}

#[async_trait]
pub trait ChangeLog: Send + Sync {
    /// Reads the spooled WAL up to `to`, and returns the state with which the next call continues.
    /// `node` is the running primary, which may be another one than in the last call. Without a
    /// `state`, reading begins at `to`. After an error, the call is repeated with the same state.
    ///
    /// The sink gets every transaction that has changed users' tables, but none of ordinary
    /// maintenance or of Mainstay's own tables. The WAL before the last call's `to` may be gone.
    async fn read_changes(
        &self,
        node: &Node,
        spool: &Path,
        to: &WalPosition,
        state: Option<&[u8]>,
        sink: ChangeSink,
    ) -> Result<Vec<u8>>;

    /// Fails if the running primary `target` shows that the rows or keys of the change cannot be
    /// reverted exactly, for example because a table has no key.
    async fn check_undo(&self, target: &Node, spec: &UndoSpec) -> Result<()>;

    /// Saves the rows or keys that differ between two temporary instances in the empty directory
    /// `dir`, and writes the [`SAMPLE_FILE`].
    async fn save_rows(
        &self,
        before: &Node,
        after: &Node,
        change: &Change,
        dir: &Path,
        progress: &Progress,
    ) -> Result<()>;

    /// Compares the saved rows with the live ones without locking or changing them, and writes the
    /// [`KEPT_FILE`].
    async fn count_undo(
        &self,
        target: &Node,
        spec: &UndoSpec,
        dir: &Path,
        progress: &Progress,
    ) -> Result<UndoCounts>;

    /// Reverts the saved rows, and writes the [`KEPT_FILE`]. Clients see nothing of it until the
    /// returned transaction is committed, which may add to that file. An interrupted call has committed or rolled back before
    /// this one compares.
    async fn undo(
        &self,
        target: &Node,
        spec: &UndoSpec,
        dir: &Path,
        progress: &Progress,
    ) -> Result<(UndoCounts, Box<dyn OpenTransaction>)>;

    /// Removes what the other methods may have left in `target`. Idempotent.
    async fn clean_up(&self, _target: &Node, _spec: &UndoSpec) -> Result<()> {
        Ok(())
    }
}
