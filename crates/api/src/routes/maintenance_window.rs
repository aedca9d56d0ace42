//! The handlers for maintenance windows of clusters.

use crate::{
    body::Json as Body,
    problem::Answer,
    routes::{
        answers::with_etag,
        on_cluster::{self, OnCluster},
    },
    views,
};
use axum::{Json, response::IntoResponse};
use mainstay_api_types as dto;
use mainstay_control::requests::clusters::{
    self,
    maintenance_window::{self, WindowChange},
};
use mainstay_model::maintenance::MaintenanceWindow;

const OPEN_NOW: &str = "the window is open now, so its work would start at once; a cluster with one node is down while it restarts";

pub(crate) fn change(body: dto::SetMaintenanceWindow) -> WindowChange {
    WindowChange {
        window: body.window,
        time_zone: body.time_zone,
        auto_upgrade: body.auto_upgrade,
        weekly_restart: body.weekly_restart,
    }
}

pub(crate) async fn set(on: OnCluster, Body(body): Body<dto::SetMaintenanceWindow>) -> Answer {
    let shared = &on.shared;
    let cluster = on.cluster().await?;
    let window_change = change(body);
    if on.is_dry_run() {
        let (window, is_open) = maintenance_window::preview(&shared.app, &cluster, &window_change)?;
        return Ok(Json(plan(cluster.name.as_str(), window.as_ref(), is_open)).into_response());
    }
    let changed = maintenance_window::set(&shared.app, &cluster, &window_change).await?;
    let view = clusters::show(&shared.app, &changed).await?;
    Ok(with_etag(
        &on_cluster::tag(&changed),
        Json(views::cluster(view, &on_cluster::host(shared).await)),
    ))
}

fn plan(cluster: &str, window: Option<&MaintenanceWindow>, is_open: bool) -> dto::Plan {
    let description = window.map_or(
        "the cluster has no maintenance window".into(),
        maintenance_window::describe_window,
    );
    let summary = vec![
        format!("the maintenance window of {cluster} will change").into(),
        format!("after that, {description}").into(),
    ];
    let warnings = if is_open { vec![OPEN_NOW.into()] } else { vec![] };
    crate::views::dry_run_plan("immediate", summary, warnings)
}
