//! How nodes join and leave, and what must hold before one stops.

use super::{
    RabbitMq,
    api::{Members, api, api_at, get, has, members, named, placed_queues, probe, put, tool},
    copies,
    member::{FIRST, Member},
};
use crate::http::{Api, elements, text};
use async_trait::async_trait;
use mainstay_drivers::{
    Result,
    engine::{ClusterPeer, ManagedServer, Node},
    multi_primary::{ClusterBootstrap, MultiPrimary, QuorumStatus, StopReason},
    progress::Progress,
};
use mainstay_model::{Error, ErrorCode, Time, node::EngineState};
use reqwest::Method;
use serde_json::{Value, json};
use std::{
    net::{IpAddr, Ipv4Addr},
    time::Duration,
};
use tokio::time::{Instant, sleep, timeout};

/// The global parameter by which nodes that join learn the address of the first.
pub(super) const FIRST_PARAMETER: &str = "mainstay-first-node";
/// How long the queues of a node that has just started may take to catch up.
const CATCH_UP: Duration = Duration::from_secs(60);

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

    async fn join(&self, node: &Node, member: &ClusterPeer, progress: &Progress) -> Result<()> {
        progress.start_phase("adding the node to the cluster");
        let api = api_at(node, member);
        let first = get(
            &api,
            "looking for the first node",
            &format!("global-parameters/{FIRST_PARAMETER}"),
        )
        .await?;
        // The customer can change it, and the node connects to it.
        let first =
            text(&first["value"]).parse().ok().filter(Ipv4Addr::is_loopback).map(IpAddr::V4);
        let changed = format!(
            "the global parameter {FIRST_PARAMETER} was changed; restart {} to restore it",
            member.name
        );
        let first = first.ok_or_else(|| Error::failed(ErrorCode::NoFirstNode, changed))?;
        let own = Member { first: Some(first), joins: None };
        let all = members(&api).await?;
        let joins = own
            .names_at(node, member.address)
            .into_iter()
            .find(|name| all.get(name) == Some(&true));
        let joins = joins.ok_or_else(|| {
            Error::unavailable(
                ErrorCode::Upstream,
                format!("{} is not running in the cluster", member.name),
            )
        })?;
        let own = Member { joins: Some(joins.clone()), ..own };
        own.write(node).await?;
        // The member that this node was before its data was replaced must not get its vote back
        // without that data.
        for name in
            own.names_at(node, node.plan.address).iter().filter(|name| all.contains_key(*name))
        {
            node.put_files(self.service(&self.prepare_start(node).await?).files).await?;
            tool(node, "rabbitmqctl", &joins, &["forget_cluster_node", name]).await?;
        }
        Ok(())
    }

    async fn admit_member(&self, node: &Node) -> Result<()> {
        let own = Member::read(node).await?;
        let Some(member) = &own.joins else { return Ok(()) };
        if probe(node, Time::default()).await.state != EngineState::Ready {
            return Ok(());
        }
        let api = api(node);
        let name = own.name(node);
        let Ok(all) = members(&api).await else { return Ok(()) };
        if all.len() == 1 {
            tool(node, "rabbitmqctl", &name, &["join_cluster", member]).await?;
        }
        copy_queues(node, &name).await?;
        Member { joins: None, ..own }.write(node).await
    }

    async fn check_can_stop(&self, node: &Node, purpose: StopReason) -> Result<()> {
        let api = api(node);
        let name = Member::read(node).await?.name(node);
        if purpose != StopReason::Restart {
            let all = placed_queues(&api).await?;
            let is_copied_first =
                |queue: &Value| purpose != StopReason::Resync && queue["type"] == "quorum";
            let endangered: Vec<_> =
                all.iter().filter(|queue| needs(queue, &name) && !is_copied_first(queue)).collect();
            if !endangered.is_empty() {
                let sentence = format!(
                    "messages could be lost with the data of {}: it has the classic queues, streams or only copies {}. Consume their \
                     messages and delete them first",
                    node.plan.name,
                    named(endangered)
                );
                return Err(Error::conflict(ErrorCode::OnlyCopy, sentence));
            }
            if purpose == StopReason::Resync {
                refuse_pairs(node, &all, &name)?;
            }
        }
        // The queues give up a node that is removed before it stops. One or two nodes cannot keep a
        // quorum.
        if matches!(purpose, StopReason::Removal | StopReason::Move)
            || members(&api).await?.len() <= 2
        {
            Ok(())
        } else {
            keeps_quorum(node, &api, &name).await
        }
    }

    async fn sole_copies(&self, node: &Node, absent: &ClusterPeer) -> Result<Option<String>> {
        let names = Member::read(node).await?.names_at(node, absent.address);
        let all = placed_queues(&api(node)).await?;
        // The members of a stream that run have its confirmed messages.
        let is_shared =
            |queue: &Value| queue["type"] == "stream" && elements(&queue["members"]).count() > 1;
        let queues: Vec<_> = all
            .iter()
            .filter(|queue| !is_shared(queue) && names.iter().any(|name| needs(queue, name)))
            .collect();
        Ok((!queues.is_empty()).then(|| format!("the messages of the queues {}", named(queues))))
    }

    async fn evacuate(&self, node: &Node) -> Result<()> {
        let name = Member::read(node).await?.name(node);
        copies::replace(node, &name).await
    }

    async fn remove_member(&self, node: &Node, leaving: &ClusterPeer) -> Result<()> {
        let own = Member::read(node).await?;
        let all = members(&api(node)).await?;
        let name = own.name(node);
        for (gone, runs) in
            own.names_at(node, leaving.address).iter().filter_map(|name| all.get_key_value(name))
        {
            if *runs {
                // Clients may have declared queues since the evacuation.
                copies::replace(node, gone).await?;
                // While it runs: one member of two cannot remove the other.
                tool(node, "rabbitmq-queues", &name, &["shrink", gone]).await?;
                tool(node, "rabbitmqctl", gone, &["stop_app"]).await?;
            }
            tool(node, "rabbitmqctl", &name, &["forget_cluster_node", gone]).await?;
        }
        // A member that was down is replaced only now, as a stream accepts no new member beside
        // one that lags. A queue that gets none must not block the removal: the status names it.
        if let Err(e) = copies::replenish(node).await {
            tracing::warn!("{} has queues with too few members: {e}", node.plan.cluster_name);
        }
        Ok(())
    }

    async fn membership(&self, node: &Node) -> Result<QuorumStatus> {
        let own = Member::read(node).await?;
        if own.joins.is_some() {
            return Ok(QuorumStatus {
                serves: false,
                others: vec![],
                position: None,
                detail: Some("it is joining the others".into()),
            });
        }
        let all = members(&api(node)).await?;
        let runs = |peer: &&ClusterPeer| {
            own.names_at(node, peer.address).iter().any(|name| all.get(name) == Some(&true))
        };
        let others =
            node.plan.peers.iter().flatten().filter(runs).map(|peer| peer.name.clone()).collect();
        let serves = running(&all) * 2 > all.len();
        Ok(QuorumStatus {
            serves,
            others,
            position: None,
            detail: (!serves).then(|| "it is not connected to a majority of the nodes".into()),
        })
    }
}

fn running(members: &Members) -> usize {
    members.values().filter(|runs| **runs).count()
}

/// Nothing tells whether the other members of a stream have caught up.
fn needs(queue: &Value, name: &str) -> bool {
    match text(&queue["type"]) {
        "quorum" => !elements(&queue["members"]).any(|member| member != name),
        "stream" => !queue["members"].is_array() || has(&queue["members"], name),
        _ => queue["durable"] == true && queue["exclusive"] != true && queue["node"] == name,
    }
}

/// The other member of two has no majority to take a rebuilt node back.
fn refuse_pairs(node: &Node, queues: &[Value], name: &str) -> Result<()> {
    let pairs: Vec<_> = queues
        .iter()
        .filter(|queue| elements(&queue["members"]).count() == 2 && has(&queue["members"], name))
        .collect();
    if pairs.is_empty() {
        return Ok(());
    }
    let sentence = format!(
        "these queues have two members, and would lose their quorum with the data of {}: {}. Run \
         `mainstay cluster restart {}` first, which gives them a third",
        node.plan.name,
        named(pairs),
        node.plan.cluster_name
    );
    Err(Error::conflict(ErrorCode::MajorityLost, sentence))
}

/// A queue of one or two members has no quorum to keep.
fn is_critical(queue: &Value, name: &str, said: &Value) -> bool {
    let members = elements(&queue["members"]).count();
    let others = elements(&queue["online"]).filter(|member| *member != name).count();
    // Only the server knows which members are still catching up.
    let is_named = elements(said)
        .any(|named| named["name"] == queue["name"] && named["virtual_host"] == queue["vhost"]);
    members > 2 && has(&queue["members"], name) && (is_named || others * 2 <= members)
}

async fn keeps_quorum(node: &Node, api: &Api, name: &str) -> Result<()> {
    let begun = Instant::now();
    loop {
        // It fails instead of naming a queue whose name is not ASCII.
        let said =
            api.fetch(Method::GET, "/api/health/checks/node-is-quorum-critical", None).await?.body;
        let all = placed_queues(api).await?;
        let critical: Vec<_> =
            all.iter().filter(|queue| is_critical(queue, name, &said["queues"])).collect();
        if critical.is_empty() {
            return Ok(());
        }
        if begun.elapsed() > CATCH_UP {
            let sentence = format!(
                "{} is not stopped, because these queues would lose their quorum: {}. Try again when their other members run, or stop and \
                 start the whole cluster",
                node.plan.name,
                named(critical)
            );
            return Err(Error::conflict(ErrorCode::MajorityLost, sentence));
        }
        sleep(Duration::from_millis(500)).await;
    }
}

/// Queues that existed before a node came do not use it by themselves.
async fn copy_queues(node: &Node, name: &str) -> Result<()> {
    let lacking = async || {
        let lacks = |queue: &Value| {
            matches!(text(&queue["type"]), "quorum" | "stream") && !has(&queue["online"], name)
        };
        Ok::<Vec<_>, Error>(placed_queues(&api(node)).await?.into_iter().filter(lacks).collect())
    };
    let before = lacking().await?;
    if before.iter().any(|queue| queue["type"] == "quorum") {
        tool(node, "rabbitmq-queues", name, &["grow", name, "all"]).await?;
    }
    let mut streams: Vec<&Value> =
        before.iter().filter(|queue| queue["type"] == "stream").collect();
    let mut since = Instant::now();
    loop {
        // A stream refuses a member while the node that joined before still copies its messages,
        // which is usual after a restore.
        let mut reason = String::new();
        for stream in std::mem::take(&mut streams) {
            match copies::add_member(node, stream, name).await {
                Ok(()) => since = Instant::now(),
                Err(e) => {
                    reason = format!(" ({})", e.message);
                    streams.push(stream);
                }
            }
        }
        let left = lacking().await?;
        if left.is_empty() {
            return Ok(());
        }
        if since.elapsed() > CATCH_UP {
            let sentence =
                format!("{} is not a member of {} yet{reason}", node.plan.name, named(&left));
            return Err(Error::unavailable(ErrorCode::NotCopied, sentence));
        }
        sleep(Duration::from_millis(200)).await;
    }
}

pub(super) async fn announce_first(node: &Node) -> Result<()> {
    let address = Member::read(node).await?.first.unwrap_or(node.plan.address);
    let parameter = json!({ "name": FIRST_PARAMETER, "value": address });
    put(
        &api(node),
        "recording the first node",
        &format!("global-parameters/{FIRST_PARAMETER}"),
        parameter,
    )
    .await
}

/// Closes its clients' connections and hands its queues to other leaders, if the others go on
/// without it. The next start ends that.
pub(super) async fn drain(node: &Node) -> Result<()> {
    let own = Member::read(node).await?;
    let all = members(&api(node).with_timeout(Duration::from_secs(5))).await?;
    if running(&all) * 2 <= all.len() {
        // A stopping node records that its classic queues have stopped. Without a majority that
        // cannot succeed, and it would wait 30 seconds.
        const GIVE_UP: &str = "application:set_env(khepri, default_timeout, 500).";
        let name = own.name(node);
        let shorten = tool(node, "rabbitmqctl", &name, &["eval", GIVE_UP]);
        return timeout(Duration::from_secs(15), shorten).await.unwrap_or(Ok(()));
    }
    if running(&all).saturating_sub(1) * 2 <= all.len() {
        return Ok(());
    }
    let drained =
        timeout(CATCH_UP, tool(node, "rabbitmq-upgrade", &own.name(node), &["drain"])).await;
    drained.unwrap_or_else(|_| Err(Error::timed_out("handing over its queues took too long")))
}

pub(super) async fn is_first_and_alone(node: &Node) -> Result<bool> {
    Ok(Member::read(node).await?.name(node) == FIRST
        && node.plan.peers.as_ref().is_none_or(Vec::is_empty))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_depends_on_a_node() {
        let queue = |kind: &str, members: &[&str], online: &[&str]| json!({ "type": kind, "members": members, "online": online });
        let classic = |node: &str, exclusive: bool| json!({ "type": "classic", "durable": true, "exclusive": exclusive, "node": node });
        let all = ["a", "b", "c"];
        for (queue, is_needed, loses_quorum) in [
            (queue("quorum", &all, &all), false, false),
            (queue("quorum", &all, &["a", "b"]), false, true),
            (queue("quorum", &["a"], &["a"]), true, false),
            (queue("stream", &all, &all), true, false),
            (queue("stream", &["b"], &["b"]), false, false),
            (json!({ "type": "stream" }), true, false),
            (classic("a", false), true, false),
            (classic("a", true), false, false),
            (classic("b", false), false, false),
        ] {
            assert_eq!(
                (needs(&queue, "a"), is_critical(&queue, "a", &Value::Null)),
                (is_needed, loses_quorum),
                "{queue}"
            );
        }
    }
}
