//! Sets up the cluster's user, which is an administrator of the broker and manages its own virtual
//! hosts, users and policies. Mainstay's user is imported from a file at every start, so it can
//! also log in to restored data.

use super::{
    RabbitMq,
    api::{get, management_api, put, run_cli},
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
/// A marker file in the run directory, which exists while clients are refused.
const REFUSAL_MARKER: &str = "refuses-clients";
const ACTION: &str = "setting up its accounts";

#[async_trait]
impl AccountManager for RabbitMq {
    fn credentials_for(&self, _cluster: &ClusterName, password: Secret) -> Credentials {
        Credentials { user: USER.into(), password, database: None }
    }

    /// Enables the metadata store Khepri, sets up all users, and admits clients again if they were
    /// refused. The cluster's user gets its virtual host and permissions only when it is created.
    /// Afterwards, that user may change them.
    async fn ensure(&self, node: &Node) -> Result<()> {
        let api = management_api(node);
        let flags = get(&api, ACTION, "feature-flags").await?;
        // With Mnesia, the default metadata store before 4.2, a cluster does not start without the
        // node that stopped last.
        if elements(&flags).any(|flag| flag["name"] == "khepri_db" && flag["state"] == "disabled") {
            put(&api, ACTION, "feature-flags/khepri_db/enable", json!({ "name": "khepri_db" }))
                .await?;
        }
        let user = json!({ "password": node.plan.accounts.user.password.reveal(), "tags": "administrator" });
        if elements(&get(&api, ACTION, "users").await?).any(|user| user["name"] == USER) {
            put(&api, ACTION, &format!("users/{USER}"), user).await?;
        } else {
            // A single import, so that an interruption cannot leave the user without permissions.
            let initial = json!({
                "vhosts": [{ "name": "/" }],
                "users": [{ "name": USER, "password": user["password"], "tags": ["administrator"] }],
                "permissions": [{ "user": USER, "vhost": "/", "configure": ".*", "write": ".*", "read": ".*" }],
            });
            definitions::upsert(node, ACTION, &initial).await?;
            defaults::apply(node).await?;
        }
        guest::lock_out(node).await?;
        permissions::put_all_accounts(node).await?;
        if files::exists(node.paths.run.join(REFUSAL_MARKER)) {
            limit_connections(node, "infinity").await?;
        }
        remove_file(&node.paths.run.join(REFUSAL_MARKER)).await
    }

    async fn refuse_clients(&self, node: &Node) -> Result<()> {
        node.put_files(vec![private_file(node.paths.run.join(REFUSAL_MARKER), "")]).await?;
        limit_connections(node, "0").await?;
        let name = Member::read(node).await?.name(node);
        run_cli(
            node,
            "rabbitmqctl",
            &name,
            &["close_all_connections", "--global", "the cluster is being deleted"],
        )
        .await
    }
}

/// Sets the connection limit in the running process only. A limit on a virtual host would end up in
/// backups.
async fn limit_connections(node: &Node, limit: &str) -> Result<()> {
    let name = Member::read(node).await?.name(node);
    run_cli(
        node,
        "rabbitmqctl",
        &name,
        &["eval", &format!("application:set_env(rabbit, connection_max, {limit}).")],
    )
    .await
}
