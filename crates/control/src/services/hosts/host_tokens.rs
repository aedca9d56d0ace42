//! Tokens that let a machine become a host.

use crate::{
    App, app,
    services::hosts::{self, tunnels},
};
use mainstay_model::{Error, ErrorCode, HostId, Result, Secret, Time, UserId, fleet::JoinToken};
use mainstay_operations::Tx;
use mainstay_store as store;
use serde::{Deserialize, Serialize};
use sha2::{Digest, Sha256};
use std::{collections::BTreeMap, net::IpAddr};

const TOKENS_KEY: &str = "host_tokens";
const TOKEN_LIFETIME_SECONDS: i64 = 15 * 60;

/// A token as it is stored. The host that joins with it gets its `region` and `labels`.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct StoredHostToken {
    /// The [`hash`] of the token's secret, which itself is not stored.
    pub hash: String,
    pub until: Time,
    /// Who asked for the token.
    pub by: String,
    /// The administrator who asked for the token, which ends with that user's rights.
    #[serde(default)]
    pub creator: Option<UserId>,
    pub region: Option<String>,
    pub labels: BTreeMap<String, String>,
    /// The public key that used it. The same machine may ask again, as the reply may have been
    /// lost.
    pub used_by: Option<String>,
    /// The ID that the host gets, if an operation sets it up. It is drained until that has ended.
    #[serde(default)]
    pub host: Option<HostId>,
}

pub struct Invitation {
    pub token: JoinToken,
    /// The address of the first host.
    pub address: IpAddr,
    pub until: Time,
}

/// Creates and stores a token with which one machine can join. `host` is the ID for a host that an
/// operation sets up. Fails if the first host has no address, or its tunnels cannot be set.
pub(crate) async fn issue(
    app: &App,
    by: &str,
    creator: Option<UserId>,
    region: Option<String>,
    labels: BTreeMap<String, String>,
    host: Option<HostId>,
) -> Result<Invitation> {
    let unknown = "Mainstay does not know where other machines reach it; start it once with `mainstay up --host-address IP`";
    let address = hosts::first(app)
        .await?
        .address
        .ok_or_else(|| Error::conflict(ErrorCode::NoHostAddress, unknown))?;
    if let Some(failure) =
        tunnels::update(app).await?.into_iter().find(|failure| failure.host.member.is_none())
    {
        return Err(failure.error);
    }
    let token = JoinToken {
        fingerprint: app.agent.network()?.ca_fingerprint()?,
        secret: app::new_password(),
    };
    let until = app.now().plus_seconds(TOKEN_LIFETIME_SECONDS);
    let mut tx = app.store.begin_write().await?;
    let mut all = load_unexpired(&mut tx, app.now()).await?;
    all.push(StoredHostToken {
        hash: hash(&token.secret),
        until,
        by: by.into(),
        creator,
        region,
        labels,
        used_by: None,
        host,
    });
    save_all(&mut tx, &all).await?;
    store::commit(tx).await.map(|()| Invitation { token, address, until })
}

pub(crate) fn hash(secret: &Secret) -> String {
    hex::encode(Sha256::digest(secret.reveal()))
}

/// Returns the stored tokens that have not expired.
pub(crate) async fn load_unexpired(tx: &mut Tx, now: Time) -> Result<Vec<StoredHostToken>> {
    let text = store::kv::get(tx, TOKENS_KEY).await?;
    let all: Vec<StoredHostToken> = text
        .map(|text| serde_json::from_str(&text))
        .transpose()
        .map_err(Error::internal)?
        .unwrap_or_default();
    Ok(all.into_iter().filter(|token| now < token.until).collect())
}

pub(crate) async fn save_all(tx: &mut Tx, all: &[StoredHostToken]) -> Result<()> {
    store::kv::put(tx, TOKENS_KEY, &serde_json::to_string(all).map_err(Error::internal)?).await
}
