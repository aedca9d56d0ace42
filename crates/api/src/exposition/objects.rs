//! The Prometheus series of topics, consumer groups, queues and indices, for `GET /metrics`. Their
//! names become label values, which the encoder escapes.

use super::families::{Families, Labels};
use mainstay_model::objects::{
    ClusterObjects, IndexHealth, IndexStats, ObjectKind, QueueStats, TopicStats,
};

/// A name, a help text and a value. A value that is unknown gets no series.
type Figure = (&'static str, &'static str, Option<u64>);

/// Adds the series of one cluster's topics, queues or indices. `objects` is `None` if the last
/// reading failed or is too old.
pub(super) fn add_objects(
    objects: Option<&ClusterObjects>,
    labels: &Labels,
    families: &mut Families,
) {
    let is_complete = objects.is_some_and(|objects| objects.warnings.is_empty());
    let help = "Whether the topics, queues or indices were read recently and without a failure";
    families.set("objects_read_successful", help, labels, f64::from(is_complete));
    let Some(objects) = objects else { return };
    // Adds one series for each known figure, with `names` as further labels.
    let mut add = |names: &[(&'static str, &str)], figures: &[Figure]| {
        let mut labels = labels.clone();
        labels.extend(names.iter().map(|(label, name)| (*label, name.to_string())));
        for (name, help, value) in figures {
            if let Some(value) = value {
                families.set(name, help, &labels, *value as f64);
            }
        }
    };
    let help = "Entries of the list that have no series because of its limit";
    add(
        &[("list", objects.kind.text(ObjectKind::as_str))],
        &[("objects_omitted", help, Some(objects.omitted))],
    );
    if objects.kind == ObjectKind::Topics {
        add(&[("list", "consumer_lags")], &[("objects_omitted", help, Some(objects.omitted_lags))]);
    }
    for topic in &objects.topics {
        add(&[("topic", topic.name.as_str())], &topic_figures(topic));
    }
    for lag in &objects.consumer_lags {
        let help = "Offsets of the topic that the consumer group has yet to commit";
        let names = [("group", lag.group.as_str()), ("topic", lag.topic.as_str())];
        add(&names, &[("consumer_group_lag", help, lag.lag)]);
    }
    for queue in &objects.queues {
        let names = [("vhost", queue.vhost.as_str()), ("queue", queue.name.as_str())];
        add(&names, &queue_figures(queue));
    }
    for index in &objects.indices {
        add(&[("index", index.name.as_str())], &index_figures(index));
        if let Some(health) = index.health {
            let names =
                [("index", index.name.as_str()), ("health", health.text(IndexHealth::as_str))];
            add(&names, &[("index_health", "The current health of the index", Some(1))]);
        }
    }
}

fn topic_figures(topic: &TopicStats) -> [Figure; 4] {
    [
        ("topic_messages", "Offsets that the partitions of the topic span", topic.messages),
        ("topic_partitions", "Partitions of the topic", Some(topic.partitions)),
        ("topic_offline_partitions", "Partitions without a leader", Some(topic.offline_partitions)),
        (
            "topic_under_replicated_partitions",
            "Partitions with a replica that is not in sync",
            Some(topic.under_replicated_partitions),
        ),
    ]
}

fn queue_figures(queue: &QueueStats) -> [Figure; 4] {
    [
        ("queue_messages", "Ready and unacknowledged messages of the queue", queue.messages),
        ("queue_messages_ready", "Messages that wait for a consumer", queue.ready),
        (
            "queue_messages_unacknowledged",
            "Messages that were delivered and are not acknowledged yet",
            queue.unacknowledged,
        ),
        ("queue_consumers", "Consumers of the queue", queue.consumers),
    ]
}

fn index_figures(index: &IndexStats) -> [Figure; 2] {
    [
        ("index_documents", "Documents of the index", index.documents),
        ("index_size_bytes", "Size of the index on disk, including replicas", index.size_bytes),
    ]
}

#[cfg(test)]
mod tests {
    use super::*;

    fn series(objects: Option<&ClusterObjects>) -> Vec<String> {
        let mut families = Families::default();
        add_objects(objects, &vec![("cluster", "jobs".to_string())], &mut families);
        let text = families.encode(false).unwrap();
        text.lines().filter(|line| !line.starts_with('#')).map(String::from).collect()
    }

    #[test]
    fn names_are_escaped_and_unknown_figures_have_no_series() {
        let mut objects = ClusterObjects::new(ObjectKind::Queues);
        objects.omitted = 4;
        objects.queues.push(QueueStats {
            vhost: "/".into(),
            name: "a\"b\\c\nd".into(),
            queue_type: None,
            state: None,
            messages: None,
            ready: None,
            unacknowledged: None,
            consumers: Some(0),
        });
        let expected = [
            r#"mainstay_objects_read_successful{cluster="jobs"} 1.0"#,
            r#"mainstay_objects_omitted{cluster="jobs",list="queues"} 4.0"#,
            r#"mainstay_queue_consumers{cluster="jobs",vhost="/",queue="a\"b\\c\nd"} 0.0"#,
        ];
        assert_eq!(series(Some(&objects)), expected);
    }

    #[test]
    fn a_failed_reading_is_visible() {
        assert_eq!(series(None), [r#"mainstay_objects_read_successful{cluster="jobs"} 0.0"#]);
    }
}
