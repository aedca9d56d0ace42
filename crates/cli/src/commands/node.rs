//! `mainstay node …`

use super::{cluster, host, metrics, provider};
use crate::{
    args::node::{NodeArgs, Verb},
    exit::{Exit, Failure, Outcome},
    output::{Row, Show, bytes, card, grid, local, note, or_dash, seconds, word, yes_no},
    session::Session,
};
use mainstay_api_types::{
    AddNode, Confirm, Node, NodeMetrics, PlaceNode, PromoteNode, RemoveNode,
    output::{ForcedPromotion, NodeMoved},
    routes,
};
use mainstay_model::{ClusterId, NodeId};

pub(crate) async fn run(s: &Session, verb: Verb) -> Outcome {
    match verb {
        Verb::List(a) => s.show(&s.list(routes::list_nodes(&a.cluster)).await?)?,
        Verb::Add { parent, host, shard, mut size, machines } => {
            let machine = provider::order(s, machines, &mut size.plan).await?;
            add(s, &parent.cluster, AddNode { host, shard, size: size.requested_size(), machine })
                .await?;
        }
        Verb::Move { target, host } => move_to(s, &target, PlaceNode { host }).await?,
        Verb::Remove { target, destroy, keep_machine, allow_data_loss } => {
            remove(s, &target, RemoveNode { confirm: None, destroy, allow_data_loss }, keep_machine)
                .await?
        }
        Verb::Promote { target, allow_data_loss } => promote(s, &target, allow_data_loss).await?,
        Verb::Reboot(a) => reboot(s, &a).await?,
        Verb::Logs(a) => return super::node_logs::run(s, a).await,
        Verb::Metrics { target, range, period } => {
            let query = [&[("range", range)][..], &crate::input::period(period)?].concat();
            match &crate::input::pairs(&query)[..] {
                [] => s.show(&s.get(routes::show_metrics(&target.cluster, &target.node)).await?)?,
                query => s.show(&metrics::of(s, &target, query).await?)?,
            }
        }
    }
    Ok(Exit::Done)
}

fn confirmation(node: &Node) -> Confirm {
    Confirm { confirm: Some(node.name.clone()) }
}

/// The node that an operation was about, as it is now.
async fn show_node(s: &Session, cluster: &ClusterId, node: &NodeId) -> Outcome<()> {
    s.show(&s.get(routes::show_node(cluster.as_str(), node.as_str())).await?)
}

async fn add(s: &Session, cluster: &str, place: AddNode) -> Outcome<()> {
    let ask = routes::add_node(cluster, &place);
    if place.machine.is_some() {
        s.announce(&ask, true).await?;
    }
    if let Some(done) = s.result(ask).await? {
        show_node(s, &done.cluster, &done.node).await?;
        note(format!("next: mainstay node list {cluster}"));
    }
    Ok(())
}

async fn move_to(s: &Session, a: &NodeArgs, place: PlaceNode) -> Outcome<()> {
    let node = s.get(routes::show_node(&a.cluster, &a.node)).await?;
    let ask = routes::move_node(&a.cluster, &a.node, &place);
    s.confirm(&ask, &node.name).await?;
    if let Some(NodeMoved { cluster, node: Some(node) }) = s.result(ask).await? {
        show_node(s, &cluster, &node).await?;
    }
    Ok(())
}

async fn remove(s: &Session, a: &NodeArgs, how: RemoveNode, keep_machine: bool) -> Outcome<()> {
    let destroy = how.destroy;
    let node = s.get(routes::show_node(&a.cluster, &a.node)).await?;
    let hosts = s.list(routes::list_hosts()).await?;
    let rented = hosts.into_iter().find(|host| {
        host.name == node.host && host.machine.is_some() && host.node_count == 1 && !host.first
    });
    if destroy && rented.is_none() {
        return Err(Failure::usage(
            "--destroy is only for the last node on a rented machine; nothing was changed",
        ));
    }
    let ask = routes::remove_node(
        &a.cluster,
        &a.node,
        &RemoveNode { confirm: Some(node.name.clone()), ..how },
    );
    s.confirm(&ask, &node.name).await?;
    if let Some(done) = s.result(ask).await? {
        s.show(&cluster::get(s, &a.cluster).await?)?;
        note(format!("node {} removed", node.name));
        provider::note_machines(&done.destroyed_machines, &done.kept_machines);
        if let Some(rented) = rented.filter(|_| !keep_machine && !destroy)
            && host::offer_to_destroy(s, &rented).await?
        {
            let ask = host::removal(&rented, false, true);
            s.warn(&ask).await?;
            host::finish_removal(s, &rented, s.send(&ask).await?).await?;
        }
    }
    Ok(())
}

async fn promote(s: &Session, a: &NodeArgs, allow_data_loss: bool) -> Outcome<()> {
    let node = s.get(routes::show_node(&a.cluster, &a.node)).await?;
    let body = PromoteNode { confirm: Some(node.name.clone()), allow_data_loss };
    let ask = routes::promote_node(&a.cluster, &a.node, &body);
    s.confirm(&ask, &node.name).await?;
    let Some(done) = s.result(ask).await? else { return Ok(()) };
    show_node(s, &done.cluster, &done.node).await?;
    if let Some(gap) = done.gap_seconds {
        note(format!("clients had to wait for {}", seconds(gap)));
    }
    let of_planned =
        done.planned.into_iter().flat_map(|planned| [planned.connections, planned.lost_slots]);
    of_planned.chain([done.backup_refused, done.emptied]).flatten().for_each(note);
    if let Some(ForcedPromotion { lost, .. }) = done.forced {
        let known = lost.bytes.map_or("an unknown amount".into(), bytes);
        let unseen = if lost.log_taken {
            ""
        } else {
            ", and all writes after the last contact with the old primary"
        };
        note(format!("lost: {known}{unseen}; the old primary is fenced"));
        note(format!(
            "next: mainstay cluster resync {} --rewind (makes the old primary a replica)",
            a.cluster
        ));
    }
    if let Some(backup) = done.backup {
        note(format!("backup of the new primary: {backup}"));
    }
    Ok(())
}

async fn reboot(s: &Session, a: &NodeArgs) -> Outcome<()> {
    let node = s.get(routes::show_node(&a.cluster, &a.node)).await?;
    let ask = routes::reboot_node(&a.cluster, &a.node, &confirmation(&node));
    match s.result(ask).await? {
        Some(done) => show_node(s, &done.cluster, &done.node).await,
        None => Ok(()),
    }
}

/// Also below a cluster.
pub fn table(nodes: &[Node]) -> String {
    grid(Node::HEADER, nodes.iter().map(Row::cells))
}

fn role(n: &Node) -> String {
    format!(
        "{}{}",
        word(&n.role),
        n.shard.map(|shard| format!(" of shard {shard}")).unwrap_or_default()
    )
}

fn status(n: &Node) -> String {
    let reason = n.status_reason.as_ref().map(|r| format!(": {r}")).unwrap_or_default();
    let status = if n.verifying { "verifying".into() } else { word(&n.status) };
    format!("{status}{reason}")
}

impl Row for Node {
    const NONE: &'static str = "no nodes";
    const HEADER: &'static [&'static str] =
        &["node", "role", "status", "host", "address", "lag", "connections", "created"];
    fn cells(&self) -> Vec<String> {
        vec![
            self.name.clone(),
            role(self),
            status(self),
            self.host.clone(),
            format!("{}:{}", self.address, self.port),
            lag(self),
            or_dash(self.connections, |n| n.to_string()),
            local(self.created_at),
        ]
    }
}

fn lag(node: &Node) -> String {
    or_dash(node.lag_bytes, |lag| {
        if node.lag_unit.is_bytes() { bytes(lag) } else { node.lag_unit.format_amount(lag) }
    })
}

impl Show for Node {
    fn people(&self) -> String {
        card(&[
            ("name", self.name.clone()),
            ("id", self.id.clone()),
            ("role", role(self)),
            ("status", status(self)),
            ("receives writes", yes_no(self.receives_clients)),
            ("host", self.host.clone()),
            ("plan", or_dash(self.size.as_ref(), super::resize::in_words)),
            ("address", format!("{}:{}", self.address, self.port)),
            ("position", self.position.clone().unwrap_or_else(|| "-".into())),
            ("lag", lag(self)),
            ("lag time", or_dash(self.lag_seconds, seconds)),
            ("connections", or_dash(self.connections, |n| n.to_string())),
            ("created", local(self.created_at)),
            ("last checked", local(self.observed_at)),
        ])
    }
}

impl Show for NodeMetrics {
    fn people(&self) -> String {
        card(&[
            ("node", self.node.clone()),
            ("cpu time", seconds(self.cpu_seconds)),
            ("memory", bytes(self.memory_bytes)),
            ("data", bytes(self.data_bytes)),
            (
                "disk",
                format!("{} free of {}", bytes(self.disk_free_bytes), bytes(self.disk_total_bytes)),
            ),
            ("open files", or_dash(self.open_files, |n| n.to_string())),
            ("connections", or_dash(self.connections, |n| n.to_string())),
        ])
    }
}
