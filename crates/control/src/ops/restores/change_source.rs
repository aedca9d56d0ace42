//! Restores the data just before or just after a change to a temporary node, for its undo.

use crate::{
    App,
    app::call_agent_on,
    ops::{backups::restore_test::temporary_node, submit::label},
    services::{
        backups::{self, changes, wal_catalogue},
        clusters::topology,
        nodes::destroy,
    },
};
use mainstay_drivers::{engine::NodePlan, partial::RestoreSubset};
use mainstay_model::{
    ActionKind, BackupId, Error, ErrorCode, HostId, NodeId, Result, StorageId,
    change::{Effect, StoredChange},
};
use mainstay_operations::{StepContext, Tx};
use mainstay_rpc::verbs::{PrepareNode, StageRestore};
use mainstay_store as store;
use serde::{Deserialize, Serialize};

/// A change, and the backup from which the WAL leads to it.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct ChangeSource {
    pub change: StoredChange,
    pub cluster_name: String,
    pub backup: BackupId,
    /// The engine's version that made the backup.
    pub version: String,
    /// The storage to read from.
    pub storage: StorageId,
    /// The host of the temporary nodes: that of the cluster's primary.
    pub host: Option<HostId>,
}

/// Adds what to do instead to the error for a change that cannot be undone.
pub fn with_advice(error: Error, stored: &StoredChange, cluster: &str) -> Error {
    if error.code != ErrorCode::CannotUndo {
        return error;
    }
    let extract = ActionKind::ExtractBeforeChange.on(cluster).target(&stored.id);
    let restore = ActionKind::RestoreBeforeChange.target(&stored.id);
    let hint = format!(
        "get a table as it was with {extract}, or all data in a new cluster with {restore}"
    );
    let has_tables = stored.change.effects.iter().any(|effect| effect.table.is_some());
    if has_tables {
        error.with_hint(hint).with_actions([extract, restore])
    } else {
        error
            .with_hint(format!("get the data in a new cluster with {restore}"))
            .with_action(restore)
    }
}

impl ChangeSource {
    /// The purpose in the names of the temporary nodes and of their directories.
    pub(super) const PURPOSE: &'static str = "undo";

    pub(super) fn with_advice(&self, error: Error) -> Error {
        with_advice(error, &self.change, &self.cluster_name)
    }

    pub(super) async fn plan(&self, cx: &StepContext<App>, node: &NodeId) -> Result<NodePlan> {
        let topology = topology::load(&cx.app, &self.change.cluster).await?;
        if topology.primary()?.host != self.host {
            let reason = "the primary has moved to another host meanwhile";
            let hint = "undo the change again; rows that are reverted already stay as they are";
            return Err(Error::conflict(ErrorCode::PrimaryChanged, reason).with_hint(hint));
        }
        Ok(temporary_node(&topology, node, &self.version, Self::PURPOSE))
    }

    /// Creates `node`, and returns the restore of the data before or after the change to it.
    pub(super) async fn prepare(
        &self,
        cx: &StepContext<App>,
        node: &NodeId,
        is_after: bool,
    ) -> Result<StageRestore> {
        let change = &self.change.change;
        let backup = backups::get(&cx.app, &self.backup).await?;
        let (repository, snapshot) =
            backups::good_copy(&cx.app, &backup, Some(&self.storage)).await?;
        let mut replay = wal_catalogue::replay_before(&cx.app, &backup, &self.change).await?;
        if is_after {
            replay.until = change.at;
            replay.stop = Some(changes::stop_at(change, true));
        }
        let mut shards = backup.metadata.iter().flat_map(|metadata| &metadata.shards);
        let slots =
            shards.find(|shard| Some(shard.number) == change.shard()).map(|shard| shard.slots());
        let plan = self.plan(cx, node).await?;
        call_agent_on(cx, self.host.as_ref(), PrepareNode { plan: plan.clone() }).await?;
        Ok(StageRestore {
            plan,
            repository,
            snapshot,
            label: label(Self::PURPOSE, &cx.operation),
            restore_test: None,
            replay: Some(replay),
            accept_differences: false,
            slots,
        })
    }

    /// The tables that the change has touched.
    pub(super) fn subset(&self) -> RestoreSubset {
        let change = &self.change.change;
        // An engine with partial restores has no transactions across databases.
        let database = change.effects.first().and_then(|effect| effect.database.clone());
        let mut tables =
            Vec::from_iter(change.effects.iter().filter_map(|e: &Effect| e.table.clone()));
        tables.sort();
        tables.dedup();
        RestoreSubset::new(database, tables)
    }

    pub(super) async fn remove_nodes(&self, cx: &StepContext<App>, nodes: &[NodeId]) -> Result<()> {
        let remove = |node| destroy::remove_own_node_on(cx, self.host.as_ref(), node);
        futures::future::join_all(Vec::from_iter(nodes.iter().map(remove)))
            .await
            .into_iter()
            .collect()
    }

    pub(super) async fn mark_undone(&self, cx: &StepContext<App>, tx: &mut Tx) -> Result<()> {
        let undone_by = Some(cx.operation.clone());
        store::data_changes::update(tx, &StoredChange { undone_by, ..self.change.clone() }).await
    }
}
