//! Sets up the cluster's user through the security plugin's API.

use super::{
    OpenSearch,
    api::{admin_api, password_api},
    config::USER,
    users::{self, hash_password},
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

const CLUSTER_USER_PATH: &str = "/_plugins/_security/api/internalusers/app";
const ACTION: &str = "setting up its accounts";

#[async_trait]
impl AccountManager for OpenSearch {
    fn credentials_for(&self, _cluster: &ClusterName, password: Secret) -> Credentials {
        Credentials { user: USER.into(), password, database: None }
    }

    /// Writes the cluster's user only if a request with its login fails, and then sets up the
    /// additional users.
    async fn ensure(&self, node: &Node) -> Result<()> {
        if !cluster_user_api(node)?.fetch(Method::GET, "/", None).await?.status.is_success() {
            let hash = hash_password(node.plan.accounts.user.password.reveal());
            put_cluster_user(node, json!({ "hash": hash, "backend_roles": [USER] })).await?;
        }
        users::reconcile_users(node, None).await
    }

    /// Takes the roles from all users. They keep their passwords, for [`admit_clients`].
    async fn refuse_clients(&self, node: &Node) -> Result<()> {
        put_cluster_user(node, json!({ "backend_roles": [] })).await?;
        users::set_users_admitted(node, users::REFUSED).await
    }
}

async fn put_cluster_user(node: &Node, user: Value) -> Result<()> {
    admin_api(node)?.call(ACTION, Method::PUT, CLUSTER_USER_PATH, Some(&user)).await.map(drop)
}

/// Returns a client that is logged in as the cluster's user.
pub(super) fn cluster_user_api(node: &Node) -> Result<Api> {
    password_api(node, USER, &node.plan.accounts.user.password)
}

/// Gives all users their roles after a start. Does nothing in a new cluster, which has no user yet.
pub(super) async fn admit_clients(node: &Node) -> Result<()> {
    let response = admin_api(node)?.fetch(Method::GET, CLUSTER_USER_PATH, None).await?;
    if !response.status.is_success() {
        return Ok(());
    }
    // The update may fail on a full disk, or while another node does the same. That must not fail
    // the start.
    if let Err(e) = users::update_cluster_role(node).await {
        tracing::warn!("the next start of {} updates the role {USER}: {e}", node.plan.name);
    }
    if !elements(&response.body[USER]["backend_roles"]).any(|role| role == USER) {
        put_cluster_user(node, json!({ "backend_roles": [USER] })).await?;
    }
    users::set_users_admitted(node, users::ADMITTED).await
}
