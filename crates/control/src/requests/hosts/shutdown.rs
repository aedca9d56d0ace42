//! A host is about to shut down: its primaries are handed over by planned promotions, and the other
//! hosts stop relying on its replicas.
//!
//! The host shuts down in any case, so a cluster that cannot be handed over is reported in the
//! reply, not as an error.

use crate::{
    Actor, App,
    ops::nodes::{promote, shards::promote as in_shard},
    requests::{nodes, submit::submit_with_lock},
    services::{
        clusters::{
            data_loss::{self, Disruption, Scope},
            topology::{Topology, cached_clusters},
        },
        hosts::{self, shutdowns},
        nodes::{leaders, shards},
    },
};
use futures::{StreamExt, stream};
use mainstay_model::{
    AuditEntry, ClusterId, Error, ErrorCode, HostId, NodeId, OperationId, Result,
    cluster::DesiredState,
    fleet::Host,
    leader::{LeaderRecord, ReplicationMode},
    node::Node,
};
use mainstay_operations::{ExecutionStatus, LockMode};
use mainstay_store as store;
use std::time::Duration;
use tokio::time::{Instant, sleep, timeout};

/// A hand-over takes at most this long, which is more than the waits below add up to.
pub const MAX_HANDOVER_DURATION: Duration = Duration::from_secs(360);
/// How long after the announcement the operations under way are waited for.
const OPERATIONS_TIMEOUT: Duration = Duration::from_secs(30);
/// No promotion begins later than this after the announcement.
const LATEST_PROMOTION_START: Duration = Duration::from_secs(180);
const PROMOTION_TIMEOUT: Duration = Duration::from_secs(120);
const UNDO_TIMEOUT: Duration = Duration::from_secs(20);
/// How long the other hosts get to learn of the new roles, and of the replicas that go.
const HOSTS_TIMEOUT: Duration = Duration::from_secs(10);
/// After the hand-over, Mainstay stops on the host within this time.
const STOPS_WITHIN_SECONDS: i64 = 30;
const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// The number of promotions at the same time. More of them would pause each one's clients for
/// longer.
const MAX_CONCURRENT_PROMOTIONS: usize = 4;

struct HostShutdown<'a> {
    app: &'a App,
    host: &'a Host,
    hosts: &'a [Host],
    announced_at: Instant,
}

/// Hands over the primaries of the host that is shutting down. `key` is its ID, or `None` for the
/// first host. Returns the sentences that `mainstay down --hand-over` prints on that host.
pub async fn hand_over(app: &App, key: Option<HostId>) -> Result<Vec<String>> {
    let all = hosts::all(app).await?;
    let host = all
        .iter()
        .find(|host| host.id_unless_first() == key)
        .ok_or_else(|| Error::conflict(ErrorCode::HostRemoved, "this host was removed"))?;
    let mut messages = if app.agent.is_single_host() {
        vec!["no primary is handed over, as there is no other host".to_string()]
    } else {
        shutdowns::record_announcement(
            app,
            key.clone(),
            MAX_HANDOVER_DURATION.as_secs().cast_signed(),
        );
        let announced = HostShutdown { app, host, hosts: &all, announced_at: Instant::now() };
        let result = announced.hand_over_all().await;
        shutdowns::record_announcement(app, key, STOPS_WITHIN_SECONDS);
        result?
    };
    if let Err(e) = write_audit_entry(app, host, &messages).await {
        messages.push(format!("the shutdown is not in the audit log: {e}"));
    }
    Ok(messages)
}

impl HostShutdown<'_> {
    fn has_node(&self, topology: &Topology) -> bool {
        topology.nodes.iter().any(|node| node.host == self.host.id_unless_first())
    }

    async fn hand_over_all(&self) -> Result<Vec<String>> {
        let cache = cached_clusters(self.app).await?;
        let mut handovers = vec![];
        for topology in cache.not_deleting() {
            // The operations of all clusters stop with the first host.
            let is_concerned = self.host.id_unless_first().is_none() || self.has_node(topology);
            // The system cluster cannot be paused for a promotion, and fails over afterwards.
            if is_concerned && !topology.cluster.setup.attached && !topology.cluster.is_system() {
                handovers.push(Box::pin(async move {
                    let result = self.hand_over_cluster(&topology.cluster.id).await;
                    result.unwrap_or_else(|e| {
                        vec![format!("cluster {} was not handed over: {e}", topology.cluster.name)]
                    })
                }));
            }
        }
        let mut messages = stream::iter(handovers)
            .buffer_unordered(MAX_CONCURRENT_PROMOTIONS)
            .collect::<Vec<Vec<String>>>()
            .await
            .concat();
        if messages.is_empty() {
            messages.push("no primary had to be handed over".into());
        }
        messages.extend(self.wait_for_hosts().await?);
        Ok(messages)
    }

    /// Waits a while for the cluster's running operation, and then replaces its primaries on this
    /// host. Returns a sentence for each of them.
    async fn hand_over_cluster(&self, id: &ClusterId) -> Result<Vec<String>> {
        while self.announced_at.elapsed() < OPERATIONS_TIMEOUT
            && has_running_operation(self.app, id).await?
        {
            sleep(POLL_INTERVAL).await;
        }
        let topology = shards::load(self.app, id).await?;
        let mut messages = vec![];
        if topology.cluster.desired_state != DesiredState::Running
            || topology.cluster.is_multi_primary()
        {
            return Ok(messages);
        }
        for old in &topology.nodes {
            if old.host == self.host.id_unless_first() && topology.is_primary(old) {
                let result = self.replace_primary(id, &old.id).await;
                messages.push(result.unwrap_or_else(|e| {
                    format!("the primary {} was not handed over: {e}", old.name)
                }));
            }
        }
        Ok(messages)
    }

    /// Promotes a replica on another host in place of `old`, and returns a sentence on the outcome.
    /// Fails if no promotion was started.
    async fn replace_primary(&self, id: &ClusterId, old: &NodeId) -> Result<String> {
        let app = self.app;
        let stored = app.cluster(id).await?;
        let topology = shards::load(app, id).await?;
        let old = topology.node(old)?;
        let is_stop_lossy = self.keep_volatile_data(&topology, old).await?;
        let new = self.choose_successor(&topology, old).await?;
        if let Some(why) = self.reason_not_to_promote(&topology) {
            return Err(Error::conflict(ErrorCode::NotAllowed, why));
        }
        let by = Actor { name: format!("shutdown of {}", self.host.name), ..Actor::mainstay() };
        // A running backup must not keep the primary on a host that goes down.
        let operation = if stored.is_sharded() {
            let state = in_shard::State { cluster: id.clone(), node: new.id.clone(), force: false };
            submit_with_lock::<in_shard::PromoteInShard>(
                app,
                &by,
                &stored,
                &state,
                LockMode::ExclusiveWithShared,
            )
            .await?
        } else {
            let state = promote::State {
                backs_up_later: true,
                allows_data_loss: is_stop_lossy,
                ..promote::State::new(id, &new.id, &old.id)
            };
            submit_with_lock::<promote::Promote>(
                app,
                &by,
                &stored,
                &state,
                LockMode::ExclusiveWithShared,
            )
            .await?
        };
        wait_for_promotion(app, &operation, &by).await.map(|outcome| match outcome {
            PromotionOutcome::Succeeded => format!("{} has taken over from {}", new.name, old.name),
            PromotionOutcome::Failed(why) => format!(
                "the promotion of {} in place of {} ({operation}) {why}",
                new.name, old.name
            ),
        })
    }

    /// Protects volatile data, such as the rows of unlogged tables. Returns `true` if the engine
    /// loses such data at a stop anyway, so that the promotion may accept a loss. Otherwise the
    /// primary's files keep the data. If a promotion would then lose some, this pauses automatic
    /// failover, which would lose it too, and fails.
    async fn keep_volatile_data(&self, topology: &Topology, primary: &Node) -> Result<bool> {
        let cluster = &topology.cluster;
        if data_loss::kind_lost_by(self.app, cluster, Disruption::Stop).await?.is_some() {
            return Ok(true);
        }
        if topology.replicas().all(|replica| replica.host == primary.host) {
            return Ok(false);
        }
        let checked =
            data_loss::check(self.app, cluster, Disruption::Promotion, Scope::Node(&primary.id));
        let Err(loss) = checked.await else { return Ok(false) };
        shutdowns::keep_primary(self.app, primary);
        Err(match leaders::pause_failover_via_primary(self.app, topology).await {
            Ok(()) => loss.with_hint("the cluster waits for this host, without a failover"),
            Err(e) => loss.with_hint(format!("failover could not be paused: {e}")),
        })
    }

    /// Returns why no promotion is started: failover is off, it is too late, or another host that
    /// the promotion needs is shutting down too. A promotion that a host leaves halfway would keep
    /// clients waiting until that host is back.
    fn reason_not_to_promote(&self, topology: &Topology) -> Option<String> {
        if !topology.cluster.auto_failover {
            return Some("automatic failover is turned off for its cluster".into());
        }
        if self.announced_at.elapsed() > LATEST_PROMOTION_START {
            return Some(format!(
                "other clusters took more than {} s",
                LATEST_PROMOTION_START.as_secs()
            ));
        }
        let is_needed = |host: &Host| {
            host.id_unless_first().is_none()
                || topology.nodes.iter().any(|node| node.host == host.id_unless_first())
        };
        let mut others =
            self.hosts.iter().filter(|host| host.id != self.host.id && is_needed(host));
        others
            .find(|host| shutdowns::is_under_way(self.app, &host.id_unless_first()))
            .map(|host| format!("host {} is shutting down too", host.name))
    }

    /// Returns the first replica on another host that can be promoted without loss. Hosts that are
    /// not drained are tried first, and among equals those in the same region.
    async fn choose_successor<'t>(&self, topology: &'t Topology, old: &Node) -> Result<&'t Node> {
        let mut replicas: Vec<&Node> = topology.replicas().collect();
        replicas.retain(|node| {
            node.host != old.host
                && node.phase.is_none()
                && topology.cluster.primary_of(&node.id) == Some(&old.id)
        });
        replicas.sort_by_key(|node| {
            let host = self.hosts.iter().find(|host| host.id_unless_first() == node.host);
            (host.map(|host| (host.drained, host.region != self.host.region)), node.number)
        });
        let mut refusal =
            Error::conflict(ErrorCode::NoReplicaElsewhere, "it has no replica on another host");
        for replica in replicas {
            match nodes::choose_promotion(self.app, topology, replica, false).await {
                Ok(_) => return Ok(replica),
                Err(e) => refusal = e,
            }
        }
        Err(refusal)
    }

    /// Waits until the task `leaders` has told all hosts of the new roles and the leaving replicas.
    /// Returns a warning if it has not done so in time.
    async fn wait_for_hosts(&self) -> Result<Option<String>> {
        let started_at = Instant::now();
        loop {
            let cache = cached_clusters(self.app).await?;
            let mut unsettled = vec![];
            for topology in cache.expected_running() {
                if self.has_node(topology)
                    && !topology.cluster.setup.attached
                    && !have_hosts_caught_up(self.app, topology)
                {
                    unsettled.push(topology.cluster.name.to_string());
                }
            }
            if unsettled.is_empty() {
                return Ok(None);
            }
            if started_at.elapsed() > HOSTS_TIMEOUT {
                return Ok(Some(format!(
                    "other hosts may still rely on nodes of {} here, so clients may pause",
                    unsettled.join(", ")
                )));
            }
            sleep(POLL_INTERVAL).await;
        }
    }
}

async fn has_running_operation(app: &App, cluster: &ClusterId) -> Result<bool> {
    Ok(app
        .runner
        .blocker(cluster.as_str(), LockMode::ExclusiveWithShared)
        .await?
        .is_some_and(|holder| holder.status != ExecutionStatus::Stuck))
}

enum PromotionOutcome {
    Succeeded,
    /// The text completes a sentence about the promotion.
    Failed(String),
}

/// Waits until the promotion ends. One that takes too long is cancelled, so that it holds no
/// clients while the host is down.
async fn wait_for_promotion(
    app: &App,
    operation: &OperationId,
    by: &Actor,
) -> Result<PromotionOutcome> {
    if timeout(PROMOTION_TIMEOUT, app.runner.wait(operation)).await.is_err()
        && app.runner.cancel(operation, &by.name).await.is_ok()
    {
        let _ = timeout(UNDO_TIMEOUT, app.runner.wait(operation)).await;
    }
    let view = app.runner.get(operation).await?;
    let why = view.error.map(|e| format!(": {e}")).unwrap_or_default();
    Ok(match view.status {
        ExecutionStatus::Succeeded => PromotionOutcome::Succeeded,
        status => PromotionOutcome::Failed(format!("has the status {}{why}", status.as_str())),
    })
}

/// Whether all hosts have the cluster's roles and routes, and no leaving replica can confirm a
/// write or take over.
fn have_hosts_caught_up(app: &App, topology: &Topology) -> bool {
    let leaving = shutdowns::nodes_shutting_down(app, topology);
    // In strict mode the primary never gives up its last replica.
    let is_settled = |record: &LeaderRecord| {
        record.paused
            || record.replication == ReplicationMode::Strict
            || record.candidates.is_disjoint(&leaving)
    };
    let synced = app.failover.synced.lock();
    let Some(cluster_state) = synced.clusters.get(&topology.cluster.id) else { return false };
    cluster_state.leaving == leaving
        && cluster_state.topology.cluster.primary == topology.cluster.primary
        && cluster_state.record.as_ref().is_none_or(is_settled)
}

async fn write_audit_entry(app: &App, host: &Host, messages: &[String]) -> Result<()> {
    let sentence = format!("host {} is shutting down: {}", host.name, messages.join("; "));
    let detail = serde_json::json!({ "sentence": sentence });
    let entry = AuditEntry::new(app.now(), "hostShutdown", detail).with_object(
        "host",
        host.id.as_str(),
        &host.name,
    );
    let mut tx = app.store.begin_write().await?;
    store::audit::append(&mut tx, &entry).await?;
    store::commit(tx).await
}
