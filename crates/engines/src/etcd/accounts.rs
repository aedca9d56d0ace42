//! Sets up the cluster's user, and `root`, which has no password. Any account change invalidates
//! the tokens of all clients, which must then log in again, so only necessary changes are made.

use super::{
    Etcd,
    api::{encode_key, log_in, root_api},
    users::{self, USER},
};
use crate::http::Api;
use async_trait::async_trait;
use mainstay_drivers::{
    Result,
    engine::{AccountManager, Node},
};
use mainstay_model::{ClusterName, Secret, credentials::Credentials};
use reqwest::Method;
use serde_json::{Value, json};

const ACTION: &str = "setting up its accounts";

#[async_trait]
impl AccountManager for Etcd {
    fn credentials_for(&self, _cluster: &ClusterName, password: Secret) -> Credentials {
        Credentials { user: USER.into(), password, database: None }
    }

    /// Creates the accounts and turns authentication on, unless the cluster's user can log in
    /// already. `reconcile_users` then sets up the additional users, and grants all clients their
    /// roles.
    async fn ensure(&self, node: &Node) -> Result<()> {
        let api = root_api(node);
        let password = &node.plan.accounts.user.password;
        if !log_in(&api, USER, password).await?.status.is_success() {
            let login = json!({ "name": USER, "password": password.reveal() });
            let all_keys = json!({ "permType": "READWRITE", "key": encode_key([0]), "range_end": encode_key([0]) });
            for (path, body) in [
                ("user/add", json!({ "name": "root", "options": { "no_password": true } })),
                ("role/add", json!({ "name": "root" })),
                ("user/grant", json!({ "user": "root", "role": "root" })),
                ("role/add", json!({ "name": USER })),
                ("role/grant", json!({ "name": USER, "perm": all_keys })),
                ("user/add", login.clone()),
                // The user may exist already, with another password.
                ("user/changepw", login),
                ("enable", json!({})),
            ] {
                call_ignoring_exists(&api, path, body).await?;
            }
        }
        users::reconcile_users(node, None).await
    }

    async fn refuse_clients(&self, node: &Node) -> Result<()> {
        users::set_clients_admitted(node, users::REFUSED).await
    }
}

/// Calls the auth API, and ignores the error that the user or role already exists.
async fn call_ignoring_exists(api: &Api, path: &str, body: Value) -> Result<()> {
    let response = api.fetch(Method::POST, &format!("/v3/auth/{path}"), Some(&body)).await?;
    if response.status.is_success() || response.reason().contains("already exists") {
        Ok(())
    } else {
        Err(api.refusal_error(ACTION, &response))
    }
}
