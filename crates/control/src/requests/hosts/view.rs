//! A host as the API shows it, with an optional health check first, and the result of moving its
//! nodes away. The first host, which runs the control plane, has no `member` identity.

use crate::{
    App,
    app::agents::{HostObservation, require_supported},
    requests::{
        call::Call,
        operation_view::operation,
        text_fields::{optional_text, text_list},
    },
    services::{
        clusters::topology::nodes_on,
        hosts::{self, gateways, providers},
    },
};
use mainstay_api_types as dto;
use mainstay_drivers::runtime::HostResources;
use mainstay_model::{
    ActionKind, Message, OperationId, Result,
    cluster::Cluster,
    fleet::{self, Host, HostStatus},
    node::Node,
};
use mainstay_rpc::verbs::{AgentDescription, DescribeAgent, MeasureNodes};
use mainstay_store as store;
use std::cmp::Ordering;

/// Checks a joined host now, and returns whether it answers.
pub(super) async fn check_now(app: &App, host: &Host) -> bool {
    let Some(mut entry) = app.agent.joined_host(&host.id) else { return true };
    // Without a description, the check asks the host for a new one.
    entry.last_seen.description = None;
    hosts::check_health(app, &entry).await;
    !app.agent.is_unreachable(Some(&host.id))
}

/// Checks the host now, and shows it.
pub(super) async fn current(call: &Call, host: Host) -> Result<dto::Host> {
    check_now(&call.app, &host).await;
    last_seen(call, host).await
}

/// Shows the host as of its latest health check. The caller sees only the nodes of accessible
/// projects, and the SSH login only as an administrator.
pub(super) async fn last_seen(call: &Call, host: Host) -> Result<dto::Host> {
    let app = &*call.app;
    let seen = observation(app, &host).await;
    let (status, reason) = status(app, &host, &seen).await?;
    let gateway = match seen.health_error {
        None => gateways::describe(app, &host).await.ok(),
        Some(_) => None,
    };
    let reason = reason.or_else(|| gateway.as_ref()?.advice(&host.name));
    let (status_reason, status_reason_actions, status_reason_times) = optional_text(reason);
    let machine = rented_machine(app, &host).await?;
    let nodes = nodes_on(app, &host).await?;
    let visible_nodes = nodes.iter().filter(|(cluster, _)| call.actor.can_see(&cluster.project));
    let protocol = seen.protocol();
    let (version, engines) =
        seen.description.map(|description| (description.version, description.engines)).unzip();
    let endpoint_address = app.options.endpoint_address;
    Ok(dto::Host {
        id: host.id.to_string(),
        name: host.name,
        status: status.into(),
        status_reason,
        status_reason_actions,
        status_reason_times,
        first: host.member.is_none(),
        standby: host.standby && host.member.is_some(),
        drained: host.drained,
        has_network_endpoints: endpoint_address.is_some_and(|address| !address.is_loopback()),
        address: host.address.map(|address| address.to_string()),
        listen_address: host.listen_address.map(|address| address.to_string()),
        ssh: host.ssh.filter(|_| call.actor.administrator).map(|login| login.to_string()),
        machine,
        region: host.region,
        labels: host.labels,
        capacity: seen.resources.map(|resources| capacity(resources, &nodes)),
        engines: engines
            .into_iter()
            .flatten()
            .filter(|engine| engine.available)
            .map(|engine| (engine.name.clone(), engine.plain_versions()))
            .collect(),
        version,
        protocol,
        gateway,
        node_count: nodes.len() as u64,
        nodes: visible_nodes.map(host_node).collect(),
        answered_at: seen.answered_at,
        certificate_until: host.member.map(|member| member.certificate_until),
        joined_at: host.joined_at,
    })
}

/// The first host has no health checks, so its agent is asked now.
async fn observation(app: &App, host: &Host) -> HostObservation {
    if let Some(entry) = app.agent.joined_host(&host.id) {
        return entry.last_seen;
    }
    match app.agent.call(&MeasureNodes { nodes: vec![], with_traffic: false }).await {
        Ok(now) => HostObservation {
            answered_at: Some(app.now()),
            resources: now.host,
            description: app.agent.call(&DescribeAgent {}).await.ok(),
            ..HostObservation::default()
        },
        Err(e) => HostObservation { health_error: Some(e.message), ..HostObservation::default() },
    }
}

/// Returns the host's status, and the first reason that is found.
async fn status(
    app: &App,
    host: &Host,
    seen: &HostObservation,
) -> Result<(HostStatus, Option<Message>)> {
    let (status, reason) = match (&seen.health_error, seen.answered_at) {
        _ if let Some(replaced) = app.leadership.replaced() => {
            (HostStatus::Unknown, Some(replaced.describe().into()))
        }
        (Some(why), _) => (HostStatus::Unreachable, Some(unreachable_message(host, why))),
        (None, None) => (HostStatus::Unknown, Some("not checked yet".into())),
        (None, Some(_)) => (
            if host.drained { HostStatus::Drained } else { HostStatus::Ready },
            seen.tunnel_error.as_ref().or(seen.endpoint_error.as_ref()).map(Message::from),
        ),
    };
    let is_standby = host.standby && host.member.is_some() && app.options.standby_secret.is_some();
    let lacks_database = is_standby
        && !store::lease::is_standby_connected(&mut *app.store.read().await?, &host.id).await?;
    let database_problem = "it cannot take over as a standby until it reaches Mainstay's database; if this lasts, its log says why";
    let reason = reason
        .or(lacks_database.then(|| database_problem.into()))
        .or_else(|| version_mismatch_warning(host, seen.description.as_ref()?));
    Ok((status, reason))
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

async fn rented_machine(app: &App, host: &Host) -> Result<Option<dto::HostMachine>> {
    let Some(machine) = providers::machine_of(app, &host.id).await? else { return Ok(None) };
    Ok(Some(dto::HostMachine {
        id: machine.id.to_string(),
        provider: providers::resolve(app, machine.provider.as_str()).await?.name,
        plan: machine.plan.name,
        price: machine.plan.price,
    }))
}

fn capacity(resources: HostResources, nodes: &[(Cluster, Node)]) -> dto::HostCapacity {
    let plans = nodes.iter().filter_map(|(cluster, node)| cluster.setup.plan_for_node(&node.id));
    dto::HostCapacity {
        cpus: resources.cpus,
        memory_bytes: resources.memory_bytes,
        memory_used_bytes: resources.memory_used_bytes,
        memory_planned_bytes: plans.map(|plan| plan.memory_bytes).sum(),
        disk_total_bytes: resources.disk_total_bytes,
        disk_free_bytes: resources.disk_free_bytes,
    }
}

fn host_node((cluster, node): &(Cluster, Node)) -> dto::HostNode {
    dto::HostNode {
        name: node.name.clone(),
        cluster: cluster.id.to_string(),
        project: cluster.project.to_string(),
        role: cluster.role_of(&node.id).into(),
    }
}

/// Sorts the attempts to move nodes off a host, each with its cluster, into the operations that
/// have started and the refusals.
pub(super) async fn moves(
    call: &Call,
    results: Vec<(Cluster, Result<OperationId>)>,
) -> Result<dto::HostDrain> {
    let mut moves = vec![];
    let mut refusals = vec![];
    for (cluster, submitted) in results {
        match submitted {
            Ok(id) => {
                let operation = operation(call.app.runner.get(&id).await?);
                let project = if cluster.is_system() { &call.project.id } else { &cluster.project };
                moves.push(dto::HostMove { project: project.to_string(), operation });
            }
            Err(e) => refusals.push(e.context(&cluster.name)),
        }
    }
    let (refused, refused_messages) = text_list(refusals);
    Ok(dto::HostDrain { moves, refused, refused_messages })
}
