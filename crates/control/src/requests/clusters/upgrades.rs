//! Plans, starts and undoes upgrades of clusters.
//!
//! An upgrade either restarts the nodes with the new version, or converts a copy of the data. A
//! rehearsal tries that conversion on a backup first.

mod target;

use crate::{
    Actor, App,
    app::require_confirmation,
    ops::clusters::upgrade::{major, minor, rehearse, release_of, undo},
    requests::{
        call::{Call, Plan, Preview},
        clusters::{maintenance_window::read_window, minor_upgrades},
        submit::{guard_stop, submit, submit_and_redirect, submit_with_lock},
    },
    services::{
        clusters::{require_running, slots, topology},
        hosts::{builds, engines},
        restores::replaced_data,
    },
};
use mainstay_api_types as dto;
use mainstay_drivers::upgrade::MinorUpgradePlan;
use mainstay_model::{
    ActionKind, Error, ErrorCode, Message, NodeId, OperationId, Result,
    backup::Backup,
    build::{VersionRequirement, is_pinned, plain_version},
    cluster::{Cluster, PreviousVersion, VersionConfig},
    text::pluralize,
    timing::RecurringWindow,
};
use mainstay_operations::{ExecutionStatus, LockMode, Operation, OperationFilter};
use mainstay_store as store;
use target::{plan_target, require_good_backup, same_version_error};

/// An upgrade that was checked.
#[derive(Debug, Clone)]
pub struct CheckedUpgrade {
    pub to: VersionConfig,
    pub warnings: Vec<String>,
    pub how: UpgradeMethod,
    /// Present if the nodes restart with another minor version.
    pub minor: Option<MinorUpgradePlan>,
}

#[derive(Debug, Clone)]
pub enum UpgradeMethod {
    /// The nodes restart one by one.
    Restart,
    /// A copy of the data is upgraded, after a rehearsal with this backup.
    Copy { node: NodeId, backup: Box<Backup> },
}

pub async fn upgrade_cluster(call: Call, id: String, request: dto::UpgradeCluster) -> Result<Plan> {
    let dto::UpgradeCluster { to, rehearse_only, window, time_zone, confirm } = request;
    let cluster = call.unchanged_cluster(&id).await?;
    let planned = plan(&call.app, &cluster, to.as_deref()).await?;
    let window = window.map(|window| read_window(&window, time_zone.as_deref())).transpose()?;
    let window = window.filter(|_| !rehearse_only);
    let preview = preview_upgrade(&call.app, &cluster, &planned, rehearse_only, window.as_ref());
    let is_copy = matches!(planned.how, UpgradeMethod::Copy { .. });
    let is_one_way = planned.minor.as_ref().is_some_and(|minor| !minor.can_downgrade);
    Ok(Plan::start(preview, async move {
        if !rehearse_only && (is_copy || is_one_way) {
            require_confirmation(confirm.as_deref(), cluster.name.as_str())?;
        }
        // With a window, only the rehearsal starts now. If it succeeds, the upgrade follows in the
        // window.
        if rehearse_only || window.is_some() {
            return rehearse(&call.app, &call.actor, &cluster, &planned, window).await;
        }
        let rehearses_first = true;
        upgrade(&call.app, &call.actor, &cluster, planned, rehearses_first).await
    }))
}

fn preview_upgrade(
    app: &App,
    cluster: &Cluster,
    planned: &CheckedUpgrade,
    rehearse_only: bool,
    window: Option<&RecurringWindow>,
) -> Preview {
    let name = &cluster.name;
    let from = &cluster.version;
    let to = &planned.to.version;
    let summary = if from == to {
        format!("the upgrade of cluster {name} to {to} will continue")
    } else {
        format!("cluster {name} will be upgraded from {from} to {to}")
    };
    let (effects, risks) = minor_effects(cluster, planned);
    let undo = ActionKind::UndoUpgrade.on(name).short();
    let days = app.options.replaced_data_days;
    let undo_note = format!(
        "the old data will be kept for {}; return to it with {undo}",
        pluralize(days, "day")
    );
    let preview = match &planned.how {
        UpgradeMethod::Restart => Preview::of::<minor::UpdateCluster>(summary)
            .also("the nodes will restart one by one")
            .locking(cluster.id.as_str()),
        UpgradeMethod::Copy { backup, .. } if rehearse_only => {
            Preview::of::<rehearse::RehearseUpgrade>(format!(
                "a temporary copy of backup {} of {name} will be upgraded to version {to} and \
                 deleted again",
                backup.id
            ))
        }
        // After its rehearsal, the upgrade waits until the cluster is free, so no lock is named.
        UpgradeMethod::Copy { backup, .. } => Preview::of::<major::UpgradeCluster>(summary)
            .also(format!(
                "the upgrade will be rehearsed with backup {} first; if that fails, nothing is \
                 changed",
                backup.id
            ))
            .also(
                "clients will wait while a copy of the data is upgraded; the rehearsal measures \
                 how long",
            )
            .also(Message::new(undo_note, [undo])),
    };
    let window_note = window.map(|window| {
        format!(
            "after the rehearsal, the upgrade will wait for {}, for {} minutes",
            window.begins, window.minutes
        )
    });
    preview
        .on_cluster(cluster.id.as_str())
        .also_all(window_note)
        .also_all(effects)
        .warn(risks)
        .warn(planned.warnings.clone())
}

/// Describes the effects and the risks of an upgrade to another minor version.
fn minor_effects(cluster: &Cluster, planned: &CheckedUpgrade) -> (Vec<Message>, Vec<String>) {
    let mut effects = vec![];
    let mut risks = vec![];
    let Some(minor) = &planned.minor else { return (effects, risks) };
    let old = plain_version(&cluster.version);
    if let Some(level) = &minor.level {
        let finalize = ActionKind::FinalizeUpgrade.on(&cluster.name).short();
        let effect = format!("the cluster will keep its {level} until you run {finalize}");
        effects.push(Message::new(effect, [finalize]));
    }
    if !minor.has_old_version {
        risks.push(format!(
            "version {old} is no longer installed, so a failed upgrade cannot be rolled back"
        ));
    } else if minor.can_downgrade {
        let undo = ActionKind::UndoUpgrade.on(&cluster.name).short();
        let effect =
            format!("until then, a failure or {undo} will return to version {old} with all data");
        effects.push(Message::new(effect, [undo]));
    }
    if !minor.can_downgrade {
        risks.push(
            "the upgrade cannot be undone once the first node runs the new version; after a later \
             failure, you can only continue it"
                .into(),
        );
    }
    (effects, risks)
}

/// Plans an upgrade. `version` may be only the beginning of one. `None` is the newest version that
/// serves the same data.
pub async fn plan(app: &App, cluster: &Cluster, version: Option<&str>) -> Result<CheckedUpgrade> {
    require_running(cluster)?;
    // An upgrade that stopped halfway continues with the version that it has recorded.
    if cluster.pending_upgrade().is_some_and(|pending| !pending.is_rolled_out)
        && version.is_none_or(|requested| {
            VersionRequirement::parse(requested).matches_version(&cluster.version)
        })
    {
        let to = release_of(cluster);
        return Ok(CheckedUpgrade {
            to,
            warnings: vec![],
            how: UpgradeMethod::Restart,
            minor: None,
        });
    }
    let topology = topology::load(app, &cluster.id).await?;
    let node = topology.primary()?.id.clone();
    let upgrade_plan = plan_target(app, &topology, version).await?;
    if upgrade_plan.version == cluster.version {
        return Err(same_version_error(cluster, &engines::get(app, &cluster.engine).await?));
    }
    if let Some(minor) = &upgrade_plan.minor {
        minor_upgrades::require_upgradable_nodes(
            app,
            &topology,
            &upgrade_plan.version,
            minor,
            version.is_some(),
        )
        .await?;
        // A backup is the only way back.
        if !minor.can_downgrade {
            require_good_backup(app, cluster).await?;
        }
    }
    let how = match upgrade_plan.restart_only {
        true => UpgradeMethod::Restart,
        false => {
            UpgradeMethod::Copy { node, backup: Box::new(require_good_backup(app, cluster).await?) }
        }
    };
    Ok(CheckedUpgrade {
        to: VersionConfig { version: upgrade_plan.version, settings: upgrade_plan.settings },
        warnings: upgrade_plan.warnings,
        how,
        minor: upgrade_plan.minor,
    })
}

/// Starts the planned upgrade. With `rehearse`, an upgrade by copy is first tried with the backup,
/// and other work on the cluster goes on meanwhile.
pub async fn upgrade(
    app: &App,
    by: &Actor,
    cluster: &Cluster,
    planned: CheckedUpgrade,
    rehearse: bool,
) -> Result<OperationId> {
    // An upgrade by copy without a rehearsal starts in a maintenance window. Only its operation
    // checks for a loss of data, so that users see a refusal as a failed operation.
    if rehearse || matches!(planned.how, UpgradeMethod::Restart) {
        guard_stop(app, by, cluster).await?;
    }
    let id = cluster.id.clone();
    let from = release_of(cluster);
    let to = planned.to;
    match planned.how {
        UpgradeMethod::Restart => {
            let mut state = minor::State::new(app, cluster, to).await?;
            if let Some(plan) = planned.minor {
                state = state.across_minor(cluster, plan);
            }
            submit::<minor::UpdateCluster>(app, by, cluster, &state).await
        }
        UpgradeMethod::Copy { node, backup } => {
            require_no_other_upgrade(app, cluster).await?;
            if rehearse {
                slots::guard_upgrade(app, &id, by.allows_data_loss).await?;
            }
            let rehearsal = rehearse.then(|| rehearse::State::new(&id, &backup.id, &to));

            let lock = if rehearse { LockMode::None } else { major::UpgradeCluster::LOCK };
            let state = major::State {
                cluster: id,
                node,
                from,
                to,
                rehearsal,
                away_from: None,
                away_until: None,
                warnings: planned.warnings,
                broken: vec![],
                backup: None,
                coverages: Default::default(),
                allows_data_loss: by.allows_data_loss,
            };
            submit_with_lock::<major::UpgradeCluster>(app, by, cluster, &state, lock).await
        }
    }
}

/// Fails if another major upgrade of the cluster is active and not stuck. The lock does not prevent
/// that, as an upgrade holds none while it rehearses.
async fn require_no_other_upgrade(app: &App, cluster: &Cluster) -> Result<()> {
    let kind = Some(major::UpgradeCluster::KIND.into());
    let others = OperationFilter {
        kind,
        cluster_key: Some(cluster.id.to_string()),
        active_only: true,
        ..OperationFilter::default()
    };
    match app
        .runner
        .list(others, None, 10)
        .await?
        .items
        .iter()
        .find(|other| other.status != ExecutionStatus::Stuck)
    {
        None => Ok(()),
        Some(other) => {
            let sentence = format!(
                "cluster {} is already being upgraded ({}); wait for that, or cancel it",
                cluster.name, other.id
            );
            Err(Error::conflict(ErrorCode::OperationInProgress, sentence)
                .with_operation(other.id.as_str()))
        }
    }
}

/// Starts only the rehearsal. If that succeeds, the cluster is upgraded in the next `window`. Fails
/// for an upgrade that only restarts the nodes.
pub async fn rehearse(
    app: &App,
    by: &Actor,
    cluster: &Cluster,
    planned: &CheckedUpgrade,
    window: Option<RecurringWindow>,
) -> Result<OperationId> {
    let UpgradeMethod::Copy { backup, .. } = &planned.how else {
        let sentence = format!(
            "version {} uses the same data, so a restart is enough: upgrade without a rehearsal or a window",
            planned.to.version
        );
        return Err(Error::conflict(ErrorCode::NothingToRehearse, sentence));
    };
    let state =
        rehearse::State { window, ..rehearse::State::new(&cluster.id, &backup.id, &planned.to) };
    submit::<rehearse::RehearseUpgrade>(app, by, cluster, &state).await
}

/// Cancels the upgrade that waits for its window.
pub async fn cancel_upgrade(call: Call, id: String) -> Result<()> {
    let cluster = call.cluster(&id).await?;
    if cluster.setup.planned_upgrade.is_none() {
        return Err(Error::conflict(
            ErrorCode::NothingPlanned,
            format!("no upgrade of cluster {} waits for its window", cluster.name),
        ));
    }
    let mut tx = call.app.store.begin_write().await?;
    let mut row = store::clusters::get(&mut tx, &cluster.id).await?;
    row.setup.planned_upgrade = None;
    store::clusters::update(&mut tx, &row).await?;
    store::commit(tx).await
}

/// A pending minor upgrade is undone by restarts. Otherwise the old data has to return.
pub async fn undo_upgrade(call: Call, id: String, request: dto::Confirm) -> Result<Plan> {
    let cluster = call.unchanged_cluster(&id).await?;
    let minor_version = minor_upgrades::plan_undo(&call.app, &cluster).await?;
    let preview = match &minor_version {
        Some(version) => minor_upgrades::preview_undo(&cluster, version),
        None => {
            let old = plan_undo(&call.app, &cluster).await?;
            call.preview(preview_undo(&call.app, &cluster, &old)).await?
        }
    };
    Ok(Plan::start(preview.locking(cluster.id.as_str()), async move {
        require_confirmation(request.confirm.as_deref(), cluster.name.as_str())?;
        match minor_version {
            Some(version) => minor_upgrades::undo(&call.app, &call.actor, &cluster, version).await,
            None => undo(&call.app, &call.actor, &cluster).await,
        }
    }))
}

async fn preview_undo(app: &App, cluster: &Cluster, old: &PreviousVersion) -> Result<Preview> {
    let since = old.since;
    let summary = format!(
        "cluster {} will return to version {} with its data from {since}",
        cluster.name, old.release.version
    );
    let lost = format!(
        "the cluster will lose all data written since {since}; that data will be kept for {}, and another undo returns to it",
        pluralize(app.options.replaced_data_days, "day")
    );
    let lost_slots = slots::data_replacement_warning(app, &cluster.id).await?;
    Ok(Preview::of::<undo::UndoUpgrade>(summary).warn([lost]).warn(lost_slots))
}

/// Returns the version that an undo would return to, or why there is none.
pub async fn plan_undo(app: &App, cluster: &Cluster) -> Result<PreviousVersion> {
    require_running(cluster)?;
    let missing = || nothing_to_undo(cluster.name.as_str(), app.options.replaced_data_days);
    let previous = cluster.setup.previous_version.clone().ok_or_else(missing)?;
    if cluster.primary.as_ref() != Some(&previous.node) && !cluster.is_multi_primary() {
        return Err(Error::conflict(
            ErrorCode::PrimaryChanged,
            "another node was promoted after the upgrade; promote the upgraded node first",
        ));
    }
    // An abandoned undo may have moved the data back already.
    let is_settled = cluster.setup.interrupted_by.is_none();
    if is_settled
        && replaced_data::is_gone(app, &cluster.id, &previous.node, &previous.label).await?
    {
        let sentence = format!(
            "the upgrade of {} cannot be undone: the data of version {} is not on the node's disk; \
             restore a backup of that version to a new cluster",
            cluster.name, previous.release.version
        );
        return Err(Error::conflict(ErrorCode::NothingToUndo, sentence));
    }
    require_version_installed(app, &cluster.engine, &previous.release.version).await?;
    Ok(previous)
}

fn nothing_to_undo(cluster: &str, undo_days: i64) -> Error {
    let sentence = format!(
        "cluster {cluster} has no upgrade that can be undone: one that only restarts the nodes \
         cannot, and others only for {}",
        pluralize(undo_days, "day")
    );
    Error::conflict(ErrorCode::NothingToUndo, sentence)
}

/// Refuses a version that was removed from the host, as clients would wait for it in vain.
async fn require_version_installed(app: &App, engine: &str, version: &str) -> Result<()> {
    if is_pinned(version) {
        return builds::require_installed(app, version, &[]).await;
    }
    let entry = engines::get(app, engine).await?;
    let needs_same =
        engines::properties(app, engine).await?.is_some_and(|facts| facts.needs_exact_version);
    let is_usable = |installed: &String| {
        installed == version
            || !needs_same
                && !is_pinned(installed)
                && installed.split('.').next() == version.split('.').next()
    };
    if entry.versions.iter().any(is_usable) {
        return Ok(());
    }
    let sentence = format!(
        "{} {version} is no longer installed on this host; {}",
        entry.title, entry.install_hint
    );
    Err(Error::conflict(ErrorCode::EngineNotInstalled, sentence))
}

/// Starts the undo of the last major upgrade. With several primaries, clients are sent to the node
/// that has the old data.
pub async fn undo(app: &App, by: &Actor, cluster: &Cluster) -> Result<OperationId> {
    let old = plan_undo(app, cluster).await?;
    guard_stop(app, by, cluster).await?;
    slots::guard_upgrade(app, &cluster.id, by.allows_data_loss).await?;
    let new = release_of(cluster);
    let returning = crate::services::restores::db_users::users_added_by_undo(
        app,
        &cluster.id,
        &cluster.engine,
        old.since,
    )
    .await?;
    let state = undo::State {
        cluster: cluster.id.clone(),
        returning,
        old,
        new,
        away_from: None,
        backup: None,
        warnings: vec![],
        coverages: Default::default(),
    };
    let to = Some(&state.old.node).filter(|_| cluster.is_multi_primary());
    submit_and_redirect::<undo::UndoUpgrade>(app, by, cluster, &state, to).await
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_refused_undo_names_the_configured_time() {
        assert!(nothing_to_undo("shop", 7).message.ends_with("others only for 7 days"));
        assert!(nothing_to_undo("shop", 1).message.ends_with("others only for 1 day"));
    }
}
