//! The handlers for alerts, and for the thresholds at which they are raised.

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

/// Returns whether to list open (`true`) or cleared (`false`) alerts, or `None` for both.
fn parse_state_filter(query: &Query) -> Result<Option<bool>> {
    match query.get("state") {
        None | Some("open") => Ok(Some(true)),
        Some("cleared") => Ok(Some(false)),
        Some("all") => Ok(None),
        Some(other) => Err(Error::invalid(
            "state",
            format!("\"{}\" is not allowed; use open, cleared or all", sanitize(other)),
        )),
    }
}

async fn cluster_in_query(
    shared: &ApiState,
    caller: &Caller,
    query: &Query,
) -> Result<Option<Cluster>> {
    match query.get("cluster") {
        Some(name) => clusters::resolve(&shared.app, &caller.project.id, name)
            .await
            .map(Some)
            .map_err(|e| e.with_field("cluster")),
        None => Ok(None),
    }
}

pub(crate) async fn list(
    State(shared): State<ApiState>,
    Extension(caller): Extension<Caller>,
    query: Query,
) -> Answer {
    let cluster = cluster_in_query(&shared, &caller, &query).await?.map(|cluster| cluster.id);
    let filter = AlertFilter {
        project: Some(caller.project.id.clone()),
        cluster,
        open: parse_state_filter(&query)?,
    };
    let page = alerts::list(&shared.app, &filter, &query.paging()?).await?;
    Ok(Json(dto::List {
        items: remedies::with_alerts(&shared.app, page.items).await,
        next: page.next,
    })
    .into_response())
}

async fn find_alert(shared: &ApiState, caller: &Caller, id: &str) -> Result<Alert> {
    let alert = alerts::resolve(&shared.app, &caller.project.id, id).await?;
    let name = format!("{} of {}", alert.condition.kind.as_str(), alert.condition.object_name);
    match &alert.condition.cluster {
        Some(cluster) => caller.on_part(cluster, "alert", alert.id.as_str(), &name),
        None => caller.on("alert", alert.id.as_str(), &name),
    }
    Ok(alert)
}

pub(crate) async fn show(
    State(shared): State<ApiState>,
    Extension(caller): Extension<Caller>,
    Path(id): Path<String>,
) -> Answer {
    Ok(Json(
        remedies::with_alerts(&shared.app, vec![find_alert(&shared, &caller, &id).await?])
            .await
            .pop(),
    )
    .into_response())
}

pub(crate) async fn acknowledge(
    State(shared): State<ApiState>,
    Extension(caller): Extension<Caller>,
    Path(id): Path<String>,
) -> Answer {
    let alert = find_alert(&shared, &caller, &id).await?;
    Ok(Json(views::alert(alerts::acknowledge(&shared.app, &caller.actor, &alert).await?))
        .into_response())
}

async fn view_thresholds(shared: &ApiState, caller: &Caller, cluster: Option<&Cluster>) -> Answer {
    let threshold = |ThresholdView { row, value, from }| dto::Threshold {
        name: row.name.into(),
        value,
        from: from.into(),
        least: row.min,
        most: row.max,
        meaning: row.description.into(),
    };
    let views = thresholds::view(&shared.app, &caller.project.id, cluster).await?;
    Ok(Json(dto::Thresholds { thresholds: views.into_iter().map(threshold).collect() })
        .into_response())
}

pub(crate) async fn show_thresholds(
    State(shared): State<ApiState>,
    Extension(caller): Extension<Caller>,
    query: Query,
) -> Answer {
    view_thresholds(&shared, &caller, cluster_in_query(&shared, &caller, &query).await?.as_ref())
        .await
}

pub(crate) async fn patch_thresholds(
    State(shared): State<ApiState>,
    Extension(caller): Extension<Caller>,
    query: Query,
    Body(body): Body<dto::PatchThresholds>,
) -> Answer {
    let cluster = cluster_in_query(&shared, &caller, &query).await?;
    match &cluster {
        Some(cluster) => caller.on("cluster", cluster.id.as_str(), cluster.name.as_str()),
        None => caller.on("project", caller.project.id.as_str(), caller.project.name.as_str()),
    }
    thresholds::set(&shared.app, &caller.project.id, cluster.as_ref(), &body.thresholds).await?;
    view_thresholds(&shared, &caller, cluster.as_ref()).await
}
