//! Reads and stores this control plane's claim to lead, and fetches the claims that hosts and
//! storages have.
//!
//! A *claim* is a fencing token: hosts and storages remember the highest one that they have seen,
//! and refuse a control plane with a lower one.

use crate::{App, app::agents::HostEntry, services::storages};
use futures::{FutureExt, future::join_all};
use mainstay_drivers::{claims::Term, storage::StorageSpec};
use mainstay_model::{
    Error, Result, Time,
    claim::{LeadershipClaim, ReplacementCause},
};
use mainstay_rpc::verbs::ShowClaim;
use mainstay_store as store;
use serde::{Deserialize, Serialize};
use sha2::{Digest, Sha256};
use sqlx::AnyConnection;
use std::{net::IpAddr, time::Duration};
use tokio::time::timeout;

const CLAIM_KEY: &str = "claim";
/// The key of the time at which a standby last became the first host.
pub(crate) const MOVED_AT_KEY: &str = "first_host_moved_at";
/// The key of the host that was the first one before that.
pub(crate) const FORMER_FIRST_KEY: &str = "former_first_host";
/// How long the host from which a standby has just taken over is waited for. It is probably lost,
/// and the API waits meanwhile.
const FORMER_FIRST_TIMEOUT: Duration = Duration::from_millis(250);
/// A start this soon after a change of the first host is the one that takes over.
const TAKEOVER_SECONDS: f64 = 10.0;

/// What the store holds about this control plane's claim.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Record {
    pub claim: LeadershipClaim,
    /// The time of the last recovery that the claim accounts for.
    pub recovered_at: Option<String>,
    /// The first host's address when the claim was made, if it has another one now.
    pub moved_from: Option<IpAddr>,
    /// Why this control plane no longer leads, if it was replaced.
    pub replaced: Option<ReplacementCause>,
}

/// Reads the stored claim. It is `None` in a database that only earlier versions have used.
pub(crate) async fn read(conn: &mut AnyConnection) -> Result<Option<Record>> {
    store::kv::get(conn, CLAIM_KEY)
        .await?
        .map(|text| serde_json::from_str(&text).map_err(Error::internal))
        .transpose()
}

pub(crate) async fn write(conn: &mut AnyConnection, record: &Record) -> Result<()> {
    store::kv::put(conn, CLAIM_KEY, &serde_json::to_string(record).map_err(Error::internal)?).await
}

/// Makes all later calls of hosts and uses of storages carry this claim.
pub(crate) async fn enforce(app: &App, claim: &LeadershipClaim) -> Result<()> {
    let moved_at = app.stored_value(MOVED_AT_KEY).await?.as_deref().and_then(Time::parse);
    let term = Term { number: app.store.term(), moved_at };
    app.leadership.claim.set(claim.clone());
    // The key is derived from the key of the secrets, which every recovery has and no project's
    // owner has.
    let key = Sha256::new()
        .chain_update("claims")
        .chain_update(app.store.sealer().reveal_key())
        .finalize();
    app.leadership
        .storage_claims
        .get()
        .inspect(|storages| storages.enforce(claim.clone(), term, key.into()));
    Ok(())
}

/// Returns all storages with their credentials. One whose row cannot be read cannot be used either,
/// so it is left out.
async fn all_storages(app: &App) -> Result<Vec<StorageSpec>> {
    let rows = app.all_storages().await?;
    let mut specs = vec![];
    for row in &rows {
        specs.extend(storages::spec_with_credentials(&app.store, row).await.ok());
    }
    Ok(specs)
}

/// Returns the host's claim and the host's name for messages. `None` if the host does not answer,
/// or is too old to know claims.
pub(crate) async fn fetch_host_claim(entry: &HostEntry) -> Option<(LeadershipClaim, String)> {
    Some((entry.agent.call(&ShowClaim {}).await.ok()?, format!("host {}", entry.host.name)))
}

/// Returns the ID of the former first host, if this host has just taken over from it.
pub(crate) async fn host_just_replaced(app: &App) -> Result<Option<String>> {
    let moved_at = app.stored_value(MOVED_AT_KEY).await?.as_deref().and_then(Time::parse);
    let is_recent = moved_at.is_some_and(|at| app.now().seconds_since(at) < TAKEOVER_SECONDS);
    Ok(app.stored_value(FORMER_FIRST_KEY).await?.filter(|_| is_recent))
}

/// The highest claim of the hosts and storages that answer within `limit`, and its source. The host
/// `replaced` gets less time.
pub(crate) async fn find_highest(
    app: &App,
    limit: Duration,
    replaced: Option<&str>,
) -> Result<Option<(LeadershipClaim, String)>> {
    let hosts = app.agent.joined_hosts();
    let specs = all_storages(app).await?;
    let mut calls = vec![];
    for entry in &hosts {
        let is_replaced = replaced == Some(entry.host.id.as_str());
        let limit = if is_replaced { FORMER_FIRST_TIMEOUT } else { limit };
        calls.push(async move { timeout(limit, fetch_host_claim(entry)).await.ok()? }.boxed());
    }
    for spec in &specs {
        let call = async move {
            Some((
                app.leadership.storage_claims.get()?.highest(spec).await.ok()??,
                format!("storage {}", spec.name),
            ))
        };
        calls.push(call.boxed());
    }
    let answers = join_all(calls.into_iter().map(|call| timeout(limit, call))).await;
    // This leaves out the calls that timed out, and then those that returned no claim.
    Ok(answers.into_iter().flatten().flatten().max())
}

/// Checks each storage that was not checked within `max_age`, and writes this control plane's claim
/// to it. After `wait`, slow checks continue in the background.
pub(crate) async fn refresh_storages(app: &App, max_age: Duration, wait: Duration) -> Result<()> {
    let Some(storages) = app.leadership.storage_claims.get() else { return Ok(()) };
    let refresh = |spec: StorageSpec| {
        let storages = storages.clone();
        // The next use of a storage reports what is wrong with it.
        tokio::spawn(async move { drop(storages.refresh(&spec, max_age).await) })
    };
    let running: Vec<_> = all_storages(app).await?.into_iter().map(refresh).collect();
    let _ = timeout(wait, join_all(running)).await;
    Ok(())
}
