//! Additional users, limited to index patterns. Each login has a role of its own. The plugin has no
//! disabled users, so those are deleted from the server.

use super::{
    OpenSearch,
    api::{accepts_login, admin, get},
    config::{ROUNDS, USER},
    roles,
};
use crate::{
    http::{Api, elements},
    login_rules::{check_user, enabled_logins, second_login},
};
use async_trait::async_trait;
use aws_lc_rs::pbkdf2;
use base64::{Engine as _, engine::general_purpose::STANDARD};
use mainstay_drivers::{Result, engine::Node, users::UserManager};
use mainstay_model::{Error, db_user::DbUser, error::sanitize};
use reqwest::Method;
use serde_json::{Value, json};
use std::num::NonZeroU32;

const USERS: &str = "/_plugins/_security/api/internalusers/";
const ROLES: &str = "/_plugins/_security/api/roles/";
/// It keeps the roles of logins apart from those that the plugin brings, such as `all_access`.
const ROLE_PREFIX: &str = "user-";
const ACTION: &str = "setting up its users";

#[async_trait]
impl UserManager for OpenSearch {
    /// Backups leave out the index of the accounts.
    fn are_in_data(&self) -> bool {
        false
    }

    async fn check_new(&self, _node: &Node, user: &DbUser) -> Result<()> {
        check_user("OpenSearch", &[USER], user)?;
        if !user.databases.is_empty() {
            let sentence = "OpenSearch has no databases; limit the user to index patterns instead";
            return Err(Error::invalid("databases", sentence));
        }
        let Some(pattern) = user.keys.iter().find(|pattern| !roles::is_pattern(pattern)) else {
            return Ok(());
        };
        let sentence = format!(
            "\"{}\" is not a valid index pattern: it needs 1 to 255 bytes of lowercase letters, \
             digits and * . _ -, and cannot begin with _ or -",
            sanitize(pattern)
        );
        Err(Error::invalid("keys", sentence))
    }

    async fn check_change(
        &self,
        node: &Node,
        _before: &DbUser,
        after: &DbUser,
    ) -> Result<Vec<String>> {
        self.check_new(node, after).await.map(|()| vec![])
    }

    async fn second_login(&self, _node: &Node, name: &str) -> Result<Option<String>> {
        Ok(Some(second_login(name)))
    }

    async fn apply(&self, node: &Node, name: &str) -> Result<()> {
        sync(node, Some(name)).await
    }

    async fn enforce(&self, _node: &Node, _name: &str) -> Result<()> {
        Ok(())
    }

    /// The server checks the login and its rights at each request.
    async fn disconnect(&self, _node: &Node, _name: &str) -> Result<()> {
        Ok(())
    }
}

fn names(object: &Value) -> Vec<&str> {
    object.as_object().into_iter().flat_map(|all| all.keys()).map(String::as_str).collect()
}

async fn put(api: &Api, path: &str, body: &Value) -> Result<()> {
    api.call(ACTION, Method::PUT, path, Some(body)).await.map(drop)
}

/// Deletes the logins that the plan lacks, sets up those of the user `only` or of all users, and
/// lets them in. It writes only differences, as a full disk refuses writes. A role is created
/// before its login and deleted after it, so that [`admit_users`] finds it also after an
/// interruption.
pub(super) async fn sync(node: &Node, only: Option<&str>) -> Result<()> {
    let api = admin(node)?;
    let logins = enabled_logins(node);
    let wanted: Vec<&str> = logins.iter().map(|login| login.name).collect();
    let users = get(&api, ACTION, USERS).await?;
    let found_roles = get(&api, ACTION, ROLES).await?;
    for name in names(&users) {
        if name != USER && !wanted.contains(&name) {
            api.call(ACTION, Method::DELETE, &format!("{USERS}{name}"), None).await?;
        }
    }
    for role in names(&found_roles) {
        if role.strip_prefix(ROLE_PREFIX).is_some_and(|name| !wanted.contains(&name)) {
            api.call(ACTION, Method::DELETE, &format!("{ROLES}{role}"), None).await?;
        }
    }
    for login in &logins {
        if only.is_some_and(|name| name != login.user.name) {
            continue;
        }
        let role = format!("{ROLE_PREFIX}{}", login.name);
        let rights = roles::additional_user(login.user);
        if !roles::has_rights(&found_roles[&role], &rights) {
            put(&api, &format!("{ROLES}{role}"), &rights).await?;
        }
        if users[login.name].is_null() || !accepts_login(node, login.name, login.password).await? {
            let account = json!({
                "hash": hash(login.password.reveal()),
                "opendistro_security_roles": [role],
            });
            put(&api, &format!("{USERS}{}", login.name), &account).await?;
        }
    }
    admit_users(node, true).await
}

/// Updates the role of the cluster's user, which an earlier release may have created.
pub(super) async fn update_cluster_role(node: &Node) -> Result<()> {
    let api = admin(node)?;
    let path = format!("{ROLES}{USER}");
    let rights = roles::cluster_user();
    if roles::has_rights(&get(&api, ACTION, &path).await?[USER], &rights) {
        return Ok(());
    }
    put(&api, &path, &rights).await
}

/// Gives each additional login its role, or takes it away. The logins keep their passwords.
pub(super) async fn admit_users(node: &Node, admitted: bool) -> Result<()> {
    let api = admin(node)?;
    let users = get(&api, ACTION, USERS).await?;
    for name in names(&users) {
        let has_role = elements(&users[name]["opendistro_security_roles"]).next().is_some();
        if name != USER && has_role != admitted {
            let own = Vec::from_iter(admitted.then(|| format!("{ROLE_PREFIX}{name}")));
            let account = json!({ "opendistro_security_roles": own });
            put(&api, &format!("{USERS}{name}"), &account).await?;
        }
    }
    Ok(())
}

/// Made here, as the server refuses passwords in which the user's name happens to occur. 3 stands
/// for SHA-256.
pub(super) fn hash(password: &str) -> String {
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
