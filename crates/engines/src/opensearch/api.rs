//! The REST API as Mainstay, and the state of a node.

use super::{
    config::{self, ADMIN, PID_FILE},
    shards::Shards,
};
use crate::{
    at_start,
    common::without_server,
    http::{Api, At, Enclosed, NO_SERVER},
    signed::{ED25519, certificates, token},
};
use mainstay_drivers::{
    Result,
    engine::{Exposure, Node},
};
use mainstay_model::{
    Error, Time,
    node::{EngineState, NodeRole, Observed},
};
use reqwest::Method;
use serde_json::{Value, json};
use std::time::Duration;

pub(super) const NO_MAJORITY: &str = "it is starting, or not connected to a majority of the nodes";
/// Both calls of a probe fit into its three seconds.
const GLANCE: Duration = Duration::from_millis(1400);

pub(super) fn admin(node: &Node) -> Result<Api> {
    api(node, ADMIN, format!("Bearer {}", token(node, json!({ "sub": ADMIN, "roles": ADMIN }))))
}

/// In an isolated instance, the client has the certificate of that name.
pub(super) fn api(node: &Node, certificate: &str, authorization: String) -> Result<Api> {
    if node.exposure == Exposure::Served {
        return Ok(Api::new(&node.plan.name, At::Tcp((node.plan.address, node.plan.port).into()), authorization));
    }
    let first_line = |file: &str| Some(std::fs::read_to_string(node.paths.sockets.join(file)).ok()?.lines().next()?.to_string());
    let found = (|| Some((first_line("http.ports")?.parse().ok()?, first_line(PID_FILE)?.parse().ok()?)))();
    let (address, pid) = found.ok_or_else(|| Error::unavailable(NO_SERVER, format!("{} does not accept connections", node.plan.name)))?;
    let [ca, certificate, key] = certificates(node, certificate, ED25519).map_err(Error::internal)?;
    Ok(Api::new(&node.plan.name, At::Enclosed(Enclosed { address, pid, ca, identity: certificate + &key }), authorization))
}

pub(super) async fn get(api: &Api, doing: &str, path: &str) -> Result<Value> {
    api.ask(doing, Method::GET, path, None).await
}

pub(super) async fn probe(node: &Node, now: Time) -> Observed {
    match look(node, now).await {
        Ok(seen) => seen,
        Err(e) if e.code == NO_SERVER => without_server(node, now).await,
        Err(e) => Observed::unknown(now, e.message),
    }
}

async fn look(node: &Node, now: Time) -> Result<Observed> {
    const DOING: &str = "asking for its status";
    let starting = |why: &str| Observed { state: EngineState::Starting, ..Observed::unknown(now, why) };
    let api = admin(node)?.within(GLANCE);
    // Mainstay's certificate gets in before the accounts are loaded.
    if node.exposure == Exposure::Isolated && !api.answer(Method::GET, "/_plugins/_security/health", None).await?.status.is_success() {
        return Ok(starting("it is loading its accounts"));
    }
    let health = api.answer(Method::GET, "/_cluster/health?local=true", None).await?;
    if health.status == 503 || health.body["discovered_cluster_manager"] == false {
        return Ok(Observed { link_up: Some(false), ..starting(NO_MAJORITY) });
    }
    if !health.status.is_success() {
        return Err(api.refused(DOING, &health));
    }
    let mut blocked = is_full(node).await.then(|| "the disk has less free space than disk_free_limit; free some".to_string());
    if health.body["status"] == "red" {
        let shards = Shards::read(&api).await?;
        if shards.are_opened_at(&node.plan.name) {
            return Ok(starting("it is opening its indices"));
        }
        blocked = blocked.or(shards.missing());
    }
    Ok(Observed {
        state: EngineState::Ready,
        role: Some(NodeRole::Primary),
        detail: None,
        blocked,
        waiting: at_start::waiting(&config::parameters(), node).await.unwrap_or_default(),
        ..Observed::unknown(now, "")
    })
}

async fn is_full(node: &Node) -> bool {
    let free = rustix::fs::statvfs(&node.paths.data).map(|disk| disk.f_bavail * disk.f_frsize).ok();
    free.zip(config::disk_free_limit(node).await).is_some_and(|(free, limit)| free < limit)
}
