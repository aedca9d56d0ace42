//! The handlers for the number of a cluster's shards.

use crate::{
    body::Json as Body,
    problem::Answer,
    routes::{
        answers::{DryRunPlan, accepted},
        on_cluster::OnCluster,
    },
};
use mainstay_api_types as dto;
use mainstay_control::{
    ops::nodes::shards::{convert::ConvertToShards, reshard::Reshard},
    requests::nodes::shard_count::{self, PlannedReshard},
};
use mainstay_model::{cluster::Cluster, text::pluralize};

pub(crate) async fn set(on: OnCluster, Body(body): Body<dto::SetShards>) -> Answer {
    let shared = &on.shared;
    let cluster = on.cluster().await?;
    let planned = shard_count::plan(&shared.app, &cluster, body.shards).await?;
    if on.is_dry_run() {
        return dry_run_plan(&cluster, body.shards, planned, shared.app.agent.is_single_host())
            .locking(cluster.id.as_str())
            .planned(shared)
            .await;
    }
    accepted(
        shared,
        &shard_count::set(
            &shared.app,
            &on.caller.actor,
            &cluster,
            planned,
            body.confirm.as_deref(),
        )
        .await?,
        None,
    )
    .await
}

fn dry_run_plan(
    cluster: &Cluster,
    shards: u32,
    planned: PlannedReshard,
    is_single_host: bool,
) -> DryRunPlan<'static> {
    let name = &cluster.name;
    let shards = pluralize(shards, "shard");
    let slots = pluralize(planned.slots_to_move, "slot");
    let mut dry_run = match planned.converts {
        true => DryRunPlan::of::<ConvertToShards>(format!("cluster {name} will get {shards}, and will lose its read-only endpoint"))
            .also("its primary will restart, and all connections will be closed; clients without cluster support will then get errors"),
        false => DryRunPlan::of::<Reshard>(format!("cluster {name} will get {shards}; clients will keep working while {slots} move")),
    };
    dry_run = match planned.hosts.len() {
        0 => dry_run.without(&["reserve", "add_nodes", "ready"]),
        new if is_single_host => {
            dry_run.also(format!("it will get {}", pluralize(new, "new node")))
        }
        _ => dry_run.also(format!("hosts of the new nodes: {}", planned.hosts.join(", "))),
    };
    dry_run = match planned.removed.is_empty() {
        true => dry_run.hiding(&["retire", "forget"]),
        false => dry_run.also(format!(
            "these nodes will be deleted when they have no keys left: {}",
            planned.removed.join(", ")
        )),
    };
    dry_run
        .warning(planned.warnings)
        .number("slots_to_move", Some(planned.slots_to_move))
        .number("keys_to_move", planned.keys_to_move)
}
