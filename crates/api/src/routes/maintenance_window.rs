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
use axum::Json;
use mainstay_api_types as dto;
use mainstay_control::requests::clusters::{
    self,
    maintenance_window::{self, WindowChange},
};

pub(crate) fn change(b: dto::SetMaintenanceWindow) -> WindowChange {
    WindowChange { window: b.window, time_zone: b.time_zone, auto_upgrade: b.auto_upgrade, weekly_restart: b.weekly_restart }
}

pub async fn set(on: OnCluster, Body(b): Body<dto::SetMaintenanceWindow>) -> Answer {
    let s = &on.shared;
    let cluster = on.cluster().await?;
    let changed = maintenance_window::set(&s.app, &cluster, &change(b)).await?;
    let view = clusters::show(&s.app, &changed).await?;
    Ok(with_etag(&on_cluster::tag(&changed), Json(views::cluster(view, &on_cluster::host(s).await))))
}
