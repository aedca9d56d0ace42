//! Additional users, limited to index patterns. Each login has a role of its own. The plugin has no
//! disabled users, so those are deleted from the server.

use super::{
    OpenSearch,
    api::{accepts_login, admin_api, get},
    config::{PBKDF2_ROUNDS, USER},
    roles,
};
use crate::{
    http::{Api, elements},
    login_rules::{enabled_logins, second_login_name, validate_name_and_limits},
};
use async_trait::async_trait;
use aws_lc_rs::pbkdf2;
use base64::{Engine as _, engine::general_purpose::STANDARD};
use mainstay_drivers::{Result, engine::Node, users::UserManager};
use mainstay_model::{Error, db_user::DbUser, error::sanitize};
use reqwest::Method;
use serde_json::{Value, json};
use std::num::NonZeroU32;

/// The values of the `admitted` parameter of [`set_users_admitted`].
pub(super) const ADMITTED: bool = true;
pub(super) const REFUSED: bool = false;

const USERS_PATH: &str = "/_plugins/_security/api/internalusers/";
const ROLES_PATH: &str = "/_plugins/_security/api/roles/";
/// Separates the roles of logins from the plugin's built-in roles, such as `all_access`.
const ROLE_PREFIX: &str = "user-";
const ACTION: &str = "setting up its users";

#[async_trait]
impl UserManager for OpenSearch {
    /// Backups leave out the security index.
    fn are_in_data(&self) -> bool {
        false
    }

    async fn check_new(&self, _node: &Node, user: &DbUser) -> Result<()> {
        validate_name_and_limits("OpenSearch", &[USER], user)?;
        if !user.databases.is_empty() {
            let message = "OpenSearch has no databases; limit the user to index patterns instead";
            return Err(Error::invalid("databases", message));
        }
        let Some(pattern) = user.keys.iter().find(|pattern| !roles::is_valid_pattern(pattern))
        else {
            return Ok(());
        };
        let message = format!(
            "\"{}\" is not a valid index pattern: it needs 1 to 255 bytes of lowercase letters, \
             digits and * . _ -, and cannot begin with _ or -",
            sanitize(pattern)
        );
        Err(Error::invalid("keys", message))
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
        Ok(Some(second_login_name(name)))
    }

    async fn apply(&self, node: &Node, name: &str) -> Result<()> {
        reconcile_users(node, Some(name)).await
    }

    /// Does nothing, because all nodes read their users from the cluster's security index.
    async fn enforce(&self, _node: &Node, _name: &str) -> Result<()> {
        Ok(())
    }

    /// Does nothing, because the server checks the login and its permissions at each request.
    async fn disconnect(&self, _node: &Node, _name: &str) -> Result<()> {
        Ok(())
    }
}

fn object_keys(object: &Value) -> Vec<&str> {
    object.as_object().into_iter().flat_map(|fields| fields.keys()).map(String::as_str).collect()
}

async fn put(api: &Api, path: &str, body: &Value) -> Result<()> {
    api.call(ACTION, Method::PUT, path, Some(body)).await.map(drop)
}

/// Deletes the logins that are not in the plan, sets up the logins of the user `only_user` or of
/// all users, and admits them. It writes only differences, because a full disk refuses writes. A
/// role is created before its login and deleted after it, so that [`set_users_admitted`] finds the
/// role even after an interruption.
pub(super) async fn reconcile_users(node: &Node, only_user: Option<&str>) -> Result<()> {
    let api = admin_api(node)?;
    let logins = enabled_logins(node);
    let wanted: Vec<&str> = logins.iter().map(|login| login.name).collect();
    let users = get(&api, ACTION, USERS_PATH).await?;
    let current_roles = get(&api, ACTION, ROLES_PATH).await?;
    for name in object_keys(&users) {
        if name != USER && !wanted.contains(&name) {
            api.call(ACTION, Method::DELETE, &format!("{USERS_PATH}{name}"), None).await?;
        }
    }
    for role in object_keys(&current_roles) {
        if role.strip_prefix(ROLE_PREFIX).is_some_and(|name| !wanted.contains(&name)) {
            api.call(ACTION, Method::DELETE, &format!("{ROLES_PATH}{role}"), None).await?;
        }
    }
    for login in &logins {
        if only_user.is_some_and(|name| name != login.user.name) {
            continue;
        }
        let role = format!("{ROLE_PREFIX}{}", login.name);
        let permissions = roles::additional_user_role(login.user);
        if !roles::has_permissions(&current_roles[&role], &permissions) {
            put(&api, &format!("{ROLES_PATH}{role}"), &permissions).await?;
        }
        if users[login.name].is_null() || !accepts_login(node, login.name, login.password).await? {
            let account = json!({
                "hash": hash_password(login.password.reveal()),
                "opendistro_security_roles": [role],
            });
            put(&api, &format!("{USERS_PATH}{}", login.name), &account).await?;
        }
    }
    set_users_admitted(node, ADMITTED).await
}

/// Updates the role of the cluster's user, which an earlier release may have created.
pub(super) async fn update_cluster_role(node: &Node) -> Result<()> {
    let api = admin_api(node)?;
    let path = format!("{ROLES_PATH}{USER}");
    let permissions = roles::cluster_user_role();
    if roles::has_permissions(&get(&api, ACTION, &path).await?[USER], &permissions) {
        return Ok(());
    }
    put(&api, &path, &permissions).await
}

/// Grants each additional login its role, or revokes it. The logins keep their passwords.
pub(super) async fn set_users_admitted(node: &Node, admitted: bool) -> Result<()> {
    let api = admin_api(node)?;
    let users = get(&api, ACTION, USERS_PATH).await?;
    for name in object_keys(&users) {
        let has_role = elements(&users[name]["opendistro_security_roles"]).next().is_some();
        if name != USER && has_role != admitted {
            let role_names = Vec::from_iter(admitted.then(|| format!("{ROLE_PREFIX}{name}")));
            let account = json!({ "opendistro_security_roles": role_names });
            put(&api, &format!("{USERS_PATH}{name}"), &account).await?;
        }
    }
    Ok(())
}

/// Hashes a password in the plugin's format, in which 3 stands for SHA-256. The server does not
/// hash it, because it refuses a password that happens to contain the user's name.
pub(super) fn hash_password(password: &str) -> String {
    let salt = hex::encode(rand::random::<[u8; 16]>());
    let mut hash = [0; 32];
    let rounds = NonZeroU32::new(PBKDF2_ROUNDS).unwrap_or(NonZeroU32::MIN);
    pbkdf2::derive(
        pbkdf2::PBKDF2_HMAC_SHA256,
        rounds,
        salt.as_bytes(),
        password.as_bytes(),
        &mut hash,
    );
    // The second field has the rounds in its upper 32 bits, and the hash's bit length in the lower.
    format!(
        "$3${}${}${}",
        u64::from(PBKDF2_ROUNDS) << 32 | 256,
        STANDARD.encode(salt),
        STANDARD.encode(hash)
    )
}
