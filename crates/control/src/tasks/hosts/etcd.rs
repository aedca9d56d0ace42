//! Keeps etcd on three hosts unless the user has one, and tells all hosts where it is.
//!
//! A single member is never replaced: etcd is rebuilt empty, as all its contents can be recreated.
//! That needs every host, because one that is left out could act on an old leader record. First all
//! hosts stop using etcd, so that no failover can begin. Then the leader records that they have
//! seen are stored. Only then does the new etcd start. The agents forget a takeover that is under
//! way, so a start of the cluster finishes it.
//!
//! Each rebuild begins a new *incarnation* of etcd, with a higher number. A cluster's *leader
//! record* in etcd names its primary.

use crate::{
    App,
    plan::nodes::leader::etcd_members,
    services::{
        clusters::topology,
        hosts,
        monitoring::probe,
        nodes::leaders::{self, StoredFailover},
    },
};
use futures::future::{join_all, try_join_all};
use mainstay_model::{
    NodeId, OptionalExtension, Result,
    cluster::Cluster,
    fleet::Host,
    leader::{CoordinationConfig, LeaderRecord, ReplacedPrimary},
    node::{EngineState, Node, NodeRole},
};
use mainstay_operations::Tx;
use mainstay_rpc::verbs::{CheckEtcd, ListLeaders, SetCoordination};
use mainstay_store as store;
use std::collections::BTreeSet;

/// A host that has just failed must not delay the report of its failure.
const CHECK_TIMEOUT: std::time::Duration = std::time::Duration::from_secs(2);

/// Checks etcd on all hosts, rebuilds it if that is due and all hosts answer, and sends the
/// coordination settings to the hosts that lack them.
pub async fn all(app: &App) -> Result<()> {
    let mut stored = leaders::load_state(app).await?;
    if app.agent.is_single_host() && !stored.coordination.has_etcd() {
        return Ok(());
    }
    let all_hosts = hosts::all(app).await?;
    join_all(all_hosts.iter().map(|host| check_member(app, host))).await;
    let hosts_with_etcd: Vec<&Host> = all_hosts
        .iter()
        .filter(|host| app.failover.etcd.lock().get(&host.id).is_some_and(|etcd| etcd.is_installed))
        .collect();
    let current = &stored.coordination;
    let has_all_members = current.etcd.iter().all(|id| {
        all_hosts
            .iter()
            .any(|host| host.id == *id && host.address.as_ref() == current.hosts.get(id))
    });
    let can_begin = !current.has_etcd() && !etcd_members(&hosts_with_etcd, &[]).is_empty();
    let is_due = stored.is_rebuilding
        || !has_all_members
        || can_begin
        || current.external != external_members(app);
    if is_due && all_hosts.iter().all(|host| app.failover.etcd.lock().contains_key(&host.id)) {
        rebuild(app, &all_hosts, &hosts_with_etcd, &stored).await?;
        stored = leaders::load_state(app).await?;
    }
    if stored.is_rebuilding {
        return Ok(());
    }
    let answering = all_hosts.iter().filter(|host| is_answering(app, host));
    join_all(answering.map(|host| send_coordination(app, host, &all_hosts, &stored)))
        .await
        .into_iter()
        .collect()
}

/// Whether a host is known to answer. A new leader has not checked the lost one yet, and a call to
/// that would hold up the record of the failovers from its nodes.
fn is_answering(app: &App, host: &Host) -> bool {
    let Some(id) = host.id_unless_first() else { return true };
    let was_heard = app.agent.joined_host(&id).is_some_and(|it| it.last_seen.answered_at.is_some());
    (was_heard || app.failover.etcd.lock().contains_key(&id))
        && !app.agent.is_unreachable(Some(&id))
}

/// The addresses of the user's own etcd; empty if there is none.
fn external_members(app: &App) -> Vec<String> {
    app.options.external_etcd.as_ref().map(|(members, _)| members.clone()).unwrap_or_default()
}

/// Updates the host's entry in `app.failover.etcd`. A host that does not answer has no entry
/// afterwards.
async fn check_member(app: &App, host: &Host) {
    let health = tokio::time::timeout(
        CHECK_TIMEOUT,
        app.agent.on(host.id_unless_first().as_ref()).call(&CheckEtcd {}),
    )
    .await;
    let mut health_by_host = app.failover.etcd.lock();
    // Drop this host's old entry. The check of the first host, which has no `member`, also drops
    // the entries of removed hosts.
    health_by_host.retain(|id, _| {
        *id != host.id && (host.member.is_some() || app.agent.joined_host(id).is_some())
    });
    health_by_host.extend(health.ok().and_then(Result::ok).map(|health| (host.id.clone(), health)));
}

/// Sends the host the coordination settings, unless it has them.
async fn send_coordination(
    app: &App,
    host: &Host,
    all_hosts: &[Host],
    stored: &StoredFailover,
) -> Result<()> {
    let hosts =
        all_hosts.iter().filter_map(|host| Some((host.id.clone(), host.address?))).collect();
    let first = all_hosts.first().and_then(|first| first.address);
    let removed = stored.removed.keys().cloned().collect();
    let coordination = CoordinationConfig {
        hosts,
        listen: host.listen_address,
        first,
        removed,
        ..stored.coordination.clone()
    };
    if app
        .failover
        .last_sent
        .lock()
        .get(&host.id)
        .is_some_and(|sent| sent.coordination.as_ref() == Some(&coordination))
    {
        return Ok(());
    }
    let login = app.options.external_etcd.as_ref().map(|(_, login)| login.clone());
    // The stored settings name the user's etcd, but this process was started without its login.
    if login.is_none() && !coordination.external.is_empty() {
        // The hosts go on with the login that they have until all of them answer, and etcd can be
        // rebuilt.
        return Ok(());
    }
    let verb = SetCoordination {
        own: host.id.clone(),
        coordination,
        primaries: stored.primaries.clone(),
        login,
    };
    app.agent.on(host.id_unless_first().as_ref()).call(&verb).await?;
    app.failover.last_sent.lock().entry(host.id.clone()).or_default().coordination =
        Some(verb.coordination);
    Ok(())
}

/// Caches the leader records of the latest incarnation of etcd that any host is in. Returns that
/// incarnation, and the primaries of clusters without a row, which are newer than Mainstay's own
/// database and must keep serving.
async fn collect_leader_records(app: &App, all_hosts: &[Host]) -> Result<(i64, Vec<NodeId>)> {
    let incarnation_of =
        |host: &Host| app.failover.etcd.lock().get(&host.id).and_then(|etcd| etcd.incarnation);
    let last_incarnation = all_hosts.iter().filter_map(incarnation_of).max().unwrap_or(0);
    // A first host that takes over again has missed an incarnation. Its keys are older, although
    // their revisions may be higher.
    let current: Vec<&Host> = all_hosts
        .iter()
        .filter(|host| incarnation_of(host).is_none_or(|number| number == last_incarnation))
        .collect();
    let records = try_join_all(current.iter().map(|host| async {
        app.agent.on(host.id_unless_first().as_ref()).call(&ListLeaders {}).await
    }))
    .await?;
    let mut clusters = BTreeSet::new();
    for (cluster, value) in records.into_iter().flatten() {
        app.failover.cache_record(&cluster, value);
        clusters.insert(cluster);
    }
    let mut primaries = vec![];
    for cluster in clusters {
        if app.cluster(&cluster).await.optional()?.is_none() {
            primaries.extend(
                app.failover.leader_record(&cluster).map(|value| value.record.last_primary),
            );
        }
    }
    Ok((last_incarnation, primaries))
}

/// Records a change of the primary that another control plane has made, and of which no active
/// leader record tells. The stored primary would otherwise serve again, without the writes since.
async fn record_running_primary(
    app: &App,
    cluster: &Cluster,
    all_hosts: &[Host],
    last_incarnation: i64,
) -> Result<()> {
    let has_one_primary = !cluster.has_own_failover() && !cluster.setup.attached;
    let Some(stored) = cluster.primary.as_ref().filter(|_| has_one_primary) else { return Ok(()) };
    let topology = topology::load(app, &cluster.id).await?;
    let observations = probe::probe_cluster(app, &topology).await?;
    // A host that has missed the last incarnation does not know whether its node was replaced.
    let is_informed = |node: &Node| {
        let host = all_hosts.iter().find(|host| host.id_unless_first() == node.host);
        let incarnation = host.and_then(|host| app.failover.etcd.lock().get(&host.id)?.incarnation);
        incarnation.is_none_or(|number| number == last_incarnation)
    };
    let primaries: Vec<&NodeId> = (topology.nodes.iter().zip(&observations))
        .filter(|(_, seen)| {
            seen.state == EngineState::Ready && seen.role == Some(NodeRole::Primary)
        })
        .filter(|(node, _)| !node.is_fenced() && is_informed(node))
        .map(|(node, _)| &node.id)
        .collect();
    let [primary] = primaries[..] else { return Ok(()) };
    if primary == stored {
        return Ok(());
    }
    let replication = leaders::replication_mode(app, cluster).await?;
    // Zero bytes stand for a loss that is not known.
    let replaced = vec![ReplacedPrimary { node: stored.clone(), lost_bytes: Some(0) }];
    let record = LeaderRecord { replaced, ..LeaderRecord::with_primary(primary, 0, replication) };
    leaders::record_failovers(app, &cluster.id, &record).await
}

/// Makes a start due for each cluster whose new primary the agents have chosen, but not put into
/// service. The system cluster has finished its takeover, or this write could not be made.
async fn schedule_unfinished_takeovers(app: &App, tx: &mut Tx) -> Result<()> {
    for mut cluster in store::clusters::all_alive(tx).await? {
        let Some(value) = app.failover.leader_record(&cluster.id) else { continue };
        let primary = value.record.last_primary.clone();
        let is_recorded = cluster.primary.as_ref() == Some(&primary);
        if value.record.is_takeover_unfinished() && is_recorded && !cluster.is_system() {
            cluster.setup.is_start_due = true;
            store::clusters::update(tx, &cluster).await?;
            leaders::change_in(tx, |stored| _ = stored.to_promote.insert(primary)).await?;
        }
    }
    Ok(())
}

/// Replaces etcd with a new, empty incarnation, in the steps that the module's header describes.
/// The hosts get the new settings afterwards, from [`all`].
async fn rebuild(
    app: &App,
    all_hosts: &[Host],
    hosts_with_etcd: &[&Host],
    before: &StoredFailover,
) -> Result<()> {
    leaders::change(app, |stored| stored.is_rebuilding = true).await?;
    // Make all hosts stop using etcd.
    let stopped = StoredFailover {
        coordination: CoordinationConfig {
            etcd: vec![],
            external: vec![],
            ..before.coordination.clone()
        },
        ..before.clone()
    };
    join_all(all_hosts.iter().map(|host| send_coordination(app, host, all_hosts, &stopped)))
        .await
        .into_iter()
        .collect::<Result<()>>()?;
    // Record the failovers that the hosts have seen.
    let (last_incarnation, mut unknown_primaries) = collect_leader_records(app, all_hosts).await?;
    let clusters = app.live_clusters().await?;
    for cluster in &clusters {
        let _lock = app.failover.locks.acquire(&cluster.id).await;
        if let Some(value) =
            app.failover.leader_record(&cluster.id).filter(|value| !value.record.paused)
        {
            // Mainstay's own database may be an old copy, which does not have that node.
            unknown_primaries.extend(
                leaders::record_failovers(app, &cluster.id, &value.record)
                    .await
                    .optional()?
                    .is_none()
                    .then_some(value.record.last_primary),
            );
        } else if last_incarnation > before.coordination.incarnation {
            record_running_primary(app, cluster, all_hosts, last_incarnation).await?;
        }
    }
    // Choose the new members, and store the new incarnation.
    let external = external_members(app);
    let etcd = if external.is_empty() {
        etcd_members(hosts_with_etcd, &before.coordination.etcd)
    } else {
        vec![]
    };
    let hosts = all_hosts
        .iter()
        .filter(|host| etcd.contains(&host.id))
        .filter_map(|host| Some((host.id.clone(), host.address?)))
        .collect();
    let lease_ms = if before.coordination.incarnation == 0 {
        app.options.lease_ms
    } else {
        before.coordination.lease_ms
    };
    // The number is the time, but exceeds all earlier ones even if the clock was set back.
    let incarnation =
        app.now().micros().max(before.coordination.incarnation.max(last_incarnation) + 1);
    let mut tx = app.store.begin_write().await?;
    schedule_unfinished_takeovers(app, &mut tx).await?;
    let primaries = store::clusters::all_alive(&mut tx)
        .await?
        .into_iter()
        .filter_map(|cluster| cluster.primary)
        .chain(unknown_primaries)
        .collect();
    let begin = |stored: &mut StoredFailover| {
        let lease_ms = stored.next_lease_ms.take().or(lease_ms);
        let coordination = CoordinationConfig {
            incarnation,
            etcd,
            external,
            hosts,
            lease_ms,
            ..CoordinationConfig::default()
        };
        *stored = StoredFailover {
            coordination,
            primaries,
            is_rebuilding: false,
            agent_managed: Default::default(),
            ..stored.clone()
        };
    };
    leaders::change_in(&mut tx, begin).await?;
    store::commit(tx).await?;
    app.failover.clear_records();
    Ok(())
}
