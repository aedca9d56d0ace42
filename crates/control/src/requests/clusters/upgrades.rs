//! Plans and starts upgrades of clusters.
//!
//! An engine comes from the packages of the machine, or from a build that Mainstay installs. A
//! pinned version names such a build. In a requested version, `+` introduces the tags of a build,
//! such as its extensions.

use crate::{
    Actor, App,
    ops::clusters::upgrade::{major, minor, rehearse, release_of, undo},
    requests::{
        clusters::minor_upgrades,
        submit::{guard_stop, submit, submit_and_redirect, submit_with_lock},
    },
    services::{
        clusters::{
            require_running, slots,
            topology::{self, Topology},
        },
        hosts::{builds, engines},
        restores::replaced_data,
    },
};
use mainstay_drivers::upgrade::{MinorUpgradePlan, UpgradePlan, compare_versions, same_series};
use mainstay_model::{
    ActionKind, Error, ErrorCode, Message, NodeId, OperationId, Result,
    backup::Backup,
    build::{
        OTHER_VERSIONS_HINT, VersionRequirement, describe_builds, is_pinned, plain_version,
        version_numbers,
    },
    cluster::{Cluster, PreviousVersion, VersionConfig},
    engine::EngineEntry,
    error::sanitize,
    schedule::RecurringWindow,
    text::pluralize,
};
use mainstay_operations::{ExecutionStatus, LockMode, Operation, OperationFilter};
use mainstay_rpc::verbs::PlanUpgrade;
use mainstay_store as store;

/// An upgrade that was checked.
#[derive(Debug, Clone)]
pub struct CheckedUpgrade {
    pub to: VersionConfig,
    pub warnings: Vec<String>,
    pub how: UpgradeMethod,
    /// Present if the nodes restart with another minor version.
    pub minor: Option<MinorUpgradePlan>,
}

impl CheckedUpgrade {
    /// Whether the nodes restart with a version from which the engine cannot return.
    pub fn is_one_way(&self) -> bool {
        self.minor.as_ref().is_some_and(|minor| !minor.can_downgrade)
    }
}

#[derive(Debug, Clone)]
pub enum UpgradeMethod {
    /// The nodes restart one by one.
    Restart,
    /// A copy of the data is upgraded, after a rehearsal with this backup.
    Copy { node: NodeId, backup: Box<Backup> },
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

/// Chooses the version to upgrade to, and asks the primary's agent for the plan. A cluster that
/// runs on packages stays with packages wherever one matches. Otherwise a build is chosen, which
/// must be installed on all hosts of the cluster.
async fn plan_target(
    app: &App,
    topology: &Topology,
    requested: Option<&str>,
) -> Result<UpgradePlan> {
    let cluster = &topology.cluster;
    let plan = topology.primary_plan()?;
    let plan_verb = |version: Option<&str>| PlanUpgrade {
        plan: plan.clone(),
        version: version.map(Into::into),
    };
    // Packages come first. Only a requested version that no package has goes on to the builds.
    if !is_pinned(&cluster.version) && !requested.is_some_and(|requested| requested.contains('+')) {
        match app.agent.call(&plan_verb(requested)).await {
            Err(e) if e.code == ErrorCode::EngineNotInstalled && requested.is_some() => {}
            upgrade_plan => return upgrade_plan,
        }
    }
    let entry = engines::get(app, &cluster.engine).await?;
    let choose = |entry: &mainstay_model::engine::EngineEntry| {
        crate::plan::hosts::builds::for_upgrade(entry, &cluster.version, requested)
    };
    let entry = engines::settle(app, entry, choose).await?;
    let chosen = choose(&entry);
    // The newest patch of the cluster's build is preferred: it also has newer libraries, and newer
    // builds that the engine needs, such as Java.
    let matches_request = |patch: &String| match requested {
        Some(requested) => requested == patch,
        None => chosen.as_ref().is_none_or(|chosen| compare_versions(chosen, patch).is_le()),
    };
    let patch = builds::newest_patch_version(app, cluster).await?.filter(matches_request);
    // Without a matching build, a package is the last possibility.
    let Some(version) = patch.or(chosen) else {
        if requested.is_some_and(|requested| requested.contains('+')) {
            return Err(missing_build_error(&entry, cluster, requested));
        }
        return app.agent.call(&plan_verb(requested.or(Some(&cluster.version)))).await.map_err(
            |e| match e.code {
                ErrorCode::EngineNotInstalled
                    if requested.is_some() || !entry.builds.is_empty() =>
                {
                    let Error { message, actions, .. } =
                        missing_build_error(&entry, cluster, requested);
                    Error { message, actions, ..e }
                }
                _ => e,
            },
        );
    };
    if version == cluster.version {
        crate::plan::hosts::builds::require_no_missed_fix(&entry, &version, requested)?;
    }
    if compare_versions(&version, &cluster.version).is_lt() {
        return Err(downgrade_error(plain_version(&version), cluster));
    }
    // Checked before the download that it would waste.
    if engines::properties(app, &cluster.engine)
        .await?
        .is_some_and(|facts| !same_series(&cluster.version, &version, facts.series_numbers))
    {
        require_good_backup(app, cluster).await?;
    }
    builds::require_installed(
        app,
        &version,
        &Vec::from_iter(topology.primary_first().map(|node| node.host.clone())),
    )
    .await?;
    app.agent.call(&plan_verb(Some(&version))).await
}

fn downgrade_error(to: &str, cluster: &Cluster) -> Error {
    let from = plain_version(&cluster.version);
    let sentence = format!(
        "version {to} is older than {from}; there is no downgrade, only an upgrade can be undone"
    );
    Error::invalid("to", sentence)
}

/// Whether every version that begins with `requested` is older than `current`.
fn is_older(requested: &str, current: &str) -> bool {
    let wanted = version_numbers(requested);
    let mut current_version = version_numbers(current);
    current_version.truncate(wanted.len());
    let is_number = requested.split('.').all(|part| part.parse::<u64>().is_ok());
    is_number && wanted < current_version
}

/// Names the newer builds. A user who asks for extensions gets all builds, because the cluster's
/// own version may have them.
fn build_choices(entry: &EngineEntry, cluster: &Cluster, wants_extensions: bool) -> Message {
    let mut builds = entry.builds.clone();
    if !wants_extensions {
        builds.retain(|build| compare_versions(&build.version, &cluster.version).is_gt());
    }
    if builds.is_empty() {
        let current_version = plain_version(&cluster.version);
        let update = ActionKind::UpdateEngines.action();
        let hint = format!(
            "it knows no build that is newer than {current_version} ({update} searches for some); \
             {OTHER_VERSIONS_HINT}"
        );
        return Message::new(hint, [update]);
    }
    let has_extensions = entry.builds.iter().any(|build| !build.extensions.is_empty());
    let extensions_note = if has_extensions { "a cluster keeps its extensions, and " } else { "" };
    let choices = describe_builds(&builds);
    format!("with --to you can choose from {choices}; {extensions_note}{OTHER_VERSIONS_HINT}")
        .into()
}

/// Returns the error for a requested version that is neither installed nor a known build. Without a
/// version number in the request, it is about the cluster's major version.
fn missing_build_error(entry: &EngineEntry, cluster: &Cluster, requested: Option<&str>) -> Error {
    let VersionRequirement { version, tags } =
        VersionRequirement::parse(requested.unwrap_or_default());
    let version = if version.is_empty() {
        cluster.version.split('.').next().unwrap_or_default()
    } else {
        &version
    };
    if is_older(version, &cluster.version) {
        return downgrade_error(version, cluster);
    }
    let with = if tags.is_empty() {
        String::new()
    } else {
        format!(" with {}", sanitize(&tags.join(", ")))
    };
    let hint = match entry.builds.is_empty() {
        true => {
            format!("install {} like any version: {}", sanitize(version), entry.install_hint).into()
        }
        false => build_choices(entry, cluster, !tags.is_empty()),
    };
    Error::invalid(
        "to",
        format!(
            "{} {}{with} is not installed, and Mainstay has no such build; {hint}",
            entry.title,
            sanitize(version)
        ),
    )
    .with_actions(hint.actions)
}

/// Returns the error for an upgrade to the current version. It names the newer versions, if any.
fn same_version_error(cluster: &Cluster, entry: &EngineEntry) -> Error {
    let name = &cluster.name;
    let current_version = plain_version(&cluster.version);
    let extensions = entry
        .builds
        .iter()
        .find(|build| build.pinned_version() == cluster.version)
        .map(|build| build.extensions_text());
    let with = extensions.unwrap_or_default();
    let mut installed = entry.plain_versions();
    installed.extend(entry.builds.iter().map(|build| build.version.clone()));
    installed.sort_by(|a, b| compare_versions(b, a));
    installed.dedup();
    let newer: Vec<_> = installed
        .iter()
        .filter(|version| compare_versions(version, current_version).is_gt())
        .map(|version| format!("`--to {version}`"))
        .collect();
    let update = ActionKind::UpdateEngines.action();
    let search = if is_pinned(&cluster.version) {
        format!("; {update} searches for newer builds")
    } else {
        String::new()
    };
    let sentence = match newer.is_empty() {
        true => format!(
            "cluster {name} already has version {current_version}{with}, and no newer one is installed{search}"
        ),
        false => format!(
            "cluster {name} has version {current_version}{with}; to upgrade, choose a newer one: {}",
            newer.join(" or ")
        ),
    };
    Error::conflict(ErrorCode::SameVersion, Message::quoting(sentence, &[update]))
}

async fn require_good_backup(app: &App, cluster: &Cluster) -> Result<Backup> {
    let name = &cluster.name;
    let back_up = ActionKind::BackUp.on(name);
    let sentence = format!("this upgrade needs a backup, and {name} has none; run {back_up} first");
    let good = app.last_good_backup(&cluster.id).await?;
    good.ok_or_else(|| Error::conflict(ErrorCode::NoBackup, sentence).with_action(back_up))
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
    // An upgrade by copy in its window is refused by its operation, so that users hear of it.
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
        return Err(nothing_to_rehearse(&planned.to));
    };
    let state =
        rehearse::State { window, ..rehearse::State::new(&cluster.id, &backup.id, &planned.to) };
    submit::<rehearse::RehearseUpgrade>(app, by, cluster, &state).await
}

pub fn nothing_to_rehearse(to: &VersionConfig) -> Error {
    let sentence = format!(
        "version {} uses the same data, so a restart is enough: upgrade without a rehearsal or a window",
        to.version
    );
    Error::conflict(ErrorCode::NothingToRehearse, sentence)
}

/// Cancels the upgrade that waits for its window.
pub async fn cancel(app: &App, cluster: &Cluster) -> Result<()> {
    if cluster.setup.planned_upgrade.is_none() {
        return Err(Error::conflict(
            ErrorCode::NothingPlanned,
            format!("no upgrade of cluster {} waits for its window", cluster.name),
        ));
    }
    let mut tx = app.store.begin_write().await?;
    let mut row = store::clusters::get(&mut tx, &cluster.id).await?;
    row.setup.planned_upgrade = None;
    store::clusters::update(&mut tx, &row).await?;
    store::commit(tx).await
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

    #[test]
    fn the_beginning_of_the_current_version_is_no_downgrade() {
        assert!(is_older("4.1", "4.2.5+3fa9c1d2e4b5"));
        assert!(is_older("4.2.4", "4.2.5"));
        for requested in ["4", "4.2", "4.2.5.1", "4.10", "new"] {
            assert!(!is_older(requested, "4.2.5"), "{requested}");
        }
    }
}
