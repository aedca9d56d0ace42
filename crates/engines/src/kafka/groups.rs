//! Backs up and restores the offsets and settings of groups. A streams group commits its offsets as
//! a consumer group does.

use super::{
    cluster::Cluster,
    manifest::{CommittedOffset, Manifest},
    resource_settings::{describe_settings, overridden_settings},
    wire::{Connection, check_error, check_error_code, retry, str_bytes},
};
use base64::{Engine as _, engine::general_purpose::URL_SAFE_NO_PAD};
use kafka_protocol::messages::{
    AlterShareGroupOffsetsRequest, DescribeShareGroupOffsetsRequest, FindCoordinatorRequest,
    GroupId, IncrementalAlterConfigsRequest, ListConfigResourcesRequest, ListGroupsRequest,
    OffsetCommitRequest, OffsetFetchRequest, ReadShareGroupStateRequest, TopicName,
    alter_share_group_offsets_request::{
        AlterShareGroupOffsetsRequestPartition, AlterShareGroupOffsetsRequestTopic,
    },
    describe_share_group_offsets_request::DescribeShareGroupOffsetsRequestGroup,
    describe_share_group_offsets_response::{
        DescribeShareGroupOffsetsResponsePartition as SharePartition,
        DescribeShareGroupOffsetsResponseTopic as ShareTopic,
    },
    incremental_alter_configs_request::{AlterConfigsResource, AlterableConfig},
    offset_commit_request::{OffsetCommitRequestPartition, OffsetCommitRequestTopic},
    read_share_group_state_request::{PartitionData, ReadStateData},
    read_share_group_state_response::StateBatch,
};
use mainstay_drivers::{Result, engine::Node};
use mainstay_model::{Error, ErrorCode, error::sanitize};
use std::collections::BTreeMap;

/// The protocol's numbers for a resource type and for a config source.
const GROUP_RESOURCE: i8 = 32;
const DYNAMIC_GROUP_CONFIG: i8 = 8;
/// The protocol's numbers for the types of coordinators.
const GROUP_COORDINATOR: i8 = 0;
const SHARE_COORDINATOR: i8 = 2;

/// Adds the offsets and settings of all groups to the manifest.
pub(super) async fn read(node: &Node, cluster: &Cluster, manifest: &mut Manifest) -> Result<()> {
    for broker in cluster.brokers.values() {
        // Each broker lists the groups that it coordinates.
        let mut connection = Connection::open(node, *broker).await?;
        let listed = connection.send(&ListGroupsRequest::default()).await?;
        check_error_code("listing the groups", listed.error_code)?;
        for group in listed.groups {
            let name = group.group_id.to_string();
            let (groups, offsets) = match group.protocol_type.as_str() {
                "share" => (
                    &mut manifest.share_groups,
                    read_share_offsets(node, &mut connection, &name).await?,
                ),
                _ => (&mut manifest.groups, read_consumer_offsets(&mut connection, &name).await?),
            };
            groups.insert(name, offsets);
        }
    }
    // A group may have settings before it has a member.
    let mut connection = Connection::open_local(node).await?;
    let listed = connection
        .send(&ListConfigResourcesRequest::default().with_resource_types(vec![GROUP_RESOURCE]))
        .await?;
    check_error_code("listing the groups that have settings", listed.error_code)?;
    for group in listed.config_resources {
        let overrides = overridden_settings(
            &describe_settings(&mut connection, GROUP_RESOURCE, &group.resource_name).await?,
            DYNAMIC_GROUP_CONFIG,
        );
        manifest
            .group_settings
            .extend((!overrides.is_empty()).then(|| (group.resource_name.to_string(), overrides)));
    }
    Ok(())
}

pub(super) async fn read_consumer_offsets(
    connection: &mut Connection,
    group: &str,
) -> Result<Vec<CommittedOffset>> {
    let action = format!("reading the offsets of the group {}", sanitize(group));
    let mut offsets = vec![];
    let response = connection
        .send(
            &OffsetFetchRequest::default()
                .with_group_id(GroupId(str_bytes(group)))
                .with_topics(None),
        )
        .await?;
    check_error_code(&action, response.error_code)?;
    for (topic, fetched) in response.topics.iter().flat_map(|topic| {
        topic.partitions.iter().map(move |fetched| (topic.name.to_string(), fetched))
    }) {
        check_error_code(&action, fetched.error_code)?;
        let partition = fetched.partition_index;
        let offset = fetched.committed_offset;
        let metadata = fetched.metadata.as_deref().map(String::from);
        offsets.push(CommittedOffset { topic, partition, offset, metadata });
    }
    Ok(offsets)
}

/// Returns a share group's first unfinished offset in each of its partitions. Such a group
/// acknowledges single messages, and commits no offsets.
async fn read_share_offsets(
    node: &Node,
    connection: &mut Connection,
    group: &str,
) -> Result<Vec<CommittedOffset>> {
    let action = format!("reading the offsets of the share group {}", sanitize(group));
    let mut offsets = vec![];
    let group_request = DescribeShareGroupOffsetsRequestGroup::default()
        .with_group_id(GroupId(str_bytes(group)))
        .with_topics(None);
    for described in connection
        .send(&DescribeShareGroupOffsetsRequest::default().with_groups(vec![group_request]))
        .await?
        .groups
    {
        check_error(&action, described.error_code, described.error_message.as_deref())?;
        for topic in &described.topics {
            for partition in &topic.partitions {
                check_error(&action, partition.error_code, partition.error_message.as_deref())?;
                let offset =
                    read_first_unfinished_offset(node, group, topic, partition, &action).await?;
                offsets.push(CommittedOffset {
                    topic: topic.topic_name.to_string(),
                    partition: partition.partition_index,
                    offset,
                    metadata: None,
                });
            }
        }
    }
    Ok(offsets)
}

/// Reads the first unfinished offset from the share coordinator's state. The start offset that
/// Kafka describes is from before the last acknowledgement, and is also -1 if Kafka could not read
/// it.
async fn read_first_unfinished_offset(
    node: &Node,
    group: &str,
    topic: &ShareTopic,
    partition: &SharePartition,
    action: &str,
) -> Result<i64> {
    const HAS_NO_STATE: i16 = 42;
    let key = format!(
        "{group}:{}:{}",
        URL_SAFE_NO_PAD.encode(topic.topic_id.as_bytes()),
        partition.partition_index
    );
    // The request uses the stored leader epoch. A higher one would fence the partition's leader.
    let partition_request = PartitionData::default()
        .with_partition(partition.partition_index)
        .with_leader_epoch(partition.leader_epoch.max(0));
    let topic_request = ReadStateData::default()
        .with_topic_id(topic.topic_id)
        .with_partitions(vec![partition_request]);
    let request = ReadShareGroupStateRequest::default()
        .with_group_id(str_bytes(group))
        .with_topics(vec![topic_request]);
    let response =
        connect_to_coordinator(node, SHARE_COORDINATOR, &key, action).await?.send(&request).await?;
    let state = response.results.into_iter().flat_map(|topic| topic.partitions).next();
    let state = state.ok_or_else(|| Error::internal("no state of a share group was described"))?;
    if state.error_code == HAS_NO_STATE {
        return Ok(partition.start_offset);
    }
    check_error(action, state.error_code, state.error_message.as_deref())?;
    Ok(skip_finished(state.start_offset, state.state_batches))
}

/// Returns the first offset from `start` on whose message is neither acknowledged nor archived.
fn skip_finished(start: i64, mut batches: Vec<StateBatch>) -> i64 {
    const ACKNOWLEDGED: i8 = 2;
    const ARCHIVED: i8 = 4;
    batches.retain(|batch| [ACKNOWLEDGED, ARCHIVED].contains(&batch.delivery_state));
    batches.sort_by_key(|batch| batch.first_offset);
    batches.iter().fold(start, |next, batch| {
        if batch.first_offset <= next { next.max(batch.last_offset + 1) } else { next }
    })
}

/// Restores the groups into a single-node cluster that already has the topics.
pub(super) async fn restore(node: &Node, manifest: &Manifest) -> Result<()> {
    let clamp = |offsets: &[CommittedOffset]| {
        offsets.iter().map(|offset| offset.clamped(manifest)).collect::<Vec<_>>()
    };
    for (group, settings) in &manifest.group_settings {
        retry(|| restore_settings(node, group, settings)).await?;
    }
    for (group, offsets) in &manifest.groups {
        let offsets = clamp(offsets);
        retry(|| commit_offsets(node, group, &offsets)).await?;
    }
    for (group, offsets) in &manifest.share_groups {
        let offsets = clamp(offsets);
        retry(|| start_share_group(node, group, &offsets)).await?;
        retry(|| confirm_share_group(node, group, &offsets)).await?;
    }
    Ok(())
}

async fn restore_settings(
    node: &Node,
    group: &str,
    settings: &BTreeMap<String, String>,
) -> Result<()> {
    let action = format!("restoring the settings of the group {}", sanitize(group));
    let settings = settings.iter().map(|(name, value)| {
        AlterableConfig::default().with_name(str_bytes(name)).with_value(Some(str_bytes(value)))
    });
    let resource = AlterConfigsResource::default()
        .with_resource_type(GROUP_RESOURCE)
        .with_resource_name(str_bytes(group));
    let request = IncrementalAlterConfigsRequest::default()
        .with_resources(vec![resource.with_configs(settings.collect())]);
    let response = Connection::open_local(node).await?.send(&request).await?;
    response.responses.iter().try_for_each(|result| {
        check_error(&action, result.error_code, result.error_message.as_deref())
    })
}

/// Connects to the coordinator of `key`. Asking for it also creates the internal topic that it
/// writes to.
async fn connect_to_coordinator(
    node: &Node,
    kind: i8,
    key: &str,
    action: &str,
) -> Result<Connection> {
    let request = FindCoordinatorRequest::default()
        .with_key_type(kind)
        .with_coordinator_keys(vec![str_bytes(key)]);
    let coordinator = Connection::open_local(node).await?.send(&request).await?.coordinators.pop();
    let coordinator = coordinator.ok_or_else(|| Error::internal("no coordinator was described"))?;
    check_error(action, coordinator.error_code, coordinator.error_message.as_deref())?;
    Connection::open(node, coordinator.host.parse().map_err(Error::internal)?).await
}

pub(super) async fn commit_offsets(
    node: &Node,
    group: &str,
    offsets: &[CommittedOffset],
) -> Result<()> {
    let action = format!("restoring the offsets of the group {}", sanitize(group));
    let topic_request = |committed: &CommittedOffset| {
        let partition = OffsetCommitRequestPartition::default()
            .with_partition_index(committed.partition)
            .with_committed_offset(committed.offset);
        let partition =
            partition.with_committed_metadata(committed.metadata.as_deref().map(str_bytes));
        OffsetCommitRequestTopic::default()
            .with_name(TopicName(str_bytes(&committed.topic)))
            .with_partitions(vec![partition])
    };
    let request = OffsetCommitRequest::default()
        .with_group_id(GroupId(str_bytes(group)))
        .with_topics(offsets.iter().map(topic_request).collect());
    let response = connect_to_coordinator(node, GROUP_COORDINATOR, group, &action)
        .await?
        .send(&request)
        .await?;
    response
        .topics
        .iter()
        .flat_map(|topic| &topic.partitions)
        .try_for_each(|result| check_error_code(&action, result.error_code))
}

/// Sets the offsets at which a share group starts to read.
async fn start_share_group(node: &Node, group: &str, offsets: &[CommittedOffset]) -> Result<()> {
    let action = format!("restoring the offsets of the share group {}", sanitize(group));
    // This request must name each topic once.
    let mut topics = BTreeMap::<_, Vec<_>>::new();
    for committed in offsets {
        let partition = AlterShareGroupOffsetsRequestPartition::default()
            .with_partition_index(committed.partition)
            .with_start_offset(committed.offset);
        topics.entry(committed.topic.as_str()).or_default().push(partition);
    }
    let topic = |(name, partitions)| {
        AlterShareGroupOffsetsRequestTopic::default()
            .with_topic_name(TopicName(str_bytes(name)))
            .with_partitions(partitions)
    };
    let request = AlterShareGroupOffsetsRequest::default().with_group_id(GroupId(str_bytes(group)));
    let request = request.with_topics(topics.into_iter().map(topic).collect());
    let response = connect_to_coordinator(node, GROUP_COORDINATOR, group, &action)
        .await?
        .send(&request)
        .await?;
    check_error(&action, response.error_code, response.error_message.as_deref())?;
    let mut partitions = response.responses.iter().flat_map(|topic| &topic.partitions);
    partitions.try_for_each(|result| {
        check_error(&action, result.error_code, result.error_message.as_deref())
    })
}

/// Fails until the share group has the offsets. Kafka responds before the group has recorded its
/// partitions, and without that record the first consumer resets them.
async fn confirm_share_group(node: &Node, group: &str, offsets: &[CommittedOffset]) -> Result<()> {
    let stored = read_share_offsets(node, &mut Connection::open_local(node).await?, group).await?;
    let Some(missing) = offsets.iter().find(|offset| !stored.contains(offset)) else {
        return Ok(());
    };
    let group = sanitize(group);
    let partition = missing.partition_name();
    Err(Error::unavailable(
        ErrorCode::EngineBusy,
        format!("Kafka has not stored the offset of the share group {group} in {partition}"),
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_share_group_goes_on_at_its_first_unfinished_message() {
        let after = |batches: &[(i64, i64, i8)]| {
            let state_batch = |&(first, last, state)| {
                StateBatch::default()
                    .with_first_offset(first)
                    .with_last_offset(last)
                    .with_delivery_state(state)
            };
            skip_finished(5, batches.iter().map(state_batch).collect())
        };
        assert_eq!(after(&[]), 5);
        assert_eq!(after(&[(8, 9, 4), (3, 7, 2)]), 10);
        assert_eq!(after(&[(5, 6, 2), (7, 7, 0), (8, 9, 2)]), 7);
        assert_eq!(after(&[(6, 9, 2)]), 5);
    }
}
