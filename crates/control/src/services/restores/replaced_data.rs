//! The data that a restore, an upgrade or the rebuild of a node has replaced, and that is kept for
//! some days.
//!
//! The data is in a directory next to the node's data directory. Its name is called `label`, or
//! `aside` in requests to agents.

use crate::{
    App,
    app::failover_state::ReplacedNodeData,
    services::{
        clusters::topology,
        nodes::{destroy, leaders},
    },
};
use mainstay_model::{
    ClusterId, NodeId, OptionalExtension, Result, Time,
    cluster::{Cluster, PreviousVersion},
    restore::Restore,
};
use mainstay_operations::Tx;
use mainstay_rpc::verbs::HasInactiveData;
use mainstay_store as store;

/// The prefix of the directory with the data from before a restore or an upgrade. The directory of
/// an undo has another name.
const PREVIOUS_DATA_PREFIX: &str = "previous-";

/// Replaced data, by what replaced it. Each variant has the record that names the directory.
pub(crate) enum ReplacedData {
    Restore(Box<Restore>),
    Upgrade(ClusterId, Box<PreviousVersion>),
    RebuiltNode(ReplacedNodeData),
}

/// Returns all replaced data that the cluster has.
pub(crate) async fn of_cluster(app: &App, cluster: &Cluster) -> Result<Vec<ReplacedData>> {
    // Everything has expired by that time, so the query returns all restores with replaced data.
    let end_of_time = Time(i64::MAX);
    let restores =
        store::restores::with_expired_replaced_data(&mut *app.store.read().await?, end_of_time)
            .await?;
    let restores = restores.into_iter().filter(|restore| restore.target == cluster.id);
    let mut all: Vec<ReplacedData> =
        restores.map(|restore| ReplacedData::Restore(Box::new(restore))).collect();
    all.extend(
        cluster
            .setup
            .previous_version
            .clone()
            .map(|old| ReplacedData::Upgrade(cluster.id.clone(), Box::new(old))),
    );
    let stored = leaders::load_state(app).await?;
    all.extend(
        stored
            .replaced_data
            .iter()
            .filter(|old| old.cluster == cluster.id)
            .cloned()
            .map(ReplacedData::RebuiltNode),
    );
    Ok(all)
}

/// Whether the node's host says that this replaced data is not there. A host that cannot tell, such
/// as one with an earlier release, leaves the answer to the undo itself.
pub(crate) async fn is_gone(
    app: &App,
    cluster: &ClusterId,
    node: &NodeId,
    aside: &str,
) -> Result<bool> {
    let plan = topology::load(app, cluster).await?.plan_of(node)?;
    let answer = app.agent.call(&HasInactiveData { plan, aside: aside.into() }).await;
    Ok(matches!(answer, Ok(false)))
}

/// Forgets the replaced data that was lost with a machine, so that no undo is offered.
pub(crate) async fn forget_lost(app: &App, cluster: &Cluster) -> Result<()> {
    for data in of_cluster(app, cluster).await? {
        let Some(label) = data.label() else { continue };
        let mut is_lost = true;
        for node in data.nodes() {
            // A node that was removed has taken its data with it.
            is_lost &= is_gone(app, &cluster.id, &node, label).await.optional()?.unwrap_or(true);
        }
        if is_lost {
            let mut tx = app.store.begin_write().await?;
            data.forget(&mut tx).await?;
            store::commit(tx).await?;
        }
    }
    Ok(())
}

impl ReplacedData {
    fn cluster(&self) -> &ClusterId {
        match self {
            ReplacedData::Restore(restore) => &restore.target,
            ReplacedData::Upgrade(cluster, _) => cluster,
            ReplacedData::RebuiltNode(old) => &old.cluster,
        }
    }

    /// Returns the nodes that have a directory with this data.
    pub fn nodes(&self) -> Vec<NodeId> {
        match self {
            ReplacedData::Restore(restore) => {
                restore.previous_voters.iter().chain(&restore.previous_node).cloned().collect()
            }
            ReplacedData::Upgrade(_, old) => vec![old.node.clone()],
            ReplacedData::RebuiltNode(old) => vec![old.node.clone()],
        }
    }

    fn label(&self) -> Option<&str> {
        match self {
            ReplacedData::Restore(restore) => restore.previous_label.as_deref(),
            ReplacedData::Upgrade(_, old) => Some(old.label.as_str()),
            ReplacedData::RebuiltNode(old) => Some(old.label.as_str()),
        }
    }

    /// Returns the consequence of deleting this data early, if Mainstay may do that. `None` if it
    /// may be the only copy of some writes.
    pub async fn early_deletion_consequence(&self, app: &App) -> Result<Option<String>> {
        if !self.label().is_some_and(|label| label.starts_with(PREVIOUS_DATA_PREFIX)) {
            return Ok(None);
        }
        // The data before a restore has the writes that came after its safety backup.
        let ReplacedData::Upgrade(cluster, old) = self else { return Ok(None) };
        let newest = app.last_good_backup(cluster).await?;
        let message =
            "the data from before the upgrade was deleted, so the upgrade cannot be undone";
        Ok(newest.is_some_and(|backup| backup.created_at > old.since).then(|| message.into()))
    }

    /// Deletes the data and its record, and returns `true`. This runs outside an operation, so it
    /// does nothing and returns `false` while an operation holds the cluster's lock.
    pub async fn delete(&self, app: &App) -> Result<bool> {
        if app.runner.lock_holder(self.cluster().as_str()).await?.is_some() {
            return Ok(false);
        }
        if let Some(label) = self.label() {
            for node in self.nodes() {
                destroy::delete_expired_data(app, None, &node, label).await?;
            }
        }
        let mut tx = app.store.begin_write().await?;
        self.forget(&mut tx).await?;
        store::commit(tx).await.map(|()| true)
    }

    /// Removes the record of this data. No file is deleted.
    async fn forget(&self, tx: &mut Tx) -> Result<()> {
        match self {
            ReplacedData::Restore(restore) => {
                let row = Restore {
                    previous_label: None,
                    previous_until: None,
                    ..Restore::clone(restore)
                };
                store::restores::update(tx, &row).await?;
            }
            ReplacedData::Upgrade(cluster, old) => {
                let mut row = store::clusters::get(tx, cluster).await?;
                row.setup.previous_version = row.setup.previous_version.filter(|now| *now != **old);
                store::clusters::update(tx, &row).await?;
            }
            ReplacedData::RebuiltNode(old) => {
                leaders::change_in(tx, |stored| stored.replaced_data.retain(|other| other != old))
                    .await?
            }
        }
        Ok(())
    }
}
