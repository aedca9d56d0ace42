//! Locks out RabbitMQ's default administrator. RabbitMQ admits `guest` only from loopback, but all
//! clients of an endpoint connect from there, and most exported definitions have that user.
//!
//! An import replaces the password of an existing user, but keeps its limits. So every broker gets
//! a `guest` with a connection limit of 0 before any import can bring one.

use super::{
    api::management_api,
    definitions,
    logins::{self, MAX_CONNECTIONS},
};
use mainstay_drivers::{Result, engine::Node};
use mainstay_model::ErrorCode;
use serde_json::{Value, json};

/// The name of the user, and its stock password.
pub(super) const GUEST: &str = "guest";

pub(super) fn has_stock_password(users: &Value) -> bool {
    logins::find(users, GUEST).is_some_and(|guest| logins::has_password(guest, GUEST))
}

/// Sets the connection limit of `guest` to 0. It also removes the stock password, because the limit
/// does not cover the management API. A `guest` with another password belongs to the cluster's
/// owner, and stays as it is.
pub(super) async fn lock_out(node: &Node) -> Result<()> {
    match try_lock_out(node).await {
        // Maintenance runs on each node, and concurrently with the setup. If two calls add the user
        // at the same time, RabbitMQ refuses one, whose retry then finds the user.
        Err(e) if e.code == ErrorCode::EngineRefused => try_lock_out(node).await,
        result => result,
    }
}

async fn try_lock_out(node: &Node) -> Result<()> {
    let api = management_api(node);
    let users = logins::list(&api).await?;
    if logins::find(&users, GUEST).is_some() && !has_stock_password(&users) {
        return Ok(());
    }
    let locked =
        json!({ "name": GUEST, "password_hash": "", "tags": [], "limits": { MAX_CONNECTIONS: 0 } });
    definitions::upsert(node, "locking out the user guest", &json!({ "users": [locked] })).await?;
    logins::close_connections(&api, GUEST).await
}
