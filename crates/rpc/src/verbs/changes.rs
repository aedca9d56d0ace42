//! Verbs that search the changes of a cluster, and undo one.

use super::{Done, StageRestore, Verb, peers::RepositoryRights};
use mainstay_drivers::{
    changes::UndoSpec, engine::NodePlan, partial::RestoreSubset, storage::RepositoryRef,
};
use mainstay_model::{
    NodeId,
    change::{Change, ChangeFilter, ChangedRow, UndoCounts},
};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// A page of the sample or of the kept rows of a change.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub struct ChangedRowPage {
    pub rows: Vec<ChangedRow>,
    /// The `offset` of the next page.
    pub next: Option<u64>,
}

verbs! {
    /// Returns the newest changes that match, at most `limit`, from one part of a WAL archive.
    SearchChanges { repository: RepositoryRef, snapshot: String, filter: ChangeFilter, limit: usize } -> Vec<Change>;
    /// Fails if the running primary `target` shows that the change cannot be undone exactly.
    CheckUndo { target: NodePlan, spec: UndoSpec } -> Done where on target.id;
    /// Returns whether `target` has the saved rows of the change with this `id`.
    HasChangedRows { target: NodePlan, id: String } -> bool where on target.id;
    /// Restores `subset` as it was before and after the change, to two temporary nodes, and saves
    /// what differs next to the data of `target`, for an hour. The two `restores` differ only in
    /// their nodes and in where they stop.
    SaveChangedRows { restores: [StageRestore; 2], subset: RestoreSubset, target: NodePlan, id: String, change: Change } -> Done where on target.id, using both_repositories;
    /// Reads a sample of the saved rows, or with `kept` those that the last `UndoChange` has kept.
    ReadChangedRows { target: NodePlan, id: String, kept: bool, offset: u64, limit: usize } -> ChangedRowPage where on target.id;
    /// Reverts the saved rows in `target`, and keeps the transaction open for a short time. With
    /// `count_only`, it only compares them.
    UndoChange { target: NodePlan, id: String, spec: UndoSpec, count_only: bool } -> UndoCounts where on target.id;
    /// Commits the transaction of `UndoChange`. Returns `None` if there is none any more, and
    /// otherwise how many more keys were kept in each database, as clients wrote them meanwhile.
    CommitUndo { target: NodePlan, id: String, spec: UndoSpec } -> Option<BTreeMap<String, u64>> where on target.id;
    /// Rolls back the transaction of `UndoChange` if it is open, and removes what is left.
    EndUndo { target: NodePlan, spec: UndoSpec } -> Done where on target.id;
}

fn both_repositories(verb: &mut SaveChangedRows) -> (Vec<&mut RepositoryRef>, RepositoryRights) {
    let repositories = verb.restores.iter_mut().flat_map(|restore| restore.repositories().0);
    (repositories.collect(), RepositoryRights::default())
}
