//! The handlers for hosts.

use crate::{
    auth::Caller,
    body::{Json as Body, Query},
    problem::Answer,
    routes::answers::{part, warned},
    shared::ApiState,
    views,
};
use axum::{
    Extension, Json,
    extract::{Path, State},
    http::StatusCode,
    response::IntoResponse,
};
use mainstay_api_types as dto;
use mainstay_control::{
    Actor,
    requests::hosts::{self, HostChange, HostView, join, machines, remove},
    services::hosts::providers,
};
use mainstay_model::{
    ActionKind, Error, Message, OperationId, Result, cluster::Cluster, fleet::Host, node::Node,
    provider::Machine,
};

/// Converts a host. The actor sees only the nodes of accessible projects, and the SSH login only as
/// an administrator. `host.member` is `None` for the first host, which runs the control plane.
fn view(host_view: HostView, actor: &Actor) -> dto::Host {
    let HostView {
        host,
        status,
        status_reason,
        seen,
        nodes,
        machine,
        has_network_endpoints,
        gateway,
    } = host_view;
    let capacity = seen.resources.map(|facts| dto::HostCapacity {
        cpus: facts.cpus,
        memory_bytes: facts.memory_bytes,
        memory_used_bytes: facts.memory_used_bytes,
        memory_planned_bytes: nodes
            .iter()
            .filter_map(|(cluster, node)| cluster.setup.plan_for_node(&node.id))
            .map(|plan| plan.memory_bytes)
            .sum(),
        disk_total_bytes: facts.disk_total_bytes,
        disk_free_bytes: facts.disk_free_bytes,
    });
    let visible_nodes = nodes.iter().filter(|(cluster, _)| actor.can_see(&cluster.project)).map(
        |(cluster, node)| dto::HostNode {
            name: node.name.clone(),
            cluster: cluster.id.to_string(),
            project: cluster.project.to_string(),
            role: cluster.role_of(&node.id).into(),
        },
    );
    let protocol = seen.description.as_ref().map(|description| description.protocol);
    let (version, engines) =
        seen.description.map(|description| (description.version, description.engines)).unzip();
    let (status_reason, status_reason_actions, status_reason_times) =
        views::optional_text(status_reason);
    dto::Host {
        id: host.id.to_string(),
        name: host.name,
        status: status.into(),
        status_reason,
        status_reason_actions,
        status_reason_times,
        first: host.member.is_none(),
        standby: host.standby && host.member.is_some(),
        drained: host.drained,
        has_network_endpoints,
        address: host.address.map(|address| address.to_string()),
        listen_address: host.listen_address.map(|address| address.to_string()),
        ssh: host.ssh.filter(|_| actor.administrator).map(|login| login.to_string()),
        machine: machine.map(|(machine, provider)| machine_view(machine, provider)),
        region: host.region,
        labels: host.labels,
        capacity,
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
        nodes: visible_nodes.collect(),
        answered_at: seen.answered_at,
        certificate_until: host.member.map(|member| member.certificate_until),
        joined_at: host.joined_at,
    }
}

fn machine_view(machine: Machine, provider: String) -> dto::HostMachine {
    dto::HostMachine {
        id: machine.id.to_string(),
        provider,
        plan: machine.plan.name,
        price: machine.plan.price,
    }
}

fn cost_warning_for(machine: &Machine) -> Message {
    let destroy = ActionKind::DestroyMachine.target(&machine.name);
    let warning = format!("its machine costs {} until you run {destroy}", machine.format_cost());
    Message::new(warning, [destroy])
}

async fn find(shared: &ApiState, caller: &Caller, id: &str) -> Result<Host> {
    let host = hosts::resolve(&shared.app, id).await?;
    caller.on("host", host.id.as_str(), &host.name);
    Ok(host)
}

pub(crate) async fn list(
    State(shared): State<ApiState>,
    Extension(caller): Extension<Caller>,
    query: Query,
) -> Answer {
    let items: Vec<dto::Host> =
        hosts::list(&shared.app).await?.into_iter().map(|host| view(host, &caller.actor)).collect();
    Ok(part(&query, items, |host| &host.id)?.into_response())
}

pub(crate) async fn show(
    State(shared): State<ApiState>,
    Extension(caller): Extension<Caller>,
    Path(id): Path<String>,
) -> Answer {
    Ok(Json(view(
        hosts::show(&shared.app, find(&shared, &caller, &id).await?).await?,
        &caller.actor,
    ))
    .into_response())
}

/// Creates a token with which a new host can join.
pub(crate) async fn token(
    State(shared): State<ApiState>,
    Extension(caller): Extension<Caller>,
    Body(body): Body<dto::CreateHostToken>,
) -> Answer {
    caller.on("host", "token", "token");
    let invitation =
        join::invite(&shared.app, &caller.actor, body.region.as_deref(), body.labels).await?;
    let token = invitation.token.reveal();
    let server = invitation.address.to_string();
    let command = format!("mainstay agent join --server {server} --token {token}");
    Ok((
        StatusCode::CREATED,
        Json(dto::HostToken { token, server, command, expires_at: invitation.until }),
    )
        .into_response())
}

pub(crate) async fn update(
    State(shared): State<ApiState>,
    Extension(caller): Extension<Caller>,
    Path(id): Path<String>,
    Body(body): Body<dto::ChangeHost>,
) -> Answer {
    let change = HostChange {
        name: body.name,
        region: body.region,
        labels: body.labels,
        drained: body.drained,
        standby: body.standby,
    };
    let host = find(&shared, &caller, &id).await?;
    if let Some(ssh) = body.ssh {
        hosts::add::set_login(&shared.app, &host, super::host_setup::access(ssh)?).await?;
    }
    let host = hosts::change(&shared.app, &host, change).await?;
    Ok(Json(view(hosts::show(&shared.app, host).await?, &caller.actor)).into_response())
}

pub(crate) async fn drain(
    State(shared): State<ApiState>,
    Extension(caller): Extension<Caller>,
    Path(id): Path<String>,
) -> Answer {
    Ok(Json(
        drain_view(
            &shared,
            hosts::drain(&shared.app, &caller.actor, &find(&shared, &caller, &id).await?).await?,
        )
        .await?,
    )
    .into_response())
}

pub(crate) async fn replace_gateway(
    State(shared): State<ApiState>,
    Extension(caller): Extension<Caller>,
    Path(id): Path<String>,
) -> Answer {
    let host = find(&shared, &caller, &id).await?;
    hosts::replace_gateway(&shared.app, &host).await?;
    Ok(Json(view(hosts::show(&shared.app, host).await?, &caller.actor)).into_response())
}

/// Replaces a host by the host `body.with`. If the old host answers, its nodes move and it stays.
/// Otherwise it is removed, and its nodes are rebuilt on the new host where possible.
pub(crate) async fn replace(
    State(shared): State<ApiState>,
    Extension(caller): Extension<Caller>,
    Path(id): Path<String>,
    query: Query,
    Body(body): Body<dto::ReplaceHost>,
) -> Answer {
    let old = find(&shared, &caller, &id).await?;
    let new = hosts::resolve(&shared.app, &body.with).await?;
    if query.is_true("dry_run") {
        let HostView { nodes, seen, .. } =
            remove::plan_replace(&shared.app, &old, &new, body.gone).await?;
        let describe_node = |(cluster, node): &(Cluster, Node)| match seen.health_error {
            None => format!("{} will move to host {}", node.name, new.name),
            Some(_) if cluster.is_sole_primary(&node.id) => {
                format!("{}, the primary of {}, will lose its data", node.name, cluster.name)
            }
            Some(_) => {
                format!("{} will lose its data and be rebuilt on host {}", node.name, new.name)
            }
        };
        let removed = format!(
            "host {} will be removed, and its certificate will no longer be accepted",
            old.name
        );
        let summary = nodes.iter().map(describe_node).chain([removed]).map(Message::from).collect();
        return Ok(Json(views::dry_run_plan("immediate", summary, vec![])).into_response());
    }
    let replaced = remove::replace(
        &shared.app,
        &caller.actor,
        (&old, &new),
        body.gone,
        body.confirm.as_deref(),
    )
    .await?;
    let dto::HostDrain { moves, refused, refused_messages } =
        drain_view(&shared, replaced.begun).await?;
    let cost_warning = providers::machine_of(&shared.app, &old.id)
        .await?
        .filter(|_| replaced.is_removed)
        .as_ref()
        .map(cost_warning_for);
    let replacement = dto::HostReplacement {
        moves,
        refused,
        refused_messages,
        removed: replaced.is_removed,
        ssh_key_left: replaced.ssh_key_left,
    };
    Ok(warned(Json(replacement).into_response(), cost_warning))
}

/// Splits the results by cluster into the moves that have started and the refusals.
async fn drain_view(
    shared: &ApiState,
    results: Vec<(Cluster, Result<OperationId>)>,
) -> Result<dto::HostDrain> {
    let mut moves = vec![];
    let mut refusals = vec![];
    for (cluster, submitted) in results {
        match submitted {
            Ok(operation) => {
                let operation = views::operation(shared.app.runner.get(&operation).await?);
                moves.push(dto::HostMove { project: cluster.project.to_string(), operation });
            }
            Err(e) => refusals.push(e.context(&cluster.name)),
        }
    }
    let (refused, refused_messages) = views::text_list(refusals);
    Ok(dto::HostDrain { moves, refused, refused_messages })
}

/// Removes a host. With `body.destroy`, its rented machine is destroyed too. Otherwise the response
/// warns that the machine still costs money.
pub(crate) async fn remove(
    State(shared): State<ApiState>,
    Extension(caller): Extension<Caller>,
    Path(id): Path<String>,
    query: Query,
    Body(body): Body<dto::RemoveHost>,
) -> Answer {
    let host = find(&shared, &caller, &id).await?;
    let mut warnings = remove::plan_remove(&shared.app, &host, body.gone).await?;
    let machine = providers::machine_of(&shared.app, &host.id).await?;
    let destroyed = machine.as_ref().filter(|_| body.destroy);
    match destroyed {
        Some(machine) => machines::require_destroyable(&shared.app, machine).await?,
        None if body.destroy => {
            return Err(Error::invalid(
                "destroy",
                format!("host {} is not on a machine that Mainstay rents", host.name),
            )
            .into());
        }
        None => {}
    }
    let cost_warning = machine.as_ref().filter(|_| !body.destroy).map(cost_warning_for);
    if query.is_true("dry_run") {
        let mut summary = vec![format!(
            "host {} will be removed, and its certificate will no longer be accepted",
            host.name
        )];
        summary.extend(host.ssh.as_ref().map(|login| {
            format!("Mainstay's SSH key will be removed from the authorized_keys of {login}")
        }));
        summary.extend(destroyed.map(|machine| {
            format!(
                "its machine and its disk will be destroyed, which saves {}",
                machine.format_cost()
            )
        }));
        if body.destroy && host.standby {
            warnings.push(
                "it is a standby: backups that it stored in its own directories as the first host \
                 are destroyed too"
                    .into(),
            );
        }
        warnings.extend(
            remove::failover_loss_warning(&shared.app, &host)
                .await?
                .into_iter()
                .map(Message::from)
                .chain(cost_warning),
        );
        let summary = summary.into_iter().map(Message::from).collect();
        return Ok(Json(views::dry_run_plan("immediate", summary, warnings)).into_response());
    }
    let remove::Removal { lost, ssh_key_left } =
        remove::remove(&shared.app, &host, body.gone, body.confirm.as_deref()).await?;
    let (lost, lost_messages) = views::text_list(lost);
    let mut removed = dto::HostRemoved {
        lost,
        lost_messages,
        ssh_key_left: ssh_key_left.filter(|_| !body.destroy),
        operation: None,
    };
    if let Some(machine) = destroyed {
        let operation = machines::destroy(
            &shared.app,
            &caller.actor,
            &caller.project.id,
            machine,
            Some(&machine.name),
        )
        .await?;
        removed.operation = Some(views::operation(shared.app.runner.get(&operation).await?));
    }
    Ok(warned(Json(removed).into_response(), cost_warning))
}
