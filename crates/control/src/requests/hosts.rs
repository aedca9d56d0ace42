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

use crate::{
    Actor, App,
    app::agents::{HostNetwork, HostObservation, require_supported},
    requests::nodes,
    services::{
        clusters::topology::nodes_on,
        hosts::{self, gateways, providers, system_cluster},
    },
};
use futures::future::join_all;
use mainstay_model::{
    ActionKind, Error, ErrorCode, Message, OperationId, Result,
    cluster::Cluster,
    fleet::{self, Host, HostStatus},
    gateway::GatewayState,
    node::Node,
    provider::Machine,
};
use mainstay_rpc::verbs::{AgentDescription, DescribeAgent, MeasureNodes, ReplaceGateway};
use mainstay_store as store;
use std::{cmp::Ordering, collections::BTreeMap, net::IpAddr, sync::Arc};

/// A host as it looks now.
#[derive(Debug, Clone)]
pub struct HostView {
    pub host: Host,
    pub status: HostStatus,
    pub status_reason: Option<Message>,
    pub seen: HostObservation,
    pub nodes: Vec<(Cluster, Node)>,
    /// The rented machine, and the name of its provider.
    pub machine: Option<(Machine, String)>,
    /// Whether other machines can reach the endpoints that new clusters get.
    pub has_network_endpoints: bool,
    /// `None` if it is unknown.
    pub gateway: Option<GatewayState>,
}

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
        // With a standby, a lease in the shared database tells copies of a host apart.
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

/// Lists the hosts as of their latest checks.
pub async fn list(app: &App) -> Result<Vec<HostView>> {
    join_all(hosts::all(app).await?.into_iter().map(|host| view(app, host)))
        .await
        .into_iter()
        .collect()
}

/// Checks the host now, and returns its view.
pub async fn show(app: &App, host: Host) -> Result<HostView> {
    if let Some(mut entry) = app.agent.joined_host(&host.id) {
        // Without a description, the check asks the host for a new one.
        entry.last_seen.description = None;
        hosts::check_health(app, &entry).await;
    }
    view(app, host).await
}

/// Builds the view of a host. A joined host is shown as of its latest health check; the first host
/// has no such checks, and its agent is asked now.
async fn view(app: &App, host: Host) -> Result<HostView> {
    let observation = match app.agent.joined_host(&host.id) {
        Some(entry) => entry.last_seen,
        None => match app.agent.call(&MeasureNodes { nodes: vec![], with_traffic: false }).await {
            Ok(now) => HostObservation {
                answered_at: Some(app.now()),
                resources: now.host,
                description: app.agent.call(&DescribeAgent {}).await.ok(),
                ..HostObservation::default()
            },
            Err(e) => {
                HostObservation { health_error: Some(e.message), ..HostObservation::default() }
            }
        },
    };
    let (status, status_reason) = match (&observation.health_error, observation.answered_at) {
        _ if let Some(replaced) = app.leadership.replaced() => {
            (HostStatus::Unknown, Some(replaced.describe().into()))
        }
        (Some(why), _) => (HostStatus::Unreachable, Some(unreachable_message(&host, why))),
        (None, None) => (HostStatus::Unknown, Some("not checked yet".into())),
        (None, Some(_)) => (
            if host.drained { HostStatus::Drained } else { HostStatus::Ready },
            observation
                .tunnel_error
                .as_ref()
                .or(observation.endpoint_error.as_ref())
                .map(Message::from),
        ),
    };
    // Only one reason is shown: the first that is found from here on, unless there is one already.
    let is_standby = host.standby && host.member.is_some() && app.options.standby_secret.is_some();
    let lacks_database = is_standby
        && !store::lease::is_standby_connected(&mut *app.store.read().await?, &host.id).await?;
    let database_problem = "it cannot take over as a standby until it reaches Mainstay's database; if this lasts, its log says why";
    let status_reason = status_reason
        .or(lacks_database.then(|| database_problem.into()))
        .or_else(|| version_mismatch_warning(&host, observation.description.as_ref()?));
    let gateway = if observation.health_error.is_none() {
        gateways::describe(app, &host).await.ok()
    } else {
        None
    };
    let status_reason = status_reason.or_else(|| gateway.as_ref()?.advice(&host.name));
    let machine = match providers::machine_of(app, &host.id).await? {
        Some(machine) => {
            Some((machine.clone(), providers::resolve(app, machine.provider.as_str()).await?.name))
        }
        None => None,
    };
    let has_network_endpoints =
        app.options.endpoint_address.is_some_and(|address| !address.is_loopback());
    Ok(HostView {
        nodes: nodes_on(app, &host).await?,
        host,
        status,
        status_reason,
        seen: observation,
        machine,
        has_network_endpoints,
        gateway,
    })
}

fn version_mismatch_warning(host: &Host, description: &AgentDescription) -> Option<Message> {
    if let Err(refusal) = require_supported(&host.name, description.protocol) {
        return Some(refusal.into());
    }
    match description.protocol.cmp(&mainstay_rpc::PROTOCOL_VERSION) {
        Ordering::Less => {
            let upgrade = ActionKind::UpgradeHosts.action().with_args("--help");
            let why =
                format!("it runs an older version of Mainstay than the first host; see {upgrade}");
            Some(Message::new(why, [upgrade]))
        }
        Ordering::Greater => Some(
            "it runs a newer version of Mainstay than the first host; upgrade the first host"
                .into(),
        ),
        Ordering::Equal => None,
    }
}

/// Says why the host is unreachable. For a joined host with an address, it adds what to check.
fn unreachable_message(host: &Host, why: &str) -> Message {
    let Some(address) = host.address.filter(|_| host.member.is_some()) else { return why.into() };
    let remove = ActionKind::RemoveGoneHost.target(&host.name);
    let sentence = format!(
        "its agent does not answer at {} ({why}); check that the machine and `mainstay agent run` \
         are running, and that no firewall blocks the port. If the machine is gone for good: {}",
        std::net::SocketAddr::new(address, fleet::AGENT_PORT),
        remove.command
    );
    Message::new(sentence, [remove])
}

/// A field that is `None` stays as it is.
#[derive(Debug, Clone, Default)]
pub struct HostChange {
    pub name: Option<String>,
    /// An empty text removes the region.
    pub region: Option<String>,
    pub labels: Option<BTreeMap<String, String>>,
    pub drained: Option<bool>,
    pub standby: Option<bool>,
}

pub async fn change(app: &App, host: &Host, change: HostChange) -> Result<Host> {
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
    hosts::change(app, &host.id, apply).await?;
    resolve(app, host.id.as_str()).await
}

/// Closes the connections that gateways of other versions hold on the host, and leaves one gateway
/// of the host's version.
pub async fn replace_gateway(app: &App, host: &Host) -> Result<()> {
    let key = host.id_unless_first();
    let replaced = app.agent.on(key.as_ref()).call(&ReplaceGateway {}).await;
    replaced
        .map(drop)
        .map_err(|e| e.context(format!("the gateway on host {} was not replaced", host.name)))
}

/// Gives the host no new nodes, and moves its nodes away. Returns, for each cluster with nodes
/// there, the operation that moves them or why there is none.
pub async fn drain(
    app: &App,
    by: &Actor,
    host: &Host,
) -> Result<Vec<(Cluster, Result<OperationId>)>> {
    drain_to(app, by, host, None).await
}

/// Like [`drain`]. `to` names the host that gets the nodes; without it, they are placed as usual.
async fn drain_to(
    app: &App,
    by: &Actor,
    host: &Host,
    to: Option<&str>,
) -> Result<Vec<(Cluster, Result<OperationId>)>> {
    change(app, host, HostChange { drained: Some(true), ..HostChange::default() }).await?;
    let mut moves = vec![];
    for cluster_nodes in nodes_on(app, host).await?.chunk_by(|a, b| a.0.id == b.0.id) {
        let cluster = &cluster_nodes[0].0;
        let names = cluster_nodes.iter().map(|(_, node)| node.name.clone()).collect::<Vec<_>>();
        let moved = match cluster.is_system() {
            true => Err(system_cluster::in_use_error()),
            false => nodes::move_away(app, by, cluster, &names, to).await.map_err(|e| {
                if e.code != ErrorCode::WouldLoseData {
                    return e;
                }
                let by_hand = ActionKind::MoveNode.on(&cluster.name).target(&names[0]);
                e.with_hint(Message::new(format!("only {by_hand} takes that option"), [by_hand]))
            }),
        };
        moves.push((cluster.clone(), moved));
    }
    Ok(moves)
}
