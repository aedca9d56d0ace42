//! Sets the defaults for queues whose clients specify none: the queue type, and no delivery limit.

use super::{
    api::{get, management_api, put},
    definitions,
    queue_type::{DELIVERY_LIMIT, POLICY_NAME, QUEUE_TYPE, normalize_queue_type, queue_type},
};
use crate::http::{Api, elements, text};
use mainstay_drivers::{Result, engine::Node};
use serde_json::{Value, json};

/// The global parameter that records the default queue type that was last applied to the virtual
/// hosts.
const QUEUE_TYPE_PARAMETER: &str = "mainstay-queue-type";

/// The priority is so low that a user's own operator policy wins over Mainstay's.
const POLICY_PRIORITY: i64 = -1_000_000;
const ACTION: &str = "setting the defaults of its queues";

/// Returns the value of [`QUEUE_TYPE_PARAMETER`], which is `{"applied": TYPE}`, or null.
async fn read_recorded_type(api: &Api) -> Result<Value> {
    let parameters = get(api, ACTION, "global-parameters").await?;
    Ok(elements(&parameters)
        .find(|parameter| parameter["name"] == QUEUE_TYPE_PARAMETER)
        .map_or(Value::Null, |parameter| parameter["value"].clone()))
}

/// Applies the defaults to the existing virtual hosts. `rabbitmq.conf` affects only new ones. Each
/// gets the operator policy that lifts the delivery limit, and those that still have the last
/// applied queue type get the planned one.
pub(super) async fn apply(node: &Node) -> Result<()> {
    let api = management_api(node);
    let wanted = queue_type(node);
    let vhosts = get(&api, ACTION, "vhosts?disable_stats=true").await?;
    let recorded = read_recorded_type(&api).await?;
    let policies = get(&api, ACTION, "operator-policies").await?;
    let has_policy = |vhost: &Value| {
        elements(&policies).any(|policy| {
            policy["vhost"] == vhost["name"]
                && policy["name"] == POLICY_NAME
                && policy["priority"] == POLICY_PRIORITY
        })
    };
    let new_policy = |vhost: &Value| {
        let definition = json!({ "delivery-limit": DELIVERY_LIMIT });
        let value = json!({ "pattern": ".*", "apply-to": "quorum_queues", "priority": POLICY_PRIORITY, "definition": definition });
        json!({ "component": "operator_policy", "vhost": vhost["name"], "name": POLICY_NAME, "value": value })
    };
    let missing_policies: Vec<_> =
        elements(&vhosts).filter(|vhost| !has_policy(vhost)).map(new_policy).collect();
    // An import, and RabbitMQ 4.1 and later, write the default type into each virtual host. If a
    // virtual host has another type, a user has chosen it.
    let last_type = normalize_queue_type(text(&recorded["applied"]));
    let retyped = |vhost: &Value| {
        let metadata = json!({ "description": text(&vhost["description"]), "tags": Vec::from_iter(elements(&vhost["tags"])), QUEUE_TYPE: wanted });
        json!({ "name": vhost["name"], "metadata": metadata })
    };
    let outdated: Vec<_> = elements(&vhosts)
        .filter(|vhost| last_type != wanted && vhost[QUEUE_TYPE] == last_type)
        .map(retyped)
        .collect();
    if !missing_policies.is_empty() || !outdated.is_empty() {
        definitions::upsert(
            node,
            ACTION,
            &json!({ "vhosts": outdated, "parameters": missing_policies }),
        )
        .await?;
    }
    let record = json!({ "applied": wanted });
    if record == recorded {
        return Ok(());
    }
    put(
        &api,
        ACTION,
        &format!("global-parameters/{QUEUE_TYPE_PARAMETER}"),
        json!({ "name": QUEUE_TYPE_PARAMETER, "value": record }),
    )
    .await
}
