//! Users, virtual hosts, permissions, policies, exchanges, queues and bindings, as RabbitMQ exports
//! and imports them.

use super::{
    api::{get, management_api},
    members::FIRST_PARAMETER,
    own_user::OWN_USER,
};
use crate::http::{elements, text};
use mainstay_drivers::{Result, engine::Node};
use mainstay_model::{Error, ErrorCode, backup::Check};
use reqwest::Method;
use serde_json::Value;
use std::{collections::BTreeSet, time::Duration};

pub(super) const FILE: &str = "definitions.json";
pub(super) const KINDS: [&str; 9] = [
    "users",
    "vhosts",
    "permissions",
    "topic_permissions",
    "parameters",
    "policies",
    "exchanges",
    "queues",
    "bindings",
];
/// The server sends no response until it has finished an export or import.
pub(super) const REQUEST_TIMEOUT: Duration = Duration::from_secs(30 * 60);

/// Exports the definitions, without Mainstay's user and the parameters that identify this cluster.
pub(super) async fn export(node: &Node) -> Result<Value> {
    let mut definitions = get(
        &management_api(node).with_timeout(REQUEST_TIMEOUT),
        "exporting definitions",
        "definitions",
    )
    .await?;
    if !["users", "vhosts", "queues"].iter().all(|kind| definitions[kind].is_array()) {
        return Err(Error::failed(
            ErrorCode::EngineRefused,
            format!("{} exported incomplete definitions", node.plan.name),
        ));
    }
    let own_user: &[&str] = &[OWN_USER];
    let cluster_parameters: &[&str] = &[FIRST_PARAMETER, "cluster_name", "internal_cluster_id"];
    // An entry of `kind` is dropped if its `field` has one of the `names`.
    for (kind, field, names) in [
        ("users", "name", own_user),
        ("permissions", "user", own_user),
        ("topic_permissions", "user", own_user),
        ("global_parameters", "name", cluster_parameters),
        // Only a migration has shovels. They hold a login, and cannot be imported without a plugin.
        ("parameters", "component", &["shovel"][..]),
    ] {
        if let Some(entries) = definitions.get_mut(kind).and_then(Value::as_array_mut) {
            entries.retain(|entry| !names.contains(&text(&entry[field])));
        }
    }
    Ok(definitions)
}

/// Adds or updates these definitions. All others stay as they are.
pub(super) async fn upsert(node: &Node, action: &str, definitions: &Value) -> Result<()> {
    management_api(node)
        .with_timeout(REQUEST_TIMEOUT)
        .call(action, Method::POST, "/api/definitions", Some(definitions))
        .await
        .map(drop)
}

/// Imports definitions into an empty broker, and checks that it then has all of them.
pub(super) async fn import(node: &Node, wanted: &Value) -> Result<Check> {
    upsert(node, "importing definitions", wanted).await?;
    Ok(compare(wanted, &export(node).await?))
}

/// Checks that each wanted definition was imported. Only the names that identify a definition are
/// compared, and not its arguments.
fn compare(wanted: &Value, imported: &Value) -> Check {
    let identity = |entry: &Value| {
        let fields = ["name", "user", "exchange", "source", "destination", "routing_key", "vhost"];
        fields.iter().filter_map(|field| entry[field].as_str()).collect::<Vec<_>>().join(", ")
    };
    for kind in KINDS {
        let present: BTreeSet<String> = elements(&imported[kind]).map(identity).collect();
        if let Some(missing) =
            elements(&wanted[kind]).map(identity).find(|entry| !present.contains(entry))
        {
            return Check::new(
                "definitions",
                false,
                format!("one of the {kind} is missing after the import: {missing}"),
            );
        }
    }
    let counts = ["users", "vhosts", "exchanges", "queues", "bindings"]
        .map(|kind| format!("{kind}: {}", elements(&wanted[kind]).count()));
    Check::new("definitions", true, format!("all were imported ({})", counts.join(", ")))
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn what_an_import_leaves_out_is_named() {
        let queue_in = |vhost: &str| json!({ "queues": [{ "name": "orders", "vhost": vhost }] });
        assert!(compare(&queue_in("/"), &queue_in("/")).ok);
        let check = compare(&queue_in("shop"), &queue_in("/"));
        assert!(!check.ok, "{check:?}");
        assert!(check.detail.ends_with("orders, shop"), "{check:?}");
    }
}
