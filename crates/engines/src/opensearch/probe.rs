//! Reads a node's state.

use super::{api::admin_api, config, shards::Shards};
use mainstay_drivers::{
    Result,
    engine::{Exposure, Node},
};
use mainstay_engine_support::{observe_without_server, start_parameters};
use mainstay_model::{
    ErrorCode, Time,
    node::{EngineState, NodeObservation, NodeRole},
};
use reqwest::Method;
use std::time::Duration;

pub(crate) const NO_MAJORITY: &str = "it is starting, or not connected to a majority of the nodes";

/// The timeout of each call, so that two of them fit into a probe's three seconds.
const CALL_TIMEOUT: Duration = Duration::from_millis(1400);

pub(crate) async fn probe(node: &Node, now: Time) -> NodeObservation {
    match observe(node, now).await {
        Ok(observation) => observation,
        Err(e) if e.code == ErrorCode::NoServer => observe_without_server(node, now).await,
        Err(e) => NodeObservation::unknown(now, e.message),
    }
}

async fn observe(node: &Node, now: Time) -> Result<NodeObservation> {
    const ACTION: &str = "asking for its status";
    let starting = |reason: &str| NodeObservation {
        state: EngineState::Starting,
        ..NodeObservation::unknown(now, reason)
    };
    let api = admin_api(node)?.with_timeout(CALL_TIMEOUT);
    // Mainstay's admin certificate is accepted even before the security plugin has loaded the
    // accounts, so the calls below cannot show that. An isolated instance is ready only once that
    // plugin is healthy.
    if node.exposure == Exposure::Isolated
        && !api.fetch(Method::GET, "/_plugins/_security/health", None).await?.status.is_success()
    {
        return Ok(starting("it is loading its accounts"));
    }
    let health = api.fetch(Method::GET, "/_cluster/health?local=true", None).await?;
    if health.status == 503 || health.body["discovered_cluster_manager"] == false {
        return Ok(NodeObservation { link_up: Some(false), ..starting(NO_MAJORITY) });
    }
    if !health.status.is_success() {
        return Err(api.refusal_error(ACTION, &health));
    }
    let mut blocked = is_disk_full(node)
        .await
        .then(|| "the disk has less free space than disk_free_limit; free some".to_string());
    if health.body["status"] == "red" {
        let shards = Shards::read(&api).await?;
        if shards.is_recovering_at(&node.plan.name) {
            return Ok(starting("it is opening its indices"));
        }
        blocked = blocked.or(shards.describe_missing());
    }
    Ok(NodeObservation {
        state: EngineState::Ready,
        role: Some(NodeRole::Primary),
        detail: None,
        blocked,
        pending_settings: start_parameters::pending_settings(&config::parameters(), node)
            .await
            .unwrap_or_default(),
        ..NodeObservation::unknown(now, "")
    })
}

async fn is_disk_full(node: &Node) -> bool {
    let free = rustix::fs::statvfs(&node.paths.data).map(|disk| disk.f_bavail * disk.f_frsize).ok();
    free.zip(config::disk_free_limit(node).await).is_some_and(|(free, limit)| free < limit)
}
