//! Lists the queues of all virtual hosts, with their depth and their consumers.

use super::{
    RabbitMq,
    api::{api, get, named, placed_queues},
};
use crate::http::{elements, text};
use async_trait::async_trait;
use mainstay_drivers::{Result, engine::Node, objects::ObjectLister};
use mainstay_model::objects::{ClusterObjects, ObjectKind, QueueStats};
use serde_json::Value;
use std::collections::BTreeMap;

const STATISTICS: &str =
    "queues?columns=vhost,name,messages,messages_ready,messages_unacknowledged,consumers";
/// A queue in one of these states reports nothing, so its statistics are from before.
const UNAVAILABLE: [&str; 4] = ["down", "minority", "crashed", "stopped"];

#[async_trait]
impl ObjectLister for RabbitMq {
    fn object_kind(&self) -> ObjectKind {
        ObjectKind::Queues
    }

    async fn list_objects(&self, node: &Node) -> Result<ClusterObjects> {
        let api = api(node);
        let placed = placed_queues(&api).await?;
        let mut found = ClusterObjects::new(ObjectKind::Queues);
        let statistics = match get(&api, "reading the statistics of queues", STATISTICS).await {
            Ok(statistics) => statistics,
            Err(e) => {
                found.warnings.push(format!("the figures of queues are unknown: {}", e.message));
                Value::Null
            }
        };
        found.queues = queue_stats(&placed, &statistics);
        found.warnings.extend(unavailable_warning(&placed));
        Ok(found)
    }
}

fn key(queue: &Value) -> (&str, &str) {
    (text(&queue["vhost"]), text(&queue["name"]))
}

fn is_available(queue: &Value) -> bool {
    !UNAVAILABLE.contains(&text(&queue["state"]))
}

/// Such queues have no series, so without a warning no rule on `/metrics` would notice them.
fn unavailable_warning(placed: &[Value]) -> Option<String> {
    let names = named(placed.iter().filter(|queue| !is_available(queue)));
    (!names.is_empty())
        .then(|| format!("these queues are unavailable: {names}; check that all nodes run"))
}

/// A new queue has no statistics for some seconds.
fn queue_stats(placed: &[Value], statistics: &Value) -> Vec<QueueStats> {
    let statistics: BTreeMap<_, _> =
        elements(statistics).map(|queue| (key(queue), queue)).collect();
    let mut all = vec![];
    for queue in placed {
        let (vhost, name) = key(queue);
        let figures = statistics.get(&(vhost, name)).copied().filter(|_| is_available(queue));
        let figure = |field: &str| figures.and_then(|figures| figures[field].as_u64());
        // Some types of queues have another word for the same state.
        let state =
            queue["state"].as_str().map(|state| if state == "live" { "running" } else { state });
        all.push(QueueStats {
            vhost: vhost.into(),
            name: name.into(),
            queue_type: queue["type"].as_str().map(String::from),
            state: state.map(String::from),
            messages: figure("messages"),
            ready: figure("messages_ready"),
            unacknowledged: figure("messages_unacknowledged"),
            consumers: figure("consumers"),
        });
    }
    all
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn missing_and_outdated_statistics_are_unknown() {
        let placed = [
            json!({ "vhost": "/", "name": "jobs", "state": "running" }),
            json!({ "vhost": "new", "name": "jobs", "state": "running" }),
            json!({ "vhost": "/", "name": "split", "state": "minority" }),
        ];
        let statistics = json!([
            { "vhost": "/", "name": "jobs", "messages": 3, "consumers": 0 },
            { "vhost": "new", "name": "jobs" },
            { "vhost": "/", "name": "split", "messages": 7, "consumers": 1 },
        ]);
        let all = queue_stats(&placed, &statistics);
        let figures: Vec<_> = all.iter().map(|queue| (queue.messages, queue.consumers)).collect();
        assert_eq!(figures, [(Some(3), Some(0)), (None, None), (None, None)]);
        let warning = unavailable_warning(&placed).unwrap();
        assert!(warning.contains(": split;"), "{warning}");
        assert_eq!(unavailable_warning(&placed[..2]), None);
    }
}
