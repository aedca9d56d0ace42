//! Elects a leader for partitions that Kafka leaves without one. After all brokers have crashed at
//! once, Kafka waits for each partition's last leader. If that broker has lost its disk, the wait
//! never ends; if it returns empty, the others delete their replicas.

use super::{
    cluster::{Cluster, Partition, describe_quorum, reassign},
    config::{self, broker_id},
    wire::{Connection, TIMEOUT_MS, check_error, check_error_code, is_listening, str_bytes},
};
use kafka_protocol::messages::{
    BrokerId, DescribeConfigsRequest, ElectLeadersRequest, ListOffsetsRequest, TopicName,
    describe_configs_request::DescribeConfigsResource,
    elect_leaders_request::TopicPartitions,
    list_offsets_request::{ListOffsetsPartition, ListOffsetsTopic},
};
use mainstay_drivers::{Result, engine::Node, files, storage::SnapshotSource};
use mainstay_engine_support::{
    checksummed_source::{ChecksummedItem, ChecksummedSource},
    staged::StagingDirectory,
};
use mainstay_model::{Error, backup::BackupMetadata};
use std::{
    cmp::Reverse,
    collections::{BTreeMap, BTreeSet},
    path::Path,
};

/// The leader epoch of a replica that has no messages.
const NO_EPOCH: i32 = -1;

/// A replica's last leader epoch and its log end offset. Kafka truncates all other replicas to the
/// greatest.
type LogEnd = (i32, i64);

/// Elects a leader for each partition in which a running replica has every message that was
/// acknowledged with `acks=all`, unless another replica is starting. The replicas on the broker
/// `emptied_broker` and on removed brokers never return, so it is enough if all other replicas run.
pub(super) async fn elect_missing_leaders(
    node: &Node,
    connection: &mut Connection,
    emptied_broker: Option<i32>,
) -> Result<()> {
    let cluster = Cluster::read_from(connection).await?;
    if cluster.partitions.iter().all(|partition| partition.has_leader()) {
        return Ok(());
    }
    let own_id = broker_id(&node.plan.name);
    let mut lost_brokers = removed_brokers(node, connection, &cluster).await?;
    lost_brokers.extend(emptied_broker);
    // A broker is starting if it listens, but the cluster does not list it yet.
    let mut starting_brokers = vec![];
    for peer in node
        .plan
        .peers
        .iter()
        .flatten()
        .filter(|peer| !cluster.brokers.contains_key(&broker_id(&peer.name)))
    {
        if is_listening(node, peer).await {
            starting_brokers.push(broker_id(&peer.name));
        }
    }
    for partition in cluster
        .partitions
        .iter()
        .filter(|p| !p.has_leader() && !p.replicas.iter().any(|id| starting_brokers.contains(id)))
    {
        let mut ends = BTreeMap::new();
        for (id, address) in cluster
            .brokers
            .iter()
            .filter(|(id, _)| partition.replicas.contains(id) && Some(**id) != emptied_broker)
        {
            let offset =
                end_offset(&mut Connection::open(node, *address).await?, partition).await?;
            let epoch = if offset > 0 { last_epoch(node, *id, partition).await? } else { NO_EPOCH };
            ends.insert(*id, (epoch, offset));
        }
        if let Some(mut best_first) = rank_replicas(
            &partition.replicas,
            &ends,
            min_insync_replicas(connection, partition).await?,
            &lost_brokers,
        ) {
            // Kafka refuses a list with a broker that is no longer registered.
            // This node is `emptied_broker` while it joins again, and stays in the list.
            best_first.retain(|id| *id == own_id || !lost_brokers.contains(id));
            tracing::warn!(
                "the Kafka partition {} has no leader; broker {} has most of it and is elected",
                partition.name(),
                best_first[0]
            );
            reassign(connection, &[(partition, best_first)]).await?;
            elect_first_replica(connection, partition).await?;
        }
    }
    Ok(())
}

/// Returns the brokers that are still listed as replicas, although they have left the cluster. The
/// plan alone cannot tell, because it may be older than a node. The voters alone cannot tell
/// either, because a joining node has no vote.
async fn removed_brokers(
    node: &Node,
    connection: &mut Connection,
    cluster: &Cluster,
) -> Result<BTreeSet<i32>> {
    let voters = describe_quorum(connection).await?.current_voters;
    let mut known: BTreeSet<i32> = cluster.brokers.keys().copied().collect();
    known.insert(broker_id(&node.plan.name));
    known.extend(node.plan.peers.iter().flatten().map(|peer| broker_id(&peer.name)));
    known.extend(voters.iter().map(|voter| voter.replica_id.0));
    let listed = cluster.partitions.iter().flat_map(|partition| &partition.replicas);
    Ok(listed.copied().filter(|id| !known.contains(id)).collect())
}

/// Sorts the replicas, the most complete one first. Returns `None` if the replicas that do not
/// answer may be the only ones with an acknowledged message.
fn rank_replicas(
    replicas: &[i32],
    ends: &BTreeMap<i32, LogEnd>,
    min_insync: usize,
    lost_brokers: &BTreeSet<i32>,
) -> Option<Vec<i32>> {
    let absent: Vec<_> = replicas.iter().filter(|id| !ends.contains_key(id)).collect();
    let is_safe = absent.len() < min_insync || absent.iter().all(|id| lost_brokers.contains(*id));
    let mut sorted = replicas.to_vec();
    sorted.sort_by_key(|id| Reverse(ends.get(id)));
    (is_safe && !ends.is_empty()).then_some(sorted)
}

async fn end_offset(connection: &mut Connection, partition: &Partition) -> Result<i64> {
    const LATEST: i64 = -1;
    // A follower also answers a request with this replica ID.
    const DEBUGGING_REPLICA_ID: i32 = -2;
    let partition_request = ListOffsetsPartition::default()
        .with_partition_index(partition.index)
        .with_timestamp(LATEST);
    let topic = ListOffsetsTopic::default()
        .with_name(TopicName(str_bytes(&partition.topic)))
        .with_partitions(vec![partition_request]);
    let response = connection
        .send(
            &ListOffsetsRequest::default()
                .with_replica_id(BrokerId(DEBUGGING_REPLICA_ID))
                .with_topics(vec![topic]),
        )
        .await?;
    let listed = response
        .topics
        .iter()
        .flat_map(|topic| &topic.partitions)
        .next()
        .ok_or_else(|| Error::internal("no offset was listed"))?;
    check_error_code("comparing the copies of a partition", listed.error_code)
        .map(|()| listed.offset)
}

/// A file in a partition's directory. It lists a version, a count, and each leader epoch with its
/// first offset.
const EPOCHS_FILE: &str = "leader-epoch-checkpoint";

/// Returns a replica's last leader epoch. Only a leader reports it, so it is read from the broker's
/// files.
async fn last_epoch(node: &Node, broker: i32, partition: &Partition) -> Result<i32> {
    let own_dir = config::log_dir(node).join(partition.name());
    let root = &node.paths.root;
    let peer = node.plan.peers.iter().flatten().find(|peer| broker_id(&peer.name) == broker);
    let epochs = match (peer, &node.remote_files) {
        (Some(peer), Some(remote_files)) if node.plan.remote_nodes.contains_key(&peer.node) => {
            let staging = StagingDirectory::new(node).await?;
            remote_files.fetch(&peer.node, &partition.name(), &staging.0).await?;
            files::read_to_string(staging.0.join(EPOCHS_FILE))?
        }
        // The directory of a node on this host is next to this node's, and has the same layout.
        (Some(peer), _) => files::read_to_string(
            root.with_file_name(peer.node.as_str())
                .join(own_dir.strip_prefix(root).map_err(Error::internal)?)
                .join(EPOCHS_FILE),
        )?,
        (None, _) => files::read_to_string(own_dir.join(EPOCHS_FILE))?,
    };
    Ok(epochs
        .lines()
        .last()
        .and_then(|line| line.split_once(' ')?.0.parse().ok())
        .unwrap_or(NO_EPOCH))
}

/// Serves a partition's leader epochs to a node on another host.
pub(super) fn serve_epochs(node: &Node, partition: &str) -> Result<Box<dyn SnapshotSource>> {
    if Path::new(partition).file_name() != Some(partition.as_ref()) {
        return Err(Error::forbidden("only the epochs of a partition are lent"));
    }
    let epochs = files::read(config::log_dir(node).join(partition).join(EPOCHS_FILE))?;
    Ok(Box::new(ChecksummedSource::new(
        [(EPOCHS_FILE.into(), ChecksummedItem::Bytes(epochs))].into(),
        || Ok(BackupMetadata::default()),
    )))
}

/// Returns the topic's `min.insync.replicas`: the fewest replicas that have an acknowledged
/// message.
async fn min_insync_replicas(connection: &mut Connection, partition: &Partition) -> Result<usize> {
    const TOPIC: i8 = 2;
    let topic = DescribeConfigsResource::default()
        .with_resource_type(TOPIC)
        .with_resource_name(str_bytes(&partition.topic));
    let topic = topic.with_configuration_keys(Some(vec![str_bytes("min.insync.replicas")]));
    let response =
        connection.send(&DescribeConfigsRequest::default().with_resources(vec![topic])).await?;
    let mut values = response
        .results
        .iter()
        .flat_map(|result| &result.configs)
        .filter_map(|config| config.value.as_ref()?.parse().ok());
    Ok(values.next().unwrap_or(1))
}

/// Requests an unclean election, in which Kafka chooses the first running replica of the
/// partition's list, even if it is not in sync.
async fn elect_first_replica(connection: &mut Connection, partition: &Partition) -> Result<()> {
    const ACTION: &str = "electing the leader of a partition";
    const UNCLEAN_ELECTION: i8 = 1;
    const ELECTION_NOT_NEEDED: i16 = 84;
    let topic_partitions = TopicPartitions::default()
        .with_topic(TopicName(str_bytes(&partition.topic)))
        .with_partitions(vec![partition.index]);
    let request = ElectLeadersRequest::default()
        .with_election_type(UNCLEAN_ELECTION)
        .with_timeout_ms(TIMEOUT_MS);
    let response =
        connection.send(&request.with_topic_partitions(Some(vec![topic_partitions]))).await?;
    let mut results = response
        .replica_election_results
        .iter()
        .flat_map(|topic| &topic.partition_result)
        .filter(|result| result.error_code != ELECTION_NOT_NEEDED);
    results.try_for_each(|result| {
        check_error(ACTION, result.error_code, result.error_message.as_deref())
    })?;
    if response.error_code == ELECTION_NOT_NEEDED {
        Ok(())
    } else {
        check_error_code(ACTION, response.error_code)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_copy_with_most_is_elected_and_only_if_it_has_all_that_was_acknowledged() {
        let rank = |ends: &[(i32, LogEnd)], min_insync, lost_brokers: &[i32]| {
            let lost_brokers = lost_brokers.iter().copied().collect();
            rank_replicas(&[1, 2, 3], &ends.iter().copied().collect(), min_insync, &lost_brokers)
        };
        assert_eq!(rank(&[(2, (4, 10)), (3, (4, 11))], 2, &[]), Some(vec![3, 2, 1]));
        assert_eq!(
            rank(&[(2, (5, 10)), (3, (4, 12))], 2, &[]),
            Some(vec![2, 3, 1]),
            "a later leader had all that counts"
        );
        assert_eq!(
            rank(&[(2, (-1, 0)), (3, (-1, 0))], 2, &[]),
            Some(vec![2, 3, 1]),
            "an empty partition"
        );
        assert_eq!(rank(&[(3, (4, 10))], 2, &[]), None);
        assert_eq!(
            rank(&[(2, (4, 10)), (3, (4, 10))], 1, &[]),
            None,
            "the first alone may have a message"
        );
        assert_eq!(rank(&[(2, (4, 10)), (3, (4, 10))], 1, &[1]), Some(vec![2, 3, 1]));
        assert_eq!(rank(&[(3, (4, 10))], 2, &[1]), None);
        assert_eq!(rank(&[(3, (4, 10))], 2, &[1, 2]), Some(vec![3, 1, 2]));
        assert_eq!(rank_replicas(&[1], &BTreeMap::new(), 2, &[1].into()), None, "there is no copy");
    }
}
