//! `mainstay node …`

use super::{
    cluster::{self, id_in},
    host, metrics, provider,
};
use crate::{
    args::node::{One, Verb},
    exit::{Exit, Failure, Outcome},
    output::{Row, Show, bytes, card, grid, local, note, or_dash, seconds, word, yes_no},
    session::{Ask, Session},
};
use mainstay_api_types::{AddNode, Confirm, Host, Node, NodeMetrics, Operation, PlaceNode, PromoteNode};
use mainstay_client::segment;

pub async fn run(s: &Session, verb: Verb) -> Outcome {
    match verb {
        Verb::List(a) => s.show(&s.list::<Node>(format!("{}/nodes", cluster::path(&a.cluster)), &[]).await?)?,
        Verb::Add { of, host, shard, mut size, machines } => {
            let machine = provider::order(s, machines, &mut size.plan).await?;
            add(s, &of.cluster, AddNode { host, shard, size: size.given(), machine }).await?;
        }
        Verb::Move { one, host } => move_to(s, &one, PlaceNode { host }).await?,
        Verb::Remove { one, destroy, keep_machine } => remove(s, &one, destroy, keep_machine).await?,
        Verb::Promote { one, allow_data_loss } => promote(s, &one, allow_data_loss).await?,
        Verb::Reboot(a) => reboot(s, &a).await?,
        Verb::Logs(a) => return super::node_logs::run(s, a).await,
        Verb::Metrics { one, range, period } => {
            let query = [&[("range", range)][..], &crate::input::period(period)?].concat();
            match &crate::input::pairs(&query)[..] {
                [] => s.show(&s.get::<NodeMetrics>(format!("{}/metrics", path(&one))).await?)?,
                query => s.show(&metrics::of(s, &one, query).await?)?,
            }
        }
    }
    Ok(Exit::Done)
}

pub(super) fn path(a: &One) -> String {
    format!("{}/nodes/{}", cluster::path(&a.cluster), segment(&a.node))
}

fn confirmation(node: &Node) -> Confirm {
    Confirm { confirm: Some(node.name.clone()) }
}

/// The node that an operation was about, as it is now.
async fn show_node(s: &Session, cluster: &str, o: &Operation, node: &str) -> Outcome<()> {
    let one = One { cluster: id_in(o, "cluster", cluster).into(), node: id_in(o, "node", node).into() };
    s.show(&s.get::<Node>(path(&one)).await?)
}

async fn add(s: &Session, cluster: &str, place: AddNode) -> Outcome<()> {
    let ask = Ask::post(format!("{}/nodes", cluster::path(cluster)), &place);
    if place.machine.is_some() {
        s.announce(&ask, true).await?;
    }
    if let Some(o) = s.perform(ask).await? {
        show_node(s, cluster, &o, "").await?;
        note(format!("next: mainstay node list {cluster}"));
    }
    Ok(())
}

async fn move_to(s: &Session, a: &One, place: PlaceNode) -> Outcome<()> {
    let node: Node = s.get(path(a)).await?;
    let ask = Ask::post(format!("{}/move", path(a)), &place);
    s.confirm(&ask, &node.name).await?;
    if let Some(o) = s.perform(ask).await? {
        show_node(s, &a.cluster, &o, "").await?;
    }
    Ok(())
}

async fn remove(s: &Session, a: &One, destroy: bool, keep_machine: bool) -> Outcome<()> {
    let node: Node = s.get(path(a)).await?;
    let hosts = s.list::<Host>("/hosts", &[]).await?;
    let rented = hosts.into_iter().find(|host| host.name == node.host && host.machine.is_some() && host.node_count == 1 && !host.first);
    if destroy && (rented.is_none() || s.common.no_wait) {
        let why = if rented.is_none() { "the last node on a rented machine" } else { "a command that waits; leave --no-wait out" };
        return Err(Failure::usage(format!("--destroy is only for {why}; nothing was changed")));
    }
    let ask = Ask::delete(path(a), &confirmation(&node));
    s.confirm(&ask, &node.name).await?;
    if s.perform(ask).await?.is_some() {
        s.show(&cluster::get(s, &a.cluster).await?)?;
        note(format!("node {} removed", node.name));
        if let Some(rented) = rented.filter(|_| !keep_machine)
            && (destroy || host::offer_to_destroy(s, &rented).await?)
        {
            let ask = host::removal(&rented, false, true);
            s.warn(&ask).await?;
            host::finish_removal(s, &rented, s.send(&ask, false).await?).await?;
        }
    }
    Ok(())
}

async fn promote(s: &Session, a: &One, allow_data_loss: bool) -> Outcome<()> {
    let node: Node = s.get(path(a)).await?;
    let body = PromoteNode { confirm: Some(node.name.clone()), allow_data_loss };
    let ask = Ask::post(format!("{}/promote", path(a)), &body);
    s.confirm(&ask, &node.name).await?;
    let Some(o) = s.perform(ask).await? else { return Ok(()) };
    show_node(s, &a.cluster, &o, &a.node).await?;
    if let Some(gap) = o.output.get("gap_seconds").and_then(|v| v.as_f64()) {
        note(format!("clients had to wait for {}", seconds(gap)));
    }
    ["connections", "lost_slots", "backup_refused"].iter().filter_map(|sentence| o.output.get(sentence)?.as_str()).for_each(note);
    tell_emptied(&o);
    if let Some(lost) = o.output.get("lost") {
        let known = lost.get("bytes").and_then(|v| v.as_u64()).map_or("an unknown amount".into(), bytes);
        let unseen = if lost["log_taken"] == true { "" } else { ", and all writes after the last contact with the old primary" };
        note(format!("lost: {known}{unseen}; the old primary is fenced"));
        note(format!("next: mainstay cluster resync {} (deletes the data of the old primary and makes it a replica)", a.cluster));
    }
    if let Some(backup) = o.output.get("backup").and_then(|v| v.as_str()) {
        note(format!("backup of the new primary: {backup}"));
    }
    Ok(())
}

/// Tables that are empty now, as the plan said.
pub(super) fn tell_emptied(o: &Operation) {
    if let Some(emptied) = o.output.get("emptied").and_then(|v| v.as_str()) {
        note(emptied);
    }
}

async fn reboot(s: &Session, a: &One) -> Outcome<()> {
    let node: Node = s.get(path(a)).await?;
    let ask = Ask::post(format!("{}/reboot", path(a)), &confirmation(&node));
    match s.perform(ask).await? {
        Some(o) => show_node(s, &a.cluster, &o, &a.node).await,
        None => Ok(()),
    }
}

/// Also below a cluster.
pub fn table(nodes: &[Node]) -> String {
    grid(Node::HEADER, nodes.iter().map(Row::cells))
}

fn role(n: &Node) -> String {
    format!("{}{}", word(&n.role), n.shard.map(|shard| format!(" of shard {shard}")).unwrap_or_default())
}

fn status(n: &Node) -> String {
    let reason = n.status_reason.as_ref().map(|r| format!(": {r}")).unwrap_or_default();
    format!("{}{reason}", word(&n.status))
}

impl Row for Node {
    const NONE: &'static str = "no nodes";
    const HEADER: &'static [&'static str] = &["node", "role", "status", "host", "address", "lag", "connections", "created"];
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
    or_dash(node.lag_bytes, |lag| if node.lag_unit.is_bytes() { bytes(lag) } else { node.lag_unit.amount(lag) })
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
            ("disk", format!("{} free of {}", bytes(self.disk_free_bytes), bytes(self.disk_total_bytes))),
            ("open files", or_dash(self.open_files, |n| n.to_string())),
            ("connections", or_dash(self.connections, |n| n.to_string())),
        ])
    }
}
