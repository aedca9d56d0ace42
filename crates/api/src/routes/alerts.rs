//! Alerts.

use crate::{
    auth::Caller,
    body::{Json as Body, Query},
    problem::Answer,
    remedies,
    shared::ApiState,
    views,
};
use axum::{
    Extension, Json,
    extract::{Path, State},
    response::IntoResponse,
};
use mainstay_api_types as dto;
use mainstay_control::requests::{
    clusters,
    monitoring::{
        alerts,
        thresholds::{self, ThresholdView},
    },
};
use mainstay_model::{Error, Result, alert::Alert, cluster::Cluster, error::sanitize};
use mainstay_store::alerts::AlertFilter;

fn open(q: &Query) -> Result<Option<bool>> {
    match q.get("state") {
        None | Some("open") => Ok(Some(true)),
        Some("cleared") => Ok(Some(false)),
        Some("all") => Ok(None),
        Some(other) => Err(Error::invalid(
            "state",
            format!("\"{}\" is not allowed; use open, cleared or all", sanitize(other)),
        )),
    }
}

async fn cluster(s: &ApiState, c: &Caller, q: &Query) -> Result<Option<Cluster>> {
    match q.get("cluster") {
        Some(name) => clusters::resolve(&s.app, &c.project.id, name)
            .await
            .map(Some)
            .map_err(|e| e.with_field("cluster")),
        None => Ok(None),
    }
}

pub(crate) async fn list(
    State(s): State<ApiState>,
    Extension(c): Extension<Caller>,
    q: Query,
) -> Answer {
    let cluster = cluster(&s, &c, &q).await?.map(|c| c.id);
    let filter = AlertFilter { project: Some(c.project.id.clone()), cluster, open: open(&q)? };
    let found = alerts::list(&s.app, &filter, &q.paging()?).await?;
    Ok(Json(dto::List {
        items: remedies::with_alerts(&s.app, found.items).await,
        next: found.next,
    })
    .into_response())
}

async fn get(s: &ApiState, c: &Caller, id: &str) -> Result<Alert> {
    let alert = alerts::resolve(&s.app, &c.project.id, id).await?;
    c.on("alert", alert.id.as_str(), alert.condition.kind.as_str());
    Ok(alert)
}

pub(crate) async fn show(
    State(s): State<ApiState>,
    Extension(c): Extension<Caller>,
    Path(id): Path<String>,
) -> Answer {
    Ok(Json(remedies::with_alerts(&s.app, vec![get(&s, &c, &id).await?]).await.pop())
        .into_response())
}

pub(crate) async fn acknowledge(
    State(s): State<ApiState>,
    Extension(c): Extension<Caller>,
    Path(id): Path<String>,
) -> Answer {
    let alert = get(&s, &c, &id).await?;
    Ok(Json(views::alert(alerts::acknowledge(&s.app, &c.actor, &alert).await?)).into_response())
}

async fn view_thresholds(s: &ApiState, c: &Caller, cluster: Option<&Cluster>) -> Answer {
    let threshold = |ThresholdView { row, value, from }| dto::Threshold {
        name: row.name.into(),
        value,
        from: from.into(),
        least: row.min,
        most: row.max,
        meaning: row.description.into(),
    };
    let all = thresholds::view(&s.app, &c.project.id, cluster).await?;
    Ok(Json(dto::Thresholds { thresholds: all.into_iter().map(threshold).collect() })
        .into_response())
}

pub(crate) async fn show_thresholds(
    State(s): State<ApiState>,
    Extension(c): Extension<Caller>,
    q: Query,
) -> Answer {
    view_thresholds(&s, &c, cluster(&s, &c, &q).await?.as_ref()).await
}

pub(crate) async fn patch_thresholds(
    State(s): State<ApiState>,
    Extension(c): Extension<Caller>,
    q: Query,
    Body(b): Body<dto::PatchThresholds>,
) -> Answer {
    let cluster = cluster(&s, &c, &q).await?;
    match &cluster {
        Some(cluster) => c.on("cluster", cluster.id.as_str(), cluster.name.as_str()),
        None => c.on("project", c.project.id.as_str(), c.project.name.as_str()),
    }
    thresholds::set(&s.app, &c.project.id, cluster.as_ref(), &b.thresholds).await?;
    view_thresholds(&s, &c, cluster.as_ref()).await
}
