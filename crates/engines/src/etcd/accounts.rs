//! Sets up the cluster's user, and `root`, which has no password. Any account change invalidates
//! the tokens of all clients, which must then log in again, so only necessary changes are made.

use super::{
    Etcd,
    api::{call, encoded, root},
};
use crate::http::{Api, each};
use async_trait::async_trait;
use mainstay_drivers::{
    Result,
    engine::{AccountManager, Node},
};
use mainstay_model::{ClusterName, Secret, credentials::Credentials};
use reqwest::Method;
use serde_json::{Value, json};

/// Also the name of its role.
const USER: &str = "app";
const DOING: &str = "setting up its accounts";

#[async_trait]
impl AccountManager for Etcd {
    fn credentials_for(&self, _cluster: &ClusterName, password: Secret) -> Credentials {
        Credentials { user: USER.into(), password, database: None }
    }

    async fn ensure(&self, node: &Node) -> Result<()> {
        let api = root(node);
        let login = json!({ "name": USER, "password": node.plan.accounts.user.password.reveal() });
        if !api
            .answer(Method::POST, "/v3/auth/authenticate", Some(&login))
            .await?
            .status
            .is_success()
        {
            let all_keys =
                json!({ "permType": "READWRITE", "key": encoded([0]), "range_end": encoded([0]) });
            for (path, body) in [
                ("user/add", json!({ "name": "root", "options": { "no_password": true } })),
                ("role/add", json!({ "name": "root" })),
                ("user/grant", json!({ "user": "root", "role": "root" })),
                ("role/add", json!({ "name": USER })),
                ("role/grant", json!({ "name": USER, "perm": all_keys })),
                ("user/add", login.clone()),
                ("user/changepw", login),
                ("enable", json!({})),
            ] {
                unless_done(&api, path, body, "already exists").await?;
            }
        }
        let_clients_in(node).await
    }

    async fn refuse_clients(&self, node: &Node) -> Result<()> {
        unless_done(
            &root(node),
            "user/revoke",
            json!({ "name": USER, "role": USER }),
            "not granted",
        )
        .await
    }
}

pub(super) async fn let_clients_in(node: &Node) -> Result<()> {
    let api = root(node);
    if !each(&call(&api, DOING, "auth/user/get", json!({ "name": USER })).await?["roles"])
        .any(|role| role == USER)
    {
        call(&api, DOING, "auth/user/grant", json!({ "user": USER, "role": USER })).await?;
    }
    Ok(())
}

/// A refusal with the words `done` is a success.
async fn unless_done(api: &Api, path: &str, body: Value, done: &str) -> Result<()> {
    let answer = api.answer(Method::POST, &format!("/v3/auth/{path}"), Some(&body)).await?;
    if answer.status.is_success() || answer.reason().contains(done) {
        Ok(())
    } else {
        Err(api.refused(DOING, &answer))
    }
}
