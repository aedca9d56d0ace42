//! Gives each quorum queue and stream three members, or one on each node of a smaller cluster.
//! RabbitMQ chooses the members when a queue is declared, and does not replace one that is removed.
//!
//! A member of a queue is its replica on one node.

use super::{
    api::{
        Members, contains_name, current_queues, format_names, list_members, management_api, run_cli,
    },
    member::Member,
};
use crate::http::{elements, encode_name, text};
use mainstay_drivers::{Result, engine::Node, wait::Wait};
use mainstay_model::{Error, ErrorCode, text::pluralize};
use reqwest::Method;
use serde_json::{Value, json};
use std::time::Duration;
use tokio::time::{Instant, sleep};

/// The number of members of a new quorum queue.
const DEFAULT_MEMBERS: usize = 3;
/// How long to wait for any queue to gain a member.
const STALL_TIMEOUT: Duration = Duration::from_secs(30);
/// How long new members may take to copy the messages of their queues.
const SYNC_TIMEOUT: Duration = Duration::from_secs(15 * 60);

/// Returns how many members a queue should have in a cluster of these nodes.
pub(super) fn expected_members(nodes: &Members) -> usize {
    nodes.len().min(DEFAULT_MEMBERS)
}

/// Returns how many more members the queue needs on these nodes. A member that is down counts as
/// present.
pub(super) fn missing_members(queue: &Value, nodes: &Members) -> usize {
    let is_replicated = matches!(text(&queue["type"]), "quorum" | "stream");
    // A stream lists no members until it has its first leader.
    if !is_replicated || !queue["members"].is_array() {
        return 0;
    }
    let present = elements(&queue["members"]).filter(|member| nodes.contains_key(text(member)));
    expected_members(nodes).saturating_sub(present.count())
}

/// Adds members on the other nodes to the queues of the running node `leaving`, and waits until the
/// new members of quorum queues have the messages.
pub(super) async fn replace_member(node: &Node, leaving: &str) -> Result<()> {
    let mut staying = list_members(&management_api(node)).await?;
    staying.remove(leaving);
    let targets = running_names(&staying);
    let is_affected = |queue: &Value| contains_name(&queue["members"], leaving);
    add_members(node, &staying, &targets, is_affected).await?;
    if current_queues(&management_api(node)).await?.iter().any(is_affected) {
        for target in &targets {
            wait_for_sync(node, target).await?;
        }
    }
    Ok(())
}

/// Adds members on any running node to the queues that have too few.
pub(super) async fn add_missing_members(node: &Node) -> Result<()> {
    let nodes = list_members(&management_api(node)).await?;
    let targets = running_names(&nodes);
    add_members(node, &nodes, &targets, |queue| can_grow(queue, &targets)).await
}

/// Adds a member on this node to the queues that have too few.
pub(super) async fn add_local_members(node: &Node) -> Result<()> {
    let member = Member::read(node).await?;
    let nodes = list_members(&management_api(node)).await?;
    // A joining node is added to all queues anyway. One of only two nodes may be about to be
    // removed, and a queue that it had joined meanwhile would lose its quorum.
    if member.joins.is_some() || nodes.len() < DEFAULT_MEMBERS {
        return Ok(());
    }
    let targets = [member.name(node)];
    add_members(node, &nodes, &targets, |queue| can_grow(queue, &targets)).await
}

fn running_names(nodes: &Members) -> Vec<String> {
    nodes.iter().filter(|(_, is_running)| **is_running).map(|(name, _)| name.clone()).collect()
}

/// Whether the queue can get a member on one of `targets`. That needs an online majority of its
/// members.
fn can_grow(queue: &Value, targets: &[String]) -> bool {
    let has_majority = elements(&queue["online"]).count() * 2 > elements(&queue["members"]).count();
    has_majority && targets.iter().any(|target| !contains_name(&queue["members"], target))
}

/// Adds members on `targets` until each chosen queue has enough of them on `nodes`. A queue accepts
/// one change at a time, so it gets one member in each round, and a refusal is tried again.
async fn add_members(
    node: &Node,
    nodes: &Members,
    targets: &[String],
    is_chosen: impl Fn(&Value) -> bool + Send + Sync,
) -> Result<()> {
    let mut fewest_missing = usize::MAX;
    let mut last_progress = Instant::now();
    let mut last_error: Option<Error> = None;
    loop {
        let queues = current_queues(&management_api(node)).await?;
        let incomplete_queues: Vec<&Value> = queues
            .iter()
            .filter(|queue| is_chosen(queue) && missing_members(queue, nodes) > 0)
            .collect();
        let missing: usize =
            incomplete_queues.iter().map(|queue| missing_members(queue, nodes)).sum();
        if missing == 0 {
            return Ok(());
        }
        if missing < fewest_missing {
            fewest_missing = missing;
            last_progress = Instant::now();
        } else if last_progress.elapsed() > STALL_TIMEOUT {
            let reason =
                last_error.map_or_else(|| "no running node took one".into(), |e| e.message);
            let message = format!(
                "these queues need {} and did not get another one: {} ({reason}). Start the nodes \
                 that are down, and try again",
                pluralize(expected_members(nodes), "member"),
                format_names(incomplete_queues)
            );
            return Err(Error::unavailable(ErrorCode::NotCopied, message));
        }
        for (queue, target) in choose_target_nodes(&incomplete_queues, &queues, targets) {
            if let Err(e) = add_member(node, queue, target).await {
                last_error = Some(e);
            }
        }
        sleep(Duration::from_millis(500)).await;
    }
}

/// Chooses a node for a new member of each queue in `incomplete_queues`: the target that hosts the
/// fewest queues.
fn choose_target_nodes<'a>(
    incomplete_queues: &[&'a Value],
    queues: &[Value],
    targets: &'a [String],
) -> Vec<(&'a Value, &'a str)> {
    let queues_on = |target: &str| {
        queues.iter().filter(|queue| contains_name(&queue["members"], target)).count()
    };
    let mut loads: Vec<_> =
        targets.iter().map(|target| (queues_on(target), target.as_str())).collect();
    let mut chosen = vec![];
    for queue in incomplete_queues {
        let candidates =
            loads.iter_mut().filter(|(_, target)| !contains_name(&queue["members"], target));
        if let Some((load, target)) = candidates.min() {
            *load += 1;
            chosen.push((*queue, *target));
        }
    }
    chosen
}

/// Adds a member on the node `target` to a quorum queue or stream.
pub(super) async fn add_member(node: &Node, queue: &Value, target: &str) -> Result<()> {
    let vhost = text(&queue["vhost"]);
    let name = text(&queue["name"]);
    if queue["type"] == "stream" {
        let vhost = format!("--vhost={vhost}");
        let args = ["add_replica", vhost.as_str(), "--", name, target];
        return run_cli(node, "rabbitmq-streams", target, &args).await;
    }
    let path =
        format!("/api/queues/quorum/{}/{}/replicas/add", encode_name(vhost), encode_name(name));
    let body = json!({ "node": target });
    management_api(node)
        .call("adding a member to a queue", Method::POST, &path, Some(&body))
        .await
        .map(drop)
}

/// Waits until the new quorum queue members on `target` have the messages. A new member is listed
/// at once, but votes only after that, and the management API does not show the difference.
async fn wait_for_sync(node: &Node, target: &str) -> Result<()> {
    const CHECK: &str = "check_if_new_quorum_queue_replicas_have_finished_initial_sync";
    let mut wait = Wait::new(SYNC_TIMEOUT, Duration::from_secs(1));
    while let Err(e) = run_cli(node, "rabbitmq-queues", target, &[CHECK]).await {
        if !wait.tick().await {
            let message = format!(
                "{target} has not copied the messages of its new queues yet; try again later ({})",
                e.message
            );
            return Err(Error::unavailable(ErrorCode::NotCopied, message));
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn queue(kind: &str, members: &[&str]) -> Value {
        json!({ "type": kind, "members": members, "online": members })
    }

    #[test]
    fn only_members_on_nodes_that_stay_count() {
        let three: &[&str] = &["a", "b", "c"];
        let rows: [(Value, &[&str], usize); 7] = [
            (queue("quorum", three), &["a", "b", "c", "d"], 0),
            (queue("quorum", three), &["a", "b", "d"], 1),
            (queue("quorum", three), &["a", "b"], 0),
            (queue("quorum", &["c"]), &["a"], 1),
            (queue("stream", &["a"]), three, 2),
            (json!({ "type": "stream" }), three, 0),
            (json!({ "type": "classic", "node": "a" }), three, 0),
        ];
        for (queue, names, missing) in rows {
            let nodes: Members = names.iter().map(|name| (name.to_string(), true)).collect();
            assert_eq!(missing_members(&queue, &nodes), missing, "{queue} on {names:?}");
        }
    }

    #[test]
    fn new_members_go_to_the_nodes_with_the_fewest_queues() {
        let pair = queue("quorum", &["a", "b"]);
        let queues = [pair.clone(), pair.clone(), pair, queue("quorum", &["a", "b", "c"])];
        let incomplete_queues: Vec<&Value> = queues[..3].iter().collect();
        let targets = ["a", "b", "c", "d"].map(String::from);
        let chosen = choose_target_nodes(&incomplete_queues, &queues, &targets);
        assert_eq!(Vec::from_iter(chosen.iter().map(|(_, target)| *target)), ["d", "c", "d"]);
        assert!(choose_target_nodes(&incomplete_queues, &queues, &targets[..2]).is_empty());
    }
}
