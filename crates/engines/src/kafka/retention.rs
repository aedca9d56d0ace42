//! Raises the retention of restored topics, because Kafka would otherwise delete their oldest
//! messages at once. Topics that followed the cluster's setting follow it again later.
//!
//! Such a topic is marked in Kafka, so that the mark outlives every node: `local.retention.ms` is
//! one less than `retention.ms`. That setting has no effect without tiered storage, and a client
//! that sets its own retention breaks the mark.
//!
//! A raise is the longer `retention.ms` that a restore gives a topic. The cluster's setting is
//! `log.retention.ms`.

use super::{
    cluster::Cluster,
    config::broker_id,
    manifest::Topic,
    resource_settings::{describe_settings, overridden_settings},
    wire::{Connection, check_error, retry, str_bytes},
};
use kafka_protocol::messages::{
    DescribeConfigsRequest, IncrementalAlterConfigsRequest,
    describe_configs_request::DescribeConfigsResource,
    incremental_alter_configs_request::{AlterConfigsResource, AlterableConfig},
};
use mainstay_drivers::{
    Result,
    engine::{Exposure, Node},
    files::unblocked,
};
use mainstay_engine_support::private_file;
use mainstay_model::{Error, ErrorCode};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

pub(super) const TOPIC_RETENTION: &str = "retention.ms";
const MARKER_SETTING: &str = "local.retention.ms";
pub(super) const CLUSTER_RETENTION: &str = "log.retention.ms";
const ACTION: &str = "ending the longer retention of restored topics";
/// The protocol's numbers for resource types and for a config source.
const TOPIC: i8 = 2;
const BROKER: i8 = 4;
const DYNAMIC_TOPIC_CONFIG: i8 = 1;

/// Returns the settings with which a topic from a backup of this age is created.
pub(super) fn settings_with_raised_retention(
    topic: &Topic,
    age_ms: i64,
) -> BTreeMap<String, String> {
    let mut overrides = topic.settings.clone();
    if let Some(ms) = topic.retention_ms {
        let raised = ms.saturating_add(age_ms);
        if overrides.insert(TOPIC_RETENTION.into(), raised.to_string()).is_none() {
            overrides.insert(MARKER_SETTING.into(), (raised - 1).to_string());
        }
    }
    overrides
}

/// Returns the retention that a restore gave to a topic with these overrides, if the topic is
/// marked.
fn marked_retention(overrides: &BTreeMap<String, String>) -> Option<i64> {
    let number = |name: &str| overrides.get(name)?.parse::<i64>().ok();
    let mark = number(MARKER_SETTING)?;
    number(TOPIC_RETENTION).filter(|ms| *ms > 0 && *ms - 1 == mark)
}

/// Removes a restore's raised retention and its mark, which leaves only the settings that clients
/// gave to the topic.
pub(super) fn remove_raised_retention(overrides: &mut BTreeMap<String, String>) {
    if marked_retention(overrides).is_some() {
        overrides.remove(TOPIC_RETENTION);
        overrides.remove(MARKER_SETTING);
    }
}

/// The state that a node keeps across starts while there are marked topics. It is stored with the
/// data, so each restore begins without it.
#[derive(Clone, Copy, Serialize, Deserialize)]
struct RaiseState {
    /// When the node first started with marked topics.
    since_ms: i64,
    /// The highest value that the cluster's setting has had.
    setting_ms: i64,
}

impl RaiseState {
    /// Whether a topic with the retention `raised_ms` may follow the cluster's setting, which is
    /// `setting_ms`, again. It may if the setting keeps messages at least as long, if the user has
    /// lowered the setting, or if the restored messages have expired anyway. A setting that was
    /// raised, but not up to `raised_ms`, must not make Kafka delete messages.
    fn has_ended(self, raised_ms: i64, setting_ms: i64, now_ms: i64) -> bool {
        setting_ms >= raised_ms
            || setting_ms < self.setting_ms
            || now_ms - self.since_ms >= raised_ms
    }
}

/// Lets marked topics follow the cluster's setting again when that is due. It is called at each
/// start, which is also when that setting changes. An isolated instance is left as it is.
pub(super) async fn reset_expired_raises(node: &Node) -> Result<()> {
    if node.exposure != Exposure::Served {
        return Ok(());
    }
    retry(|| try_reset_expired_raises(node)).await
}

async fn try_reset_expired_raises(node: &Node) -> Result<()> {
    const DELETE: i8 = 1;
    let mut connection = Connection::open_local(node).await?;
    let cluster = Cluster::read_from(&mut connection).await?;
    let mut topics = marked_topics(&mut connection, &cluster).await?;
    if topics.is_empty() {
        return Ok(());
    }
    let setting_ms = broker_retention(&mut connection, broker_id(&node.plan.name)).await?;
    let now_ms = jiff::Timestamp::now().as_millisecond();
    let state = update_state(node, RaiseState { since_ms: now_ms, setting_ms }).await?;
    topics.retain(|_, raised_ms| state.has_ended(*raised_ms, setting_ms, now_ms));
    if topics.is_empty() {
        return Ok(());
    }
    // A broker that has not restarted yet would delete by the old setting, so only the last broker
    // to restart continues.
    for (id, address) in &cluster.brokers {
        if broker_retention(&mut Connection::open(node, *address).await?, *id).await? != setting_ms
        {
            return Ok(());
        }
    }
    let removals = [TOPIC_RETENTION, MARKER_SETTING].map(|name| {
        AlterableConfig::default().with_name(str_bytes(name)).with_config_operation(DELETE)
    });
    for name in topics.keys() {
        let topic = AlterConfigsResource::default()
            .with_resource_type(TOPIC)
            .with_resource_name(str_bytes(name))
            .with_configs(removals.to_vec());
        let request = IncrementalAlterConfigsRequest::default().with_resources(vec![topic]);
        let response = connection.send(&request).await?;
        for result in response.responses {
            check_error(ACTION, result.error_code, result.error_message.as_deref())?;
        }
    }
    Ok(())
}

/// Merges `current` into the stored state. Without a readable file the period starts now, which
/// keeps messages longer.
async fn update_state(node: &Node, current: RaiseState) -> Result<RaiseState> {
    let path = node.paths.data.join("retention.json");
    let stored = unblocked::read(path.clone()).await.unwrap_or_default();
    let mut state = serde_json::from_slice::<RaiseState>(&stored).unwrap_or(current);
    state.setting_ms = state.setting_ms.max(current.setting_ms);
    let content = serde_json::to_vec(&state).map_err(Error::internal)?;
    node.put_files(vec![private_file(path, content)]).await?;
    Ok(state)
}

/// Returns the raised retention of each marked topic, by its name.
async fn marked_topics(
    connection: &mut Connection,
    cluster: &Cluster,
) -> Result<BTreeMap<String, i64>> {
    let mut request = DescribeConfigsRequest::default();
    for partition in cluster.user_partitions().filter(|partition| partition.index == 0) {
        let topic = DescribeConfigsResource::default()
            .with_resource_type(TOPIC)
            .with_resource_name(str_bytes(&partition.topic))
            .with_configuration_keys(Some(vec![
                str_bytes(TOPIC_RETENTION),
                str_bytes(MARKER_SETTING),
            ]));
        request.resources.push(topic);
    }
    let described = connection.send(&request).await?;
    let mut retentions = BTreeMap::new();
    for topic in described.results {
        check_error(ACTION, topic.error_code, topic.error_message.as_deref())?;
        if let Some(ms) =
            marked_retention(&overridden_settings(&topic.configs, DYNAMIC_TOPIC_CONFIG))
        {
            retentions.insert(topic.resource_name.to_string(), ms);
        }
    }
    Ok(retentions)
}

/// Returns the `log.retention.ms` with which the broker at the other end of `connection` was
/// started.
async fn broker_retention(connection: &mut Connection, broker: i32) -> Result<i64> {
    let configs = describe_settings(connection, BROKER, &broker.to_string()).await?;
    let retention = configs.iter().find(|config| config.name.as_str() == CLUSTER_RETENTION);
    retention.and_then(|config| config.value.as_deref()?.parse().ok()).ok_or_else(|| {
        Error::failed(
            ErrorCode::EngineRefused,
            format!("broker {broker} does not tell {CLUSTER_RETENTION}"),
        )
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_topic_that_followed_the_cluster_is_marked() {
        let follower = Topic { retention_ms: Some(700), ..Topic::default() };
        let mut raised = settings_with_raised_retention(&follower, 50);
        assert_eq!(marked_retention(&raised), Some(750));

        let mut chosen = raised.clone();
        chosen.insert(TOPIC_RETENTION.into(), "900".into());
        assert_eq!(marked_retention(&chosen), None);
        remove_raised_retention(&mut raised);
        assert!(raised.is_empty());

        let settings = [(TOPIC_RETENTION.to_string(), "700".to_string())].into();
        let mut overrides = settings_with_raised_retention(&Topic { settings, ..follower }, 50);
        remove_raised_retention(&mut overrides);
        assert_eq!(overrides, BTreeMap::from([(TOPIC_RETENTION.to_string(), "750".to_string())]));
        assert!(settings_with_raised_retention(&Topic::default(), 50).is_empty());
    }

    #[test]
    fn a_raise_ends_with_a_lower_or_a_sufficient_setting_or_with_time() {
        let state = RaiseState { since_ms: 1000, setting_ms: 700 };
        let ended = [699, 700, 749, 750].map(|setting| state.has_ended(750, setting, 1749));
        assert_eq!(ended, [true, false, false, true]);
        assert!(state.has_ended(750, 700, 1750));
    }
}
