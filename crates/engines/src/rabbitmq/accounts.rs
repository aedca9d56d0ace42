//! The customer's user is an administrator of the broker: virtual hosts, users and policies are
//! theirs. Mainstay's own user is imported from a file at every start, so it also gets into
//! restored data.

use super::{
    RabbitMq,
    api::{api, get, put, tool},
    defaults, definitions, guest,
    member::Member,
    permissions,
};
use crate::http::elements;
use async_trait::async_trait;
use mainstay_drivers::{
    Result,
    engine::{AccountManager, Node},
    files,
};
use mainstay_engine_support::{private_file, remove_file};
use mainstay_model::{ClusterName, Secret, credentials::Credentials};
use serde_json::json;

const USER: &str = "admin";
/// In the run directory, from when clients are refused until they are let in again.
const REFUSING: &str = "refuses-clients";
const ACTION: &str = "setting up its accounts";

#[async_trait]
impl AccountManager for RabbitMq {
    fn credentials_for(&self, _cluster: &ClusterName, password: Secret) -> Credentials {
        Credentials { user: USER.into(), password, database: None }
    }

    /// The cluster's user gets its virtual host and permissions only when it is new: afterwards
    /// they are the customer's to change.
    async fn ensure(&self, node: &Node) -> Result<()> {
        let api = api(node);
        let flags = get(&api, ACTION, "feature-flags").await?;
        // The default before 4.2 does not start without the node that stopped last.
        if elements(&flags).any(|flag| flag["name"] == "khepri_db" && flag["state"] == "disabled") {
            put(&api, ACTION, "feature-flags/khepri_db/enable", json!({ "name": "khepri_db" }))
                .await?;
        }
        let user = json!({ "password": node.plan.accounts.user.password.reveal(), "tags": "administrator" });
        if elements(&get(&api, ACTION, "users").await?).any(|user| user["name"] == USER) {
            put(&api, ACTION, &format!("users/{USER}"), user).await?;
        } else {
            // In one request, so that an interruption leaves no user without permissions.
            let new = json!({
                "vhosts": [{ "name": "/" }],
                "users": [{ "name": USER, "password": user["password"], "tags": ["administrator"] }],
                "permissions": [{ "user": USER, "vhost": "/", "configure": ".*", "write": ".*", "read": ".*" }],
            });
            definitions::add(node, ACTION, &new).await?;
            defaults::apply(node).await?;
        }
        guest::lock_out(node).await?;
        permissions::put_all_accounts(node).await?;
        if files::exists(node.paths.run.join(REFUSING)) {
            limit_connections(node, "infinity").await?;
        }
        remove_file(&node.paths.run.join(REFUSING)).await
    }

    async fn refuse_clients(&self, node: &Node) -> Result<()> {
        node.put_files(vec![private_file(node.paths.run.join(REFUSING), "")]).await?;
        limit_connections(node, "0").await?;
        let name = Member::read(node).await?.name(node);
        tool(
            node,
            "rabbitmqctl",
            &name,
            &["close_all_connections", "--global", "the cluster is being deleted"],
        )
        .await
    }
}

/// In the running process only. A limit of a virtual host would be in the backup.
async fn limit_connections(node: &Node, most: &str) -> Result<()> {
    let name = Member::read(node).await?.name(node);
    tool(
        node,
        "rabbitmqctl",
        &name,
        &["eval", &format!("application:set_env(rabbit, connection_max, {most}).")],
    )
    .await
}
