//! Hosts.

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

fn view(found: HostView, actor: &Actor) -> dto::Host {
    let HostView {
        host,
        status,
        status_reason,
        seen,
        nodes,
        machine,
        has_network_endpoints,
        gateway,
    } = found;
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
    let shown = nodes.iter().filter(|(cluster, _)| actor.can_see(&cluster.project)).map(
        |(cluster, node)| dto::HostNode {
            name: node.name.clone(),
            cluster: cluster.id.to_string(),
            project: cluster.project.to_string(),
            role: cluster.role_of(&node.id).into(),
        },
    );
    let protocol = seen.description.as_ref().map(|d| d.protocol);
    let (version, engines) = seen.description.map(|d| (d.version, d.engines)).unzip();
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
        machine: machine.map(|(machine, provider)| rented(machine, provider)),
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
        nodes: shown.collect(),
        answered_at: seen.answered_at,
        certificate_until: host.member.map(|member| member.certificate_until),
        joined_at: host.joined_at,
    }
}

fn rented(machine: Machine, provider: String) -> dto::HostMachine {
    dto::HostMachine {
        id: machine.id.to_string(),
        provider,
        plan: machine.plan.name,
        price: machine.plan.price,
    }
}

fn still_paid(machine: &Machine) -> Message {
    let destroy = ActionKind::DestroyMachine.target(&machine.name);
    let warning = format!("its machine costs {} until you run {destroy}", machine.format_cost());
    Message::new(warning, [destroy])
}

async fn find(s: &ApiState, c: &Caller, id: &str) -> Result<Host> {
    let host = hosts::resolve(&s.app, id).await?;
    c.on("host", host.id.as_str(), &host.name);
    Ok(host)
}

pub(crate) async fn list(
    State(s): State<ApiState>,
    Extension(c): Extension<Caller>,
    q: Query,
) -> Answer {
    let items: Vec<dto::Host> =
        hosts::list(&s.app).await?.into_iter().map(|host| view(host, &c.actor)).collect();
    Ok(part(&q, items, |host| &host.id)?.into_response())
}

pub(crate) async fn show(
    State(s): State<ApiState>,
    Extension(c): Extension<Caller>,
    Path(id): Path<String>,
) -> Answer {
    Ok(Json(view(hosts::show(&s.app, find(&s, &c, &id).await?).await?, &c.actor)).into_response())
}

pub(crate) async fn token(
    State(s): State<ApiState>,
    Extension(c): Extension<Caller>,
    Body(b): Body<dto::CreateHostToken>,
) -> Answer {
    c.on("host", "token", "token");
    let made = join::invite(&s.app, &c.actor.name, b.region.as_deref(), b.labels).await?;
    let token = made.token.reveal();
    let server = made.address.to_string();
    let command = format!("mainstay agent join --server {server} --token {token}");
    Ok((
        StatusCode::CREATED,
        Json(dto::HostToken { token, server, command, expires_at: made.until }),
    )
        .into_response())
}

pub(crate) async fn update(
    State(s): State<ApiState>,
    Extension(c): Extension<Caller>,
    Path(id): Path<String>,
    Body(b): Body<dto::ChangeHost>,
) -> Answer {
    let change = HostChange {
        name: b.name,
        region: b.region,
        labels: b.labels,
        drained: b.drained,
        standby: b.standby,
    };
    let host = find(&s, &c, &id).await?;
    if let Some(ssh) = b.ssh {
        hosts::add::set_login(&s.app, &host, super::host_setup::access(ssh)?).await?;
    }
    let host = hosts::change(&s.app, &host, change).await?;
    Ok(Json(view(hosts::show(&s.app, host).await?, &c.actor)).into_response())
}

pub(crate) async fn drain(
    State(s): State<ApiState>,
    Extension(c): Extension<Caller>,
    Path(id): Path<String>,
) -> Answer {
    Ok(Json(moves(&s, hosts::drain(&s.app, &c.actor, &find(&s, &c, &id).await?).await?).await?)
        .into_response())
}

pub(crate) async fn replace_gateway(
    State(s): State<ApiState>,
    Extension(c): Extension<Caller>,
    Path(id): Path<String>,
) -> Answer {
    let host = find(&s, &c, &id).await?;
    hosts::replace_gateway(&s.app, &host).await?;
    Ok(Json(view(hosts::show(&s.app, host).await?, &c.actor)).into_response())
}

pub(crate) async fn replace(
    State(s): State<ApiState>,
    Extension(c): Extension<Caller>,
    Path(id): Path<String>,
    q: Query,
    Body(b): Body<dto::ReplaceHost>,
) -> Answer {
    let old = find(&s, &c, &id).await?;
    let new = hosts::resolve(&s.app, &b.with).await?;
    if q.is_true("dry_run") {
        let HostView { nodes, seen, .. } = remove::plan_replace(&s.app, &old, &new, b.gone).await?;
        let one = |(cluster, node): &(Cluster, Node)| match seen.health_error {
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
        let summary = nodes.iter().map(one).chain([removed]).map(Message::from).collect();
        return Ok(Json(views::dry_run_plan("immediate", summary, vec![])).into_response());
    }
    let replaced =
        remove::replace(&s.app, &c.actor, (&old, &new), b.gone, b.confirm.as_deref()).await?;
    let dto::HostDrain { moves, refused, refused_messages } = moves(&s, replaced.begun).await?;
    let kept = providers::machine_of(&s.app, &old.id)
        .await?
        .filter(|_| replaced.is_removed)
        .as_ref()
        .map(still_paid);
    let replacement = dto::HostReplacement {
        moves,
        refused,
        refused_messages,
        removed: replaced.is_removed,
        ssh_key_left: replaced.ssh_key_left,
    };
    Ok(warned(Json(replacement).into_response(), kept))
}

async fn moves(s: &ApiState, all: Vec<(Cluster, Result<OperationId>)>) -> Result<dto::HostDrain> {
    let mut moves = vec![];
    let mut refusals = vec![];
    for (cluster, begun) in all {
        match begun {
            Ok(operation) => {
                let operation = views::operation(s.app.runner.get(&operation).await?);
                moves.push(dto::HostMove { project: cluster.project.to_string(), operation });
            }
            Err(e) => refusals.push(e.context(&cluster.name)),
        }
    }
    let (refused, refused_messages) = views::text_list(refusals);
    Ok(dto::HostDrain { moves, refused, refused_messages })
}

pub(crate) async fn remove(
    State(s): State<ApiState>,
    Extension(c): Extension<Caller>,
    Path(id): Path<String>,
    q: Query,
    Body(b): Body<dto::RemoveHost>,
) -> Answer {
    let host = find(&s, &c, &id).await?;
    let mut warnings = remove::plan_remove(&s.app, &host, b.gone).await?;
    let machine = providers::machine_of(&s.app, &host.id).await?;
    let destroyed = machine.as_ref().filter(|_| b.destroy);
    match destroyed {
        Some(machine) => machines::check_destroy(&s.app, machine).await?,
        None if b.destroy => {
            return Err(Error::invalid(
                "destroy",
                format!("host {} is not on a machine that Mainstay rents", host.name),
            )
            .into());
        }
        None => {}
    }
    let kept = machine.as_ref().filter(|_| !b.destroy).map(still_paid);
    if q.is_true("dry_run") {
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
        if b.destroy && host.standby {
            warnings.push(
                "it is a standby: backups that it stored in its own directories as the first host \
                 are destroyed too"
                    .into(),
            );
        }
        warnings.extend(
            remove::ends_failover(&s.app, &host).await?.into_iter().map(Message::from).chain(kept),
        );
        let summary = summary.into_iter().map(Message::from).collect();
        return Ok(Json(views::dry_run_plan("immediate", summary, warnings)).into_response());
    }
    let remove::Removal { lost, ssh_key_left } =
        remove::remove(&s.app, &host, b.gone, b.confirm.as_deref()).await?;
    let (lost, lost_messages) = views::text_list(lost);
    let mut removed = dto::HostRemoved {
        lost,
        lost_messages,
        ssh_key_left: ssh_key_left.filter(|_| !b.destroy),
        operation: None,
    };
    if let Some(machine) = destroyed {
        let operation =
            machines::destroy(&s.app, &c.actor, &c.project.id, machine, Some(&machine.name))
                .await?;
        removed.operation = Some(views::operation(s.app.runner.get(&operation).await?));
    }
    Ok(warned(Json(removed).into_response(), kept))
}
