//! Submits the next operation of a window: the install of a build, a backup, or the restart of the
//! nodes.

use crate::{
    Actor, App,
    ops::{
        backups::child_backup,
        clusters::{
            resize::change,
            start_stop::restart::{self, RestartCluster},
            upgrade::minor::{self, UpdateCluster},
        },
        hosts::install_engine::{self, InstallEngine},
        submit::{subject, submission},
    },
    plan::clusters::{
        updates::{self, MaintenanceWork},
        windows::Span,
    },
    requests,
    services::{
        backups::{self, DEFAULT_RETENTION_DAYS, copies},
        clusters::{
            self,
            data_loss::{self, Disruption, Scope},
            topology::Topology,
        },
        hosts::{self, builds, engines, gateways},
    },
};
use mainstay_model::{
    ActionKind, Error, ErrorCode, HostId, Result, StorageId,
    backup::BackupKind,
    build::{build_ids, compare_versions, is_pinned, plain_version},
    cluster::{Cluster, VersionConfig},
    maintenance::{MaintenanceRun, MaintenanceStage},
};
use mainstay_operations::{LockMode, Operation, Submission};
use mainstay_rpc::verbs::PlanUpgrade;
use mainstay_store as store;

enum WindowStage {
    Install(Submission),
    Backup(Vec<StorageId>),
    Restart(Submission),
}

/// Submits the next operation, and records it in the cluster's row. An error says why nothing can
/// start now.
pub(super) async fn start_next(
    app: &App,
    topology: &Topology,
    span: Span,
    work: &MaintenanceWork,
) -> Result<MaintenanceStage> {
    let cluster = &topology.cluster;
    require_healthy_and_idle(app, cluster).await?;
    let last_stage = cluster
        .setup
        .maintenance_log
        .as_ref()
        .and_then(|log| log.run.as_ref())
        .map(|run| run.stage);
    let (next, to) = choose_stage(app, topology, span, work, last_stage).await?;
    if matches!(next, WindowStage::Restart(_)) {
        // Some connections survive the restart's promotion. They are closed here if they go through
        // a replaced gateway, which would otherwise keep them.
        end_old_connections(app, cluster).await;
    }
    let mut tx = app.store.begin_write().await?;
    let row = store::clusters::get(&mut tx, &cluster.id).await?;
    clusters::require_unchanged(&mut tx, cluster).await?;
    if row.version != cluster.version
        || row.setup.maintenance_window != cluster.setup.maintenance_window
        || span.is_too_late(app.now())
    {
        return Err(Error::conflict(
            ErrorCode::ClusterChanged,
            "the cluster or its window changed before the work could start",
        ));
    }
    let (stage, operation) = match next {
        WindowStage::Install(submit) => {
            (MaintenanceStage::Install, app.runner.submit_in(&mut tx, submit).await?)
        }
        WindowStage::Restart(submit) => {
            (MaintenanceStage::Restart, app.runner.submit_in(&mut tx, submit).await?)
        }
        WindowStage::Backup(storages) => {
            let copies = backups::new_copy_records(&mut tx, &storages).await?;
            let description = "before maintenance".to_string();
            let backup = backups::new_backup_record(
                app,
                cluster,
                BackupKind::Scheduled,
                description,
                Some(DEFAULT_RETENTION_DAYS),
                copies,
            );
            (
                MaintenanceStage::Backup,
                child_backup::begin(app, &mut tx, cluster, &backup, &Actor::mainstay().name)
                    .await?,
            )
        }
    };
    let what = to.as_ref().map_or_else(
        || work.in_words(&cluster.version),
        |to| updates::describe_update(&cluster.version, to),
    );
    let run = MaintenanceRun {
        begins: span.begins,
        ends: span.ends,
        from: cluster.version.clone(),
        to,
        what,
        stage,
        operation,
    };
    change(&mut tx, &cluster.id, |setup| {
        setup.maintenance_log.get_or_insert_default().run = Some(run)
    })
    .await?;
    store::commit(tx).await?;
    app.runner.wake();
    Ok(stage)
}

/// Closes the cluster's connections through replaced gateways. A failure is only logged and does
/// not fail the window, as it may come from a host that has nothing of the cluster.
pub(super) async fn end_old_connections(app: &App, cluster: &Cluster) {
    if let Err(e) = gateways::end_old_connections(app, &cluster.id).await {
        tracing::warn!(
            "the connections of cluster {} through a replaced gateway may stay open: {e}",
            cluster.name
        );
    }
}

/// Fails unless the cluster is healthy and has no operation. A stuck operation counts too, as a
/// user has to decide what happens to it.
async fn require_healthy_and_idle(app: &App, cluster: &Cluster) -> Result<()> {
    if let Some(other) = app.runner.blocker(cluster.id.as_str(), LockMode::Exclusive).await? {
        let why = format!("the cluster is busy with {} ({})", other.name(), other.id);
        return Err(Error::conflict(ErrorCode::OperationInProgress, why));
    }
    let view = requests::clusters::show(app, cluster).await?;
    if view.is_operational {
        return Ok(());
    }
    let why = view.status_reason.map(|why| format!(": {why}")).unwrap_or_default();
    Err(Error::conflict(ErrorCode::NodeNotRunning, format!("the cluster is not healthy{why}")))
}

/// Returns the next stage, and the cluster's new version if that changes. The order is: install a
/// missing build, make a backup unless the window has one, restart. An install or a backup that
/// `last_stage` shows was done already is not repeated; that is an error.
async fn choose_stage(
    app: &App,
    topology: &Topology,
    span: Span,
    work: &MaintenanceWork,
    last_stage: Option<MaintenanceStage>,
) -> Result<(WindowStage, Option<String>)> {
    let cluster = &topology.cluster;
    let by = Actor::mainstay().name;
    if let MaintenanceWork::NewBuild(version) = work {
        let node_hosts: Vec<Option<HostId>> =
            topology.nodes.iter().map(|node| node.host.clone()).collect();
        match builds::require_installed(app, version, &node_hosts).await {
            Err(e) if e.code == ErrorCode::EngineNotInstalled && last_stage.is_none() => {
                let others = hosts::all(app)
                    .await?
                    .into_iter()
                    .filter(|host| node_hosts.contains(&host.id_unless_first()));
                let hosts =
                    others.filter_map(|host| Some((host.id_unless_first()?, host.name))).collect();
                let state = install_engine::State {
                    builds: build_ids(version).into_iter().map(String::from).collect(),
                    hosts,
                    repaired: 0,
                    has_unresolved: false,
                };
                let submit = submission::<InstallEngine>(
                    &state,
                    Some(subject(cluster)),
                    LockMode::None,
                    &by,
                )?;
                return Ok((WindowStage::Install(submit), Some(version.clone())));
            }
            checked => checked?,
        }
    }
    let release = target_version(app, topology, work).await?;
    let to = release.as_ref().map(|release| release.version.clone());
    data_loss::check(app, cluster, Disruption::Stop, Scope::Cluster).await.map_err(|e| {
        let by_hand =
            if to.is_some() { ActionKind::UpgradeCluster } else { ActionKind::RestartCluster };
        data_loss::with_advice(e, by_hand.on(&cluster.name).with_args("--allow-data-loss"))
    })?;
    // Mainstay's own database has backups of its own.
    if !cluster.is_system() && !is_backed_up(app, cluster, span).await? {
        if last_stage == Some(MaintenanceStage::Backup) {
            return Err(Error::conflict(
                ErrorCode::NoBackup,
                "the backup that was made first is not good",
            ));
        }
        return Ok((WindowStage::Backup(copies::usual_storage_ids(app, &cluster.id).await?), to));
    }
    let subject = Some(subject(cluster));
    let submit = match release {
        Some(to) => submission::<UpdateCluster>(
            &minor::State::new(app, cluster, to).await?,
            subject,
            UpdateCluster::LOCK,
            &by,
        )?,
        None => submission::<RestartCluster>(
            &restart::State::new(&cluster.id),
            subject,
            RestartCluster::LOCK,
            &by,
        )?,
    };
    Ok((WindowStage::Restart(submit), to))
}

/// Whether a good backup has ended since the window began. Any good backup that ended in the window
/// will do, so that one which takes longer than the window can begin before it.
async fn is_backed_up(app: &App, cluster: &Cluster, span: Span) -> Result<bool> {
    let good = app.last_good_backup(&cluster.id).await?;
    Ok(good.is_some_and(|backup| backup.finished_at >= Some(span.begins)))
}

/// Returns the version that the nodes have after their restart, the lowest if they differ; `None`
/// if it does not change. A restart runs whichever package a host has now, so each node's host is
/// asked. Fails if a node would get more than a patch.
async fn target_version(
    app: &App,
    topology: &Topology,
    work: &MaintenanceWork,
) -> Result<Option<VersionConfig>> {
    let name = &topology.cluster.name;
    let from = &topology.cluster.version;
    let version = match work {
        MaintenanceWork::NewBuild(version) => version,
        _ if is_pinned(from) => return Ok(None),
        _ => from,
    };
    let patch_numbers = engines::properties(app, &topology.cluster.engine)
        .await?
        .and_then(|properties| properties.patch_numbers);
    let mut releases = vec![];
    for node in &topology.nodes {
        let upgrade_plan = app
            .agent
            .call(&PlanUpgrade { plan: topology.plan(node)?, version: Some(version.clone()) })
            .await?;
        if !upgrade_plan.restart_only
            || !updates::is_patch(from, &upgrade_plan.version, patch_numbers)
        {
            let upgrade = ActionKind::UpgradeCluster.on(name);
            let why = format!(
                "{} would get version {}, which needs {upgrade}",
                node.name,
                plain_version(&upgrade_plan.version)
            );
            return Err(Error::conflict(ErrorCode::NotSupported, why).with_action(upgrade));
        }
        releases
            .push(VersionConfig { version: upgrade_plan.version, settings: upgrade_plan.settings });
    }
    Ok(releases
        .into_iter()
        .min_by(|a, b| compare_versions(&a.version, &b.version))
        .filter(|release| release.version != *from))
}
