//! Sets up the cluster's user through the security plugin's API.

use super::{
    OpenSearch,
    api::{admin, api},
    config::{ROUNDS, USER},
};
use crate::http::{Api, each};
use async_trait::async_trait;
use aws_lc_rs::pbkdf2;
use base64::{Engine as _, engine::general_purpose::STANDARD};
use mainstay_drivers::{
    Result,
    engine::{AccountManager, Node},
};
use mainstay_model::{ClusterName, Secret, credentials::Credentials};
use reqwest::Method;
use serde_json::{Value, json};
use std::num::NonZeroU32;

const PATH: &str = "/_plugins/_security/api/internalusers/app";
const DOING: &str = "setting up its accounts";

#[async_trait]
impl AccountManager for OpenSearch {
    fn credentials_for(&self, _cluster: &ClusterName, password: Secret) -> Credentials {
        Credentials { user: USER.into(), password, database: None }
    }

    async fn ensure(&self, node: &Node) -> Result<()> {
        if as_user(node)?.answer(Method::GET, "/", None).await?.status.is_success() {
            return Ok(());
        }
        put(node, json!({ "hash": hash(node.plan.accounts.user.password.reveal()), "backend_roles": [USER] })).await
    }

    async fn refuse_clients(&self, node: &Node) -> Result<()> {
        put(node, json!({ "backend_roles": [] })).await
    }
}

async fn put(node: &Node, user: Value) -> Result<()> {
    admin(node)?.ask(DOING, Method::PUT, PATH, Some(&user)).await.map(drop)
}

pub(super) fn as_user(node: &Node) -> Result<Api> {
    api(
        node,
        USER,
        format!(
            "Basic {}",
            STANDARD.encode(format!("{USER}:{}", node.plan.accounts.user.password.reveal()))
        ),
    )
}

/// A new cluster has no user yet.
pub(super) async fn let_clients_in(node: &Node) -> Result<()> {
    let found = admin(node)?.answer(Method::GET, PATH, None).await?;
    if found.status.is_success()
        && !each(&found.body[USER]["backend_roles"]).any(|role| role == USER)
    {
        put(node, json!({ "backend_roles": [USER] })).await?;
    }
    Ok(())
}

/// Made here, as the server refuses passwords in which the user's name happens to occur. 3 stands
/// for SHA-256.
fn hash(password: &str) -> String {
    let salt = hex::encode(rand::random::<[u8; 16]>());
    let mut sum = [0; 32];
    let rounds = NonZeroU32::new(ROUNDS).unwrap_or(NonZeroU32::MIN);
    pbkdf2::derive(
        pbkdf2::PBKDF2_HMAC_SHA256,
        rounds,
        salt.as_bytes(),
        password.as_bytes(),
        &mut sum,
    );
    format!(
        "$3${}${}${}",
        u64::from(ROUNDS) << 32 | 256,
        STANDARD.encode(salt),
        STANDARD.encode(sum)
    )
}
