//! Maintenance windows of clusters.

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

pub(crate) fn change(b: dto::SetMaintenanceWindow) -> WindowChange {
    WindowChange {
        window: b.window,
        time_zone: b.time_zone,
        auto_upgrade: b.auto_upgrade,
        weekly_restart: b.weekly_restart,
    }
}

pub(crate) async fn set(on: OnCluster, Body(b): Body<dto::SetMaintenanceWindow>) -> Answer {
    let s = &on.shared;
    let cluster = on.cluster().await?;
    let asked = change(b);
    if on.is_dry_run() {
        let (wanted, is_open) = maintenance_window::preview(&s.app, &cluster, &asked)?;
        return Ok(Json(plan(cluster.name.as_str(), wanted.as_ref(), is_open)).into_response());
    }
    let changed = maintenance_window::set(&s.app, &cluster, &asked).await?;
    let view = clusters::show(&s.app, &changed).await?;
    Ok(with_etag(
        &on_cluster::tag(&changed),
        Json(views::cluster(view, &on_cluster::host(s).await)),
    ))
}

fn plan(cluster: &str, wanted: Option<&MaintenanceWindow>, is_open: bool) -> dto::Plan {
    let after =
        wanted.map_or("the cluster has no maintenance window".into(), maintenance_window::in_words);
    let summary = vec![
        format!("the maintenance window of {cluster} will change").into(),
        format!("after that, {after}").into(),
    ];
    let warnings = if is_open { vec![OPEN_NOW.into()] } else { vec![] };
    crate::views::dry_run_plan("immediate", summary, warnings)
}
