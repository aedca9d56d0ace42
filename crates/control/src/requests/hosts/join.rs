//! Tokens that let a machine become a host.

use crate::{
    App, app,
    state::{hosts, leaders, projects, tunnels},
};
use mainstay_model::{
    AuditId, Error, ErrorCode, HostId, Result, Secret, Time,
    audit::{AuditEntry, AuditResult},
    fleet::{self, Host, JoinToken, Member},
};
use mainstay_operations::Tx;
use mainstay_rpc::verbs::peers::{Join, Joined};
use mainstay_store as store;
use serde::{Deserialize, Serialize};
use sha2::{Digest, Sha256};
use std::{collections::BTreeMap, net::IpAddr};

const TOKENS: &str = "host_tokens";
const TOKEN_SECONDS: i64 = 15 * 60;

#[derive(Debug, Clone, Serialize, Deserialize)]
struct Kept {
    hash: String,
    until: Time,
    by: String,
    region: Option<String>,
    labels: BTreeMap<String, String>,
    /// The public key that used it. The same machine may ask again, as the reply may have been lost.
    used_by: Option<String>,
}

pub struct Invitation {
    pub token: JoinToken,
    /// Of the first host.
    pub address: IpAddr,
    pub until: Time,
}

pub async fn invite(app: &App, by: &str, region: Option<&str>, labels: BTreeMap<String, String>) -> Result<Invitation> {
    let (region, labels) = (region.map(self::region).transpose()?.flatten(), fleet::labels(labels)?);
    let unknown = "Mainstay does not know where other machines reach it; start it once with `mainstay up --host-address IP`";
    let address = hosts::first(app).await?.address.ok_or_else(|| Error::conflict(ErrorCode::NoHostAddress, unknown))?;
    if let Some(trouble) = tunnels::update(app).await?.into_iter().find(|trouble| trouble.host.member.is_none()) {
        return Err(trouble.error);
    }
    let token = JoinToken { fingerprint: app.agent.network()?.fingerprint()?, secret: app::new_password() };
    let until = app.now().plus_seconds(TOKEN_SECONDS);
    let mut tx = app.store.begin_write().await?;
    let mut all = tokens(&mut tx, app.now()).await?;
    all.push(Kept { hash: hash(&token.secret), until, by: by.into(), region, labels, used_by: None });
    keep(&mut tx, &all).await?;
    store::commit(tx).await.map(|()| Invitation { token, address, until })
}

pub(super) fn region(text: &str) -> Result<Option<String>> {
    Some(text).filter(|text| !text.trim().is_empty()).map(|text| fleet::word("region", text)).transpose()
}

fn hash(secret: &Secret) -> String {
    hex::encode(Sha256::digest(secret.reveal()))
}

async fn tokens(tx: &mut Tx, now: Time) -> Result<Vec<Kept>> {
    let text = store::kv::get(tx, TOKENS).await?;
    let all: Vec<Kept> = text.map(|text| serde_json::from_str(&text)).transpose().map_err(Error::internal)?.unwrap_or_default();
    Ok(all.into_iter().filter(|kept| now < kept.until).collect())
}

async fn keep(tx: &mut Tx, all: &[Kept]) -> Result<()> {
    store::kv::put(tx, TOKENS, &serde_json::to_string(all).map_err(Error::internal)?).await
}

pub(super) fn refuse_taken(all: &[Host], name: &str, own: Option<&HostId>) -> Result<()> {
    match all.iter().any(|host| host.name.eq_ignore_ascii_case(name) && Some(&host.id) != own) {
        true => Err(Error::conflict(ErrorCode::NameTaken, format!("a host named {name} already exists; choose another name with --name"))),
        false => Ok(()),
    }
}

/// A refused request does not use the token up.
pub async fn join(app: &App, asked: Join, from: IpAddr) -> Result<Joined> {
    crate::requests::coordination::admit(app, asked.protocol).await?;
    let (first, project) = (hosts::first(app).await?, projects::resolve(app, projects::DEFAULT).await?.id);
    let mut tx = app.store.begin_write().await?;
    let mut tokens = tokens(&mut tx, app.now()).await?;
    let fits = |kept: &&mut Kept| kept.hash == hash(&asked.secret) && kept.used_by.as_ref().is_none_or(|key| *key == asked.public_key);
    let spent = || Error::forbidden("the token has expired or was used already; get a new one with `mainstay host token`");
    let token = tokens.iter_mut().find(fits).ok_or_else(spent)?;
    token.used_by = Some(asked.public_key.clone());
    let others = store::hosts::all(&mut tx).await?.into_iter().filter(|host| host.id != first.id);
    let mut host = row(app, &asked, token, &others.chain([first.clone()]).collect::<Vec<_>>())?;
    let (chain, certificate_until) = app.agent.network()?.sign(&host, &asked.public_key)?;
    leaders::change_in(&mut tx, |stored| _ = stored.removed.remove(&asked.public_key)).await?;
    host.member = Some(Member { public_key: asked.public_key, certificate_until });
    store::hosts::put(&mut tx, &host).await?;
    store::audit::append(&mut tx, &AuditEntry { project: Some(project), ..entry(app.now(), &host, &token.by, from) }).await?;
    keep(&mut tx, &tokens).await?;
    store::commit(tx).await?;
    app.agent.remember(&host)?;
    Ok(Joined { host: host.id, name: host.name, chain })
}

fn row(app: &App, asked: &Join, token: &Kept, all: &[Host]) -> Result<Host> {
    let address = Some(fleet::reachable("address", asked.address)?);
    let before = all.iter().find(|host| host.member.as_ref().is_some_and(|member| member.public_key == asked.public_key));
    let own = before.map(|host| &host.id);
    if let Some(other) = all.iter().find(|host| host.address == address && Some(&host.id) != own) {
        let (address, name) = (asked.address, &other.name);
        let why = format!("{address} is the address of host {name}; if this machine replaces it, run `mainstay host remove {name}` first");
        return Err(Error::conflict(ErrorCode::AddressTaken, why));
    }
    if let Some(before) = before {
        return Ok(Host { address, ..before.clone() });
    }
    if asked.has_nodes {
        let why = "this data directory has nodes of a host that was removed, or of another installation; stop them with `mainstay down \
                   --engines`, then delete the directory or choose another with --data-dir";
        return Err(Error::conflict(ErrorCode::HasNodes, why));
    }
    let name = fleet::word("name", &asked.name)?;
    refuse_taken(all, &name, None)?;
    Ok(Host { address, region: token.region.clone(), labels: token.labels.clone(), ..hosts::row(app, name) })
}

fn entry(at: Time, host: &Host, by: &str, from: IpAddr) -> AuditEntry {
    AuditEntry {
        id: AuditId::new(),
        at,
        actor: by.into(),
        action: "joinHost".into(),
        project: None,
        object_kind: "host".into(),
        object_id: Some(host.id.to_string()),
        object_name: Some(host.name.clone()),
        result: AuditResult::Done,
        from: Some(from.to_string()),
        detail: serde_json::json!({ "address": host.address }),
    }
}
