//! Additional users, limited to key prefixes. Each login has a role of its own name. A disabled
//! user is deleted from the server, as a login without a role would still get tokens.

use super::{
    Etcd,
    api::{ROOT, call, checks_nested_transactions, log_in, prefix_range, root_api},
};
use crate::{
    http::{Api, elements, text},
    login_rules::{Login, enabled_logins, second_login_name, validate_name_and_limits},
};
use async_trait::async_trait;
use mainstay_drivers::{Result, engine::Node, upgrade::minor_series, users::UserManager};
use mainstay_model::{
    Action, ActionKind, Error, ErrorCode,
    db_user::{DbAccess, DbUser},
    error::sanitize,
};
use serde_json::{Value, json};
use std::collections::BTreeSet;

/// The values of the `admitted` parameter of [`set_clients_admitted`].
pub(super) const ADMITTED: bool = true;
pub(super) const REFUSED: bool = false;

/// The cluster's own user, and the name of its role.
pub(super) const USER: &str = "app";
const RESERVED_NAMES: [&str; 2] = [ROOT, USER];
const MAX_PREFIX_BYTES: usize = 255;

#[async_trait]
impl UserManager for Etcd {
    /// A snapshot contains users, but [`reconcile_users`] deletes any user that is not in the plan,
    /// so a restore brings none back.
    fn are_in_data(&self) -> bool {
        false
    }

    async fn check_new(&self, node: &Node, user: &DbUser) -> Result<()> {
        validate_user(user)?;
        require_limits_enforced(node, user).await
    }

    async fn check_change(
        &self,
        node: &Node,
        before: &DbUser,
        after: &DbUser,
    ) -> Result<Vec<String>> {
        validate_user(after)?;
        if planned_permissions(before) != planned_permissions(after) {
            require_limits_enforced(node, after).await?;
        }
        Ok(if before.has_same_rights(after) { vec![] } else { rights_change_warnings(node) })
    }

    async fn second_login(&self, _node: &Node, name: &str) -> Result<Option<String>> {
        Ok(Some(second_login_name(name)))
    }

    async fn check_removal(&self, node: &Node, _name: &str) -> Result<Vec<String>> {
        Ok(rights_change_warnings(node))
    }

    async fn apply(&self, node: &Node, name: &str) -> Result<()> {
        reconcile_users(node, Some(name)).await
    }

    /// Does nothing: etcd replicates the users that `apply` has set up to every node.
    async fn enforce(&self, _node: &Node, _name: &str) -> Result<()> {
        Ok(())
    }

    /// Does nothing: a change of rights has invalidated all tokens, and etcd has no call that ends
    /// a watch.
    async fn disconnect(&self, _node: &Node, _name: &str) -> Result<()> {
        Ok(())
    }
}

fn rights_change_warnings(node: &Node) -> Vec<String> {
    let restart = ActionKind::RestartCluster.on(&node.plan.cluster_name);
    vec![
        "all clients of the cluster have to log in again".into(),
        format!("the user's open watches continue until {restart}"),
    ]
}

/// Refuses a read-only user, or one with prefixes, if the server would not keep it to its limits.
async fn require_limits_enforced(node: &Node, user: &DbUser) -> Result<()> {
    let is_limited = has_prefixes(user) || !may_write(user);
    if !is_limited || checks_nested_transactions(node).await? {
        return Ok(());
    }
    let version = &node.installed.version;
    let (major, minor) = minor_series(version);
    let to = format!("{major}.{minor}");
    let upgrade = ActionKind::UpgradeCluster.on(&node.plan.cluster_name);
    let upgrade = Action { target: Some(to.clone()), ..upgrade.with_args(format!("--to {to}")) };
    let message = format!(
        "etcd {version} cannot limit a user to prefixes or to reading, because a nested \
         transaction reads and writes all keys (CVE-2026-33343); run {upgrade} first"
    );
    Err(Error::conflict(ErrorCode::WrongVersion, message).with_action(upgrade))
}

/// Whether the user is limited to some of the keys.
pub(super) fn has_prefixes(user: &DbUser) -> bool {
    !user.keys.is_empty() && user.keys.iter().all(|key| !key_prefix(key).is_empty())
}

fn may_write(user: &DbUser) -> bool {
    matches!(user.access, DbAccess::ReadWrite | DbAccess::Owner)
}

fn validate_user(user: &DbUser) -> Result<()> {
    validate_name_and_limits("etcd", &RESERVED_NAMES, user)?;
    if !user.databases.is_empty() {
        let message = "etcd has no databases; limit the user to key prefixes instead";
        return Err(Error::invalid("databases", message));
    }
    for key in &user.keys {
        if !(1..=MAX_PREFIX_BYTES).contains(&key.len())
            || key.contains(char::is_control)
            || key_prefix(key).contains('*')
        {
            let message = format!(
                "\"{}\" is not a valid key prefix: it needs 1 to {MAX_PREFIX_BYTES} bytes without \
                 control characters, and can have * only at its end",
                sanitize(key)
            );
            return Err(Error::invalid("keys", message));
        }
    }
    Ok(())
}

/// Returns a key pattern without its optional trailing `*`.
fn key_prefix(key: &str) -> &str {
    key.strip_suffix('*').unwrap_or(key)
}

/// A role's permission to read, and perhaps to write, a range of keys. The bounds are in Base64.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Permission {
    key: String,
    range_end: String,
    writes: bool,
}

fn planned_permissions(user: &DbUser) -> BTreeSet<Permission> {
    let writes = may_write(user);
    let all_keys = user.keys.is_empty().then_some("");
    let prefixes = user.keys.iter().map(|key| key_prefix(key)).chain(all_keys);
    prefixes
        .map(prefix_range)
        .map(|[key, range_end]| Permission { key, range_end, writes })
        .collect()
}

async fn call_auth(api: &Api, path: &str, body: Value) -> Result<Value> {
    call(api, "setting up its users", &format!("auth/{path}"), body).await
}

/// Lists the names of all users or all roles. `kind` is `user` or `role`.
async fn list_names(api: &Api, kind: &str) -> Result<Vec<String>> {
    let response = call_auth(api, &format!("{kind}/list"), json!({})).await?;
    Ok(elements(&response[format!("{kind}s")]).map(|name| text(name).to_string()).collect())
}

/// Deletes the logins that are not in the plan, sets up the logins of the user `only_user` or of
/// all users, and admits clients. A role is created before its login and deleted after it, so that
/// [`set_clients_admitted`] finds the role even after an interruption.
pub(super) async fn reconcile_users(node: &Node, only_user: Option<&str>) -> Result<()> {
    let api = root_api(node);
    let logins = enabled_logins(node);
    let wanted: Vec<&str> = logins.iter().map(|login| login.name).chain(RESERVED_NAMES).collect();
    let users = list_names(&api, "user").await?;
    let roles = list_names(&api, "role").await?;
    for name in &users {
        if !wanted.contains(&name.as_str()) {
            call_auth(&api, "user/delete", json!({ "name": name })).await?;
        }
    }
    for name in &roles {
        if !wanted.contains(&name.as_str()) {
            call_auth(&api, "role/delete", json!({ "role": name })).await?;
        }
    }
    for login in &logins {
        if only_user.is_some_and(|name| name != login.user.name) {
            continue;
        }
        if !roles.iter().any(|role| role == login.name) {
            call_auth(&api, "role/add", json!({ "name": login.name })).await?;
        }
        set_permissions(&api, login).await?;
        let account = json!({ "name": login.name, "password": login.password.reveal() });
        if !users.iter().any(|user| user == login.name) {
            call_auth(&api, "user/add", account).await?;
        } else if !log_in(&api, login.name, login.password).await?.status.is_success() {
            call_auth(&api, "user/changepw", account).await?;
        }
    }
    set_clients_admitted(node, ADMITTED).await
}

async fn set_permissions(api: &Api, login: &Login<'_>) -> Result<()> {
    let role = call_auth(api, "role/get", json!({ "role": login.name })).await?;
    let current: BTreeSet<Permission> = elements(&role["perm"])
        .map(|permission| Permission {
            key: text(&permission["key"]).into(),
            range_end: text(&permission["range_end"]).into(),
            // The server leaves out the type `READ`, which is its default.
            writes: matches!(text(&permission["permType"]), "WRITE" | "READWRITE"),
        })
        .collect();
    let wanted = planned_permissions(login.user);
    for Permission { key, range_end, .. } in current.difference(&wanted) {
        let range = json!({ "role": login.name, "key": key, "range_end": range_end });
        call_auth(api, "role/revoke", range).await?;
    }
    for Permission { key, range_end, writes } in wanted.difference(&current) {
        let kind = if *writes { "READWRITE" } else { "READ" };
        let permission = json!({ "permType": kind, "key": key, "range_end": range_end });
        call_auth(api, "role/grant", json!({ "name": login.name, "perm": permission })).await?;
    }
    Ok(())
}

/// Grants each login except `root` its role, or revokes it.
pub(super) async fn set_clients_admitted(node: &Node, admitted: bool) -> Result<()> {
    let api = root_api(node);
    for name in list_names(&api, "user").await? {
        if name == ROOT {
            continue;
        }
        let user = call_auth(&api, "user/get", json!({ "name": name })).await?;
        let has_role = elements(&user["roles"]).any(|role| text(role) == name);
        if admitted && !has_role {
            call_auth(&api, "user/grant", json!({ "user": name, "role": name })).await?;
        } else if has_role && !admitted {
            call_auth(&api, "user/revoke", json!({ "name": name, "role": name })).await?;
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use mainstay_model::Time;

    fn reader(keys: &[&str]) -> DbUser {
        let keys = keys.iter().map(|key| key.to_string()).collect();
        DbUser { keys, ..DbUser::new("web".into(), DbAccess::ReadOnly, Time(0)) }
    }

    #[test]
    fn a_prefix_means_the_same_with_a_star() {
        let range = |key: &str, range_end: &str| {
            let permission =
                Permission { key: key.into(), range_end: range_end.into(), writes: false };
            BTreeSet::from([permission])
        };
        assert_eq!(planned_permissions(&reader(&["n/", "n/*"])), range("bi8=", "bjA="));
        assert_eq!(planned_permissions(&reader(&["*"])), range("AA==", "AA=="));
        assert_eq!(planned_permissions(&reader(&[])), range("AA==", "AA=="));
    }

    #[test]
    fn a_pattern_is_no_prefix() {
        assert!(validate_user(&reader(&["/a b/", "ü*"])).is_ok());
        for key in ["", "a*b", "**", "a\0"] {
            assert!(validate_user(&reader(&[key])).is_err(), "{key:?}");
        }
    }
}
