//! Calls the management API, runs the command line tools for tasks that the API lacks, and probes a
//! node.

use super::{
    config::{self, HOME, NO_EPMD, environment, management_address, management_socket},
    own_user::{OWN_USER, own_password},
};
use crate::http::{Api, HttpTarget, elements, text};
use base64::{Engine as _, engine::general_purpose::STANDARD};
use mainstay_drivers::{
    Result,
    engine::{ClusterPeer, Exposure, Node},
    runtime::ToolCommand,
};
use mainstay_engine_support::{observe_without_server, served_instance, start_parameters};
use mainstay_model::{
    ActionKind, Error, ErrorCode, Message, Sensitive, Time,
    node::{EngineState, NodeObservation, NodeRole},
};
use reqwest::Method;
use serde_json::Value;
use std::{collections::BTreeMap, time::Duration};

/// Returns a client for the node's management API that is logged in as Mainstay's user.
pub(super) fn management_api(node: &Node) -> Api {
    let target = match node.exposure {
        Exposure::Served => HttpTarget::Tcp(management_address(node.plan.address, node.plan.port)),
        Exposure::Isolated => HttpTarget::Socket(management_socket(node)),
    };
    Api::new(&node.plan.name, target, authorization(node))
}

pub(super) fn peer_api(node: &Node, peer: &ClusterPeer) -> Api {
    Api::new(
        &peer.name,
        HttpTarget::Tcp(management_address(peer.address, peer.port)),
        authorization(node),
    )
}

fn authorization(node: &Node) -> String {
    format!("Basic {}", STANDARD.encode(format!("{OWN_USER}:{}", own_password(node))))
}

pub(super) async fn get(api: &Api, action: &str, path: &str) -> Result<Value> {
    api.call(action, Method::GET, &format!("/api/{path}"), None).await
}

pub(super) async fn put(api: &Api, action: &str, path: &str, body: Value) -> Result<()> {
    api.call(action, Method::PUT, &format!("/api/{path}"), Some(&body)).await.map(drop)
}

/// Deletes a resource. One that does not exist counts as deleted.
pub(super) async fn delete(api: &Api, action: &str, path: &str) -> Result<()> {
    let response = api.fetch(Method::DELETE, &format!("/api/{path}"), None).await?;
    if response.status.is_success() || response.is_not_found() {
        return Ok(());
    }
    Err(api.refusal_error(action, &response))
}

/// Maps the RabbitMQ name of each node in a cluster to whether the node is running.
pub(super) type Members = BTreeMap<String, bool>;

pub(super) async fn list_members(api: &Api) -> Result<Members> {
    // For a moment after its start, a node answers with an internal error.
    let nodes = get(api, "listing the nodes", "nodes?columns=name,running")
        .await
        .map_err(|e| Error::unavailable(ErrorCode::NoMembers, e.message))?;
    Ok(elements(&nodes)
        .map(|node| (text(&node["name"]).to_string(), node["running"] == true))
        .collect())
}

/// Whether a JSON array of strings contains `name`.
pub(super) fn contains_name(list: &Value, name: &str) -> bool {
    elements(list).any(|entry| entry == name)
}

/// Lists the queues of all virtual hosts, with their lengths.
pub(super) async fn queues_with_lengths(api: &Api) -> Result<Vec<Value>> {
    let mut queues: Vec<_> = elements(
        &get(api, "listing queues", "queues?disable_stats=true&enable_queue_totals=true").await?,
    )
    .cloned()
    .collect();
    // The first list lacks the lengths of streams. The list that has them is slower.
    if queues.iter().any(|queue| queue["type"] == "stream") {
        let lengths = get(api, "listing streams", "queues?columns=vhost,name,messages").await?;
        for stream in queues.iter_mut().filter(|queue| queue["type"] == "stream") {
            let entry = elements(&lengths)
                .find(|entry| entry["vhost"] == stream["vhost"] && entry["name"] == stream["name"]);
            stream["messages"] = entry.map_or(Value::Null, |entry| entry["messages"].clone());
        }
    }
    Ok(queues)
}

/// Lists the queues with their current state and members. [`queues_with_lengths`] also has their
/// lengths, but it comes from statistics, which can be minutes old after a leader change.
pub(super) async fn current_queues(api: &Api) -> Result<Vec<Value>> {
    Ok(elements(&get(api, "listing queues", "queues?disable_stats=true").await?).cloned().collect())
}

/// Lists up to five names of queues or other definitions for a message.
pub(super) fn format_names<'a>(queues: impl IntoIterator<Item = &'a Value>) -> String {
    let describe = |queue: &Value| match queue["vhost"].as_str().or(queue["virtual_host"].as_str())
    {
        Some("/") | None => text(&queue["name"]).to_string(),
        Some(vhost) => format!("{} in {vhost}", text(&queue["name"])),
    };
    let names: Vec<_> = queues.into_iter().map(describe).collect();
    let more =
        if names.len() > 5 { format!(" and {} more", names.len() - 5) } else { String::new() };
    names[..names.len().min(5)].join(", ") + &more
}

/// Runs a command line tool such as `rabbitmqctl` against the member `target`. Each start takes
/// about a second.
pub(super) async fn run_cli(node: &Node, tool: &str, target: &str, args: &[&str]) -> Result<()> {
    cli_output(node, tool, target, args).await.map(drop)
}

/// Like [`run_cli`], and returns what the tool has printed.
pub(super) async fn cli_output(
    node: &Node,
    tool: &str,
    target: &str,
    args: &[&str],
) -> Result<String> {
    let mut env = environment(node);
    env.insert("ERL_FLAGS".into(), format!("-noinput {NO_EPMD} -dist_listen false"));
    // Without this variable, the tool asks the system's resolver, which does not know the first
    // node's host name.
    env.insert("RABBITMQ_NODENAME".into(), target.into());
    let script = format!("{}/escript/{tool}", env.get(HOME).map_or("", String::as_str));
    let command = ToolCommand {
        env,
        working_dir: node.paths.run.clone(),
        timeout: Duration::from_secs(15 * 60),
        ..node.tool_command(
            "escript",
            [&script, "--longnames", "--node", target]
                .iter()
                .chain(args)
                .map(ToString::to_string)
                .collect::<Vec<_>>(),
        )
    };
    let output = node.runtime.exec(command).await?;
    if output.status == 0 {
        return Ok(String::from_utf8_lossy(&output.stdout).into_owned());
    }
    let stderr_start = output
        .stderr
        .lines()
        .map(str::trim)
        .filter(|line| !line.is_empty())
        .take(2)
        .collect::<Vec<_>>()
        .join(" ");
    Err(Error::unavailable(
        ErrorCode::ToolFailed,
        format!(
            "{tool} {} failed for {}: {}",
            args.first().unwrap_or(&""),
            node.plan.name,
            Sensitive(stderr_start)
        ),
    ))
}

/// Probes the node with local checks only. A cluster-wide request would wait for the other nodes,
/// one of which may hang.
pub(super) async fn probe(node: &Node, now: Time) -> NodeObservation {
    let starting = |reason: &str| NodeObservation {
        state: EngineState::Starting,
        ..NodeObservation::unknown(now, reason)
    };
    let api = management_api(node).with_timeout(mainstay_drivers::engine::PROBE_TIMEOUT);
    let response = match api.fetch(Method::GET, "/api/health/checks/local-alarms", None).await {
        Ok(response) => response,
        Err(e) if e.code == ErrorCode::NoServer => return observe_without_server(node, now).await,
        Err(e) => return NodeObservation::unknown(now, e.message),
    };
    let is_served = node.exposure == Exposure::Served;
    if is_served
        && tokio::net::TcpStream::connect((node.plan.address, node.plan.port)).await.is_err()
    {
        return starting("the process is running, but does not accept clients yet");
    }
    let describe_alarm = |alarm: &Value| {
        match text(&alarm["resource"]) {
        "memory" => "it uses more memory than vm_memory_high_watermark.absolute; consume messages, or raise that setting".to_string(),
        _ => "less disk space is free than disk_free_limit.absolute; free some, consume messages, or lower that setting".into(),
    }
    };
    // An alarm makes the health check fail, but the node runs: it only blocks publishers.
    let blocked = elements(&response.body["alarms"]).next().map(describe_alarm);
    match response.status {
        status if status.is_success() || blocked.is_some() => NodeObservation {
            state: EngineState::Ready,
            role: Some(NodeRole::Primary),
            detail: None,
            blocked,
            pending_settings: start_parameters::pending_settings(&config::parameters(), node)
                .await
                .unwrap_or_default(),
            ..NodeObservation::unknown(now, "")
        },
        _ if response.refuses_login() && (!is_served || has_just_started(node, now).await) => {
            starting("it is loading its users")
        }
        _ if response.refuses_login() => {
            let restart =
                ActionKind::RestartNode.on(&node.plan.cluster_name).target(&node.plan.name);
            let text = format!("the user {OWN_USER} was changed or deleted; {restart} restores it");
            NodeObservation::unknown(now, Message::new(text, [restart]))
        }
        _ => NodeObservation::unknown(now, response.reason()),
    }
}

/// Whether the process started so recently that it may not have imported Mainstay's user yet.
async fn has_just_started(node: &Node, now: Time) -> bool {
    let started = node
        .runtime
        .inspect(&served_instance(node))
        .await
        .ok()
        .and_then(|instance| instance.started_at);
    started.is_some_and(|started_at| now.seconds_since(started_at) < 15.0)
}
