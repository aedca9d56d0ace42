//! Users, virtual hosts, permissions, policies, exchanges, queues and bindings, as RabbitMQ exports
//! and imports them.

use super::{
    api::{api, get},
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
/// The server sends nothing before it has done all.
pub(super) const REQUEST_TIMEOUT: Duration = Duration::from_secs(30 * 60);

/// Without what belongs to this cluster and to Mainstay.
pub(super) async fn export(node: &Node) -> Result<Value> {
    let mut all =
        get(&api(node).with_timeout(REQUEST_TIMEOUT), "exporting definitions", "definitions")
            .await?;
    if !["users", "vhosts", "queues"].iter().all(|kind| all[kind].is_array()) {
        return Err(Error::failed(
            ErrorCode::EngineRefused,
            format!("{} exported incomplete definitions", node.plan.name),
        ));
    }
    let own = [OWN_USER, FIRST_PARAMETER, "cluster_name", "internal_cluster_id"];
    for (kind, field, names) in [
        ("users", "name", &own[..1]),
        ("permissions", "user", &own[..1]),
        ("topic_permissions", "user", &own[..1]),
        ("global_parameters", "name", &own[1..]),
        // Only a migration has shovels. They hold a login, and cannot be imported without a plugin.
        ("parameters", "component", &["shovel"][..]),
    ] {
        if let Some(listed) = all.get_mut(kind).and_then(Value::as_array_mut) {
            listed.retain(|one| !names.contains(&text(&one[field])));
        }
    }
    Ok(all)
}

/// What exists and is not named stays.
pub(super) async fn add(node: &Node, doing: &str, some: &Value) -> Result<()> {
    api(node)
        .with_timeout(REQUEST_TIMEOUT)
        .call(doing, Method::POST, "/api/definitions", Some(some))
        .await
        .map(drop)
}

/// Into an empty broker.
pub(super) async fn import(node: &Node, wanted: &Value) -> Result<Check> {
    add(node, "importing definitions", wanted).await?;
    Ok(compare(wanted, &export(node).await?))
}

fn compare(wanted: &Value, found: &Value) -> Check {
    let identity = |one: &Value| {
        let fields = ["name", "user", "exchange", "source", "destination", "routing_key", "vhost"];
        fields.iter().filter_map(|field| one[field].as_str()).collect::<Vec<_>>().join(", ")
    };
    for kind in KINDS {
        let there: BTreeSet<String> = elements(&found[kind]).map(identity).collect();
        if let Some(missing) =
            elements(&wanted[kind]).map(identity).find(|one| !there.contains(one))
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
        let with = |vhost: &str| json!({ "queues": [{ "name": "orders", "vhost": vhost }] });
        assert!(compare(&with("/"), &with("/")).ok);
        let other = compare(&with("shop"), &with("/"));
        assert!(!other.ok, "{other:?}");
        assert!(other.detail.ends_with("orders, shop"), "{other:?}");
    }
}
