//! The management API, the command line tools for what that cannot do, and the state of a node.

use super::{
    config::{self, HOME, NO_EPMD, environment, management, management_socket},
    own_user::{OWN_USER, own_password},
};
use crate::http::{Api, HttpTarget, elements, text};
use base64::{Engine as _, engine::general_purpose::STANDARD};
use mainstay_drivers::{
    Result,
    engine::{ClusterPeer, Exposure, Node},
    runtime::ToolCommand,
};
use mainstay_engine_support::{served_instance, start_parameters, without_server};
use mainstay_model::{
    Error, ErrorCode, Time,
    node::{EngineState, NodeObservation, NodeRole},
};
use reqwest::Method;
use serde_json::Value;
use std::{collections::BTreeMap, time::Duration};

pub(super) fn api(node: &Node) -> Api {
    let at = match node.exposure {
        Exposure::Served => HttpTarget::Tcp(management(node.plan.address, node.plan.port)),
        Exposure::Isolated => HttpTarget::Socket(management_socket(node)),
    };
    Api::new(&node.plan.name, at, authorization(node))
}

pub(super) fn api_at(node: &Node, other: &ClusterPeer) -> Api {
    Api::new(
        &other.name,
        HttpTarget::Tcp(management(other.address, other.port)),
        authorization(node),
    )
}

fn authorization(node: &Node) -> String {
    format!("Basic {}", STANDARD.encode(format!("{OWN_USER}:{}", own_password(node))))
}

pub(super) async fn get(api: &Api, doing: &str, path: &str) -> Result<Value> {
    api.call(doing, Method::GET, &format!("/api/{path}"), None).await
}

pub(super) async fn put(api: &Api, doing: &str, path: &str, body: Value) -> Result<()> {
    api.call(doing, Method::PUT, &format!("/api/{path}"), Some(&body)).await.map(drop)
}

/// Succeeds also if there is no such thing.
pub(super) async fn delete(api: &Api, doing: &str, path: &str) -> Result<()> {
    let answer = api.fetch(Method::DELETE, &format!("/api/{path}"), None).await?;
    if answer.status.is_success() || answer.is_not_found() {
        return Ok(());
    }
    Err(api.refused(doing, &answer))
}

/// A name as one part of a path.
pub(super) fn segment(name: &str) -> String {
    let escape = |byte: u8| match byte.is_ascii_alphanumeric() {
        true => char::from(byte).to_string(),
        false => format!("%{byte:02X}"),
    };
    name.bytes().map(escape).collect()
}

/// The nodes of a cluster by their names in RabbitMQ, and whether each runs.
pub(super) type Members = BTreeMap<String, bool>;

pub(super) async fn members(api: &Api) -> Result<Members> {
    // For a moment after its start, a node answers with an internal error.
    let listed = get(api, "listing the nodes", "nodes?columns=name,running")
        .await
        .map_err(|e| Error::unavailable(ErrorCode::NoMembers, e.message))?;
    Ok(elements(&listed)
        .map(|node| (text(&node["name"]).to_string(), node["running"] == true))
        .collect())
}

/// Whether a list of strings has this one.
pub(super) fn has(list: &Value, name: &str) -> bool {
    elements(list).any(|one| one == name)
}

/// Of all virtual hosts.
pub(super) async fn queues(api: &Api) -> Result<Vec<Value>> {
    let mut all: Vec<_> = elements(
        &get(api, "listing queues", "queues?disable_stats=true&enable_queue_totals=true").await?,
    )
    .cloned()
    .collect();
    // That list has no lengths of streams. The one that has them takes longer.
    if all.iter().any(|queue| queue["type"] == "stream") {
        let lengths = get(api, "listing streams", "queues?columns=vhost,name,messages").await?;
        for stream in all.iter_mut().filter(|queue| queue["type"] == "stream") {
            let same = elements(&lengths)
                .find(|other| other["vhost"] == stream["vhost"] && other["name"] == stream["name"]);
            stream["messages"] = same.map_or(Value::Null, |same| same["messages"].clone());
        }
    }
    Ok(all)
}

/// How and where each queue is now. The other list has their lengths, from statistics that can be
/// minutes old after a leader changed.
pub(super) async fn placed_queues(api: &Api) -> Result<Vec<Value>> {
    Ok(elements(&get(api, "listing queues", "queues?disable_stats=true").await?).cloned().collect())
}

/// The first few, for people.
pub(super) fn named<'a>(queues: impl IntoIterator<Item = &'a Value>) -> String {
    let one = |queue: &Value| match queue["vhost"].as_str().or(queue["virtual_host"].as_str()) {
        Some("/") | None => text(&queue["name"]).to_string(),
        Some(vhost) => format!("{} in {vhost}", text(&queue["name"])),
    };
    let all: Vec<_> = queues.into_iter().map(one).collect();
    let more = if all.len() > 5 { format!(" and {} more", all.len() - 5) } else { String::new() };
    all[..all.len().min(5)].join(", ") + &more
}

/// Runs one of the tools against the member `target`. Each start takes about a second.
pub(super) async fn tool(node: &Node, name: &str, target: &str, args: &[&str]) -> Result<()> {
    let mut env = environment(node);
    env.insert("ERL_FLAGS".into(), format!("-noinput {NO_EPMD} -dist_listen false"));
    // Without it, the tool turns to the system's resolver, which does not know the first node.
    env.insert("RABBITMQ_NODENAME".into(), target.into());
    let script = format!("{}/escript/{name}", env.get(HOME).map_or("", String::as_str));
    let exec = ToolCommand {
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
    let out = node.runtime.exec(exec).await?;
    if out.status == 0 {
        return Ok(());
    }
    let said = out
        .stderr
        .lines()
        .map(str::trim)
        .filter(|line| !line.is_empty())
        .take(2)
        .collect::<Vec<_>>()
        .join(" ");
    Err(Error::unavailable(
        ErrorCode::ToolFailed,
        format!("{name} {} failed for {}: {said}", args.first().unwrap_or(&""), node.plan.name),
    ))
}

/// Asks nothing that the node would ask the others, one of which may hang.
pub(super) async fn probe(node: &Node, now: Time) -> NodeObservation {
    let starting = |why: &str| NodeObservation {
        state: EngineState::Starting,
        ..NodeObservation::unknown(now, why)
    };
    let api = api(node).with_timeout(mainstay_drivers::engine::PROBE_TIMEOUT);
    let answer = match api.fetch(Method::GET, "/api/health/checks/local-alarms", None).await {
        Ok(answer) => answer,
        Err(e) if e.code == ErrorCode::NoServer => return without_server(node, now).await,
        Err(e) => return NodeObservation::unknown(now, e.message),
    };
    let is_served = node.exposure == Exposure::Served;
    if is_served
        && tokio::net::TcpStream::connect((node.plan.address, node.plan.port)).await.is_err()
    {
        return starting("the process is running, but does not accept clients yet");
    }
    let alarm = |alarm: &Value| {
        match text(&alarm["resource"]) {
        "memory" => "it uses more memory than vm_memory_high_watermark.absolute; consume messages, or raise that setting".to_string(),
        _ => "less disk space is free than disk_free_limit.absolute; free some, consume messages, or lower that setting".into(),
    }
    };
    let blocked = elements(&answer.body["alarms"]).next().map(alarm);
    match answer.status {
        status if status.is_success() || blocked.is_some() => NodeObservation {
            state: EngineState::Ready,
            role: Some(NodeRole::Primary),
            detail: None,
            blocked,
            pending_settings: start_parameters::waiting(&config::parameters(), node)
                .await
                .unwrap_or_default(),
            ..NodeObservation::unknown(now, "")
        },
        _ if answer.refuses_login() && (!is_served || has_just_started(node, now).await) => {
            starting("it is loading its users")
        }
        _ if answer.refuses_login() => {
            let cluster = &node.plan.cluster_name;
            let name = &node.plan.name;
            NodeObservation::unknown(
                now,
                format!(
                    "the user {OWN_USER} was changed or deleted; `mainstay node restart {cluster} {name}` restores it"
                ),
            )
        }
        _ => NodeObservation::unknown(now, answer.reason()),
    }
}

async fn has_just_started(node: &Node, now: Time) -> bool {
    let started = node
        .runtime
        .inspect(&served_instance(node))
        .await
        .ok()
        .and_then(|instance| instance.started_at);
    started.is_some_and(|at| now.seconds_since(at) < 15.0)
}
