//! Removes a host, or replaces it by another one.
//!
//! The first host is the one that runs the control plane. It has no `member` identity, and where a
//! host is an `Option`, `None` means the first host.

use super::{HostView, drain_to, show};
use crate::{
    Actor, App, app,
    requests::nodes,
    services::{
        hosts::{forget_host::forget, placement, ssh},
        nodes::leaders,
    },
};
use mainstay_model::{
    ActionKind, Error, ErrorCode, Message, OperationId, Result,
    cluster::{Cluster, DesiredState},
    fleet::Host,
    node::Node,
    remedy,
};

/// Says what removing the host means for each of its nodes. A host with nodes can be removed only
/// if it does not answer and the user has declared it lost for good (`is_gone`).
pub async fn plan_remove(app: &App, host: &Host, is_gone: bool) -> Result<Vec<Message>> {
    let name = &host.name;
    require_not_first_host(host)?;
    let HostView { nodes, seen, .. } = show(app, host.clone()).await?;
    if !nodes.is_empty() && (seen.health_error.is_none() || !is_gone) {
        let names: Vec<&str> = nodes.iter().map(|(_, node)| node.name.as_str()).collect();
        let remedy = match seen.health_error {
            None => {
                let drain = ActionKind::DrainHost.target(name);
                Message::new(format!("move them with {drain}"), [drain])
            }
            Some(_) => {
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

fn require_not_first_host(host: &Host) -> Result<()> {
    match host.member {
        None => Err(Error::conflict(
            ErrorCode::FirstHost,
            format!("host {} runs Mainstay itself and cannot be removed", host.name),
        )),
        Some(_) => Ok(()),
    }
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

/// What is left to do after a host was removed.
pub struct Removal {
    /// One sentence for each of its nodes.
    pub lost: Vec<Message>,
    /// Why its machine may still accept Mainstay's SSH key.
    pub ssh_key_left: Option<String>,
}

/// Removes the host, whose certificate is refused from now on. Nodes of a host that is gone are
/// placed anew when they get data again.
pub async fn remove(
    app: &App,
    host: &Host,
    is_gone: bool,
    confirm: Option<&str>,
) -> Result<Removal> {
    let lost = plan_remove(app, host, is_gone).await?;
    app::require_confirmation(confirm, &host.name)?;
    let ssh_key_left = revoke_ssh_key(app, host).await?;
    forget(app, host, !lost.is_empty(), None).await?;
    Ok(Removal { lost, ssh_key_left })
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

/// What replacing a host has begun.
pub struct Replacement {
    /// For each cluster with nodes there: the operation that fills those of the new host, or what
    /// is left to do.
    pub begun: Vec<(Cluster, Result<OperationId>)>,
    /// A host that answers stays until its nodes have moved.
    pub is_removed: bool,
    /// As in [`Removal`].
    pub ssh_key_left: Option<String>,
}

/// Returns the current view of the old host. Fails if it cannot be replaced by the new one.
pub async fn plan_replace(app: &App, old: &Host, new: &Host, is_gone: bool) -> Result<HostView> {
    require_not_first_host(old)?;
    if old.id == new.id {
        let add = ActionKind::AddHost.action();
        let why = format!("host {} cannot replace itself; add the new host with {add}", old.name);
        return Err(Error::invalid("with", why).with_action(add));
    }
    let view = show(app, old.clone()).await?;
    for (cluster, node) in
        view.nodes.iter().filter(|(cluster, _)| cluster.desired_state != DesiredState::Deleted)
    {
        if view.seen.health_error.is_some() && !is_gone && cluster.is_sole_primary(&node.id) {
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
        placement::require_suitable_host(app, cluster, new).await?;
    }
    Ok(view)
}

/// Replaces the host `old` by `new`. If `old` answers, it is drained to `new` and stays. Otherwise
/// it is removed, and its nodes are rebuilt on `new`, except in clusters whose only primary was
/// there.
pub async fn replace(
    app: &App,
    by: &Actor,
    (old, new): (&Host, &Host),
    is_gone: bool,
    confirm: Option<&str>,
) -> Result<Replacement> {
    let HostView { nodes, seen, .. } = plan_replace(app, old, new, is_gone).await?;
    app::require_confirmation(confirm, &old.name)?;
    if seen.health_error.is_none() {
        return Ok(Replacement {
            begun: drain_to(app, by, old, Some(&new.name)).await?,
            is_removed: false,
            ssh_key_left: None,
        });
    }
    let ssh_key_left = revoke_ssh_key(app, old).await?;
    forget(app, old, true, Some(new)).await?;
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
            None => nodes::resync(app, by, cluster, &names, Some(cluster.name.as_str()))
                .await
                .map_err(|e| e.with_hint(remedy::repair_hint(cluster.name.as_str()))),
        };
        begun.push((cluster.clone(), rebuilt));
    }
    Ok(Replacement { begun, is_removed: true, ssh_key_left })
}

/// A warning if failover between hosts would end without this host.
pub async fn failover_loss_warning(app: &App, host: &Host) -> Result<Option<String>> {
    // The first host is not among the joined ones, so their number is that of the hosts that stay.
    let is_needed = leaders::load_state(app).await?.coordination.etcd.contains(&host.id)
        && app.agent.joined_hosts().len() < 3;
    Ok(is_needed.then(|| {
        "fewer than three hosts are left, so that no cluster fails over between hosts".into()
    }))
}
