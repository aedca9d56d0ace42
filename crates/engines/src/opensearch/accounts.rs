//! Sets up the cluster's user through the security plugin's API.

use super::{
    OpenSearch,
    api::{admin, with_password},
    config::USER,
    users::{self, hash},
};
use crate::http::{Api, elements};
use async_trait::async_trait;
use mainstay_drivers::{
    Result,
    engine::{AccountManager, Node},
};
use mainstay_model::{ClusterName, Secret, credentials::Credentials};
use reqwest::Method;
use serde_json::{Value, json};

const PATH: &str = "/_plugins/_security/api/internalusers/app";
const ACTION: &str = "setting up its accounts";

#[async_trait]
impl AccountManager for OpenSearch {
    fn credentials_for(&self, _cluster: &ClusterName, password: Secret) -> Credentials {
        Credentials { user: USER.into(), password, database: None }
    }

    async fn ensure(&self, node: &Node) -> Result<()> {
        if !as_user(node)?.fetch(Method::GET, "/", None).await?.status.is_success() {
            let hash = hash(node.plan.accounts.user.password.reveal());
            put(node, json!({ "hash": hash, "backend_roles": [USER] })).await?;
        }
        users::sync(node, None).await
    }

    async fn refuse_clients(&self, node: &Node) -> Result<()> {
        put(node, json!({ "backend_roles": [] })).await?;
        users::admit_users(node, false).await
    }
}

async fn put(node: &Node, user: Value) -> Result<()> {
    admin(node)?.call(ACTION, Method::PUT, PATH, Some(&user)).await.map(drop)
}

pub(super) fn as_user(node: &Node) -> Result<Api> {
    with_password(node, USER, &node.plan.accounts.user.password)
}

/// A new cluster has no user yet.
pub(super) async fn let_clients_in(node: &Node) -> Result<()> {
    let found = admin(node)?.fetch(Method::GET, PATH, None).await?;
    if !found.status.is_success() {
        return Ok(());
    }
    // A full disk, or another node that does the same, must not fail the start.
    if let Err(e) = users::update_cluster_role(node).await {
        tracing::warn!("the next start of {} updates the role {USER}: {e}", node.plan.name);
    }
    if !elements(&found.body[USER]["backend_roles"]).any(|role| role == USER) {
        put(node, json!({ "backend_roles": [USER] })).await?;
    }
    users::admit_users(node, true).await
}
