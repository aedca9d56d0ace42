//! Hosts: list, change, drain and remove them.
//!
//! The first host is the one that runs the control plane. It has no `member` identity, and where a
//! host is an `Option`, `None` means the first host.

pub mod add;
pub mod become_first;
pub mod build_updates;
pub mod builds;
pub mod claims;
pub mod clones;
pub mod coordination;
pub mod destruction;
pub mod disk_use;
pub mod disks;
pub mod high_availability;
pub mod join;
pub mod machines;
pub mod provider_accounts;
pub mod remove;
pub mod shutdown;
pub mod upgrade;
mod view;

pub use crate::services::hosts::all;

use crate::{
    App,
    app::agents::HostNetwork,
    requests::{call::Call, nodes},
    services::{
        clusters::topology::nodes_on,
        hosts::{self, providers, system_cluster},
    },
};
use futures::future::try_join_all;
use mainstay_api_types as dto;
use mainstay_model::{
    ActionKind, Error, ErrorCode, Message, Result,
    fleet::{self, Host},
};
use mainstay_rpc::verbs::ReplaceGateway;
use std::{net::IpAddr, sync::Arc};

/// Lets the control plane use other hosts; call it before the runner starts. If `address` is given,
/// it is stored with `listen_address` as the address of the first host.
pub async fn open(
    app: &App,
    network: Arc<dyn HostNetwork>,
    address: Option<IpAddr>,
    listen_address: Option<IpAddr>,
) -> Result<()> {
    app.agent.set_network(network);
    let first = hosts::first(app).await?;
    if address.is_some() && (address, listen_address) != (first.address, first.listen_address) {
        // A new address may mean that this machine is a clone, so the former one is recorded. With
        // a standby that is not needed: a lease in the shared database tells the machines apart.
        if let Some(former) = first
            .address
            .filter(|former| Some(*former) != address && app.options.standby_secret.is_none())
        {
            claims::record_address_change(app, former).await?;
        }
        hosts::change(app, &first.id, |first| {
            (first.address, first.listen_address) = (address, listen_address)
        })
        .await?;
    }
    hosts::all(app).await?.iter().try_for_each(|host| app.agent.cache_host(host))
}

pub async fn resolve(app: &App, id_or_name: &str) -> Result<Host> {
    let all = hosts::all(app).await?;
    let names = all.iter().map(|host| host.name.as_str()).collect::<Vec<_>>().join(", ");
    let found = all
        .into_iter()
        .find(|host| host.id.as_str() == id_or_name || host.name.eq_ignore_ascii_case(id_or_name));
    let Some(host) = found else {
        let rented = providers::machines(app)
            .await?
            .into_iter()
            .find(|machine| machine.name.eq_ignore_ascii_case(id_or_name));
        let hint = rented.map_or(format!("the hosts are {names}").into(), |_| {
            let show = ActionKind::ShowMachines.action();
            Message::new(format!("a machine has this name; see {show}"), [show])
        });
        return Err(Error::not_found("host", id_or_name).with_hint(hint));
    };
    Ok(host)
}

/// Like [`resolve`], and sets the host as the object for the audit log.
async fn find(call: &Call, id: &str) -> Result<Host> {
    let host = resolve(&call.app, id).await?;
    call.on("host", host.id.as_str(), &host.name);
    Ok(host)
}

/// Lists the hosts as of their latest checks.
pub async fn list_hosts(call: Call) -> Result<dto::List<dto::Host>> {
    let all = hosts::all(&call.app).await?;
    let views = try_join_all(all.into_iter().map(|host| view::last_seen(&call, host))).await?;
    call.query.page(views, |host| &host.id)
}

pub async fn show_host(call: Call, id: String) -> Result<dto::Host> {
    view::current(&call, find(&call, &id).await?).await
}

pub async fn change_host(
    call: Call,
    id: String,
    mut request: dto::ChangeHost,
) -> Result<dto::Host> {
    let host = find(&call, &id).await?;
    if let Some(ssh) = request.ssh.take() {
        add::set_login(&call.app, &host, ssh).await?;
    }
    change(&call.app, &host, request).await?;
    view::current(&call, resolve(&call.app, host.id.as_str()).await?).await
}

/// Changes everything but the SSH login.
async fn change(app: &App, host: &Host, change: dto::ChangeHost) -> Result<()> {
    let name = change.name.map(|name| fleet::parse_name("name", &name)).transpose()?;
    if let Some(name) = &name {
        join::require_unused_name(&hosts::all(app).await?, name, Some(&host.id))?;
    }
    let region = change.region.as_deref().map(join::parse_region).transpose()?;
    let labels = change.labels.map(fleet::normalize_labels).transpose()?;
    if change.drained == Some(true) && app.agent.is_single_host() {
        let add = ActionKind::AddHost.action();
        let why = format!("host {} is the only host; add another with {add}", host.name);
        return Err(Error::conflict(ErrorCode::OnlyHost, why).with_action(add));
    }
    match change.standby {
        Some(true) if app.options.standby_secret.is_none() => {
            let on = ActionKind::TurnHighAvailabilityOn.action();
            let why = format!(
                "a standby needs Mainstay's own database in PostgreSQL; run {on}, or see \
                 --store-file in `mainstay up --help`"
            );
            return Err(Error::conflict(ErrorCode::StoreNotShared, why).with_action(on));
        }
        Some(true) if host.listen_address.is_some() => {
            return Err(Error::conflict(
                ErrorCode::NotSupported,
                "a host whose address is on none of its interfaces cannot be a standby",
            ));
        }
        Some(false) if host.member.is_none() => {
            return Err(Error::conflict(
                ErrorCode::FirstHost,
                format!("host {} is the first host now", host.name),
            ));
        }
        Some(false) => {
            for (cluster, _) in nodes_on(app, host).await? {
                system_cluster::require_unused(app, &cluster).await?;
            }
        }
        _ => {}
    }
    let apply = |host: &mut Host| {
        host.standby = change.standby.unwrap_or(host.standby);
        host.name = name.unwrap_or(host.name.clone());
        host.region = region.unwrap_or(host.region.take());
        host.labels = labels.unwrap_or(host.labels.clone());
        host.drained = change.drained.unwrap_or(host.drained);
    };
    hosts::change(app, &host.id, apply).await
}

/// Closes the connections that gateways of other versions hold on the host, and leaves one gateway
/// of the host's version.
pub async fn replace_gateway(call: Call, id: String) -> Result<dto::Host> {
    let host = find(&call, &id).await?;
    let key = host.id_unless_first();
    let replaced = call.app.agent.on(key.as_ref()).call(&ReplaceGateway {}).await;
    replaced
        .map_err(|e| e.context(format!("the gateway on host {} was not replaced", host.name)))?;
    view::current(&call, host).await
}

pub async fn drain_host(call: Call, id: String) -> Result<dto::HostDrain> {
    drain(&call, &find(&call, &id).await?, None).await
}

/// Gives the host no new nodes, and moves its nodes away. `to` names the host that gets the nodes;
/// without it, they are placed as usual.
async fn drain(call: &Call, host: &Host, to: Option<&str>) -> Result<dto::HostDrain> {
    let app = &*call.app;
    change(app, host, dto::ChangeHost { drained: Some(true), ..Default::default() }).await?;
    let mut moves = vec![];
    for cluster_nodes in nodes_on(app, host).await?.chunk_by(|a, b| a.0.id == b.0.id) {
        let cluster = &cluster_nodes[0].0;
        let names = cluster_nodes.iter().map(|(_, node)| node.name.clone()).collect::<Vec<_>>();
        let moved = nodes::move_away(app, &call.actor, cluster, &names, to).await.map_err(|e| {
            if e.code != ErrorCode::WouldLoseData {
                return e;
            }
            let by_hand = ActionKind::MoveNode.on(&cluster.name).target(&names[0]);
            e.with_hint(Message::new(format!("only {by_hand} takes that option"), [by_hand]))
        });
        moves.push((cluster.clone(), moved));
    }
    view::moves(call, moves).await
}
