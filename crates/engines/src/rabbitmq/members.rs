//! Adds and removes nodes, and checks whether a node can be stopped safely.
//!
//! The first node is the one that began the cluster. It has a fixed RabbitMQ name, whose address
//! the other nodes must know. A member of a queue is its replica on one node.

use super::{
    RabbitMq,
    api::{
        Members, contains_name, current_queues, format_names, get, list_members, management_api,
        peer_api, probe, put, run_cli,
    },
    copies,
    member::{FIRST_NODE_NAME, Member},
};
use crate::http::{Api, elements, text};
use async_trait::async_trait;
use mainstay_drivers::{
    Result,
    engine::{ClusterPeer, ManagedServer, Node},
    multi_primary::{ClusterBootstrap, MultiPrimary, QuorumStatus, StopReason},
    progress::Progress,
    wait::Wait,
};
use mainstay_model::{ActionKind, Error, ErrorCode, Time, node::EngineState};
use reqwest::Method;
use serde_json::{Value, json};
use std::{
    net::{IpAddr, Ipv4Addr},
    time::Duration,
};
use tokio::time::timeout;

/// The global parameter from which joining nodes learn the first node's address.
pub(super) const FIRST_PARAMETER: &str = "mainstay-first-node";
/// How long the queues of a node that has just started may take to catch up.
const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(60);

#[async_trait]
impl MultiPrimary for RabbitMq {
    fn notes(&self) -> &'static [&'static str] {
        &[
            "Durable queues are quorum queues by default: a message is confirmed when a majority of the nodes has it on disk.",
            "A classic, exclusive or auto-delete queue is on one node only. It is unavailable while that node is down, and lost with its data.",
            "Without a majority, no node accepts messages. Three nodes survive the crash of one, five nodes that of two.",
            "A backup has definitions only, no messages, unless all nodes stop for it.",
        ]
    }

    fn bootstrap(&self) -> Option<&dyn ClusterBootstrap> {
        None
    }

    /// Only records in this node's [`Member`] file whom it has to join. `admit_member` makes it
    /// join once it has started.
    async fn join(&self, node: &Node, member: &ClusterPeer, progress: &Progress) -> Result<()> {
        progress.start_phase("adding the node to the cluster");
        let api = peer_api(node, member);
        let parameter = get(
            &api,
            "looking for the first node",
            &format!("global-parameters/{FIRST_PARAMETER}"),
        )
        .await?;
        // The cluster's user can change the parameter, and the node connects to this address, so it
        // must be a loopback address.
        let first_address =
            text(&parameter["value"]).parse().ok().filter(Ipv4Addr::is_loopback).map(IpAddr::V4);
        let message = format!(
            "the global parameter {FIRST_PARAMETER} was changed; restart {} to restore it",
            member.name
        );
        let first_address =
            first_address.ok_or_else(|| Error::failed(ErrorCode::NoFirstNode, message))?;
        let own_member = Member { first: Some(first_address), joins: None };
        let nodes = list_members(&api).await?;
        let joins = own_member
            .possible_names(node, member.address)
            .into_iter()
            .find(|name| nodes.get(name) == Some(&true));
        let joins = joins.ok_or_else(|| {
            Error::unavailable(
                ErrorCode::Upstream,
                format!("{} is not running in the cluster", member.name),
            )
        })?;
        let own_member = Member { joins: Some(joins.clone()), ..own_member };
        own_member.write(node).await?;
        // If this node was a member before its data was replaced, that member is removed. It must
        // not get its vote back without its data.
        for name in own_member
            .possible_names(node, node.plan.address)
            .iter()
            .filter(|name| nodes.contains_key(*name))
        {
            // The node has not started yet, so its files are written first: the tool needs the
            // Erlang cookie among them.
            node.put_files(self.service(&self.prepare_start(node).await?).files).await?;
            run_cli(node, "rabbitmqctl", &joins, &["forget_cluster_node", name]).await?;
        }
        Ok(())
    }

    /// Joins the cluster and its queues, if that is still to do. While the node is starting, this
    /// succeeds without joining, and the caller calls it again.
    async fn admit_member(&self, node: &Node) -> Result<()> {
        let own_member = Member::read(node).await?;
        let Some(join_through) = &own_member.joins else { return Ok(()) };
        if probe(node, Time::default()).await.state != EngineState::Ready {
            return Ok(());
        }
        let api = management_api(node);
        let name = own_member.name(node);
        let Ok(nodes) = list_members(&api).await else { return Ok(()) };
        // A node that lists only itself has not joined yet.
        if nodes.len() == 1 {
            run_cli(node, "rabbitmqctl", &name, &["join_cluster", join_through]).await?;
        }
        join_all_queues(node, &name).await?;
        Member { joins: None, ..own_member }.write(node).await
    }

    async fn check_can_stop(&self, node: &Node, purpose: StopReason) -> Result<()> {
        let api = management_api(node);
        let name = Member::read(node).await?.name(node);
        if purpose != StopReason::Restart {
            let queues = current_queues(&api).await?;
            // Before a removal or a move, `evacuate` copies the quorum queues to other nodes.
            let is_copied_first =
                |queue: &Value| purpose != StopReason::Resync && queue["type"] == "quorum";
            let endangered: Vec<_> = queues
                .iter()
                .filter(|queue| may_lose_messages_with(queue, &name) && !is_copied_first(queue))
                .collect();
            if !endangered.is_empty() {
                let message = format!(
                    "messages could be lost with the data of {}: it has the classic queues, streams or only copies {}. Consume their \
                     messages and delete them first",
                    node.plan.name,
                    format_names(endangered)
                );
                return Err(Error::conflict(ErrorCode::OnlyCopy, message));
            }
            if purpose == StopReason::Resync {
                require_no_two_member_queues(node, &queues, &name)?;
            }
        }
        // A node that is being removed leaves its queues before it stops. A cluster of one or two
        // nodes cannot keep a quorum in any case.
        if matches!(purpose, StopReason::Removal | StopReason::Move)
            || list_members(&api).await?.len() <= 2
        {
            Ok(())
        } else {
            wait_until_not_critical(node, &api, &name).await
        }
    }

    async fn sole_copies(&self, node: &Node, absent: &ClusterPeer) -> Result<Option<String>> {
        let names = Member::read(node).await?.possible_names(node, absent.address);
        let all_queues = current_queues(&management_api(node)).await?;
        // A stream's running members have its confirmed messages.
        let is_shared =
            |queue: &Value| queue["type"] == "stream" && elements(&queue["members"]).count() > 1;
        let queues: Vec<_> = all_queues
            .iter()
            .filter(|queue| {
                !is_shared(queue) && names.iter().any(|name| may_lose_messages_with(queue, name))
            })
            .collect();
        Ok((!queues.is_empty())
            .then(|| format!("the messages of the queues {}", format_names(queues))))
    }

    async fn evacuate(&self, node: &Node) -> Result<()> {
        let name = Member::read(node).await?.name(node);
        copies::replace_member(node, &name).await
    }

    async fn remove_member(&self, node: &Node, leaving: &ClusterPeer) -> Result<()> {
        let own_member = Member::read(node).await?;
        let nodes = list_members(&management_api(node)).await?;
        let name = own_member.name(node);
        for (leaving_name, is_running) in own_member
            .possible_names(node, leaving.address)
            .iter()
            .filter_map(|name| nodes.get_key_value(name))
        {
            if *is_running {
                // Clients may have declared queues since the evacuation.
                copies::replace_member(node, leaving_name).await?;
                // Shrink the queues while the node still runs: one of two members cannot remove the
                // other alone.
                run_cli(node, "rabbitmq-queues", &name, &["shrink", leaving_name]).await?;
                run_cli(node, "rabbitmqctl", leaving_name, &["stop_app"]).await?;
            }
            run_cli(node, "rabbitmqctl", &name, &["forget_cluster_node", leaving_name]).await?;
        }
        // A member that was down is replaced only now, because a stream accepts no new member while
        // another one lags. A queue that gets no new member must not block the removal, and the
        // cluster's status names it.
        if let Err(e) = copies::add_missing_members(node).await {
            tracing::warn!("{} has queues with too few members: {e}", node.plan.cluster_name);
        }
        Ok(())
    }

    async fn membership(&self, node: &Node) -> Result<QuorumStatus> {
        let own_member = Member::read(node).await?;
        if own_member.joins.is_some() {
            return Ok(QuorumStatus {
                serves: false,
                others: vec![],
                position: None,
                detail: Some("it is joining the others".into()),
            });
        }
        let nodes = list_members(&management_api(node)).await?;
        let is_running = |peer: &&ClusterPeer| {
            own_member
                .possible_names(node, peer.address)
                .iter()
                .any(|name| nodes.get(name) == Some(&true))
        };
        let others = node
            .plan
            .peers
            .iter()
            .flatten()
            .filter(is_running)
            .map(|peer| peer.name.clone())
            .collect();
        let serves = count_running(&nodes) * 2 > nodes.len();
        Ok(QuorumStatus {
            serves,
            others,
            position: None,
            detail: (!serves).then(|| "it is not connected to a majority of the nodes".into()),
        })
    }
}

fn count_running(members: &Members) -> usize {
    members.values().filter(|is_running| **is_running).count()
}

/// Whether the queue could lose messages with the data of the node `name`. That holds for every
/// member of a stream, because RabbitMQ does not report whether the others have caught up.
fn may_lose_messages_with(queue: &Value, name: &str) -> bool {
    match text(&queue["type"]) {
        "quorum" => !elements(&queue["members"]).any(|member| member != name),
        "stream" => !queue["members"].is_array() || contains_name(&queue["members"], name),
        _ => queue["durable"] == true && queue["exclusive"] != true && queue["node"] == name,
    }
}

/// Refuses to rebuild a node that is one of a queue's two members. The other member would have no
/// majority to take the node back.
fn require_no_two_member_queues(node: &Node, queues: &[Value], name: &str) -> Result<()> {
    let two_member_queues: Vec<_> = queues
        .iter()
        .filter(|queue| {
            elements(&queue["members"]).count() == 2 && contains_name(&queue["members"], name)
        })
        .collect();
    if two_member_queues.is_empty() {
        return Ok(());
    }
    let restart = ActionKind::RestartCluster.on(&node.plan.cluster_name);
    let message = format!(
        "these queues have two members, and would lose their quorum with the data of {}: {}. Run \
         {restart} first, which gives them a third",
        node.plan.name,
        format_names(two_member_queues)
    );
    Err(Error::conflict(ErrorCode::MajorityLost, message).with_action(restart))
}

/// Whether the queue loses its quorum if the node `name` stops. `reported` lists the queues that
/// the server reports as critical. A queue with one or two members has no quorum to keep.
fn is_quorum_critical(queue: &Value, name: &str, reported: &Value) -> bool {
    let members = elements(&queue["members"]).count();
    let others = elements(&queue["online"]).filter(|member| *member != name).count();
    // Only the server knows which members are still catching up.
    let is_reported = elements(reported)
        .any(|entry| entry["name"] == queue["name"] && entry["virtual_host"] == queue["vhost"]);
    members > 2 && contains_name(&queue["members"], name) && (is_reported || others * 2 <= members)
}

/// Waits until no queue needs the node `name` for its quorum.
async fn wait_until_not_critical(node: &Node, api: &Api, name: &str) -> Result<()> {
    let mut wait = Wait::new(CATCH_UP_TIMEOUT, Duration::from_millis(500));
    loop {
        // This health check fails instead of naming a queue whose name is not ASCII, so
        // `is_quorum_critical` also counts the members itself.
        let health =
            api.fetch(Method::GET, "/api/health/checks/node-is-quorum-critical", None).await?.body;
        let queues = current_queues(api).await?;
        let critical: Vec<_> = queues
            .iter()
            .filter(|queue| is_quorum_critical(queue, name, &health["queues"]))
            .collect();
        if critical.is_empty() {
            return Ok(());
        }
        if !wait.tick().await {
            let message = format!(
                "{} is not stopped, because these queues would lose their quorum: {}. Try again when their other members run, or stop and \
                 start the whole cluster",
                node.plan.name,
                format_names(critical)
            );
            return Err(Error::conflict(ErrorCode::MajorityLost, message));
        }
    }
}

/// Makes a new node a member of all quorum queues and streams. Existing ones do not grow by
/// themselves.
async fn join_all_queues(node: &Node, name: &str) -> Result<()> {
    let queues_without_node = async || {
        let lacks = |queue: &Value| {
            matches!(text(&queue["type"]), "quorum" | "stream")
                && !contains_name(&queue["online"], name)
        };
        Ok::<Vec<_>, Error>(
            current_queues(&management_api(node)).await?.into_iter().filter(lacks).collect(),
        )
    };
    let missing = queues_without_node().await?;
    if missing.iter().any(|queue| queue["type"] == "quorum") {
        run_cli(node, "rabbitmq-queues", name, &["grow", name, "all"]).await?;
    }
    let mut streams: Vec<&Value> =
        missing.iter().filter(|queue| queue["type"] == "stream").collect();
    let mut wait = Wait::new(CATCH_UP_TIMEOUT, Duration::from_millis(200));
    loop {
        // A stream refuses a new member while the previous new member is still copying its
        // messages, which is common after a restore.
        let mut reason = String::new();
        for stream in std::mem::take(&mut streams) {
            match copies::add_member(node, stream, name).await {
                Ok(()) => wait.reset(),
                Err(e) => {
                    reason = format!(" ({})", e.message);
                    streams.push(stream);
                }
            }
        }
        let remaining = queues_without_node().await?;
        if remaining.is_empty() {
            return Ok(());
        }
        if !wait.tick().await {
            let message = format!(
                "{} is not a member of {} yet{reason}",
                node.plan.name,
                format_names(&remaining)
            );
            return Err(Error::unavailable(ErrorCode::NotCopied, message));
        }
    }
}

/// Stores the first node's address in the global parameter [`FIRST_PARAMETER`].
pub(super) async fn record_first_node(node: &Node) -> Result<()> {
    let address = Member::read(node).await?.first.unwrap_or(node.plan.address);
    let parameter = json!({ "name": FIRST_PARAMETER, "value": address });
    put(
        &management_api(node),
        "recording the first node",
        &format!("global-parameters/{FIRST_PARAMETER}"),
        parameter,
    )
    .await
}

/// Puts the node into maintenance mode if the others keep a majority without it. That closes its
/// clients' connections, and transfers the leadership of its queues. The next start ends the mode.
pub(super) async fn drain(node: &Node) -> Result<()> {
    let own_member = Member::read(node).await?;
    let nodes = list_members(&management_api(node).with_timeout(Duration::from_secs(5))).await?;
    if count_running(&nodes) * 2 <= nodes.len() {
        // A stopping node records that its classic queues have stopped. Without a majority that
        // cannot succeed, and it would wait 30 seconds.
        const SHORTEN_TIMEOUT: &str = "application:set_env(khepri, default_timeout, 500).";
        let name = own_member.name(node);
        let shorten = run_cli(node, "rabbitmqctl", &name, &["eval", SHORTEN_TIMEOUT]);
        return timeout(Duration::from_secs(15), shorten).await.unwrap_or(Ok(()));
    }
    // Without this node the others have no majority, so they cannot take over its queues.
    if count_running(&nodes).saturating_sub(1) * 2 <= nodes.len() {
        return Ok(());
    }
    let drained = timeout(
        CATCH_UP_TIMEOUT,
        run_cli(node, "rabbitmq-upgrade", &own_member.name(node), &["drain"]),
    )
    .await;
    drained.unwrap_or_else(|_| Err(Error::timed_out("handing over its queues took too long")))
}

pub(super) async fn is_first_and_alone(node: &Node) -> Result<bool> {
    Ok(Member::read(node).await?.name(node) == FIRST_NODE_NAME
        && node.plan.peers.as_ref().is_none_or(Vec::is_empty))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_depends_on_a_node() {
        let queue = |kind: &str, members: &[&str], online: &[&str]| json!({ "type": kind, "members": members, "online": online });
        let classic = |node: &str, exclusive: bool| json!({ "type": "classic", "durable": true, "exclusive": exclusive, "node": node });
        let three = ["a", "b", "c"];
        for (queue, is_needed, loses_quorum) in [
            (queue("quorum", &three, &three), false, false),
            (queue("quorum", &three, &["a", "b"]), false, true),
            (queue("quorum", &["a"], &["a"]), true, false),
            (queue("stream", &three, &three), true, false),
            (queue("stream", &["b"], &["b"]), false, false),
            (json!({ "type": "stream" }), true, false),
            (classic("a", false), true, false),
            (classic("a", true), false, false),
            (classic("b", false), false, false),
        ] {
            assert_eq!(
                (
                    may_lose_messages_with(&queue, "a"),
                    is_quorum_critical(&queue, "a", &Value::Null)
                ),
                (is_needed, loses_quorum),
                "{queue}"
            );
        }
    }
}
