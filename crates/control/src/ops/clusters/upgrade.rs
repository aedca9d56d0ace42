//! Upgrades: a rehearsal with a backup, the upgrade to another major version and its undo, and
//! minor versions.

pub mod finalize;
pub mod major;
pub mod minor;
pub mod rehearse;
pub mod undo;

use crate::{App, ops::nodes::node_steps, services::backups::wal_catalogue};
use mainstay_drivers::engine::NodePlan;
use mainstay_model::{
    ClusterId, NodeId, Result, Time,
    cluster::{Cluster, PreviousVersion, VersionConfig},
};
use mainstay_operations::{StepContext, Tx};
use mainstay_store as store;

/// The cluster's engine version and settings, which this module calls a release.
pub fn release_of(cluster: &Cluster) -> VersionConfig {
    VersionConfig { version: cluster.version.clone(), settings: cluster.settings.clone() }
}

/// Returns `plan` with the version and settings of `release`.
fn plan_with(plan: NodePlan, release: &VersionConfig) -> NodePlan {
    NodePlan { version: release.version.clone(), settings: release.settings.clone(), ..plan }
}

/// Records the version that the cluster's nodes have from now on.
async fn record(tx: &mut Tx, cluster: &ClusterId, release: &VersionConfig) -> Result<()> {
    let mut row = store::clusters::get(tx, cluster).await?;
    row.version.clone_from(&release.version);
    row.settings.clone_from(&release.settings);
    store::clusters::update(tx, &row).await
}

/// Data that an upgrade or its undo has put aside.
struct PreUpgradeData<'a> {
    release: &'a VersionConfig,
    node: &'a NodeId,
    /// The name of the directory in which `node` keeps the data.
    label: String,
    /// When clients were paused. The data has no later writes. `None` means now.
    since: Option<Time>,
}

/// Records what was replaced, so that it can be brought back, and ends the WAL archive of its data.
/// Also clears the cluster's phase.
async fn keep(
    cx: &StepContext<App>,
    tx: &mut Tx,
    cluster: &ClusterId,
    replaced: PreUpgradeData<'_>,
) -> Result<()> {
    let now = cx.app.now();
    let PreUpgradeData { release: replaced, node, label, since } = replaced;
    let since = since.unwrap_or(now);
    let until = now.plus_days(cx.app.options.replaced_data_days);
    let mut row = store::clusters::get(tx, cluster).await?;
    row.setup.previous_version = Some(PreviousVersion {
        release: replaced.clone(),
        node: node.clone(),
        label,
        since,
        until,
    });
    let reason =
        format!("the cluster changed from version {} to {}", replaced.version, row.version);
    store::clusters::update(tx, &row).await?;
    wal_catalogue::end_chain(tx, cluster, now, &reason).await?;
    node_steps::set_phase(tx, cluster, None).await
}
