//! Checks an upgrade to another minor version, and finalizes or undoes one that is pending.
//!
//! An upgrade is pending until it is finalized, which enables the features of the new version. It
//! is rolled out once all nodes run that version.

use crate::{
    Actor, App,
    app::require_confirmation,
    ops::clusters::upgrade::{finalize, minor},
    requests::{
        call::{Call, Plan, Preview},
        submit::submit,
    },
    services::{
        clusters::{
            require_running,
            topology::{self, Topology},
        },
        hosts::{builds, engines},
    },
};
use mainstay_api_types as dto;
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

/// The engine is asked also if no upgrade is pending: a package or an earlier release of Mainstay
/// may have changed the version.
pub async fn finalize_upgrade(call: Call, id: String, request: dto::Confirm) -> Result<Plan> {
    let cluster = call.unchanged_cluster(&id).await?;
    let name = &cluster.name;
    require_running(&cluster)?;
    require_rolled_out(&cluster)?;
    let plan = topology::load(&call.app, &cluster.id).await?.primary_plan()?;
    let change = match call.app.agent.call(&CheckFeatureLevel { plan }).await? {
        Some(change) => change,
        None if cluster.pending_upgrade().is_some() => {
            "the features of the new version are already enabled".into()
        }
        None => {
            let sentence = format!("cluster {name} has no upgrade to finalize");
            return Err(Error::conflict(ErrorCode::NothingPlanned, sentence));
        }
    };
    let version = plain_version(&cluster.version);
    let summary = format!("the upgrade of cluster {name} to {version} will be final");
    let preview = Preview::of::<finalize::FinalizeUpgrade>(summary)
        .also(change)
        .warn(["this cannot be undone: older minor versions will not run on the cluster's data"])
        .locking(cluster.id.as_str());
    Ok(Plan::start(preview, async move {
        require_confirmation(request.confirm.as_deref(), cluster.name.as_str())?;
        let state = finalize::State { cluster: cluster.id.clone() };
        submit::<finalize::FinalizeUpgrade>(&call.app, &call.actor, &cluster, &state).await
    }))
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

pub(super) fn preview_undo(cluster: &Cluster, version: &str) -> Preview {
    let old = plain_version(version);
    let summary = format!("cluster {} will return to version {old}", cluster.name);
    let risk = format!(
        "version {old} cannot restore the backups that were made since the upgrade; make a new one afterwards"
    );
    Preview::of::<minor::UpdateCluster>(summary)
        .also("the nodes will restart one by one and keep all data")
        .warn([risk])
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
