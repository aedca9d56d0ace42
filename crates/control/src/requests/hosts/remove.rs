//! Removes a host, or replaces it by another one.
//!
//! The first host is the one that runs the control plane. It has no `member` identity, and where a
//! host is an `Option`, `None` means the first host.

use super::{destruction::failover_loss_warning, drain, find, machines, resolve, view};
use crate::{
    App, app,
    requests::{
        call::{Call, Plan, Preview, Reply},
        nodes,
        operation_view::operation,
        text_fields::text_list,
    },
    services::{
        clusters::topology::nodes_on,
        hosts::{forget_host::forget, placement, providers, ssh, system_cluster},
        people::administrator_tokens,
        storages::local,
    },
};
use mainstay_api_types as dto;
use mainstay_drivers::wait::Wait;
use mainstay_model::{
    ActionKind, ClusterId, Error, ErrorCode, Message, OperationId, Result,
    cluster::{Cluster, DesiredState},
    fleet::Host,
    node::Node,
    provider::Machine,
    remedy,
};
use std::time::Duration;

/// How long a replacement waits for the locks of all its clusters. Clients wait twice as long.
const LOCK_TIMEOUT: Duration = Duration::from_secs(60);
const POLL_INTERVAL: Duration = Duration::from_millis(500);

/// Removes a host. With `destroy`, its rented machine is destroyed too. Otherwise the answer warns
/// that the machine still costs money.
pub async fn remove_host(call: Call, id: String, request: dto::RemoveHost) -> Result<Plan> {
    let app = &*call.app;
    let host = find(&call, &id).await?;
    let lost = plan_remove(app, &host, request.gone).await?;
    let machine = providers::machine_of(app, &host.id).await?;
    let cost_warning = machine.as_ref().filter(|_| !request.destroy).map(cost_warning);
    let destroyed = machine.filter(|_| request.destroy);
    match &destroyed {
        Some(machine) => machines::require_destroyable(app, machine).await?,
        None if request.destroy => {
            let why = format!("host {} is not on a machine that Mainstay rents", host.name);
            return Err(Error::invalid("destroy", why));
        }
        None => {}
    }
    let leader_warnings = former_leader_warnings(app, &host).await?;
    let preview = call.preview(preview_removal(app, &host, destroyed.as_ref(), lost)).await?;
    let effect = async move {
        let app = &*call.app;
        let mut removed = remove(app, &host, request.gone, request.confirm.as_deref()).await?;
        if let Some(machine) = destroyed {
            let destruction = machines::destroy(&call, &machine).await?;
            removed.operation = Some(operation(app.runner.get(&destruction).await?));
            removed.ssh_key_left = None;
        }
        Ok(removed)
    };
    Ok(Plan::new(preview, effect).warn(cost_warning).warn(leader_warnings))
}

/// Says what ends with a host that has led: its token, and the backups in the storage `local`.
async fn former_leader_warnings(app: &App, host: &Host) -> Result<Vec<Message>> {
    let conn = &mut *app.store.read().await?;
    let name = &host.name;
    let mut warnings = vec![];
    if local::host(app, conn).await?.as_ref() == Some(&host.id) {
        warnings.push(local::describe_loss(conn, name).await?.into());
    }
    if administrator_tokens::of_host(conn, &host.id).await?.is_some() {
        let warning = format!(
            "the token in admin.token of host {name} ends with it; programs that use it need another"
        );
        warnings.push(warning.into());
    }
    Ok(warnings)
}

async fn preview_removal(
    app: &App,
    host: &Host,
    destroyed: Option<&Machine>,
    lost: Vec<Message>,
) -> Result<Preview> {
    let key_note = host.ssh.as_ref().map(|login| {
        format!("Mainstay's SSH key will be removed from the authorized_keys of {login}")
    });
    let machine_note = destroyed.map(|machine| {
        format!("its machine and its disk will be destroyed, which saves {}", machine.format_cost())
    });
    let standby_warning = "it is a standby: backups that it stored in its own directories as the \
                           first host are destroyed too";
    let failover_warning = failover_loss_warning(app, host).await?;
    Ok(Preview::new(removal_sentence(host))
        .also_all(key_note)
        .also_all(machine_note)
        .warn(lost)
        .warn((destroyed.is_some() && host.standby).then_some(standby_warning))
        .warn(failover_warning))
}

fn removal_sentence(host: &Host) -> String {
    format!("host {} will be removed, and its certificate will no longer be accepted", host.name)
}

fn cost_warning(machine: &Machine) -> Message {
    let destroy = ActionKind::DestroyMachine.target(&machine.name);
    let warning = format!("its machine costs {} until you run {destroy}", machine.format_cost());
    Message::new(warning, [destroy])
}

/// Says what removing the host means for each of its nodes. A host with nodes can be removed only
/// if it does not answer and the user has declared it lost for good (`is_gone`).
async fn plan_remove(app: &App, host: &Host, is_gone: bool) -> Result<Vec<Message>> {
    let name = &host.name;
    require_not_first_host(app, host).await?;
    let is_answering = view::check_now(app, host).await;
    let nodes = nodes_on(app, host).await?;
    if !nodes.is_empty() && (is_answering || !is_gone) {
        let names: Vec<&str> = nodes.iter().map(|(_, node)| node.name.as_str()).collect();
        let remedy = match is_answering {
            true => {
                let drain = ActionKind::DrainHost.target(name);
                Message::new(format!("move them with {drain}"), [drain])
            }
            false => {
                let gone = ActionKind::OptionHostGone.target(name);
                let advice = format!(
                    "it does not answer; if the machine and its data are gone for good, add {}",
                    gone.command
                );
                Message::new(advice, [gone])
            }
        };
        return Err(Error::conflict(
            ErrorCode::HostInUse,
            format!("host {name} has the nodes {}; {remedy}", names.join(", ")),
        )
        .with_actions(remedy.actions));
    }
    Ok(nodes.iter().map(loss_warning).collect())
}

async fn require_not_first_host(app: &App, host: &Host) -> Result<()> {
    if host.member.is_some() {
        return Ok(());
    }
    let name = &host.name;
    let why = format!("host {name} runs Mainstay itself and cannot be removed");
    let error = Error::conflict(ErrorCode::FirstHost, why);
    if !system_cluster::load(app).await?.is_some_and(|record| record.has_database()) {
        return Err(error);
    }
    let drain = ActionKind::DrainHost.target(name);
    let hint = format!("another host leads some seconds after {drain} has moved its nodes");
    Err(error.with_hint(Message::new(hint, [drain])))
}

fn loss_warning((cluster, node): &(Cluster, Node)) -> Message {
    let name = &node.name;
    if cluster.desired_state == DesiredState::Deleted {
        return format!("{name} loses its data").into();
    }
    if cluster.is_system() {
        return "its copy of Mainstay's database is rebuilt as soon as another host is free".into();
    }
    let role = match cluster.is_sole_primary(&node.id) {
        true => format!(", the primary of {},", cluster.name),
        false => String::new(),
    };
    let hint = remedy::repair_hint(cluster.name.as_str());
    Message::new(format!("{name}{role} loses its data; afterwards, {hint}"), hint.actions)
}

/// Removes the host, whose certificate is refused from now on. Nodes of a host that is gone are
/// placed anew when they get data again.
pub async fn remove(
    app: &App,
    host: &Host,
    is_gone: bool,
    confirm: Option<&str>,
) -> Result<dto::HostRemoved> {
    let lost = plan_remove(app, host, is_gone).await?;
    app::require_confirmation(confirm, &host.name)?;
    let ssh_key_left = revoke_ssh_key(app, host).await?;
    forget(app, host, !lost.is_empty(), None).await?;
    let (lost, lost_messages) = text_list(lost);
    Ok(dto::HostRemoved { lost, lost_messages, ssh_key_left, operation: None })
}

/// Removes Mainstay's SSH key from the machine, and returns why the key may be left there. Call it
/// while the host has its row, so that an interrupted request can be repeated. A dry run skips it,
/// so that it does not wait for a lost machine.
async fn revoke_ssh_key(app: &App, host: &Host) -> Result<Option<String>> {
    match &host.ssh {
        Some(login) if !mainstay_store::dry_run::is_active() => ssh::revoke(app, login).await,
        _ => Ok(None),
    }
}

/// Replaces a host by another one. If the old host answers, it is drained to the new one and stays.
/// Otherwise it is removed, and its nodes are rebuilt on the new host where possible.
pub async fn replace_host(call: Call, id: String, request: dto::ReplaceHost) -> Result<Plan> {
    let app = &*call.app;
    let old = find(&call, &id).await?;
    let new = resolve(app, &request.with).await?;
    require_not_first_host(app, &old).await?;
    if old.id == new.id {
        let add = ActionKind::AddHost.action();
        let why = format!("host {} cannot replace itself; add the new host with {add}", old.name);
        return Err(Error::invalid("with", why).with_action(add));
    }
    let is_answering = view::check_now(app, &old).await;
    let nodes = nodes_on(app, &old).await?;
    for (cluster, node) in
        nodes.iter().filter(|(cluster, _)| cluster.desired_state != DesiredState::Deleted)
    {
        if !is_answering && !request.gone && cluster.is_sole_primary(&node.id) {
            let cluster_name = &cluster.name;
            let name = &node.name;
            let gone = ActionKind::OptionHostGone.target(&old.name);
            let hint = remedy::repair_hint(cluster_name.as_str());
            let why = format!(
                "host {} does not answer, and {name} there is the primary of {cluster_name}; add {} to give \
                 up its data. Otherwise, {hint}",
                old.name, gone.command
            );
            let why = Message::new(why, [gone]).with_actions(hint.actions);
            return Err(Error::conflict(ErrorCode::HostInUse, why));
        }
        placement::require_suitable_host(app, cluster, &new).await?;
    }
    let describe_node = |(cluster, node): &(Cluster, Node)| {
        if is_answering {
            format!("{} will move to host {}", node.name, new.name)
        } else if cluster.is_sole_primary(&node.id) {
            format!("{}, the primary of {}, will lose its data", node.name, cluster.name)
        } else {
            format!("{} will lose its data and be rebuilt on host {}", node.name, new.name)
        }
    };
    // The preview also announces the removal of a host that answers and is only drained here. The
    // client removes that host with a second request, once its nodes have moved.
    let leader_warnings = former_leader_warnings(app, &old).await?;
    let preview = Preview::default()
        .also_all(nodes.iter().map(describe_node))
        .also(removal_sentence(&old))
        .warn(leader_warnings.clone());
    Ok(Plan::new(preview, async move {
        app::require_confirmation(request.confirm.as_deref(), &old.name)?;
        if is_answering {
            return Reply::data(replacement(drain(&call, &old, Some(&new.name)).await?));
        }
        let ssh_key_left = revoke_ssh_key(&call.app, &old).await?;
        forget(&call.app, &old, true, Some(&new)).await?;
        let rebuilt = replacement(rebuild(&call, &nodes).await?);
        let machine = providers::machine_of(&call.app, &old.id).await?;
        let reply = Reply::data(dto::HostReplacement { removed: true, ssh_key_left, ..rebuilt })?;
        Ok(reply.warn(machine.as_ref().map(cost_warning)).warn(leader_warnings))
    }))
}

/// The replacement of a host that stays.
fn replacement(drain: dto::HostDrain) -> dto::HostReplacement {
    let dto::HostDrain { moves, refused, refused_messages } = drain;
    dto::HostReplacement { moves, refused, refused_messages, removed: false, ssh_key_left: None }
}

/// Rebuilds the nodes of a lost host, except in clusters whose only primary was there.
async fn rebuild(call: &Call, nodes: &[(Cluster, Node)]) -> Result<dto::HostDrain> {
    let mut wait = Wait::new(LOCK_TIMEOUT, POLL_INTERVAL);
    let mut begun = vec![];
    for cluster_nodes in nodes
        .chunk_by(|a, b| a.0.id == b.0.id)
        .filter(|cluster_nodes| cluster_nodes[0].0.desired_state != DesiredState::Deleted)
        .filter(|cluster_nodes| !cluster_nodes[0].0.is_system())
    {
        let cluster = &cluster_nodes[0].0;
        let names = cluster_nodes.iter().map(|(_, node)| node.name.clone()).collect::<Vec<_>>();
        let rebuilt = match cluster_nodes.iter().find(|(_, node)| cluster.is_sole_primary(&node.id))
        {
            Some(primary) => Err(Error::conflict(ErrorCode::NoData, loss_warning(primary))),
            None => resync_when_unlocked(call, &cluster.id, &names, &mut wait)
                .await
                .map_err(|e| e.with_hint(remedy::repair_hint(cluster.name.as_str()))),
        };
        begun.push((cluster.clone(), rebuilt));
    }
    view::moves(call, begun).await
}

/// Operations that have waited for the lost host end soon after its removal. The rebuild waits for
/// them, as the user cannot repeat the request.
async fn resync_when_unlocked(
    call: &Call,
    id: &ClusterId,
    names: &[String],
    wait: &mut Wait,
) -> Result<OperationId> {
    loop {
        let cluster = call.app.cluster(id).await?;
        let confirm = Some(cluster.name.as_str());
        let begun = nodes::resync(&call.app, &call.actor, &cluster, names, confirm).await;
        let is_locked = begun.as_ref().is_err_and(|e| e.code == ErrorCode::OperationInProgress);
        if !is_locked || !wait.tick().await {
            return begun;
        }
    }
}
