//! `mainstay node …`

use super::{cluster, host, metrics, provider};
use crate::{
    args::{node::Verb, targets::NodeArgs},
    exit::{Failure, Outcome},
    output::{
        Row, Show, bytes, card, grid, local_time, note, or_dash, seconds, text_or_dash,
        variant_name, with_reason, yes_no,
    },
    session::Session,
};
use mainstay_api_types::{
    AddNode, Confirm, Node, NodeMetrics, PlaceNode, PromoteNode, RemoveNode,
    output::{ForcedPromotion, NodeMoved},
    routes,
};
use mainstay_model::{ClusterId, NodeId, node::PositionUnit, open_enum::OpenEnum};

pub(crate) async fn run(session: &Session, verb: Verb) -> Outcome<()> {
    match verb {
        Verb::List(args) => session.list_and_show(routes::list_nodes(&args.cluster)).await,
        Verb::Add { parent, host, shard, mut size, machines } => {
            let machine = provider::order(session, machines, &mut size.plan).await?;
            let body = AddNode { host, shard, size: size.to_request(), machine };
            add(session, &parent.cluster, body).await
        }
        Verb::Move { target, host } => move_to(session, &target, PlaceNode { host }).await,
        Verb::Remove { target, destroy, keep_machine, allow_data_loss } => {
            let options = RemoveNode { confirm: None, destroy, allow_data_loss };
            remove(session, &target, options, keep_machine).await
        }
        Verb::Promote { target, allow_data_loss } => {
            promote(session, &target, allow_data_loss).await
        }
        Verb::Reboot(args) => reboot(session, &args).await,
        Verb::Logs(args) => super::node_logs::run(session, args).await,
        Verb::Metrics { target, range, period } => {
            let query = [&[("range", range)][..], &crate::input::parse_period(period)?].concat();
            // Without a range or a period, the current values are shown.
            if query.iter().all(|(_, value)| value.is_none()) {
                return session
                    .get_and_show(routes::show_metrics(&target.cluster, &target.node))
                    .await;
            }
            session.show(&metrics::history(session, &target, &query).await?)
        }
    }
}

/// Shows the current state of the node that an operation has changed.
async fn show_node(session: &Session, cluster: &ClusterId, node: &NodeId) -> Outcome<()> {
    session.get_and_show(routes::show_node(cluster.as_str(), node.as_str())).await
}

async fn add(session: &Session, cluster: &str, body: AddNode) -> Outcome<()> {
    let request = routes::add_node(cluster, &body);
    if body.machine.is_some() {
        session.announce(&request, /* costs_money */ true).await?;
    }
    session.perform_and_show(request).await?;
    note(format!("next: mainstay node list {cluster}"));
    Ok(())
}

async fn move_to(session: &Session, args: &NodeArgs, body: PlaceNode) -> Outcome<()> {
    let node = session.get(routes::show_node(&args.cluster, &args.node)).await?;
    let request = routes::move_node(&args.cluster, &args.node, &body);
    session.confirm(&request, &node.name).await?;
    if let NodeMoved { cluster, node: Some(node) } = session.perform_for_result(request).await? {
        show_node(session, &cluster, &node).await?;
    }
    Ok(())
}

/// Removes a node. If it was the last one on a rented machine, the user is asked whether to destroy
/// that machine, unless `--destroy` or `--keep-machine` has decided it.
async fn remove(
    session: &Session,
    args: &NodeArgs,
    options: RemoveNode,
    keep_machine: bool,
) -> Outcome<()> {
    let destroy = options.destroy;
    let node = session.get(routes::show_node(&args.cluster, &args.node)).await?;
    let hosts = session.list(routes::list_hosts()).await?;
    let rented = hosts.into_iter().find(|host| {
        host.name == node.host && host.machine.is_some() && host.node_count == 1 && !host.first
    });
    if destroy && rented.is_none() {
        return Err(Failure::usage(
            "--destroy is only for the last node on a rented machine; nothing was changed",
        ));
    }
    let request = routes::remove_node(
        &args.cluster,
        &args.node,
        &RemoveNode { confirm: Some(node.name.clone()), ..options },
    );
    session.confirm(&request, &node.name).await?;
    let result = session.perform_for_result(request).await?;
    cluster::show(session, &args.cluster).await?;
    note(format!("node {} removed", node.name));
    provider::note_machines(&result.destroyed_machines, &result.kept_machines);
    if !keep_machine
        && !destroy
        && let Some(rented) = rented
        && host::offer_to_destroy(session, &rented).await?
    {
        let request =
            host::removal_request(&rented, /* gone */ false, /* destroy */ true);
        session.print_warnings(&request).await?;
        host::finish_removal(session, &rented, session.send(&request).await?).await?;
    }
    Ok(())
}

/// Promotes a node, and reports how long clients waited and what was lost.
async fn promote(session: &Session, args: &NodeArgs, allow_data_loss: bool) -> Outcome<()> {
    let node = session.get(routes::show_node(&args.cluster, &args.node)).await?;
    let body = PromoteNode { confirm: Some(node.name.clone()), allow_data_loss };
    let request = routes::promote_node(&args.cluster, &args.node, &body);
    session.confirm(&request, &node.name).await?;
    let result = session.perform_for_result(request).await?;
    show_node(session, &result.cluster, &result.node).await?;
    if let Some(gap) = result.gap_seconds {
        note(format!("clients had to wait for {}", seconds(gap)));
    }
    let planned_notes =
        result.planned.into_iter().flat_map(|planned| [planned.connections, planned.lost_slots]);
    planned_notes.chain([result.backup_refused, result.emptied]).flatten().for_each(note);
    if let Some(ForcedPromotion { lost, .. }) = result.forced {
        let amount = lost
            .bytes
            .map_or("an unknown amount".into(), |amount| format_distance(amount, lost.unit));
        // The amount is exact only if the old primary's remaining log was copied.
        let later_writes = if lost.log_taken {
            ""
        } else {
            ", and all writes after the last contact with the old primary"
        };
        note(format!("lost: {amount}{later_writes}; the old primary is fenced"));
        note(format!(
            "next: mainstay cluster resync {} --rewind (makes the old primary a replica)",
            args.cluster
        ));
    }
    if let Some(backup) = result.backup {
        note(format!("backup of the new primary: {backup}"));
    }
    Ok(())
}

async fn reboot(session: &Session, args: &NodeArgs) -> Outcome<()> {
    let node = session.get(routes::show_node(&args.cluster, &args.node)).await?;
    let body = Confirm { confirm: Some(node.name) };
    session.perform_and_show(routes::reboot_node(&args.cluster, &args.node, &body)).await
}

/// Formats the table of nodes that `cluster show` prints.
pub fn table(nodes: &[Node]) -> String {
    grid(Node::HEADER, nodes.iter().map(Row::cells))
}

fn role(node: &Node) -> String {
    format!(
        "{}{}",
        variant_name(&node.role),
        node.shard.map(|shard| format!(" of shard {shard}")).unwrap_or_default()
    )
}

fn status(node: &Node) -> String {
    let status = if node.verifying { "verifying".into() } else { variant_name(&node.status) };
    with_reason(status, &node.status_reason)
}

impl Row for Node {
    const EMPTY_MESSAGE: &'static str = "no nodes";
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
            local_time(self.created_at),
        ]
    }
}

/// Formats the replication lag. A unit that this version does not know is printed by its name.
fn lag(node: &Node) -> String {
    match node.lag_unit {
        OpenEnum::Unknown(unit) => or_dash(node.lag, |lag| format!("{lag} {unit}")),
        unit => or_dash(node.lag_bytes, |lag| format_distance(lag, unit)),
    }
}

/// Formats the distance between two positions of a log, in the unit in which the engine counts.
fn format_distance(distance: u64, unit: OpenEnum<PositionUnit>) -> String {
    if unit.is_bytes() { bytes(distance) } else { unit.format_amount(distance) }
}

impl Show for Node {
    fn to_text(&self) -> String {
        card(&[
            ("name", self.name.clone()),
            ("id", self.id.clone()),
            ("role", role(self)),
            ("status", status(self)),
            ("receives writes", yes_no(self.receives_clients)),
            ("host", self.host.clone()),
            ("plan", or_dash(self.size.as_ref(), super::resize::describe_size)),
            ("address", format!("{}:{}", self.address, self.port)),
            ("position", text_or_dash(&self.position)),
            ("lag", lag(self)),
            ("lag time", or_dash(self.lag_seconds, seconds)),
            ("connections", or_dash(self.connections, |n| n.to_string())),
            ("created", local_time(self.created_at)),
            ("last checked", local_time(self.observed_at)),
        ])
    }
}

impl Show for NodeMetrics {
    fn to_text(&self) -> String {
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_distance_has_the_unit_of_the_engine() {
        assert_eq!(format_distance(4096, PositionUnit::Bytes.into()), "4.0 KiB");
        assert_eq!(format_distance(4096, PositionUnit::Transactions.into()), "4 transactions");
    }
}
