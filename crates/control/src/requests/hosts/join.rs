//! Lets a machine join as a host with a token, and checks the names of new hosts.
//!
//! The first host is the one that runs the control plane. It has no `member` identity, and where a
//! host is an `Option`, `None` means the first host.

use crate::{
    App,
    app::agents,
    requests::call::Call,
    services::{
        hosts::{
            self,
            host_tokens::{self, StoredHostToken, hash, load_unexpired, save_all},
            providers,
        },
        nodes::leaders,
        people::{credentials, projects},
    },
};
use mainstay_api_types as dto;
use mainstay_model::{
    ActionKind, Error, ErrorCode, HostId, Result, Time,
    audit::AuditEntry,
    fleet::{self, Host, HostIdentity},
};
use mainstay_rpc::verbs::peers::{JoinInstallation, JoinedHost};
use mainstay_store as store;
use std::net::IpAddr;

/// Issues a token with which one machine can join.
pub async fn create_host_token(
    call: Call,
    request: dto::CreateHostToken,
) -> Result<dto::HostToken> {
    call.on("host", "token", "token");
    let app = &*call.app;
    let creator = credentials::creator(&mut *app.store.read().await?, &call.actor).await?;
    let region = request.region.as_deref().map(parse_region).transpose()?.flatten();
    let labels = fleet::normalize_labels(request.labels)?;
    let invitation =
        host_tokens::issue(app, &call.actor.name, creator, region, labels, None).await?;
    let token = invitation.token.reveal();
    let server = invitation.address.to_string();
    let command = format!("mainstay agent join --server {server} --token {token}");
    Ok(dto::HostToken { token, server, command, expires_at: invitation.until })
}

/// Returns the name as it is stored. Fails if a host or a machine has it.
pub(super) async fn validate_unused_name(app: &App, name: &str) -> Result<String> {
    let name = fleet::parse_name("name", name)?;
    match taken_names(app).await?.contains(&name) {
        true => Err(Error::conflict(
            ErrorCode::NameTaken,
            format!("a host or a machine named {name} already exists; choose another name"),
        )),
        false => Ok(name),
    }
}

/// The names of all hosts and rented machines, which share one namespace.
pub(super) async fn taken_names(app: &App) -> Result<Vec<String>> {
    let hosts = hosts::all(app).await?.into_iter().map(|host| host.name.to_ascii_lowercase());
    Ok(hosts
        .chain(providers::machines(app).await?.into_iter().map(|machine| machine.name))
        .collect())
}

/// Whether a new host gets etcd: not if the user has refused it, or if an external etcd is used.
pub(super) fn installs_etcd(app: &App, is_refused: bool) -> bool {
    !is_refused && app.options.external_etcd.is_none()
}

/// Parses a region. A blank text means no region.
pub(super) fn parse_region(text: &str) -> Result<Option<String>> {
    Some(text)
        .filter(|text| !text.trim().is_empty())
        .map(|text| fleet::parse_name("region", text))
        .transpose()
}

/// Fails if a host other than `own` has this name, in upper or lower case.
pub(super) fn require_unused_name(all: &[Host], name: &str, own: Option<&HostId>) -> Result<()> {
    match all.iter().any(|host| host.name.eq_ignore_ascii_case(name) && Some(&host.id) != own) {
        true => Err(Error::conflict(
            ErrorCode::NameTaken,
            format!("a host named {name} already exists; choose another name with --name"),
        )),
        false => Ok(()),
    }
}

/// Adds the machine as a host. A refused request does not use the token up.
pub async fn join(app: &App, request: JoinInstallation, from: IpAddr) -> Result<JoinedHost> {
    agents::require_supported(&request.name, request.protocol)?;
    let first = hosts::first(app).await?;
    let project = projects::resolve(app, projects::DEFAULT).await?.id;
    let mut tx = app.store.begin_write().await?;
    let mut tokens = load_unexpired(&mut tx, app.now()).await?;
    // The machine that has used a token may use it again, as the reply may have been lost.
    let is_usable = |kept: &&mut StoredHostToken| {
        kept.hash == hash(&request.secret)
            && kept.used_by.as_ref().is_none_or(|key| *key == request.public_key)
    };
    let token_refused = || {
        let create = ActionKind::CreateHostToken.action();
        let why = format!("the token has expired or was used already; get a new one with {create}");
        Error::forbidden(why).with_action(create)
    };
    let token = tokens.iter_mut().find(is_usable).ok_or_else(token_refused)?;
    let rights = credentials::creator_rights(&mut tx, token.creator.as_ref(), app.now()).await?;
    if !rights.administrator {
        return Err(token_refused());
    }
    token.used_by = Some(request.public_key.clone());
    let others = store::hosts::all(&mut tx).await?.into_iter().filter(|host| host.id != first.id);
    let mut host =
        host_row(app, &request, token, &others.chain([first.clone()]).collect::<Vec<_>>())?;
    let (chain, certificate_until) = app.agent.network()?.sign_host(&host, &request.public_key)?;
    // The key of a host that was removed is accepted again.
    leaders::change_in(&mut tx, |stored| _ = stored.removed.remove(&request.public_key)).await?;
    host.member = Some(HostIdentity { public_key: request.public_key, certificate_until });
    store::hosts::put(&mut tx, &host).await?;
    store::audit::append(
        &mut tx,
        &AuditEntry { project: Some(project), ..audit_entry(app.now(), &host, &token.by, from) },
    )
    .await?;
    save_all(&mut tx, &tokens).await?;
    store::commit(tx).await?;
    app.agent.cache_host(&host)?;
    Ok(JoinedHost { host: host.id, name: host.name, chain })
}

/// Returns the row for the joining machine. A machine whose public key is known keeps its row, and
/// only gets its new addresses. Fails if the address or the name is taken, if the machine is a
/// clone of a running host, or if it is new and has nodes.
fn host_row(
    app: &App,
    request: &JoinInstallation,
    token: &StoredHostToken,
    all: &[Host],
) -> Result<Host> {
    let address = Some(fleet::check_reachable("address", request.address)?);
    let listen_address = request.listen_address;
    let known_host = all.iter().find(|host| {
        host.member.as_ref().is_some_and(|member| member.public_key == request.public_key)
    });
    let own = known_host.map(|host| &host.id);
    if let Some(other) = all.iter().find(|host| host.address == address && Some(&host.id) != own) {
        let address = request.address;
        let name = &other.name;
        let remove = ActionKind::RemoveHost.target(name);
        let why = format!(
            "{address} is the address of host {name}; if this machine replaces it, run {remove} \
             first"
        );
        return Err(Error::conflict(ErrorCode::AddressTaken, why).with_action(remove));
    }
    if let Some(known_host) = known_host {
        let has_clone = app.leadership.clones.lock().contains_key(&known_host.id);
        if has_clone && known_host.address != address && !app.agent.is_unreachable(own) {
            let why = format!(
                "this machine is a clone of host {}, which still runs; to add it as a new host, \
                 run `mainstay down --engines`, delete its data directory and join again",
                known_host.name
            );
            return Err(Error::conflict(ErrorCode::HostInUse, why));
        }
        return Ok(Host { address, listen_address, ..known_host.clone() });
    }
    if request.has_nodes {
        let why = "this data directory has nodes of a host that was removed, or of another installation; stop them with `mainstay down \
                   --engines`, then delete the directory or choose another with --data-dir";
        return Err(Error::conflict(ErrorCode::HasNodes, why));
    }
    let name = fleet::parse_name("name", &request.name)?;
    require_unused_name(all, &name, None)?;
    // A token of an operation that sets the host up names its ID, and the host stays drained until
    // that operation ends. Otherwise the default is a new ID.
    let id = token.host.clone().unwrap_or_default();
    let drained = token.host.is_some();
    let region = token.region.clone();
    let labels = token.labels.clone();
    Ok(Host {
        id,
        address,
        listen_address,
        region,
        labels,
        drained,
        ..hosts::new_host_record(app, name)
    })
}

fn audit_entry(at: Time, host: &Host, by: &str, from: IpAddr) -> AuditEntry {
    let detail = serde_json::json!({ "address": host.address });
    let entry =
        AuditEntry::new(at, "joinHost", detail).with_object("host", host.id.as_str(), &host.name);
    AuditEntry { actor: by.into(), from: Some(from.to_string()), ..entry }
}
