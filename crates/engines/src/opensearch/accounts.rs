//! The customer's user, and what a new cluster's security plugin begins with.

use super::{
    OpenSearch,
    api::{admin, api},
    config::ADMIN,
};
use crate::{
    http::{Api, each},
    signed::token_key,
};
use async_trait::async_trait;
use aws_lc_rs::pbkdf2;
use base64::{Engine as _, engine::general_purpose::STANDARD};
use mainstay_drivers::{
    Result,
    engine::{AccountKeeper, Node},
};
use mainstay_model::{ClusterName, Secret, credentials::Credentials};
use reqwest::Method;
use serde_json::{Value, json};
use std::num::NonZeroU32;

/// Also the name of its role.
const USER: &str = "app";
const PATH: &str = "/_plugins/_security/api/internalusers/app";
const DOING: &str = "setting up its accounts";
/// Passwords are long and random.
pub(super) const ROUNDS: u32 = 10_000;

#[async_trait]
impl AccountKeeper for OpenSearch {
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
    api(node, USER, format!("Basic {}", STANDARD.encode(format!("{USER}:{}", node.plan.accounts.user.password.reveal()))))
}

/// A new cluster has no user yet.
pub(super) async fn let_clients_in(node: &Node) -> Result<()> {
    let found = admin(node)?.answer(Method::GET, PATH, None).await?;
    if found.status.is_success() && !each(&found.body[USER]["backend_roles"]).any(|role| role == USER) {
        put(node, json!({ "backend_roles": [USER] })).await?;
    }
    Ok(())
}

/// Made here, as the server refuses passwords in which the user's name happens to occur. 3 stands for SHA-256.
fn hash(password: &str) -> String {
    let (salt, mut sum) = (hex::encode(rand::random::<[u8; 16]>()), [0; 32]);
    let rounds = NonZeroU32::new(ROUNDS).unwrap_or(NonZeroU32::MIN);
    pbkdf2::derive(pbkdf2::PBKDF2_HMAC_SHA256, rounds, salt.as_bytes(), password.as_bytes(), &mut sum);
    format!("$3${}${}${}", u64::from(ROUNDS) << 32 | 256, STANDARD.encode(salt), STANDARD.encode(sum))
}

/// Read once, when the cluster begins.
pub(super) fn first_files(node: &Node) -> impl Iterator<Item = (String, String)> {
    let domain = |order: u32, how: Value, backend: &str| json!({ "http_enabled": true, "order": order, "http_authenticator": how, "authentication_backend": { "type": backend } });
    let key = json!({ "signing_key": STANDARD.encode(token_key(node)), "roles_key": "roles" });
    let logins = json!({
        "tokens": domain(0, json!({ "type": "jwt", "challenge": false, "config": key }), "noop"),
        "passwords": domain(1, json!({ "type": "basic", "challenge": true }), "internal"),
    });
    let role = json!({
        "cluster_permissions": [
            "cluster_monitor", "indices:*", "cluster:admin/component_template/*", "cluster:admin/ingest/*", "cluster:admin/script*",
            "cluster:admin/search/pipeline/*", "cluster:admin/reindex/*", "cluster:admin/tasks/cancel",
        ],
        "index_permissions": [{ "index_patterns": ["*"], "allowed_actions": ["indices:*"] }],
    });
    let dynamic = json!({ "authc": logins, "do_not_fail_on_forbidden": true, "kibana": { "multitenancy_enabled": false } });
    let filled = [
        ("config", json!({ "config": { "dynamic": dynamic } })),
        ("roles", json!({ USER: role })),
        ("roles_mapping", json!({ "all_access": { "backend_roles": [ADMIN] }, USER: { "backend_roles": [USER] } })),
    ];
    filled.into_iter().chain(["internal_users", "action_groups", "tenants"].map(|name| (name, json!({})))).map(|(name, mut content)| {
        content["_meta"] = json!({ "type": name.replace('_', ""), "config_version": 2 });
        (format!("{name}.yml"), format!("{content:#}"))
    })
}
