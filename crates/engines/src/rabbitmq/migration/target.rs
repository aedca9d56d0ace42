//! Fills the cluster with definitions, and makes it empty again.

use super::{
    queues::{DETAILS, DETAILS_PATH, merge, names},
    selection::{self, Selection},
};
use crate::{
    http::{elements, text},
    rabbitmq::{
        RabbitMq,
        api::{self, api},
        copies, defaults, definitions,
        guest::GUEST,
        logins, permissions,
        queue_type::POLICY,
        virtual_hosts::DEFAULT,
    },
};
use mainstay_drivers::{Result, engine::Node, users::DatabaseManager};
use mainstay_engine_support::{migrating::said, users::is_mainstays};
use mainstay_model::{Error, ErrorCode};
use serde_json::Value;
use std::collections::BTreeSet;

/// Whether Mainstay manages the user of this name, so that no import may change it.
fn is_own_user(node: &Node, name: &str) -> bool {
    let accounts = &node.plan.accounts;
    is_mainstays(name) || name == GUEST || name == accounts.user.user || accounts.has_login(name)
}

/// The virtual hosts that an empty cluster may have: the default, and those of managed users.
fn own_virtual_hosts(node: &Node) -> BTreeSet<&str> {
    let named = node.plan.accounts.users.iter().flat_map(|account| &account.user.databases);
    named.map(String::as_str).chain([DEFAULT]).collect()
}

/// Selects what this cluster gets of the definitions `all`. An empty `vhost` means all of them.
pub(super) fn select(node: &Node, all: &Value, vhost: &str) -> Result<Selection> {
    selection::select(all, vhost, &node.plan.accounts.user.user, |name| is_own_user(node, name))
}

/// Names what `clear` would delete permanently. `None` if the cluster is empty.
pub(super) async fn contents(node: &Node) -> Result<Option<String>> {
    let all = definitions::export(node).await?;
    let vhosts = own_virtual_hosts(node);
    let is_own = |kind: &str, name: &str| match kind {
        "users" => is_own_user(node, name),
        "vhosts" => vhosts.contains(name),
        "parameters" => name == POLICY,
        _ => false,
    };
    let kinds = ["queues", "exchanges", "policies", "parameters", "users", "vhosts"];
    let found = kinds.into_iter().find_map(|kind| {
        let others = elements(&all[kind]).filter(|one| !is_own(kind, text(&one["name"])));
        Some(format!("{kind}: {}", names(others)?))
    });
    Ok(found.or_else(|| elements(&all["bindings"]).next().map(|_| "bindings".to_string())))
}

/// The cluster's queues with their lengths, sizes and policies, as far as they have reported them.
pub(super) async fn queues(node: &Node) -> Result<Vec<Value>> {
    let own = api(node);
    let mut all = api::placed_queues(&own).await?;
    merge(&mut all, &api::queues(&own).await?, &["messages"]);
    let details = api::get(&own, "listing queues", DETAILS_PATH).await?;
    merge(&mut all, &elements(&details).cloned().collect::<Vec<_>>(), &DETAILS);
    Ok(all)
}

/// Deleting a virtual host deletes all that is in it. Those of an empty cluster are created again.
pub(super) async fn clear(node: &Node) -> Result<()> {
    let api = api(node);
    for vhost in permissions::virtual_hosts(&api).await? {
        DatabaseManager::remove(&RabbitMq, node, &vhost).await?;
    }
    let users = logins::list(&api).await?;
    let imported: Vec<&str> = elements(&users)
        .map(|user| text(&user["name"]))
        .filter(|name| !is_own_user(node, name))
        .collect();
    for name in imported {
        permissions::delete_user(&api, name).await?;
    }
    for vhost in own_virtual_hosts(node) {
        DatabaseManager::create(&RabbitMq, node, vhost).await?;
    }
    Ok(())
}

/// Imports the definitions, in place of what an interrupted import has left.
pub(super) async fn fill(node: &Node, wanted: &Value) -> Result<()> {
    if contents(node).await?.is_some() {
        clear(node).await?;
    }
    let imported = definitions::import(node, wanted).await?;
    if !imported.ok {
        return Err(Error::failed(ErrorCode::NotCopied, said(&imported.detail)));
    }
    defaults::apply(node).await?;
    permissions::put_all_accounts(node).await?;
    // The arguments of a queue from a single node may ask for only one member.
    copies::replenish(node).await
}
