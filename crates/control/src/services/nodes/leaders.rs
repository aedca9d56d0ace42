//! Switches control of a cluster's roles between the agents, which use its *leader record* in etcd,
//! and the control plane, which decides while that record is paused.
//!
//! The agents decide whenever they can. An operation pauses the record before it keeps clients from
//! a node, so no failover can happen during its steps. [`crate::tasks::nodes::leaders`] returns
//! control to the agents after the operation has ended.

pub use crate::app::failover_state::{ReplacedNodeData, StoredFailover};
use crate::{
    App,
    plan::nodes::leader::{self, FailoverForecast, LeaderFacts, Takeover},
    services::{clusters::topology::Topology, hosts::system_cluster},
};
use mainstay_model::{
    ActionKind, ClusterId, Error, ErrorCode, HostId, Result, Time,
    audit::AuditEntry,
    cluster::{Cluster, LastFailover},
    leader::{LeaderRecord, ReplicationMode},
    node::{EngineState, Node, NodeObservation, NodeStatus},
    write_loss::{FailoverLoss, WriteLoss},
};
use mainstay_operations::{LockMode, Tx};
use mainstay_rpc::verbs::{NoteLeaderRecord, PauseFailover};
use mainstay_store as store;
use std::{sync::Arc, time::Duration};

const STATE_KEY: &str = "coordination";
/// The key of a value that changes whenever the state does. The state names every cluster and is
/// needed often, so it is read only after a change.
const STATE_VERSION_KEY: &str = "coordination/version";
/// A former primary is left alone for so long, in case its host fails again.
const REJOIN_DELAY_SECONDS: i64 = 15;

fn parse_state(text: Option<String>) -> Result<StoredFailover> {
    text.map_or(Ok(StoredFailover::default()), |text| {
        serde_json::from_str(&text).map_err(Error::internal)
    })
}

/// Returns the stored failover state, from the cache if it has not changed.
pub async fn load_state(app: &App) -> Result<Arc<StoredFailover>> {
    let mut conn = app.store.read().await?;
    let version = store::kv::get(&mut conn, STATE_VERSION_KEY).await?;
    if let Some((_, known)) =
        app.failover.stored.lock().as_ref().filter(|(cached, _)| *cached == version)
    {
        return Ok(known.clone());
    }
    let stored = Arc::new(parse_state(store::kv::get(&mut conn, STATE_KEY).await?)?);
    *app.failover.stored.lock() = Some((version, stored.clone()));
    Ok(stored)
}

/// Changes the stored failover state in the caller's transaction, and invalidates its cache.
pub(crate) async fn change_in(tx: &mut Tx, change: impl FnOnce(&mut StoredFailover)) -> Result<()> {
    let mut stored = parse_state(store::kv::get(tx, STATE_KEY).await?)?;
    change(&mut stored);
    store::kv::put(tx, STATE_VERSION_KEY, &rand::random::<u64>().to_string()).await?;
    store::kv::put(tx, STATE_KEY, &serde_json::to_string(&stored).map_err(Error::internal)?).await
}

pub async fn change(app: &App, change: impl FnOnce(&mut StoredFailover)) -> Result<()> {
    let mut tx = app.store.begin_write().await?;
    change_in(&mut tx, change).await?;
    store::commit(tx).await
}

/// Returns the replication mode that applies to the cluster, given what its engine supports.
pub(crate) async fn replication_mode(app: &App, cluster: &Cluster) -> Result<ReplicationMode> {
    Ok(leader::effective_replication(cluster, app.default_replication(&cluster.engine).await?))
}

/// Predicts what happens if the cluster's primary fails. `None` if there is only one host.
pub(crate) async fn forecast_failover(
    app: &App,
    stored: &StoredFailover,
    cluster: &Cluster,
    nodes: Vec<&Node>,
) -> Result<Option<FailoverForecast>> {
    if app.agent.is_single_host() || cluster.deleted_at.is_some() {
        return Ok(None);
    }
    if cluster.has_own_failover() {
        let observations: Vec<_> =
            nodes.into_iter().map(|node| (node, app.observed(&node.id))).collect();
        let partitions_data = crate::services::hosts::engines::properties(app, &cluster.engine)
            .await?
            .is_some_and(|properties| properties.partitions_data);
        return Ok(Some(crate::plan::nodes::survival::forecast_host_loss(
            cluster,
            &observations,
            partitions_data,
        )));
    }
    let leader_record = app.failover.leader_record(&cluster.id);
    let members = stored.coordination.etcd_members();
    let is_primary_ready = cluster
        .primary
        .as_ref()
        .is_some_and(|id| app.with_observed(id, |seen| seen.state == EngineState::Ready));
    let nodes_where = |matches: &dyn Fn(&NodeObservation) -> bool| {
        let ids = nodes.iter().map(|node| node.id.clone());
        Vec::from_iter(ids.filter(|id| app.with_observed(id, matches)))
    };
    let is_down =
        |seen: &NodeObservation| matches!(seen.state, EngineState::Stopped | EngineState::Crashed);
    let down = nodes_where(&is_down);
    let disconnected =
        nodes_where(&|seen| is_primary_ready && (seen.link_up == Some(false) || is_down(seen)));
    let broken = nodes_where(&|seen| seen.apply_error.is_some());
    let primary = nodes.iter().find(|node| cluster.primary.as_ref() == Some(&node.id));
    let survives = |member: &HostId| {
        // Nodes name the first host as `None`.
        let host = app.agent.joined_host(member).map(|_| member);
        primary.is_none_or(|primary| primary.host.as_ref() != host)
            && app.failover.is_member_reachable(member.as_str()) == Some(true)
    };
    let etcd_survivors = Vec::from_iter(stored.coordination.etcd.iter().map(survives));
    let nodes: Vec<_> = nodes
        .into_iter()
        .map(|node| (node, !app.agent.is_unreachable(node.host.as_ref())))
        .collect();
    Ok(Some(leader::forecast_failover(&LeaderFacts {
        cluster,
        nodes: &nodes,
        disconnected: &disconnected,
        broken: &broken,
        down: &down,
        last: stored.takeovers.get(&cluster.id),
        replication: replication_mode(app, cluster).await?,
        waits: cluster
            .primary
            .as_ref()
            .and_then(|id| app.with_observed(id, |seen| seen.waits_for_replica)),
        key: leader_record.as_ref().map(|value| &value.record),
        etcd_answers: (!members.is_empty()).then(|| {
            members.iter().any(|member| app.failover.is_member_reachable(member) == Some(true))
        }),
        etcd_survivors: &etcd_survivors,
    })))
}

/// Pauses automatic failover, so that only the control plane changes roles. Fails if the primary is
/// not the one that the caller has read. With `may_be_lost`, a primary whose host does not answer
/// is shut out, and this returns when its lease has ended.
pub(crate) async fn pause_failover(
    app: &App,
    topology: &Topology,
    may_be_lost: bool,
) -> Result<()> {
    system_cluster::require_unused(app, &topology.cluster).await?;
    let id = &topology.cluster.id;
    let _lock = app.failover.locks.acquire(id).await;
    let stored = load_state(app).await?;
    // An operation that a failover has overtaken still assumes the old primary, and must not go on.
    let holder = if stored.failed_over_during.is_empty() {
        None
    } else {
        app.runner.blocker(id.as_str(), LockMode::ExclusiveWithShared).await?
    };
    if holder.is_some_and(|holder| {
        stored.failed_over_during.contains(&(id.clone(), holder.id.to_string()))
    }) {
        return Err(failed_over_error(&topology.cluster));
    }
    if !stored.agent_managed.contains(id) {
        return Ok(());
    }
    if stored.coordination.has_etcd()
        && stored
            .coordination
            .etcd_members()
            .iter()
            .all(|member| app.failover.is_member_reachable(member) == Some(false))
    {
        let show = ActionKind::ShowCoordination.action();
        let why =
            format!("etcd does not answer, so no node can be stopped or promoted; see {show}");
        return Err(Error::unavailable(ErrorCode::EtcdUnreachable, why).with_action(show));
    }
    let verb =
        PauseFailover { cluster: id.clone(), node: topology.primary()?.id.clone(), is_lost: false };
    // The primary's host pauses the record. If it is lost, the first host does that in its place.
    let (value, wait) = match app.agent.call(&verb).await {
        Err(e) if may_be_lost && e.code == ErrorCode::AgentUnreachable => {
            // This is longer than a lease that was granted just before.
            let lease_ends = Duration::from_millis(stored.coordination.lease_ms() * 4 / 3);
            (app.agent.on(None).call(&PauseFailover { is_lost: true, ..verb }).await?, lease_ends)
        }
        answer => (answer?, Duration::ZERO),
    };
    let value = value.ok_or_else(|| Error::internal("a key that was paused is absent"))?;
    app.failover.cache_record(id, value.clone());
    // The agent leaves the record unpaused if another node has taken over.
    if !value.record.paused {
        record_failovers(app, id, &value.record).await?;
        return Err(failed_over_error(&topology.cluster));
    }
    for host in app.agent.reachable_hosts() {
        // A host that misses this call reads the record in etcd.
        let _ = app
            .agent
            .on(host.as_ref())
            .call(&NoteLeaderRecord { cluster: id.clone(), value: value.clone() })
            .await;
    }
    tokio::time::sleep(wait).await;
    change(app, |stored| _ = stored.agent_managed.remove(id)).await
}

/// Like [`pause_failover`], but fails if the primary's host does not answer.
pub(crate) async fn pause_failover_via_primary(app: &App, topology: &Topology) -> Result<()> {
    let may_be_lost = false;
    pause_failover(app, topology, may_be_lost).await
}

fn failed_over_error(cluster: &Cluster) -> Error {
    Error::conflict(
        ErrorCode::FailedOver,
        format!(
            "another node has just become the primary of {}; check the cluster and try again",
            cluster.name
        ),
    )
}

/// Records the failovers that an unpaused leader record reports. The caller holds the cluster's
/// failover lock.
pub(crate) async fn record_failovers(
    app: &App,
    id: &ClusterId,
    leader_record: &LeaderRecord,
) -> Result<()> {
    let before = app.cluster(id).await?;
    // The store has this primary already, so only the timings may be missing.
    if before.primary.as_ref() == Some(&leader_record.last_primary) {
        return complete_timeline(app, id, leader_record).await;
    }
    let unit = app
        .first_host_description()
        .await?
        .engine_properties
        .get(&before.engine)
        .map(|properties| properties.position_unit)
        .unwrap_or_default();
    let holder = app.runner.blocker(id.as_str(), LockMode::ExclusiveWithShared).await?;
    let mut tx = app.store.begin_write().await?;
    let mut cluster = store::clusters::get(&mut tx, id).await?;
    let new = store::nodes::get(&mut tx, &leader_record.last_primary).await?;
    // Each former primary that is not fenced yet is a failover that has not been recorded.
    let mut takeover = None;
    let mut losses = FailoverLoss { fenced: vec![], loss: WriteLoss::Nothing };
    for replaced in
        leader_record.replaced.iter().filter(|replaced| replaced.node != leader_record.last_primary)
    {
        let old = store::nodes::get(&mut tx, &replaced.node).await?;
        if old.is_fenced() {
            continue;
        }
        // After several takeovers in a row, a loss in any of them counts.
        if losses.loss == WriteLoss::Nothing {
            losses.loss = leader::write_loss(replaced, unit);
        }
        losses.fenced.push(old.id.clone());
        cluster.setup.failover_loss = Some(Box::new(losses.clone()));
        let lost = losses.loss.sentence();
        let outcome = leader::describe_takeover(cluster.name.as_str(), &old.name, &new.name, &lost);
        let detail = serde_json::json!({ "sentence": outcome, "from": old.id, "to": new.id, "lost_bytes": replaced.lost_bytes });
        store::audit::append(&mut tx, &failover_audit_entry(app.now(), &cluster, detail)).await?;
        let from = old.name.clone();
        let to = Some(new.name.clone());
        let lost = Some(lost);
        takeover = Some((
            id.clone(),
            Takeover {
                epoch: leader_record.epoch,
                at: Some(app.now()),
                from,
                to,
                timeline: leader_record.timings,
                lost,
            },
        ));
        cluster.failover =
            Some(LastFailover { at: app.now(), from: old.id.clone(), outcome: Some(outcome) });
        store::nodes::update(&mut tx, &Node { phase: Some(NodeStatus::Fenced), ..old }).await?;
    }
    // The new primary may be recorded as fenced if Mainstay's own database is an old copy.
    store::nodes::update(&mut tx, &Node { phase: None, ..new }).await?;
    cluster.primary = Some(leader_record.last_primary.clone());
    store::clusters::update(&mut tx, &cluster).await?;
    let update_state = |stored: &mut StoredFailover| {
        stored.failed_over_during.retain(|(cluster, _)| cluster != id);
        stored.failed_over_during.extend(holder.map(|holder| (id.clone(), holder.id.to_string())));
        stored.takeovers.extend(takeover);
        // The system cluster has no backups, and its own task rebuilds its nodes.
        if cluster.is_system() {
            return;
        }
        stored.to_back_up.insert(id.clone());
        stored.handed_over.remove(id);
        stored.to_rejoin.extend(
            leader_record
                .replaced
                .iter()
                .map(|old| (old.node.clone(), app.now().plus_seconds(REJOIN_DELAY_SECONDS))),
        );
    };
    change_in(&mut tx, update_state).await?;
    store::commit(tx).await
}

/// Makes the task `leaders` back up the cluster's new primary, outside of the promotion.
pub(crate) async fn back_up_later(app: &App, id: &ClusterId) -> Result<()> {
    let update_state = |stored: &mut StoredFailover| {
        stored.to_back_up.insert(id.clone());
        stored.handed_over.insert(id.clone());
    };
    change(app, update_state).await
}

/// Adds the timings to a failover that was recorded before its promotion had ended.
async fn complete_timeline(app: &App, id: &ClusterId, leader_record: &LeaderRecord) -> Result<()> {
    let is_behind = |last: &Takeover| {
        last.epoch == leader_record.epoch && last.timeline != leader_record.timings
    };
    if leader_record.timings.is_none()
        || !load_state(app).await?.takeovers.get(id).is_some_and(is_behind)
    {
        return Ok(());
    }
    change(app, |stored| {
        stored
            .takeovers
            .get_mut(id)
            .into_iter()
            .for_each(|last| last.timeline = leader_record.timings)
    })
    .await
}

/// Creates the audit entry of a failover.
pub(crate) fn failover_audit_entry(
    at: Time,
    cluster: &Cluster,
    detail: serde_json::Value,
) -> AuditEntry {
    AuditEntry::new(at, "failover", detail).with_cluster(cluster)
}
