//! Resizing, and restarts and resizes in a maintenance window.

use crate::{
    auth::Caller,
    body::Json as Body,
    problem::Answer,
    routes::{
        answers::{DryRunPlan, accepted},
        on_cluster::{OnCluster, find},
        upgrades::read_window,
    },
    shared::ApiState,
};
use axum::{
    Extension,
    extract::{Path, State},
    http::StatusCode,
    response::IntoResponse,
};
use mainstay_api_types as dto;
use mainstay_control::{
    ops::clusters::{resize::Resize, start_stop::restart::RestartCluster},
    plan::clusters::resize::{SizeRequest, in_words},
    requests::clusters::resize::{self, PlannedResize},
};
use mainstay_model::{Result, Role, cluster::Cluster};

pub(crate) fn wish(
    dto::NodeSize { plan, cpus, memory_bytes, storage_bytes }: dto::NodeSize,
) -> SizeRequest {
    SizeRequest { plan, cpus, memory_bytes, storage_bytes }
}

async fn planned(s: &ApiState, cluster: &Cluster, size: dto::NodeSize) -> Result<PlannedResize> {
    resize::plan(&s.app, cluster, resize::choose(&s.app, cluster, &wish(size)).await?).await
}

fn would_resize(cluster: &Cluster, planned: PlannedResize) -> DryRunPlan<'static> {
    let would = DryRunPlan::of::<Resize>(format!(
        "the nodes of {} will get {}",
        cluster.name,
        in_words(&planned.size)
    ))
    .warning(planned.warnings);
    let would = if planned.changes.is_empty() {
        would
    } else {
        would.also(format!("settings will follow the size: {}", planned.changes))
    };
    match planned.needs_restart {
        true if planned.is_single => would.also("the only node will restart; clients will be disconnected until it is back"),
        true => would.also("the nodes will restart one by one; where a replica can take over, clients will wait only for its promotion"),
        false => would.also("no node will restart").without(&["restart"]),
    }
}

pub(crate) async fn resize_now(on: OnCluster, Body(size): Body<dto::NodeSize>) -> Answer {
    let s = &on.shared;
    let cluster = on.cluster().await?;
    let planned = planned(s, &cluster, size).await?;
    if on.is_dry_run() {
        let is_planned =
            cluster.setup.maintenance.as_ref().is_some_and(|planned| planned.size.is_some());
        let replaced = Vec::from_iter(
            is_planned.then_some("this cancels the resize that waits for its maintenance window"),
        );
        return would_resize(&cluster, planned)
            .warning(Vec::from_iter(replaced))
            .locking(cluster.id.as_str())
            .planned(s)
            .await;
    }
    accepted(s, &resize::resize(&s.app, &on.caller.actor, &cluster, planned).await?, None).await
}

/// Only an administrator plans a resize, or takes one away.
fn may_change(c: &Caller, cluster: &Cluster, is_resize: bool) -> Answer<()> {
    let has_resize =
        cluster.setup.maintenance.as_ref().is_some_and(|planned| planned.size.is_some());
    if is_resize || has_resize { c.require(Role::Admin) } else { Ok(()) }
}

pub(crate) async fn plan(on: OnCluster, Body(b): Body<dto::PlanMaintenance>) -> Answer {
    let s = &on.shared;
    let cluster = on.cluster().await?;
    may_change(&on.caller, &cluster, b.size.is_some())?;
    let window = read_window(&b.window, b.time_zone.as_deref())?;
    let planned = match b.size {
        Some(size) => Some(planned(s, &cluster, size).await?),
        None => None,
    };
    if on.is_dry_run() {
        let restart = || {
            DryRunPlan::of::<RestartCluster>(format!(
                "the nodes of {} will restart, one after the other",
                cluster.name
            ))
        };
        let would = planned.map_or_else(restart, |planned| would_resize(&cluster, planned));
        let replaced = cluster
            .setup
            .maintenance
            .is_some()
            .then_some("this replaces the restart or resize that is planned now");
        return would
            .also(format!("it will wait for {}, for {} minutes", window.begins, window.minutes))
            .warning(Vec::from_iter(replaced))
            .planned(s)
            .await;
    }
    resize::plan_maintenance(
        &s.app,
        &on.caller.actor,
        &cluster,
        window,
        planned.map(|planned| planned.size),
    )
    .await?;
    Ok(StatusCode::NO_CONTENT.into_response())
}

pub(crate) async fn cancel(
    State(s): State<ApiState>,
    Extension(c): Extension<Caller>,
    Path(id): Path<String>,
) -> Answer {
    let cluster = find(&s, &c, &id).await?;
    may_change(&c, &cluster, false)?;
    resize::cancel_maintenance(&s.app, &cluster).await?;
    Ok(StatusCode::NO_CONTENT.into_response())
}
