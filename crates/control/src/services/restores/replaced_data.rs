//! The data that a restore, an upgrade or the rebuild of a node has replaced, and that is kept for
//! some days.

use crate::{
    App,
    app::failover_state::ReplacedNodeData,
    services::nodes::{destroy, leaders},
};
use mainstay_model::{
    ClusterId, NodeId, Result, Time,
    cluster::{Cluster, PreviousVersion},
    restore::Restore,
};
use mainstay_store as store;

/// How the directory of the data before a restore or an upgrade is named. That of an undo has
/// another name.
const PREVIOUS: &str = "previous-";

pub(crate) enum ReplacedData {
    Restore(Box<Restore>),
    Upgrade(ClusterId, Box<PreviousVersion>),
    RebuiltNode(ReplacedNodeData),
}

/// All that the cluster has.
pub(crate) async fn of_cluster(app: &App, cluster: &Cluster) -> Result<Vec<ReplacedData>> {
    let restores =
        store::restores::previous_due(&mut *app.store.read().await?, Time(i64::MAX)).await?;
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
    let stored = leaders::stored(app).await?;
    all.extend(
        stored
            .replaced_data
            .iter()
            .filter(|aside| aside.cluster == cluster.id)
            .cloned()
            .map(ReplacedData::RebuiltNode),
    );
    Ok(all)
}

impl ReplacedData {
    fn cluster(&self) -> &ClusterId {
        match self {
            ReplacedData::Restore(restore) => &restore.target,
            ReplacedData::Upgrade(cluster, _) => cluster,
            ReplacedData::RebuiltNode(aside) => &aside.cluster,
        }
    }

    pub fn nodes(&self) -> Vec<NodeId> {
        match self {
            ReplacedData::Restore(restore) => {
                restore.previous_voters.iter().chain(&restore.previous_node).cloned().collect()
            }
            ReplacedData::Upgrade(_, old) => vec![old.node.clone()],
            ReplacedData::RebuiltNode(aside) => vec![aside.node.clone()],
        }
    }

    fn label(&self) -> Option<&str> {
        match self {
            ReplacedData::Restore(restore) => restore.previous_label.as_deref(),
            ReplacedData::Upgrade(_, old) => Some(old.label.as_str()),
            ReplacedData::RebuiltNode(aside) => Some(aside.label.as_str()),
        }
    }

    /// What its deletion means, if Mainstay may delete it early. `None` where it may be the only
    /// copy of some writes.
    pub async fn early_deletion(&self, app: &App) -> Result<Option<String>> {
        if !self.label().is_some_and(|label| label.starts_with(PREVIOUS)) {
            return Ok(None);
        }
        // The data before a restore has the writes that came after its safety backup.
        let ReplacedData::Upgrade(cluster, old) = self else { return Ok(None) };
        let newest = store::backups::last_good(&mut *app.store.read().await?, cluster).await?;
        let sentence =
            "the data from before the upgrade was deleted, so the upgrade cannot be undone";
        Ok(newest.is_some_and(|backup| backup.created_at > old.since).then(|| sentence.into()))
    }

    /// This runs outside an operation and its lock. So it does nothing, and returns `false`, while
    /// the cluster is in use.
    pub async fn delete(&self, app: &App) -> Result<bool> {
        if app.runner.lock_holder(self.cluster().as_str()).await?.is_some() {
            return Ok(false);
        }
        if let Some(label) = self.label() {
            for node in self.nodes() {
                destroy::drop_expired(app, None, &node, label).await?;
            }
        }
        let mut tx = app.store.begin_write().await?;
        match self {
            ReplacedData::Restore(restore) => {
                let row = Restore {
                    previous_label: None,
                    previous_until: None,
                    ..Restore::clone(restore)
                };
                store::restores::update(&mut tx, &row).await?;
            }
            ReplacedData::Upgrade(cluster, old) => {
                let mut row = store::clusters::get(&mut tx, cluster).await?;
                row.setup.previous_version = row.setup.previous_version.filter(|now| *now != **old);
                store::clusters::update(&mut tx, &row).await?;
            }
            ReplacedData::RebuiltNode(aside) => {
                leaders::change_in(&mut tx, |stored| {
                    stored.replaced_data.retain(|other| other != aside)
                })
                .await?
            }
        }
        store::commit(tx).await.map(|()| true)
    }
}
