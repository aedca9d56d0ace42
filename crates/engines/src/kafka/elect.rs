//! Elects a leader for partitions that Kafka leaves without one. After all brokers have crashed at
//! once, Kafka waits for each partition's last leader. If that broker has lost its disk, the wait
//! never ends; if it returns empty, the others delete their replicas.

use super::{
    cluster::{Cluster, Partition, quorum, reassign},
    config::{self, broker_id},
    wire::{Link, TIMEOUT_MS, check_error_code, explained, is_listening, text},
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

/// The last epoch of a copy, and the offset at which it ends. Kafka cuts every other copy to the
/// greatest.
type End = (i32, i64);

/// Elects where a copy that runs has every message that was acknowledged with `acks=all`, and no
/// other copy is starting. The copies of `emptied` and of removed brokers never return, so
/// there it elects if all others run.
pub(super) async fn leaders(node: &Node, link: &mut Link, emptied: Option<i32>) -> Result<()> {
    let cluster = Cluster::over(link).await?;
    if cluster.partitions.iter().all(|partition| partition.leader >= 0) {
        return Ok(());
    }
    let own = broker_id(&node.plan.name);
    let mut gone = removed(node, link, &cluster).await?;
    gone.extend(emptied);
    let mut starting = vec![];
    for peer in node
        .plan
        .peers
        .iter()
        .flatten()
        .filter(|peer| !cluster.brokers.contains_key(&broker_id(&peer.name)))
    {
        starting.extend(is_listening(node, peer).await.then(|| broker_id(&peer.name)));
    }
    for partition in cluster
        .partitions
        .iter()
        .filter(|p| p.leader < 0 && !p.replicas.iter().any(|id| starting.contains(id)))
    {
        let mut ends = BTreeMap::new();
        for (id, address) in cluster
            .brokers
            .iter()
            .filter(|(id, _)| partition.replicas.contains(id) && Some(**id) != emptied)
        {
            let offset = end_offset(&mut Link::to(node, *address).await?, partition).await?;
            ends.insert(
                *id,
                (if offset > 0 { last_epoch(node, *id, partition).await? } else { -1 }, offset),
            );
        }
        if let Some(mut best_first) =
            order(&partition.replicas, &ends, acknowledging(link, partition).await?, &gone)
        {
            // Kafka refuses a list with a broker that is no longer registered.
            best_first.retain(|id| *id == own || !gone.contains(id));
            tracing::warn!(
                "the Kafka partition {} has no leader; broker {} has most of it and is elected",
                partition.name(),
                best_first[0]
            );
            reassign(link, &[(partition, best_first)]).await?;
            elect_first(link, partition).await?;
        }
    }
    Ok(())
}

/// The brokers that are listed for a partition, although they have left the cluster. The plan alone
/// cannot tell, because it may be older than a node. The voters alone cannot, because a node that
/// joins has no vote.
async fn removed(node: &Node, link: &mut Link, cluster: &Cluster) -> Result<BTreeSet<i32>> {
    let voters = quorum(link).await?.current_voters;
    let mut known: BTreeSet<i32> = cluster.brokers.keys().copied().collect();
    known.insert(broker_id(&node.plan.name));
    known.extend(node.plan.peers.iter().flatten().map(|peer| broker_id(&peer.name)));
    known.extend(voters.iter().map(|voter| voter.replica_id.0));
    let listed = cluster.partitions.iter().flat_map(|partition| &partition.replicas);
    Ok(listed.copied().filter(|id| !known.contains(id)).collect())
}

/// `None` if the copies that do not answer may be the only ones with an acknowledged message.
fn order(
    replicas: &[i32],
    ends: &BTreeMap<i32, End>,
    acknowledging: usize,
    gone: &BTreeSet<i32>,
) -> Option<Vec<i32>> {
    let absent: Vec<_> = replicas.iter().filter(|id| !ends.contains_key(id)).collect();
    let is_safe = absent.len() < acknowledging || absent.iter().all(|id| gone.contains(*id));
    let mut sorted = replicas.to_vec();
    sorted.sort_by_key(|id| Reverse(ends.get(id)));
    (is_safe && !ends.is_empty()).then_some(sorted)
}

async fn end_offset(link: &mut Link, partition: &Partition) -> Result<i64> {
    const NEXT: i64 = -1;
    // To this id a follower answers too.
    const DEBUGGER: i32 = -2;
    let asked =
        ListOffsetsPartition::default().with_partition_index(partition.index).with_timestamp(NEXT);
    let topic = ListOffsetsTopic::default()
        .with_name(TopicName(text(&partition.topic)))
        .with_partitions(vec![asked]);
    let answer = link
        .ask(
            &ListOffsetsRequest::default()
                .with_replica_id(BrokerId(DEBUGGER))
                .with_topics(vec![topic]),
        )
        .await?;
    let found = answer
        .topics
        .iter()
        .flat_map(|topic| &topic.partitions)
        .next()
        .ok_or_else(|| Error::internal("no offset was listed"))?;
    check_error_code("comparing the copies of a partition", found.error_code).map(|()| found.offset)
}

/// In the directory of a partition. It lists a version, a count, and each epoch with its first
/// offset.
const EPOCHS: &str = "leader-epoch-checkpoint";

/// Only leaders tell it, so it is read from the files of the broker.
async fn last_epoch(node: &Node, broker: i32, partition: &Partition) -> Result<i32> {
    let own = config::logs(node).join(partition.name());
    let root = &node.paths.root;
    let peer = node.plan.peers.iter().flatten().find(|peer| broker_id(&peer.name) == broker);
    let epochs = match (peer, &node.remote_files) {
        (Some(peer), Some(far_files)) if node.plan.remote_nodes.contains_key(&peer.node) => {
            let staged = StagingDirectory::new(node).await?;
            far_files.fetch(&peer.node, &partition.name(), &staged.0).await?;
            files::read_to_string(staged.0.join(EPOCHS))?
        }
        (Some(peer), _) => files::read_to_string(
            root.with_file_name(peer.node.as_str())
                .join(own.strip_prefix(root).map_err(Error::internal)?)
                .join(EPOCHS),
        )?,
        (None, _) => files::read_to_string(own.join(EPOCHS))?,
    };
    Ok(epochs.lines().last().and_then(|line| line.split_once(' ')?.0.parse().ok()).unwrap_or(-1))
}

pub(super) fn lend_epochs(node: &Node, partition: &str) -> Result<Box<dyn SnapshotSource>> {
    if Path::new(partition).file_name() != Some(partition.as_ref()) {
        return Err(Error::forbidden("only the epochs of a partition are lent"));
    }
    let epochs = files::read(config::logs(node).join(partition).join(EPOCHS))?;
    Ok(Box::new(ChecksummedSource::new(
        [(EPOCHS.into(), ChecksummedItem::Bytes(epochs))].into(),
        || Ok(BackupMetadata::default()),
    )))
}

/// The fewest copies that have an acknowledged message.
async fn acknowledging(link: &mut Link, partition: &Partition) -> Result<usize> {
    const TOPIC: i8 = 2;
    let topic = DescribeConfigsResource::default()
        .with_resource_type(TOPIC)
        .with_resource_name(text(&partition.topic));
    let topic = topic.with_configuration_keys(Some(vec![text("min.insync.replicas")]));
    let answer = link.ask(&DescribeConfigsRequest::default().with_resources(vec![topic])).await?;
    let mut values = answer
        .results
        .iter()
        .flat_map(|result| &result.configs)
        .filter_map(|config| config.value.as_ref()?.parse().ok());
    Ok(values.next().unwrap_or(1))
}

async fn elect_first(link: &mut Link, partition: &Partition) -> Result<()> {
    const ACTION: &str = "electing the leader of a partition";
    const ANY_COPY: i8 = 1;
    const NOT_NEEDED: i16 = 84;
    let one = TopicPartitions::default()
        .with_topic(TopicName(text(&partition.topic)))
        .with_partitions(vec![partition.index]);
    let request =
        ElectLeadersRequest::default().with_election_type(ANY_COPY).with_timeout_ms(TIMEOUT_MS);
    let done = link.ask(&request.with_topic_partitions(Some(vec![one]))).await?;
    let mut results = done
        .replica_election_results
        .iter()
        .flat_map(|topic| &topic.partition_result)
        .filter(|one| one.error_code != NOT_NEEDED);
    results.try_for_each(|one| explained(ACTION, one.error_code, one.error_message.as_deref()))?;
    if done.error_code == NOT_NEEDED { Ok(()) } else { check_error_code(ACTION, done.error_code) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_copy_with_most_is_elected_and_only_if_it_has_all_that_was_acknowledged() {
        let of = |ends: &[(i32, End)], acknowledging, gone: &[i32]| {
            let gone = gone.iter().copied().collect();
            order(&[1, 2, 3], &ends.iter().copied().collect(), acknowledging, &gone)
        };
        assert_eq!(of(&[(2, (4, 10)), (3, (4, 11))], 2, &[]), Some(vec![3, 2, 1]));
        assert_eq!(
            of(&[(2, (5, 10)), (3, (4, 12))], 2, &[]),
            Some(vec![2, 3, 1]),
            "a later leader had all that counts"
        );
        assert_eq!(
            of(&[(2, (-1, 0)), (3, (-1, 0))], 2, &[]),
            Some(vec![2, 3, 1]),
            "an empty partition"
        );
        assert_eq!(of(&[(3, (4, 10))], 2, &[]), None);
        assert_eq!(
            of(&[(2, (4, 10)), (3, (4, 10))], 1, &[]),
            None,
            "the first alone may have a message"
        );
        assert_eq!(of(&[(2, (4, 10)), (3, (4, 10))], 1, &[1]), Some(vec![2, 3, 1]));
        assert_eq!(of(&[(3, (4, 10))], 2, &[1]), None);
        assert_eq!(of(&[(3, (4, 10))], 2, &[1, 2]), Some(vec![3, 1, 2]));
        assert_eq!(order(&[1], &BTreeMap::new(), 2, &[1].into()), None, "there is no copy");
    }
}
