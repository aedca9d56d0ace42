//! Lists the queues of all virtual hosts, with their depth and their consumers.

use super::{
    RabbitMq,
    api::{current_queues, format_names, get, management_api},
};
use crate::http::{elements, text};
use async_trait::async_trait;
use mainstay_drivers::{Result, engine::Node, objects::ObjectLister};
use mainstay_model::objects::{ClusterObjects, ObjectKind, QueueStats};
use serde_json::Value;
use std::collections::BTreeMap;

const STATISTICS_PATH: &str =
    "queues?columns=vhost,name,messages,messages_ready,messages_unacknowledged,consumers";
/// A queue in one of these states reports nothing, so its statistics are outdated.
const UNAVAILABLE_STATES: [&str; 4] = ["down", "minority", "crashed", "stopped"];

#[async_trait]
impl ObjectLister for RabbitMq {
    fn object_kind(&self) -> ObjectKind {
        ObjectKind::Queues
    }

    async fn list_objects(&self, node: &Node) -> Result<ClusterObjects> {
        let api = management_api(node);
        let queues = current_queues(&api).await?;
        let mut objects = ClusterObjects::new(ObjectKind::Queues);
        let statistics = match get(&api, "reading the statistics of queues", STATISTICS_PATH).await
        {
            Ok(statistics) => statistics,
            Err(e) => {
                objects.warnings.push(format!("the figures of queues are unknown: {}", e.message));
                Value::Null
            }
        };
        objects.queues = queue_stats(&queues, &statistics);
        objects.warnings.extend(unavailable_warning(&queues));
        Ok(objects)
    }
}

fn key(queue: &Value) -> (&str, &str) {
    (text(&queue["vhost"]), text(&queue["name"]))
}

fn is_available(queue: &Value) -> bool {
    !UNAVAILABLE_STATES.contains(&text(&queue["state"]))
}

/// Warns about unavailable queues. They have no series in `/metrics`, so no alert rule would notice
/// them otherwise.
fn unavailable_warning(queues: &[Value]) -> Option<String> {
    let names = format_names(queues.iter().filter(|queue| !is_available(queue)));
    (!names.is_empty())
        .then(|| format!("these queues are unavailable: {names}; check that all nodes run"))
}

/// Joins the queues with their statistics. A new queue has none for some seconds.
fn queue_stats(queues: &[Value], statistics: &Value) -> Vec<QueueStats> {
    let statistics: BTreeMap<_, _> =
        elements(statistics).map(|queue| (key(queue), queue)).collect();
    let mut stats = vec![];
    for queue in queues {
        let (vhost, name) = key(queue);
        let figures = statistics.get(&(vhost, name)).copied().filter(|_| is_available(queue));
        let figure = |field: &str| figures.and_then(|figures| figures[field].as_u64());
        // Some queue types report `live` for `running`.
        let state =
            queue["state"].as_str().map(|state| if state == "live" { "running" } else { state });
        stats.push(QueueStats {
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
    stats
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn missing_and_outdated_statistics_are_unknown() {
        let queues = [
            json!({ "vhost": "/", "name": "jobs", "state": "running" }),
            json!({ "vhost": "new", "name": "jobs", "state": "running" }),
            json!({ "vhost": "/", "name": "split", "state": "minority" }),
        ];
        let statistics = json!([
            { "vhost": "/", "name": "jobs", "messages": 3, "consumers": 0 },
            { "vhost": "new", "name": "jobs" },
            { "vhost": "/", "name": "split", "messages": 7, "consumers": 1 },
        ]);
        let stats = queue_stats(&queues, &statistics);
        let figures: Vec<_> = stats.iter().map(|queue| (queue.messages, queue.consumers)).collect();
        assert_eq!(figures, [(Some(3), Some(0)), (None, None), (None, None)]);
        let warning = unavailable_warning(&queues).unwrap();
        assert!(warning.contains(": split;"), "{warning}");
        assert_eq!(unavailable_warning(&queues[..2]), None);
    }
}
