//! Which rented machines are destroyed together with a cluster or a node.

use crate::{
    Actor, App,
    ops::{
        clusters::delete::cluster::DeleteCluster,
        hosts::with_machines::{Machines, RemovesNodes},
        nodes::remove_node::RemoveNode,
    },
    plan::hosts::destruction::{describe_kept_machine, obstacle},
    requests::hosts::machines::require_destroyable,
    services::{
        hosts::{
            self,
            duties::{Votes, remaining_duties},
            providers,
        },
        nodes::leaders,
    },
};
use mainstay_model::{Error, ErrorCode, NodeId, Result, cluster::Cluster, fleet::Host, node::Node};

/// Plans which rented machines are destroyed when the cluster is deleted, and which have to stay.
pub async fn plan_with_cluster(app: &App, by: &Actor, cluster: &Cluster) -> Result<Machines> {
    let nodes = app.cluster_nodes(&cluster.id).await?;
    plan(app, by, &nodes, DeleteCluster::VOTES).await
}

/// Plans the destruction of the node's machine, and returns the warnings too. Fails if the machine
/// has to stay.
pub async fn plan_with_node(app: &App, by: &Actor, node: &Node) -> Result<(Machines, Vec<String>)> {
    let machines = plan(app, by, std::slice::from_ref(node), RemoveNode::VOTES).await?;
    if let Some(sentence) = machines.kept.first() {
        return Err(Error::conflict(
            ErrorCode::MachineInUse,
            format!("{sentence}; remove the node without destroying its machine"),
        ));
    }
    let all = hosts::all(app).await?;
    let Some(host) =
        all.iter().find(|host| machines.destroyed.iter().any(|machine| machine.host == host.id))
    else {
        return Err(Error::invalid(
            "destroy",
            format!("{} is not on a machine that Mainstay rents", node.name),
        ));
    };
    let warnings = failover_loss_warning(app, host).await?.into_iter().collect();
    Ok((machines, warnings))
}

/// Sorts the machines of these nodes into destroyed and kept ones. Fails if the provider cannot be
/// asked, or would not let Mainstay destroy one of them.
async fn plan(app: &App, by: &Actor, nodes: &[Node], votes: Votes) -> Result<Machines> {
    if !by.administrator {
        return Err(Error::forbidden(
            "only an administrator can destroy machines; leave that out, or ask one",
        ));
    }
    let leaving: Vec<NodeId> = nodes.iter().map(|node| node.id.clone()).collect();
    let all = hosts::all(app).await?;
    let mut machines = Machines::default();
    for machine in providers::machines(app).await? {
        let Some(host) = all.iter().find(|host| host.id == machine.host) else { continue };
        if !nodes.iter().any(|node| node.host == host.id_unless_first()) {
            continue;
        }
        let host_duties = remaining_duties(app, host, &leaving, votes).await?;
        match obstacle(&host_duties) {
            Some(why) => machines.kept.push(describe_kept_machine(&machine, &why)),
            None => {
                require_destroyable(app, &machine).await?;
                machines.destroyed.push(machine);
            }
        }
    }
    Ok(machines)
}

/// The lines of a plan: one for each machine that is destroyed.
pub fn summary(machines: &Machines) -> Vec<String> {
    let lines = machines.destroyed.iter().map(|machine| {
        format!(
            "machine {} and its disk will be destroyed and its host removed, which saves {}",
            machine.name,
            machine.format_cost()
        )
    });
    lines.collect()
}

/// A warning if failover between hosts would end without this host.
pub(super) async fn failover_loss_warning(app: &App, host: &Host) -> Result<Option<String>> {
    // The first host is not among the joined ones, so their number is that of the hosts that stay.
    let is_needed = leaders::load_state(app).await?.coordination.etcd.contains(&host.id)
        && app.agent.joined_hosts().len() < 3;
    Ok(is_needed.then(|| {
        "fewer than three hosts are left, so that no cluster fails over between hosts".into()
    }))
}
