//! Creates the plan's managed users in the broker, with their permissions on virtual hosts.
//!
//! A backup has the users that existed when it was taken. A tag marks the users that Mainstay
//! created, so that any that are no longer in the plan are deleted from restored data.

use super::{
    api::{contains_name, delete, get, management_api},
    definitions,
    logins::{self, MAX_CONNECTIONS},
};
use crate::http::{Api, elements, encode_name, text};
use mainstay_drivers::{Result, engine::Node};
use mainstay_model::db_user::{DbAccess, DbAccount, DbUser};
use serde_json::{Value, json};

const MANAGED_TAG: &str = "mainstay-managed";
const ACTION: &str = "setting up its users";

/// Lists the permissions of all users on all virtual hosts.
pub(super) async fn list(api: &Api) -> Result<Value> {
    get(api, "listing permissions", "permissions").await
}

/// Lists the names of the virtual hosts.
pub(super) async fn virtual_hosts(api: &Api) -> Result<Vec<String>> {
    let vhosts = get(api, "listing virtual hosts", "vhosts?disable_stats=true").await?;
    Ok(elements(&vhosts).map(|vhost| text(&vhost["name"]).to_string()).collect())
}

/// Returns the definition of a user's permission on one virtual host.
pub(super) fn permission_definition(login: &str, vhost: &str, access: DbAccess) -> Value {
    const ALL: &str = ".*";
    const NONE: &str = "^$";
    let (configure, write, read) = match access {
        DbAccess::Owner => (ALL, ALL, ALL),
        DbAccess::ReadWrite => (NONE, ALL, ALL),
        DbAccess::ReadOnly => (NONE, NONE, ALL),
        DbAccess::Replication => (NONE, NONE, NONE),
    };
    json!({ "user": login, "vhost": vhost, "configure": configure, "write": write, "read": read })
}

/// Whether a login has a permission on this virtual host.
pub(super) fn is_granted(permissions: &Value, login: &str, vhost: &str) -> bool {
    elements(permissions).any(|entry| entry["user"] == login && entry["vhost"] == vhost)
}

/// Returns the tag of a user that has this access to all virtual hosts, including future ones.
fn unlimited_tag(access: DbAccess) -> String {
    format!("mainstay-all-{}", access.as_str())
}

fn has_access_to(user: &DbUser, vhost: &str) -> bool {
    user.databases.is_empty() || user.databases.iter().any(|name| name == vhost)
}

/// Returns the definition of a login. A disabled user has no password, and neither has an unused
/// second login.
fn user_definition(account: &DbAccount, login: &str) -> Value {
    let user = &account.user;
    let mut tags = vec![MANAGED_TAG.to_string()];
    tags.extend(user.databases.is_empty().then(|| unlimited_tag(user.access)));
    // RabbitMQ reads -1 as no limit.
    let limit = user.connection_limit.map_or(-1, i64::from);
    let mut definition =
        json!({ "name": login, "tags": tags, "limits": { MAX_CONNECTIONS: limit } });
    match account.password_of(login).filter(|_| !user.disabled) {
        Some(password) => definition["password"] = json!(password.reveal()),
        None => definition["password_hash"] = json!(""),
    }
    definition
}

/// Creates or updates the account's logins. A virtual host that does not exist is skipped.
pub(super) async fn put_account(node: &Node, account: &DbAccount) -> Result<()> {
    let api = management_api(node);
    let user = &account.user;
    let mut vhosts = virtual_hosts(&api).await?;
    vhosts.retain(|vhost| has_access_to(user, vhost));
    for login in account.logins() {
        let wanted: Vec<_> =
            vhosts.iter().map(|vhost| permission_definition(login, vhost, user.access)).collect();
        let user_definitions =
            json!({ "users": [user_definition(account, login)], "permissions": wanted });
        definitions::upsert(node, ACTION, &user_definitions).await?;
        let path = format!("users/{}/permissions", encode_name(login));
        let granted = get(&api, ACTION, &path).await?;
        let surplus: Vec<_> = elements(&granted)
            .map(|entry| text(&entry["vhost"]))
            .filter(|vhost| !has_access_to(user, vhost))
            .map(|vhost| format!("permissions/{}/{}", encode_name(vhost), encode_name(login)))
            .collect();
        for path in surplus {
            delete(&api, ACTION, &path).await?;
        }
    }
    Ok(())
}

/// Deletes a user. The server also closes its connections.
pub(super) async fn delete_user(api: &Api, name: &str) -> Result<()> {
    delete(api, "deleting a user", &format!("users/{}", encode_name(name))).await
}

/// Deletes the logins that Mainstay created and that are not in the plan.
pub(super) async fn delete_unplanned(node: &Node) -> Result<()> {
    let api = management_api(node);
    let users = logins::list(&api).await?;
    let unplanned: Vec<_> = elements(&users)
        .filter(|user| contains_name(&user["tags"], MANAGED_TAG))
        .map(|user| text(&user["name"]))
        .filter(|name| !node.plan.accounts.has_login(name))
        .collect();
    for name in unplanned {
        delete_user(&api, name).await?;
    }
    Ok(())
}

/// Gives the broker exactly the managed users of the plan.
pub(super) async fn put_all_accounts(node: &Node) -> Result<()> {
    delete_unplanned(node).await?;
    for account in &node.plan.accounts.users {
        put_account(node, account).await?;
    }
    Ok(())
}

/// Gives the users that have access to all virtual hosts their permissions on those that were
/// created in the management page. This runs concurrently with operations, so it relies on the tags
/// and not on a plan that may be outdated.
pub(super) async fn grant_new_virtual_hosts(node: &Node) -> Result<()> {
    let api = management_api(node);
    let vhosts = virtual_hosts(&api).await?;
    // A user that is being limited loses its tag before its permissions, so they are read in the
    // opposite order.
    let granted = list(&api).await?;
    let users = logins::list(&api).await?;
    let mut missing = vec![];
    for access in DbAccess::ALL {
        let tag = unlimited_tag(access);
        for user in elements(&users).filter(|user| contains_name(&user["tags"], &tag)) {
            let login = text(&user["name"]);
            let new_vhosts = vhosts.iter().filter(|vhost| !is_granted(&granted, login, vhost));
            missing.extend(new_vhosts.map(|vhost| permission_definition(login, vhost, access)));
        }
    }
    if missing.is_empty() {
        return Ok(());
    }
    definitions::upsert(node, ACTION, &json!({ "permissions": missing })).await
}
