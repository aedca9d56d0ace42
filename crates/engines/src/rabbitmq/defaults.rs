//! Sets the defaults for queues whose clients specify none: the queue type, and no delivery limit.

use super::{
    api::{api, get, put},
    definitions,
    queue_type::{DELIVERY_LIMIT, POLICY, QUEUE_TYPE, known, queue_type},
};
use crate::http::{Api, elements, text};
use mainstay_drivers::{Result, engine::Node};
use serde_json::{Value, json};

/// The global parameter with the type that the virtual hosts were last given.
const PARAMETER: &str = "mainstay-queue-type";

const PRIORITY: i64 = -1_000_000;
const ACTION: &str = "setting the defaults of its queues";

async fn recorded(api: &Api) -> Result<Value> {
    let all = get(api, ACTION, "global-parameters").await?;
    Ok(elements(&all)
        .find(|one| one["name"] == PARAMETER)
        .map_or(Value::Null, |one| one["value"].clone()))
}

/// For the virtual hosts that exist. The configuration reaches new ones only.
pub(super) async fn apply(node: &Node) -> Result<()> {
    let api = api(node);
    let wanted = queue_type(node);
    let hosts = get(&api, ACTION, "vhosts?disable_stats=true").await?;
    let before = recorded(&api).await?;
    let policies = get(&api, ACTION, "operator-policies").await?;
    let has_policy = |host: &Value| {
        elements(&policies).any(|one| {
            one["vhost"] == host["name"] && one["name"] == POLICY && one["priority"] == PRIORITY
        })
    };
    let policy = |host: &Value| {
        let definition = json!({ "delivery-limit": DELIVERY_LIMIT });
        let value = json!({ "pattern": ".*", "apply-to": "quorum_queues", "priority": PRIORITY, "definition": definition });
        json!({ "component": "operator_policy", "vhost": host["name"], "name": POLICY, "value": value })
    };
    let lacking: Vec<_> = elements(&hosts).filter(|host| !has_policy(host)).map(policy).collect();
    // An import, and RabbitMQ 4.1 and later, write the default into each virtual host. One with
    // another type was given that by a user.
    let last = known(text(&before["applied"]));
    let retyped = |host: &Value| {
        let metadata = json!({ "description": text(&host["description"]), "tags": Vec::from_iter(elements(&host["tags"])), QUEUE_TYPE: wanted });
        json!({ "name": host["name"], "metadata": metadata })
    };
    let outdated: Vec<_> = elements(&hosts)
        .filter(|host| last != wanted && host[QUEUE_TYPE] == last)
        .map(retyped)
        .collect();
    if !lacking.is_empty() || !outdated.is_empty() {
        definitions::add(node, ACTION, &json!({ "vhosts": outdated, "parameters": lacking }))
            .await?;
    }
    let now = json!({ "applied": wanted });
    if now == before {
        return Ok(());
    }
    put(
        &api,
        ACTION,
        &format!("global-parameters/{PARAMETER}"),
        json!({ "name": PARAMETER, "value": now }),
    )
    .await
}
