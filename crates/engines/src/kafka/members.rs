//! Adds, removes and probes nodes. Kafka does not reassign partitions by itself, so Mainstay gives
//! each one three replicas, or one on every node of a smaller cluster.

use super::{
    Kafka,
    cluster::{Cluster, Partition, cancel_reassignment, describe_quorum, reassign},
    config::{self, CONTROLLER_PORT, MAX_REPLICAS, REPLICATION_FACTOR, broker_id},
    elect,
    wire::{Connection, TIMEOUT_MS, check_error, is_listening, retry, str_bytes},
};
use async_trait::async_trait;
use kafka_protocol::messages::{
    AddRaftVoterRequest, BrokerId, IncrementalAlterConfigsRequest, RemoveRaftVoterRequest,
    UnregisterBrokerRequest,
    add_raft_voter_request::Listener,
    incremental_alter_configs_request::{AlterConfigsResource, AlterableConfig},
};
use mainstay_drivers::{
    Result,
    engine::{ClusterPeer, Exposure, Node},
    files,
    multi_primary::{ClusterBootstrap, MultiPrimary, QuorumStatus, StopReason},
    progress::Progress,
    runtime::StopMode,
    storage::SnapshotSource,
};
use mainstay_engine_support::{
    host_files, observe_without_server, served_instance, staged::run_while_dir_grows,
    start_parameters,
};
use mainstay_model::{
    Error, ErrorCode, Time,
    engine::PendingSetting,
    node::{EngineState, NodeObservation, NodeRole},
    text::pluralize,
};
use std::{collections::BTreeMap, time::Duration};
use tokio::time::{Instant, sleep, timeout_at};

const NO_MAJORITY_DETAIL: &str = "it is starting, or not connected to a majority of the nodes";

pub(super) fn has_peers(node: &Node) -> bool {
    node.exposure == Exposure::Served
        && node.plan.peers.as_ref().is_some_and(|peers| !peers.is_empty())
}

/// Returns the IDs of the brokers that run and vote. A broker that is leaving has already lost its
/// vote.
pub(super) async fn running_voters(
    connection: &mut Connection,
    cluster: &Cluster,
) -> Result<Vec<i32>> {
    Ok(describe_quorum(connection)
        .await?
        .current_voters
        .iter()
        .map(|voter| voter.replica_id.0)
        .filter(|id| cluster.brokers.contains_key(id))
        .collect())
}

/// Reports the node as ready if its broker runs and, in a cluster of several nodes, has a vote in a
/// quorum that answers.
pub(super) async fn probe(node: &Node, now: Time) -> NodeObservation {
    let deadline = Instant::now() + Duration::from_millis(2400);
    let without_quorum = NodeObservation {
        state: EngineState::Starting,
        link_up: Some(false),
        ..NodeObservation::unknown(now, NO_MAJORITY_DETAIL)
    };
    let read = async {
        let mut connection = Connection::open_local(node).await?;
        Ok::<_, Error>((Cluster::read_from(&mut connection).await?, connection))
    };
    let (cluster, mut connection) = match timeout_at(deadline, read).await {
        Ok(Ok(cluster_and_connection)) => cluster_and_connection,
        Ok(Err(e)) if e.code == ErrorCode::NoServer => {
            let observation = observe_without_server(node, now).await;
            return if observation.state == EngineState::Starting && has_peers(node) {
                without_quorum
            } else {
                observation
            };
        }
        Ok(Err(e)) => return NodeObservation::unknown(now, e.message),
        Err(_) => return NodeObservation::unknown(now, "the server does not answer"),
    };
    let members = match has_peers(node) {
        true => timeout_at(deadline, running_voters(&mut connection, &cluster))
            .await
            .ok()
            .and_then(Result::ok)
            .unwrap_or_default(),
        false => cluster.brokers.keys().copied().collect(),
    };
    if members.contains(&broker_id(&node.plan.name)) {
        observe_serving(node, now, &cluster, &members).await
    } else {
        without_quorum
    }
}

/// Describes a ready node. Partitions that lack a replica or a leader are a `post_start_problem`,
/// so that [`ensure_replicas`] runs again.
async fn observe_serving(
    node: &Node,
    now: Time,
    cluster: &Cluster,
    members: &[i32],
) -> NodeObservation {
    let under_replicated = plan_replicas(&cluster.partitions, members, None).len();
    let leaderless = cluster.partitions.iter().filter(|p| !p.has_leader()).count();
    let advice = "start the nodes that do not run, or resync one that has lost its data";
    let leaderless = (leaderless > 0).then(|| {
        format!("there is no leader for {}; {advice}", pluralize(leaderless, "partition"))
    });
    let mut pending_settings =
        start_parameters::pending_settings(&config::parameters(), node).await.unwrap_or_default();
    pending_settings.extend(pending_replication_factor(node));
    NodeObservation {
        state: EngineState::Ready,
        role: Some(NodeRole::Primary),
        detail: None,
        blocked: leaderless.clone(),
        post_start_problem: (under_replicated > 0)
            .then(|| {
                format!(
                    "too few nodes have {}; Mainstay is adding copies",
                    pluralize(under_replicated, "partition")
                )
            })
            .or(leaderless),
        pending_settings,
        ..NodeObservation::unknown(now, "")
    }
}

/// Returns the default replication factor as a setting that waits for a restart, if the number of
/// nodes asks for another one than the broker was started with.
fn pending_replication_factor(node: &Node) -> Option<PendingSetting> {
    let started_with = files::read_to_string(config::settings_file(node)).unwrap_or_default();
    let value = config::replication_factor(node).to_string();
    let in_force = started_with
        .lines()
        .find_map(|line| line.strip_prefix(REPLICATION_FACTOR)?.strip_prefix('='));
    let in_force = in_force.filter(|in_force| *in_force != value).map(String::from)?;
    Some(PendingSetting {
        name: REPLICATION_FACTOR.into(),
        value,
        in_force,
        primary_first: false,
        replicas_first: false,
    })
}

/// Returns new replica lists for the partitions that lack a replica or have one on `leaving`. New
/// replicas go to the members with the fewest. The first replica of a list is the preferred leader,
/// which Kafka elects within minutes, so those are balanced too.
fn plan_replicas<'a>(
    partitions: &'a [Partition],
    members: &[i32],
    leaving: Option<i32>,
) -> Vec<(&'a Partition, Vec<i32>)> {
    let replicas_on = |member: &i32| {
        partitions.iter().filter(|partition| partition.replicas.contains(member)).count()
    };
    let mut load: BTreeMap<i32, usize> =
        members.iter().map(|member| (*member, replicas_on(member))).collect();
    let mut changes = vec![];
    let mut leader_counts = BTreeMap::<i32, usize>::new();
    for leader in partitions.iter().filter_map(|partition| partition.replicas.first()) {
        *leader_counts.entry(*leader).or_default() += 1;
    }
    for partition in partitions {
        let mut replicas: Vec<i32> = partition
            .replicas
            .iter()
            .copied()
            .filter(|replica| Some(*replica) != leaving)
            .collect();
        while replicas.len() < MAX_REPLICAS {
            let Some((member, count)) = load
                .iter_mut()
                .filter(|(member, _)| !replicas.contains(member))
                .min_by_key(|(_, count)| **count)
            else {
                break;
            };
            *count += 1;
            replicas.push(*member);
        }
        if replicas != partition.replicas {
            if let Some(old_leader) = partition.replicas.first() {
                *leader_counts.entry(*old_leader).or_default() -= 1;
            }
            // The running member that leads the fewest partitions comes first.
            replicas.sort_by_key(|replica| {
                (!members.contains(replica), leader_counts.get(replica).copied().unwrap_or(0))
            });
            if let Some(new_leader) = replicas.first() {
                *leader_counts.entry(*new_leader).or_default() += 1;
            }
            changes.push((partition, replicas));
        }
    }
    changes
}

/// Sets how many replicas must have a message before it is acknowledged.
async fn set_min_insync_replicas(node: &Node, replicas: usize) -> Result<()> {
    const BROKER_RESOURCE: i8 = 4;
    let setting = AlterableConfig::default()
        .with_name(str_bytes("min.insync.replicas"))
        .with_value(Some(str_bytes(&replicas.to_string())));
    let request = IncrementalAlterConfigsRequest::default().with_resources(vec![
        AlterConfigsResource::default()
            .with_resource_type(BROKER_RESOURCE)
            .with_configs(vec![setting]),
    ]);
    retry(|| async {
        let response = Connection::open_local(node).await?.send(&request).await?;
        response.responses.iter().try_for_each(|result| {
            check_error("changing a setting", result.error_code, result.error_message.as_deref())
        })
    })
    .await
}

/// Waits until `is_pending` is false for all partitions. It gives up when the nodes on this host
/// stop writing.
pub(super) async fn wait_while_any_partition(
    node: &Node,
    is_pending: impl Fn(&Partition) -> bool + Sync,
) -> Result<()> {
    let polling = async {
        while retry(|| Cluster::read(node)).await?.partitions.iter().any(&is_pending) {
            sleep(Duration::from_millis(250)).await;
        }
        Ok(())
    };
    let nodes_dir = host_files::canonicalize(node.paths.root.parent().unwrap_or(&node.paths.root))?;
    run_while_dir_grows(polling, &nodes_dir, &Progress::default())
        .await
        .map_err(|e| e.context("waiting for copies of partitions"))
}

/// Gives every partition a leader and enough replicas, and waits until this node's replicas are in
/// sync. With three running members or more, it then requires two replicas for an acknowledgement.
pub(super) async fn ensure_replicas(node: &Node) -> Result<()> {
    if !has_peers(node) {
        return Ok(());
    }
    let own_id = broker_id(&node.plan.name);
    // A failed election does not affect the other partitions, and the probe keeps reporting those
    // without a leader.
    if let Err(e) = async {
        elect::elect_missing_leaders(node, &mut Connection::open_local(node).await?, None).await
    }
    .await
    {
        tracing::warn!("{} could not check that every partition has a leader: {e}", node.plan.name);
    }
    let (member_count, planned_replica_counts) = retry(|| async {
        let mut connection = Connection::open_local(node).await?;
        let cluster = Cluster::read_from(&mut connection).await?;
        let members = running_voters(&mut connection, &cluster).await?;
        let changes = plan_replicas(&cluster.partitions, &members, None);
        reassign(&mut connection, &changes).await?;
        Ok((
            members.len(),
            changes
                .iter()
                .map(|(partition, replicas)| (partition.name(), replicas.len()))
                .collect::<BTreeMap<_, _>>(),
        ))
    })
    .await?;
    wait_while_any_partition(node, |p| {
        p.has_leader()
            && (p.is_out_of_sync_on(own_id)
                || planned_replica_counts
                    .get(&p.name())
                    .is_some_and(|replicas| p.replicas.len() < *replicas))
    })
    .await?;
    if member_count >= MAX_REPLICAS { set_min_insync_replicas(node, 2).await } else { Ok(()) }
}

/// Kills the broker if the controllers have no majority. In a controlled shutdown, a broker asks
/// them to take over its partitions, and would wait five minutes for their response.
pub(super) async fn kill_if_no_majority(node: &Node) -> Result<()> {
    let peers = node.plan.peers.as_deref().unwrap_or_default();
    let mut running = 1;
    for peer in peers {
        running += usize::from(is_listening(node, peer).await);
    }
    if running * 2 > peers.len() + 1 && !lacks_majority(node).await {
        Ok(())
    } else {
        node.runtime.stop(&served_instance(node), StopMode::Kill).await
    }
}

/// Asks Kafka whether the controllers lack a majority, because the plan of a stop lacks the nodes
/// that were added since this one started. A broker that does not answer at all is still starting,
/// and stops without the controllers.
async fn lacks_majority(node: &Node) -> bool {
    const ELECTION_TIMEOUT: Duration = Duration::from_secs(10);
    if Cluster::read(node).await.is_err() {
        return false;
    }
    let has_majority = retry(|| async {
        let mut connection = Connection::open_local(node).await?;
        let voters = describe_quorum(&mut connection).await?.current_voters;
        let brokers = Cluster::read_from(&mut connection).await?.brokers;
        let running = voters.iter().filter(|voter| brokers.contains_key(&voter.replica_id.0));
        Ok(running.count() * 2 > voters.len())
    });
    !matches!(tokio::time::timeout(ELECTION_TIMEOUT, has_majority).await, Ok(Ok(true)))
}

async fn remove_voter(connection: &mut Connection, id: i32) -> Result<()> {
    let cluster = Cluster::read_from(connection).await?;
    let quorum = describe_quorum(connection).await?;
    let Some(voter) = quorum.current_voters.iter().find(|voter| voter.replica_id.0 == id) else {
        return Ok(());
    };
    let request = RemoveRaftVoterRequest::default()
        .with_cluster_id(Some(str_bytes(&cluster.id)))
        .with_voter_id(id);
    let response =
        connection.send(&request.with_voter_directory_id(voter.replica_directory_id)).await?;
    check_error(
        "taking the vote from a node",
        response.error_code,
        response.error_message.as_deref(),
    )
}

/// Gives the node's controller a vote. It does nothing if the controller has one already, or does
/// not follow the quorum as an observer yet.
async fn add_voter(node: &Node) -> Result<()> {
    let mut connection = Connection::open_local(node).await?;
    let own_id = broker_id(&node.plan.name);
    let cluster = Cluster::read_from(&mut connection).await?;
    let quorum = describe_quorum(&mut connection).await?;
    // After a resync, the node's previous incarnation stays listed for some minutes.
    let newest = quorum
        .observers
        .iter()
        .filter(|observer| observer.replica_id.0 == own_id)
        .max_by_key(|observer| observer.last_fetch_timestamp);
    let Some(observer) = newest else { return Ok(()) };
    if quorum.current_voters.iter().any(|voter| voter.replica_id.0 == own_id) {
        return Ok(());
    }
    let listener = Listener::default()
        .with_name(str_bytes("CONTROLLER"))
        .with_host(str_bytes(&node.plan.address.to_string()))
        .with_port(CONTROLLER_PORT);
    let request = AddRaftVoterRequest::default()
        .with_cluster_id(Some(str_bytes(&cluster.id)))
        .with_timeout_ms(TIMEOUT_MS)
        .with_voter_id(own_id);
    let request = request
        .with_voter_directory_id(observer.replica_directory_id)
        .with_listeners(vec![listener]);
    let response = connection.send(&request).await?;
    check_error("giving a node its vote", response.error_code, response.error_message.as_deref())
}

/// Makes the cluster forget a broker that has stopped permanently.
async fn unregister_broker(node: &Node, id: i32) -> Result<()> {
    const NOT_REGISTERED: i16 = 102;
    let request = UnregisterBrokerRequest::default().with_broker_id(BrokerId(id));
    let response = Connection::open_local(node).await?.send(&request).await?;
    if response.error_code == NOT_REGISTERED {
        return Ok(());
    }
    check_error("forgetting a node", response.error_code, response.error_message.as_deref())
}

#[async_trait]
impl MultiPrimary for Kafka {
    fn notes(&self) -> &'static [&'static str] {
        &[
            "Every node leads some partitions. Mainstay gives each partition three copies, also if its topic was created with fewer.",
            "With three nodes or more, a message sent with acks=all is acknowledged when at least two nodes have it.",
            "Without a majority, no node is reported as running. Three nodes survive the crash of one.",
        ]
    }

    fn bootstrap(&self) -> Option<&dyn ClusterBootstrap> {
        None
    }

    /// Formats the node's storage for the cluster of the running `member`. If the node was a member
    /// before and has lost its data, its partitions get other leaders and its old vote is removed.
    async fn join(&self, node: &Node, member: &ClusterPeer, progress: &Progress) -> Result<()> {
        progress.start_phase("adding the node to the cluster");
        let own_id = broker_id(&node.plan.name);
        let cluster = retry(|| async {
            let mut connection = Connection::open(node, member.address).await?;
            elect::elect_missing_leaders(node, &mut connection, Some(own_id)).await?;
            let cluster = Cluster::read_from(&mut connection).await?;
            // Kafka could elect the empty node as a leader, and the others would then truncate
            // their replicas.
            let is_at_risk = |p: &&Partition| p.replicas.contains(&own_id) && p.replicas.len() > 1 && (!p.has_leader() || p.leader == own_id);
            let Some(at_risk) = cluster.partitions.iter().find(is_at_risk) else { return Ok(cluster) };
            let message = format!(
                "{} cannot join without data while the partition {} has no other leader; start the other nodes, or restore a backup",
                node.plan.name,
                at_risk.name()
            );
            Err(Error::unavailable(ErrorCode::NoLeader, message))
        })
        .await?;
        retry(|| async {
            remove_voter(&mut Connection::open(node, member.address).await?, own_id).await
        })
        .await?;
        config::format_storage(node, Some(&cluster.id)).await
    }

    /// Tries to give the node its vote. A timeout or a transient error is not a failure: the probe
    /// does not report the node as ready until it has the vote.
    async fn admit_member(&self, node: &Node) -> Result<()> {
        let added =
            tokio::time::timeout(Duration::from_secs(10), add_voter(node)).await.unwrap_or(Ok(()));
        added.or_else(|e| if e.is_transient() { Ok(()) } else { Err(e) })
    }

    /// Waits until every partition with an in-sync replica on this node is fully replicated. A
    /// removal, a move and a cluster of fewer than three nodes are not checked.
    async fn check_can_stop(&self, node: &Node, purpose: StopReason) -> Result<()> {
        let own_id = broker_id(&node.plan.name);
        let name = &node.plan.name;
        if matches!(purpose, StopReason::Removal | StopReason::Move)
            || node.plan.peers.as_ref().is_none_or(|peers| peers.len() < 2)
        {
            return Ok(());
        }
        ensure_replicas(node).await?;
        let is_needed = |p: &Partition| {
            p.in_sync.contains(&own_id) && p.in_sync.len() < MAX_REPLICAS.min(p.replicas.len())
        };
        let waited = tokio::time::timeout(
            Duration::from_secs(90),
            wait_while_any_partition(node, is_needed),
        )
        .await;
        let message = format!(
            "{name} is not stopped, because other nodes lack messages that it has; start them, or wait until they have caught up"
        );
        waited.unwrap_or_else(|_| Err(Error::conflict(ErrorCode::OnlyCopy, message)))
    }

    /// Describes the partitions whose newest messages may be only on the node `absent`, if any.
    async fn sole_copies(&self, node: &Node, absent: &ClusterPeer) -> Result<Option<String>> {
        let id = broker_id(&absent.name);
        let cluster = Cluster::read(node).await?;
        // Kafka keeps listing a dead broker as the leader for some seconds.
        let is_last = |p: &Partition| p.in_sync == [id];
        let is_dead = cluster.partitions.iter().any(is_last) && !is_listening(node, absent).await;
        let leaderless: Vec<_> = cluster
            .partitions
            .iter()
            .filter(|p| (!p.has_leader() && p.replicas.contains(&id)) || (is_dead && is_last(p)))
            .collect();
        let describe = |first: &&Partition| {
            format!(
                "messages of {} without a leader, such as {}",
                pluralize(leaderless.len(), "partition"),
                first.name()
            )
        };
        Ok(leaderless.first().map(describe))
    }

    /// Takes the leaving node's vote, and moves its replicas to the other nodes. If its broker has
    /// stopped, it is also unregistered.
    async fn remove_member(&self, node: &Node, leaving: &ClusterPeer) -> Result<()> {
        let id = broker_id(&leaving.name);
        let is_running = retry(|| async {
            let mut connection = Connection::open_local(node).await?;
            remove_voter(&mut connection, id).await?;
            let cluster = Cluster::read_from(&mut connection).await?;
            let voters = describe_quorum(&mut connection).await?.current_voters;
            if voters.len() < MAX_REPLICAS {
                set_min_insync_replicas(node, 1).await?;
            }
            let mut staying = running_voters(&mut connection, &cluster).await?;
            staying.retain(|member| *member != id);
            // An unfinished reassignment to the leaving node could keep the next one from
            // completing.
            for partition in &cluster.partitions {
                if partition.has_leader() && partition.is_out_of_sync_on(id) {
                    cancel_reassignment(&mut connection, partition).await?;
                }
            }
            reassign(&mut connection, &plan_replicas(&cluster.partitions, &staying, Some(id)))
                .await?;
            Ok(is_listening(node, leaving).await)
        })
        .await?;
        let is_moving = |p: &Partition| p.has_leader() && p.replicas.contains(&id);
        wait_while_any_partition(node, is_moving).await?;
        // A running broker is not unregistered, because it would then wait in vain for its shutdown
        // to be confirmed. This method is called again after it has stopped.
        if !is_running {
            // Partitions that wait for this broker would wait forever. A removal is refused while
            // there are any, unless the user has accepted the loss.
            retry(|| async {
                elect::elect_missing_leaders(
                    node,
                    &mut Connection::open_local(node).await?,
                    Some(id),
                )
                .await
            })
            .await?;
            wait_while_any_partition(node, is_moving).await?;
            retry(|| unregister_broker(node, id)).await?;
            super::upgrade::unregister_removed_controllers(node).await;
        }
        Ok(())
    }

    async fn serve_files(&self, node: &Node, partition: &str) -> Result<Box<dyn SnapshotSource>> {
        elect::serve_epochs(node, partition)
    }

    /// Always reports that the node serves, because the probe has already checked the majority.
    async fn membership(&self, node: &Node) -> Result<QuorumStatus> {
        let brokers = Cluster::read(node).await?.brokers;
        let others = node
            .plan
            .peers
            .iter()
            .flatten()
            .filter(|peer| brokers.contains_key(&broker_id(&peer.name)));
        Ok(QuorumStatus {
            serves: true,
            others: others.map(|peer| peer.name.clone()).collect(),
            position: None,
            detail: None,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_partition_gets_its_copies_and_every_node_its_share_of_leaders() {
        let plan = |replicas: &[&[i32]], members: &[i32], leaving| {
            let partitions: Vec<_> = replicas
                .iter()
                .map(|replicas| Partition { replicas: replicas.to_vec(), ..Partition::default() })
                .collect();
            plan_replicas(&partitions, members, leaving)
                .into_iter()
                .map(|(_, replicas)| replicas)
                .collect::<Vec<_>>()
        };
        assert!(plan(&[&[1]], &[1], None).is_empty());
        assert!(
            plan(&[&[1, 2, 3]], &[1, 2, 4], None).is_empty(),
            "a node that is down keeps its copies"
        );
        assert_eq!(plan(&[&[2]], &[1, 2], None), [[2, 1]]);
        assert_eq!(plan(&[&[1], &[1]], &[1, 2, 3, 4, 5], None), [[2, 3, 1], [1, 4, 5]]);
        assert_eq!(plan(&[&[1, 2, 3], &[2, 3, 4]], &[2, 3, 4], Some(1)), [[3, 4, 2]]);
        assert_eq!(plan(&[&[1], &[1], &[1]], &[1, 2, 3], None), [[2, 3, 1], [3, 1, 2], [1, 2, 3]]);
        assert_eq!(plan(&[&[1]], &[2], Some(1)), [[2]]);
    }
}
