//! Raises the retention of restored topics, or Kafka would delete their oldest messages at once,
//! and lets those that followed the cluster's setting follow it again.
//!
//! Such a topic is marked in Kafka, so that the mark outlives every node: `local.retention.ms` is
//! one less than `retention.ms`. That setting has no effect without tiered storage, and a client
//! that sets a retention of its own breaks the mark.

use super::{
    cluster::Cluster,
    config::broker_id,
    manifest::Topic,
    resource_settings::{own_settings, settings},
    wire::{Link, explained, retry, text},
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

pub(super) const RETENTION: &str = "retention.ms";
const MARK: &str = "local.retention.ms";
pub(super) const SETTING: &str = "log.retention.ms";
const ACTION: &str = "ending the longer retention of restored topics";
/// The protocol's numbers for kinds of resources, and for where a setting comes from.
const TOPIC: i8 = 2;
const BROKER: i8 = 4;
const SET_FOR_TOPIC: i8 = 1;

/// The settings with which a topic of a backup of this age is created.
pub(super) fn raise(topic: &Topic, age_ms: i64) -> BTreeMap<String, String> {
    let mut own = topic.settings.clone();
    if let Some(ms) = topic.retention_ms {
        let raised = ms.saturating_add(age_ms);
        if own.insert(RETENTION.into(), raised.to_string()).is_none() {
            own.insert(MARK.into(), (raised - 1).to_string());
        }
    }
    own
}

/// The retention that a restore gave to a topic with these settings of its own, if it is marked.
fn marked(own: &BTreeMap<String, String>) -> Option<i64> {
    let number = |name: &str| own.get(name)?.parse::<i64>().ok();
    let mark = number(MARK)?;
    number(RETENTION).filter(|ms| *ms > 0 && *ms - 1 == mark)
}

/// Leaves the settings that clients have given to a topic.
pub(super) fn unmark(own: &mut BTreeMap<String, String>) {
    if marked(own).is_some() {
        own.remove(RETENTION);
        own.remove(MARK);
    }
}

/// What a node remembers from its starts with marked topics. It is kept with the data, so each
/// restore begins without it.
#[derive(Clone, Copy, Serialize, Deserialize)]
struct Note {
    since_ms: i64,
    /// The highest value that the cluster's setting has had.
    setting_ms: i64,
}

impl Note {
    /// A setting that was raised, but not to `raised_ms`, must not make Kafka delete messages.
    fn has_ended(self, raised_ms: i64, setting_ms: i64, now_ms: i64) -> bool {
        setting_ms >= raised_ms
            || setting_ms < self.setting_ms
            || now_ms - self.since_ms >= raised_ms
    }
}

/// Called at each start, which is also when the cluster's setting changes.
pub(super) async fn follow_setting(node: &Node) -> Result<()> {
    if node.exposure != Exposure::Served {
        return Ok(());
    }
    retry(|| end_raises(node)).await
}

async fn end_raises(node: &Node) -> Result<()> {
    const DELETE: i8 = 1;
    let mut link = Link::own(node).await?;
    let cluster = Cluster::over(&mut link).await?;
    let mut topics = marked_topics(&mut link, &cluster).await?;
    if topics.is_empty() {
        return Ok(());
    }
    let setting_ms = setting_of(&mut link, broker_id(&node.plan.name)).await?;
    let now_ms = jiff::Timestamp::now().as_millisecond();
    let note = update_note(node, Note { since_ms: now_ms, setting_ms }).await?;
    topics.retain(|_, raised_ms| note.has_ended(*raised_ms, setting_ms, now_ms));
    if topics.is_empty() {
        return Ok(());
    }
    // A broker that has yet to restart would delete by the old setting. The last one does this.
    for (id, address) in &cluster.brokers {
        if setting_of(&mut Link::to(node, *address).await?, *id).await? != setting_ms {
            return Ok(());
        }
    }
    let removals = [RETENTION, MARK]
        .map(|name| AlterableConfig::default().with_name(text(name)).with_config_operation(DELETE));
    for name in topics.keys() {
        let topic = AlterConfigsResource::default()
            .with_resource_type(TOPIC)
            .with_resource_name(text(name))
            .with_configs(removals.to_vec());
        let request = IncrementalAlterConfigsRequest::default().with_resources(vec![topic]);
        let done = link.ask(&request).await?;
        for one in done.responses {
            explained(ACTION, one.error_code, one.error_message.as_deref())?;
        }
    }
    Ok(())
}

/// Without a readable note the time begins now, which keeps messages longer.
async fn update_note(node: &Node, now: Note) -> Result<Note> {
    let path = node.paths.data.join("retention.json");
    let stored = unblocked::read(path.clone()).await.unwrap_or_default();
    let mut note = serde_json::from_slice::<Note>(&stored).unwrap_or(now);
    note.setting_ms = note.setting_ms.max(now.setting_ms);
    let content = serde_json::to_vec(&note).map_err(Error::internal)?;
    node.put_files(vec![private_file(path, content)]).await?;
    Ok(note)
}

/// Their retention by their names.
async fn marked_topics(link: &mut Link, cluster: &Cluster) -> Result<BTreeMap<String, i64>> {
    let mut request = DescribeConfigsRequest::default();
    for partition in cluster.of_customers().filter(|partition| partition.index == 0) {
        let topic = DescribeConfigsResource::default()
            .with_resource_type(TOPIC)
            .with_resource_name(text(&partition.topic))
            .with_configuration_keys(Some(vec![text(RETENTION), text(MARK)]));
        request.resources.push(topic);
    }
    let described = link.ask(&request).await?;
    let mut found = BTreeMap::new();
    for topic in described.results {
        explained(ACTION, topic.error_code, topic.error_message.as_deref())?;
        if let Some(ms) = marked(&own_settings(&topic.configs, SET_FOR_TOPIC)) {
            found.insert(topic.resource_name.to_string(), ms);
        }
    }
    Ok(found)
}

/// The value with which the broker at the other end of `link` was started.
async fn setting_of(link: &mut Link, broker: i32) -> Result<i64> {
    let all = settings(link, BROKER, &broker.to_string()).await?;
    let found = all.iter().find(|one| one.name.as_str() == SETTING);
    found.and_then(|one| one.value.as_deref()?.parse().ok()).ok_or_else(|| {
        Error::failed(ErrorCode::EngineRefused, format!("broker {broker} does not tell {SETTING}"))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_topic_that_followed_the_cluster_is_marked() {
        let follower = Topic { retention_ms: Some(700), ..Topic::default() };
        let mut raised = raise(&follower, 50);
        assert_eq!(marked(&raised), Some(750));

        let mut chosen = raised.clone();
        chosen.insert(RETENTION.into(), "900".into());
        assert_eq!(marked(&chosen), None);
        unmark(&mut raised);
        assert!(raised.is_empty());

        let settings = [(RETENTION.to_string(), "700".to_string())].into();
        let mut own = raise(&Topic { settings, ..follower }, 50);
        unmark(&mut own);
        assert_eq!(own, BTreeMap::from([(RETENTION.to_string(), "750".to_string())]));
        assert!(raise(&Topic::default(), 50).is_empty());
    }

    #[test]
    fn a_raise_ends_with_a_lower_or_a_sufficient_setting_or_with_time() {
        let note = Note { since_ms: 1000, setting_ms: 700 };
        let ended = [699, 700, 749, 750].map(|setting| note.has_ended(750, setting, 1749));
        assert_eq!(ended, [true, false, false, true]);
        assert!(note.has_ended(750, 700, 1750));
    }
}
