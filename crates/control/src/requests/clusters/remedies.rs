//! Finds the remedies of a cluster, and performs one. A remedy is offered only if the dry run of
//! its request passes.
//!
//! A remedy is an action that may repair an unhealthy cluster, such as a restart, a promotion or a
//! restore, together with the data that it would lose.

use crate::{
    Actor, App,
    ops::{
        clusters::{
            delete::cluster::DeleteCluster,
            start_stop::{restart_node::RestartNode, start::StartCluster},
            upgrade::undo::UndoUpgrade,
        },
        hosts::with_machines::WithMachines,
        restores::{
            extract::Extract, fresh_backup::RefreshLatest, restore_delta::DeltaRestore,
            restore_group::RestoreGroup, restore_in_place::RestoreInPlace,
            undo_restore::UndoRestore,
        },
    },
    plan::{
        backups::histories,
        clusters::remedies::{
            self, LockingOperation, NodeFacts, RemedyFacts, RestorePoint, UnreachableHost,
        },
        nodes::safe_to_destroy::Coverage,
    },
    requests::{
        call::{Call, Reply},
        clusters::{self, ClusterView, start_empty},
        nodes::{self, Removal},
        restores::{self, RestoreRequest},
        text_fields::optional_text,
    },
    services::{
        backups::offsite,
        clusters::topology::{Topology, cached_clusters},
        nodes::{destroy, shards},
    },
};
use futures::future::join_all;
use mainstay_api_types as dto;
use mainstay_model::{
    Error, ErrorCode, ErrorKind, OperationId, Result, Role, Time,
    cluster::{Cluster, ClusterStatus, DesiredState},
    node::{Node, NodeStatus},
    remedy::{Remedy, RemedyAction, RemedyLoss},
};
use mainstay_operations::{ExecutionStatus, LockMode, Operation};
use mainstay_store::{self as store, Paging, dry_run::until_effect, restores::RestoreFilter};
use std::time::Duration;

/// A remedy whose dry run takes longer than this is offered all the same.
const DRY_RUN_TIMEOUT: Duration = Duration::from_secs(5);
/// How many backups are tried until one can be restored.
const MAX_BACKUPS_TRIED: usize = 3;

/// Operations whose completion discards what clients have written.
const DATA_REPLACING_KINDS: [&str; 9] = [
    RestoreInPlace::KIND,
    DeltaRestore::KIND,
    RefreshLatest::KIND,
    RestoreGroup::KIND,
    UndoRestore::KIND,
    UndoUpgrade::KIND,
    Extract::KIND,
    DeleteCluster::KIND,
    WithMachines::<DeleteCluster>::KIND,
];

/// Operations that record a restore, which can be undone.
const UNDOABLE_RESTORE_KINDS: [&str; 4] =
    [RestoreInPlace::KIND, DeltaRestore::KIND, RefreshLatest::KIND, UndoRestore::KIND];

/// Returns the remedies for the state that `view` shows. There are none if the cluster is healthy.
/// Of the backups whose restore passes its dry run, only the first is offered.
pub async fn find(app: &App, view: &ClusterView) -> Result<Vec<Remedy>> {
    let cluster = &view.cluster;
    if cluster.deleted_at.is_some() {
        return Ok(vec![]);
    }
    let holder = lock_holder(app, cluster).await?;
    if view.status == ClusterStatus::Running
        && holder.as_ref().is_none_or(|holder| !holder.is_stuck)
    {
        return Ok(vec![]);
    }
    let topology = shards::load(app, &cluster.id).await?;
    let facts = Box::pin(gather_cluster_state(app, view, &topology, holder)).await?;
    let candidates = remedies::candidates(&facts);
    let verdicts =
        join_all(candidates.iter().map(|remedy| passes_dry_run(app, cluster, remedy))).await;
    let mut offered: Vec<Remedy> = vec![];
    for (remedy, _) in candidates.into_iter().zip(verdicts).filter(|(_, is_accepted)| *is_accepted)
    {
        let is_older_backup = is_plain_restore(&remedy) && offered.iter().any(is_plain_restore);
        offered.extend((!is_older_backup).then_some(remedy));
    }
    Ok(if offered.is_empty() { Vec::from_iter(remedies::last_resort(&facts)) } else { offered })
}

/// Whether the remedy restores a backup without replaying WAL.
fn is_plain_restore(remedy: &Remedy) -> bool {
    remedy.action == RemedyAction::Restore && remedy.until.is_none()
}

pub async fn show_repair(call: Call, id: String) -> Result<dto::Repair> {
    let view = clusters::show(&call.app, &call.cluster(&id).await?).await?;
    let remedies = find(&call.app, &view).await?;
    let (status_reason, status_reason_actions, status_reason_times) =
        optional_text(view.status_reason);
    Ok(dto::Repair {
        cluster: view.cluster.name.to_string(),
        status: view.status.into(),
        status_reason,
        status_reason_actions,
        status_reason_times,
        remedies,
    })
}

/// Probes the nodes again, and performs the remedy. Fails if it is no longer offered, or would lose
/// more than the caller was shown.
pub async fn repair_cluster(call: Call, id: String, choice: dto::PerformRemedy) -> Result<Reply> {
    let app = &call.app;
    let cluster = call.cluster(&id).await?;
    call.require(role_for(choice.action))?;
    if !choice.action.is_request() || choice.action == RemedyAction::RemoveHost {
        return Err(Error::invalid(
            "action",
            "this remedy is not a request about the cluster; follow its title or run its command",
        ));
    }
    let view = clusters::show(app, &cluster).await?;
    let offered = find(app, &view).await?;
    let matching: Vec<_> = offered
        .iter()
        .filter(|remedy| remedy.action == choice.action && remedy.target == choice.target)
        .collect();
    let why = match matching.first() {
        Some(remedy) => {
            format!("this remedy now {}, which is more than was announced", remedy.describe_loss())
        }
        None => "this remedy is no longer offered".into(),
    };
    let chosen = matching
        .into_iter()
        .find(|remedy| !remedy.loses_more_than(choice.loss, choice.loses_after));
    match chosen {
        Some(remedy) => submit(app, &call.actor, &cluster, remedy).await.map(Reply::started),
        None => Err(Error::conflict(
            ErrorCode::RemedyChanged,
            format!("the state of {} has changed: {why}", cluster.name),
        )),
    }
}

/// The role that the action's own route requires.
fn role_for(action: RemedyAction) -> Role {
    match action {
        RemedyAction::Start
        | RemedyAction::RestartNode
        | RemedyAction::Retry
        | RemedyAction::Cancel => Role::Operator,
        _ => Role::Admin,
    }
}

/// Runs the remedy's request up to its first effect. Returns `false` only if the request is
/// refused; a timeout does not count as a refusal.
async fn passes_dry_run(app: &App, cluster: &Cluster, remedy: &Remedy) -> bool {
    use RemedyAction::{Abandon, Cancel, ForceCancel, Manual, RemoveHost, Retry, Wait};
    // The runner has said which decisions it accepts, and any silent host can be removed.
    if matches!(
        remedy.known_action(),
        Wait | Manual | RemoveHost | Retry | Cancel | ForceCancel | Abandon
    ) {
        return true;
    }
    let by = Actor::mainstay();
    let dry_run = Box::pin(until_effect(submit(app, &by, cluster, remedy)));
    match tokio::time::timeout(DRY_RUN_TIMEOUT, dry_run).await {
        Ok(Some(Err(e))) => {
            tracing::debug!(cluster = %cluster.name, "the remedy \"{}\" would be refused: {e}", remedy.title);
            e.kind == ErrorKind::TimedOut
        }
        _ => true,
    }
}

/// Sends the request that the remedy stands for, with the confirmation that it needs. The remedy's
/// target is a node, a backup, a restore or an operation, depending on the action.
async fn submit(app: &App, by: &Actor, cluster: &Cluster, remedy: &Remedy) -> Result<OperationId> {
    let target = remedy.target.as_deref().unwrap_or_default();
    let name = Some(cluster.name.as_str());
    let node = [target.to_string()];
    let operation =
        || OperationId::parse(target).ok_or_else(|| Error::not_found("operation", target));
    match remedy.known_action() {
        RemedyAction::Start => Box::pin(clusters::start(app, by, cluster)).await,
        RemedyAction::StartEmpty => Box::pin(start_empty::start(app, by, cluster, name)).await,
        RemedyAction::RestartNode => Box::pin(nodes::reboot(app, by, cluster, target)).await,
        RemedyAction::Promote => {
            let allow_data_loss = true;
            Box::pin(nodes::promote(app, by, cluster, target, allow_data_loss, Some(target))).await
        }
        action @ (RemedyAction::Resync | RemedyAction::Rewind) => {
            let rewinds = matches!(action, RemedyAction::Rewind);
            Box::pin(nodes::rebuild(app, by, cluster, &node, name, rewinds)).await
        }
        RemedyAction::RemoveNode => {
            let removal = Removal {
                confirm: Some(target),
                allow_data_loss: remedy.loss != RemedyLoss::None,
                machines: None,
            };
            Box::pin(nodes::remove_with(app, by, cluster, target, removal)).await
        }
        RemedyAction::Restore => Box::pin(restore(app, by, cluster, target, remedy.until)).await,
        RemedyAction::UndoRestore => {
            Box::pin(restores::undo(
                app,
                by,
                &restores::resolve(app, &cluster.project, target).await?,
            ))
            .await
        }
        RemedyAction::Retry => Ok(app.runner.retry(&operation()?, &by.name).await?.id),
        RemedyAction::Cancel => Ok(app.runner.cancel(&operation()?, &by.name).await?.id),
        RemedyAction::ForceCancel => Ok(app.runner.force_cancel(&operation()?, &by.name).await?.id),
        RemedyAction::Abandon => Ok(app.runner.abandon(&operation()?, &by.name).await?.id),
        RemedyAction::RemoveHost | RemedyAction::Wait | RemedyAction::Manual => {
            Err(Error::internal("this remedy has no request"))
        }
    }
}

async fn restore(
    app: &App,
    by: &Actor,
    cluster: &Cluster,
    backup: &str,
    until: Option<Time>,
) -> Result<OperationId> {
    let request = RestoreRequest {
        backup: Some(backup.into()),
        until: until.map(|until| until.to_string()),
        to: Some(cluster.id.to_string()),
        ..RestoreRequest::default()
    };
    let planned = restores::plan(app, &cluster.project, &request).await?;
    Ok(restores::start(app, by, &cluster.project, planned).await?.1)
}

/// Describes the operation that locks the cluster, if there is one. An operation with an exclusive
/// lock comes before one with a shared lock.
async fn lock_holder(app: &App, cluster: &Cluster) -> Result<Option<LockingOperation>> {
    let exclusive = app.runner.blocker(cluster.id.as_str(), LockMode::ExclusiveWithShared).await?;
    let is_exclusive = exclusive.is_some();
    let operation = match exclusive {
        Some(operation) => Some(operation),
        None => app.runner.lock_holder(cluster.id.as_str()).await?,
    };
    let Some(operation) = operation else { return Ok(None) };
    Ok(Some(LockingOperation {
        choices: app.runner.allowed_actions(&operation.id).await?,
        is_stuck: operation.status == ExecutionStatus::Stuck,
        is_rolling_back: operation.status == ExecutionStatus::RollingBack,
        replaces_data: DATA_REPLACING_KINDS.contains(&operation.kind.as_str()),
        only_starts: [StartCluster::KIND, RestartNode::KIND].contains(&operation.kind.as_str()),
        name: operation.name(),
        id: operation.id,
        is_exclusive,
        deadline: app.now().plus_seconds(app.runner.stall_timeout().as_secs_f64().ceil() as i64),
    }))
}

/// Reads the facts from which the remedies are chosen. Restore points are read only if the cluster
/// should run, and has an outage or an interrupted operation.
async fn gather_cluster_state<'a>(
    app: &App,
    view: &'a ClusterView,
    topology: &'a Topology,
    holder: Option<LockingOperation>,
) -> Result<RemedyFacts<'a>> {
    let nodes =
        join_all(topology.nodes.iter().map(|node| gather_node_state(app, view, topology, node)))
            .await;
    let properties =
        crate::services::hosts::engines::properties(app, &topology.cluster.engine).await?;
    let mut facts = RemedyFacts {
        cluster: &topology.cluster,
        status: view.status,
        status_reason: view.status_reason.as_deref(),
        nodes: nodes.into_iter().collect::<Result<_>>()?,
        votes: view.votes,
        delays_writes: properties.is_some_and(|properties| properties.delays_writes),
        holder,
        full_disk: app.disks.full_disk(topology.nodes.iter().map(|node| &node.id)),
        restore_points: vec![],
        abandoned_restore: None,
        settle_seconds: app.options.node_start_timeout.as_secs_f64(),
        now: app.now(),
    };
    if facts.cluster.desired_state == DesiredState::Running
        && (facts.has_outage() || facts.cluster.setup.interrupted_by.is_some())
    {
        facts.restore_points = restore_points(app, view).await?;
    }
    if facts
        .cluster
        .setup
        .interrupted_by
        .as_deref()
        .is_some_and(|kind| UNDOABLE_RESTORE_KINDS.contains(&kind))
    {
        let filter =
            RestoreFilter { target: Some(facts.cluster.id.clone()), ..RestoreFilter::default() };
        let restores = store::restores::list(
            &mut *app.store.read().await?,
            &filter,
            &Paging::new(Some(1), None)?,
        )
        .await?;
        facts.abandoned_restore = restores.items.into_iter().next().map(|restore| restore.id);
    }
    Ok(facts)
}

async fn gather_node_state<'a>(
    app: &App,
    view: &ClusterView,
    topology: &Topology,
    node: &'a Node,
) -> Result<NodeFacts<'a>> {
    let is_running =
        view.nodes.iter().any(|seen| seen.node.id == node.id && seen.status == NodeStatus::Running);
    let coverage = match is_running && !topology.cluster.is_sole_primary(&node.id) {
        true => Coverage::Covered,
        false => destroy::coverage_from_last_probes(app, topology, node)
            .await
            .unwrap_or_else(|e| Coverage::Unknown(e.message)),
    };
    Ok(NodeFacts {
        node,
        seen: app.observed(&node.id),
        coverage,
        silent_host: silent_host(app, node).await?,
        unhealthy_since: app.probes.unhealthy_since(&node.id),
        last_position: app.probes.last_position(&node.id),
    })
}

/// Returns the node's host if its last health check has failed. The first host is never returned.
async fn silent_host(app: &App, node: &Node) -> Result<Option<UnreachableHost>> {
    let entry = node.host.as_ref().and_then(|id| app.agent.joined_host(id));
    let Some(entry) = entry.filter(|entry| entry.last_seen.health_error.is_some()) else {
        return Ok(None);
    };
    let has_other_data = has_other_data(app, node).await?;
    Ok(Some(UnreachableHost { name: entry.host.name, has_other_data }))
}

/// Whether the node's host may have the only copy of writes of another cluster. Mainstay's own
/// database answers, so it does not need that host.
async fn has_other_data(app: &App, node: &Node) -> Result<bool> {
    let cache = cached_clusters(app).await?;
    for topology in cache.all() {
        let cluster = &topology.cluster;
        if cluster.id == node.cluster || cluster.is_system() {
            continue;
        }
        for neighbour in topology.nodes.iter().filter(|other| other.host == node.host) {
            // Only the engine knows that of a multi-primary cluster, and asking each takes too long.
            if cluster.is_multi_primary() {
                return Ok(true);
            }
            let coverage = destroy::coverage_from_last_probes(app, topology, neighbour).await;
            if !matches!(coverage, Ok(Coverage::Covered | Coverage::GivenUp)) {
                return Ok(true);
            }
        }
    }
    Ok(false)
}

/// Returns the points that a restore could go back to: the end of the WAL archive if it is later
/// than the newest backup, the newest backups, and those of the cluster that this one was recovered
/// from. Data that a restore or an upgrade has replaced is offered only if there is no other.
async fn restore_points(app: &App, view: &ClusterView) -> Result<Vec<RestorePoint>> {
    let conn = &mut *app.store.read().await?;
    let live = offsite::load_inventory(conn, &view.cluster.id).await?;
    let mut inventory = live.with_replaced_data();
    let is_replaced = inventory.lineage != live.lineage;
    let replayed = inventory.newest().filter(|point| point.replays_wal);
    // Without WAL, the remaining restore points are the backups themselves.
    inventory.parts.clear();
    let mut plain = inventory.restore_points(None);
    plain.dedup_by_key(|point| point.backup.clone());
    let replayed = replayed.filter(|end| plain.first().is_none_or(|newest| newest.at < end.at));
    let own = replayed.into_iter().chain(plain.into_iter().take(MAX_BACKUPS_TRIED));
    let mut points: Vec<_> = own
        .map(|point| RestorePoint {
            until: point.replays_wal.then_some(point.at),
            as_of: point.at,
            backup: point.backup,
            is_replaced,
        })
        .collect();
    if let Some(source) = &view.cluster.setup.recovered_from {
        let mut backups = store::backups::of_cluster(conn, source).await?;
        backups.retain(|backup| backup.is_good());
        // Only the backups themselves tell the lineage of a cluster of another installation.
        let recorded = backups.iter().filter_map(|backup| backup.metadata.as_ref());
        let lineages = recorded.map(|facts| &histories::provenance(facts).lineage);
        let lineage = lineages.max_by_key(|lineage| lineage.live_number()).cloned();
        let lineage = lineage.unwrap_or_default();
        backups.retain(|backup| histories::is_live(&lineage, backup, None));
        for backup in backups.into_iter().take(MAX_BACKUPS_TRIED) {
            let as_of = backup.data_as_of();
            points.push(RestorePoint { backup: backup.id, until: None, as_of, is_replaced: false });
        }
    }
    Ok(points)
}
