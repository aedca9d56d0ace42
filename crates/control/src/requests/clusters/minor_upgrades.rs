//! Checks an upgrade to another minor version, and finalizes or undoes one that is pending.
//!
//! An upgrade is pending until it is finalized, which enables the features of the new version. It
//! is rolled out once all nodes run that version.

use crate::{
    Actor, App,
    ops::clusters::upgrade::{finalize, minor},
    requests::submit::submit,
    services::{
        clusters::{
            require_running,
            topology::{self, Topology},
        },
        hosts::{builds, engines},
    },
};
use mainstay_drivers::upgrade::MinorUpgradePlan;
use mainstay_model::{
    ActionKind, Error, ErrorCode, OperationId, Result,
    build::{is_pinned, plain_version},
    cluster::{Cluster, VersionConfig},
};
use mainstay_rpc::verbs::{CheckFeatureLevel, PlanUpgrade};

/// Fails unless every node can go to version `to`. `is_named` says whether the user chose that
/// version, which is required for an upgrade that cannot be undone.
pub(super) async fn require_upgradable_nodes(
    app: &App,
    topology: &Topology,
    to: &str,
    plan: &MinorUpgradePlan,
    is_named: bool,
) -> Result<()> {
    let cluster = &topology.cluster;
    require_rolled_out(cluster)?;
    if !plan.can_downgrade && !is_named {
        let to = plain_version(to);
        let upgrade = ActionKind::UpgradeCluster.on(&cluster.name).target(to);
        let sentence =
            format!("the upgrade to version {to} cannot be undone; to choose it, run {upgrade}");
        return Err(Error::invalid("to", sentence).with_action(upgrade));
    }
    // A host that lacks the version, or a node that is down, would stop the upgrade halfway.
    let primary = topology.primary()?;
    for node in topology.nodes.iter().filter(|node| node.id != primary.id && !node.is_fenced()) {
        let verb = PlanUpgrade { plan: topology.plan(node)?, version: Some(to.into()) };
        app.agent.call(&verb).await.map_err(|e| e.context(format!("checking {}", node.name)))?;
    }
    Ok(())
}

/// Fails if an upgrade is pending whose version has not reached all nodes yet.
fn require_rolled_out(cluster: &Cluster) -> Result<()> {
    if cluster.pending_upgrade().is_none_or(|pending| pending.is_rolled_out) {
        return Ok(());
    }
    let name = &cluster.name;
    let upgrade = ActionKind::UpgradeCluster.on(name);
    let sentence = format!(
        "not all nodes of {name} run version {} yet; unless the upgrade is still running, \
         continue it with {upgrade}",
        plain_version(&cluster.version)
    );
    Err(Error::conflict(ErrorCode::VersionMismatch, sentence).with_action(upgrade))
}

/// Says what finalizing will change, or why it is not possible. The engine is asked also if no
/// upgrade is pending: a package or an earlier release of Mainstay may have changed the version.
pub async fn plan_finalize(app: &App, cluster: &Cluster) -> Result<String> {
    require_running(cluster)?;
    require_rolled_out(cluster)?;
    let plan = topology::load(app, &cluster.id).await?.primary_plan()?;
    match app.agent.call(&CheckFeatureLevel { plan }).await? {
        Some(change) => Ok(change),
        None if cluster.pending_upgrade().is_some() => {
            Ok("the features of the new version are already enabled".into())
        }
        None => Err(Error::conflict(
            ErrorCode::NothingPlanned,
            format!("cluster {} has no upgrade to finalize", cluster.name),
        )),
    }
}

/// Starts what [`plan_finalize`] has described.
pub async fn finalize(app: &App, by: &Actor, cluster: &Cluster) -> Result<OperationId> {
    let state = finalize::State { cluster: cluster.id.clone() };
    submit::<finalize::FinalizeUpgrade>(app, by, cluster, &state).await
}

/// The version to which an undo restarts the nodes, or `None` if no upgrade is pending. Fails if
/// the pending one cannot be undone.
pub async fn plan_undo(app: &App, cluster: &Cluster) -> Result<Option<String>> {
    let Some(pending) = cluster.pending_upgrade() else { return Ok(None) };
    require_running(cluster)?;
    let old = plain_version(&pending.from);
    if !pending.can_return {
        let sentence = format!(
            "version {old} cannot use the data of {} any more; to return to it, restore a backup \
             from before the upgrade to a new cluster",
            cluster.name
        );
        return Err(Error::conflict(ErrorCode::NothingToUndo, sentence));
    }
    if is_pinned(&pending.from) {
        let topology = topology::load(app, &cluster.id).await?;
        let hosts = Vec::from_iter(topology.primary_first().map(|node| node.host.clone()));
        builds::require_installed(app, &pending.from, &hosts).await?;
        return Ok(Some(pending.from.clone()));
    }
    // The agent would take a newer package in place of one that is gone.
    let entry = engines::get(app, &cluster.engine).await?;
    if entry.versions.contains(&pending.from) {
        return Ok(Some(pending.from.clone()));
    }
    let sentence = format!("{} {old} is no longer installed; install it again", entry.title);
    Err(Error::conflict(ErrorCode::EngineNotInstalled, sentence))
}

/// Restarts the nodes with `version`, which [`plan_undo`] has returned. They keep their data.
pub async fn undo(
    app: &App,
    by: &Actor,
    cluster: &Cluster,
    version: String,
) -> Result<OperationId> {
    let to = VersionConfig { version, settings: cluster.settings.clone() };
    let state = minor::State { goes_back: true, ..minor::State::new(app, cluster, to).await? };
    submit::<minor::UpdateCluster>(app, by, cluster, &state).await
}
