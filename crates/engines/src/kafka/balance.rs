//! Gives a node its share of the partitions. With up to three nodes, each has all partitions. A
//! further node has none until replicas are reassigned to it.
//!
//! A node's share is the number of all replicas, divided by the number of running brokers.

use super::{
    cluster::{Cluster, Partition, reassign},
    config::{MAX_REPLICAS, broker_id},
    members::{has_peers, running_voters, wait_while_any_partition},
    wire::{Connection, retry},
};
use mainstay_drivers::{Result, engine::Node};
use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};
use tokio::time::timeout;

/// How long a broker may take to learn of a change that the controller has confirmed.
const METADATA_DELAY: Duration = Duration::from_secs(10);

/// Reassigns replicas to a node that has less than half of its share, and waits until they are in
/// sync. For any other node it does nothing.
pub(super) async fn rebalance_onto_node(node: &Node) -> Result<()> {
    if !has_peers(node) {
        return Ok(());
    }
    let own_id = broker_id(&node.plan.name);
    let needs_replicas = retry(|| async {
        let mut connection = Connection::open_local(node).await?;
        let cluster = Cluster::read_from(&mut connection).await?;
        let members = running_voters(&mut connection, &cluster).await?;
        Ok(has_too_few_replicas(&cluster.partitions, &members, own_id))
    })
    .await?;
    if !needs_replicas {
        return Ok(());
    }
    let moved = retry(|| async {
        let mut connection = Connection::open_local(node).await?;
        let cluster = Cluster::read_from(&mut connection).await?;
        let changes = plan_reassignments(&cluster.partitions, own_id);
        reassign(&mut connection, &changes).await?;
        Ok(changes.iter().map(|(partition, _)| partition.name()).collect::<BTreeSet<_>>())
    })
    .await?;
    // This wait is short, because another node may have taken the same partition meanwhile.
    let is_unlisted = |p: &Partition| moved.contains(&p.name()) && !p.replicas.contains(&own_id);
    timeout(METADATA_DELAY, wait_while_any_partition(node, is_unlisted)).await.unwrap_or(Ok(()))?;
    wait_while_any_partition(node, |p| p.has_leader() && p.is_out_of_sync_on(own_id)).await
}

/// Whether the broker `own_id` is one of the running `members`, and has less than half of its
/// share. That is never so while there are too few members to leave one out of a partition.
fn has_too_few_replicas(partitions: &[Partition], members: &[i32], own_id: i32) -> bool {
    let total: usize = partitions.iter().map(|partition| partition.replicas.len()).sum();
    let own_count =
        partitions.iter().filter(|partition| partition.replicas.contains(&own_id)).count();
    members.len() > MAX_REPLICAS
        && members.contains(&own_id)
        && own_count * 2 * members.len() < total
}

/// Returns new replica lists in which `own_id` replaces the broker with the most replicas. Only the
/// partitions visited so far are counted, so that each topic is balanced, and not just the total.
/// The first replica of a list is the preferred leader, which Kafka elects within minutes.
fn plan_reassignments(partitions: &[Partition], own_id: i32) -> Vec<(&Partition, Vec<i32>)> {
    let count = |counts: &BTreeMap<i32, usize>, id: &i32| counts.get(id).copied().unwrap_or(0);
    let mut replica_counts = BTreeMap::<i32, usize>::new();
    let mut leader_counts = BTreeMap::<i32, usize>::new();
    let mut changes = vec![];
    for partition in partitions {
        let mut replicas = partition.replicas.clone();
        // A move must not take an in-sync replica from a partition that is already
        // under-replicated.
        let may_move = partition.in_sync.len() == replicas.len() && !replicas.contains(&own_id);
        let busiest_broker = replicas.iter().copied().max_by_key(|id| count(&replica_counts, id));
        if let Some(busiest_broker) = busiest_broker
            && may_move
            && count(&replica_counts, &busiest_broker) > count(&replica_counts, &own_id)
        {
            replicas.retain(|id| *id != busiest_broker);
            replicas.insert(0, own_id);
            replicas.sort_by_key(|id| count(&leader_counts, id));
            changes.push((partition, replicas.clone()));
        }
        for id in &replicas {
            *replica_counts.entry(*id).or_default() += 1;
        }
        if let Some(first) = replicas.first() {
            *leader_counts.entry(*first).or_default() += 1;
        }
    }
    changes
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns 60 partitions, placed on three brokers as Kafka does it.
    fn on_three_brokers() -> Vec<Partition> {
        let partition = |index: i32| {
            let replicas: Vec<i32> = (0..3).map(|place| (index + place) % 3 + 1).collect();
            Partition { index, in_sync: replicas.clone(), replicas, ..Partition::default() }
        };
        (0..60).map(partition).collect()
    }

    fn with_broker(partitions: &[Partition], own_id: i32) -> Vec<Partition> {
        let mut after = partitions.to_vec();
        for (partition, replicas) in plan_reassignments(partitions, own_id) {
            let moved = &mut after[partition.index as usize];
            moved.in_sync.clone_from(&replicas);
            moved.replicas = replicas;
        }
        after
    }

    #[test]
    fn a_fourth_and_a_fifth_node_get_their_share_of_copies_and_leaders() {
        let mut partitions = on_three_brokers();
        for nodes in [4, 5] {
            let members: Vec<i32> = (1..=nodes).collect();
            assert!(has_too_few_replicas(&partitions, &members, nodes));
            partitions = with_broker(&partitions, nodes);
            for member in &members {
                let copies = partitions.iter().filter(|p| p.replicas.contains(member)).count();
                let led = partitions.iter().filter(|p| p.replicas[0] == *member).count();
                assert!(copies.abs_diff(180 / members.len()) <= 1, "{member} has {copies}");
                assert!(led.abs_diff(60 / members.len()) <= 2, "{member} leads {led}");
                assert!(!has_too_few_replicas(&partitions, &members, *member));
            }
            for partition in &partitions {
                assert_eq!(partition.replicas.iter().collect::<BTreeSet<_>>().len(), MAX_REPLICAS);
            }
        }
    }

    #[test]
    fn a_partition_that_lacks_a_copy_is_not_moved() {
        let mut partitions = on_three_brokers();
        for partition in &mut partitions {
            partition.in_sync.retain(|id| *id != 2);
        }
        assert!(plan_reassignments(&partitions, 4).is_empty());
    }
}
