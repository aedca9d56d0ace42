//! Which token each host has in its file `admin.token`. Every host that has led has its own.

use mainstay_model::{HostId, OptionalExtension, Result, Time, TokenId};
use mainstay_operations::Tx;
use mainstay_store as store;

fn key(host: &HostId) -> String {
    format!("administrator_token/{host}")
}

async fn leader_key(conn: &mut Tx) -> Result<Option<String>> {
    let hosts = store::hosts::all(conn).await?;
    Ok(hosts.iter().find(|host| host.member.is_none()).map(|host| key(&host.id)))
}

/// Returns the token of the host that leads.
pub(crate) async fn current(conn: &mut Tx) -> Result<Option<TokenId>> {
    let Some(key) = leader_key(conn).await? else { return Ok(None) };
    store::kv::get_json(conn, &key).await
}

pub(crate) async fn set_current(tx: &mut Tx, token: &TokenId) -> Result<()> {
    let Some(key) = leader_key(tx).await? else { return Ok(()) };
    store::kv::put_json(tx, &key, token).await
}

pub(crate) async fn of_host(conn: &mut Tx, host: &HostId) -> Result<Option<TokenId>> {
    store::kv::get_json(conn, &key(host)).await
}

/// Revokes the token of a host that is removed.
pub(crate) async fn revoke(tx: &mut Tx, host: &HostId, now: Time) -> Result<()> {
    let Some(token) = of_host(tx, host).await? else { return Ok(()) };
    store::kv::delete(tx, &key(host)).await?;
    // The file may have been copied to the host that leads now.
    if current(tx).await?.as_ref() == Some(&token) {
        return Ok(());
    }
    store::tokens::revoke(tx, &token, now).await.optional().map(drop)
}
