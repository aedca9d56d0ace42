//! The handlers for resource usage over time.

use crate::{
    auth::Caller, body::Query, problem::Answer, routes::on_cluster::find, shared::ApiState,
};
use axum::{
    Extension, Json,
    extract::{Path, State},
    response::IntoResponse,
};
use mainstay_api_types as dto;
use mainstay_control::{
    app::recent_metrics::NodeChart, plan::monitoring::metrics::Range, requests,
};
use mainstay_model::{Error, Time, node::NodeRole};
use std::collections::BTreeMap;

pub(crate) async fn show(
    State(shared): State<ApiState>,
    Extension(caller): Extension<Caller>,
    Path(id): Path<String>,
    query: Query,
) -> Answer {
    let cluster = find(&shared, &caller, &id).await?;
    let now = shared.app.now();
    let seconds = |at: Time| at.micros().div_euclid(1_000_000);
    let until = query.time("until", now)?.unwrap_or(now);
    let range = match (query.time("since", now)?, query.get("range")) {
        (Some(since), None) => Range::between(seconds(since), seconds(until), seconds(now))?,
        (None, range) if query.get("until").is_none() => Range::parse(range.unwrap_or("1h"))?,
        _ => {
            return Err(Error::invalid(
                "since",
                "give either range, or since with an optional until",
            )
            .into());
        }
    };
    let chart =
        requests::monitoring::metrics::chart_until(&shared.app, &cluster, range, until).await?;
    let marks = requests::monitoring::activity::graph_markers(
        &shared.app,
        &cluster,
        until.min(now).plus_seconds(-range.seconds)..=until,
    )
    .await?;
    let marks =
        marks.into_iter().map(|(at, kind)| dto::CurveMark { at, kind: kind.into() }).collect();
    let by_name = |series: BTreeMap<&str, Vec<Option<f64>>>| {
        series.into_iter().map(|(name, values)| (name.to_owned(), values)).collect()
    };
    let node = |node_chart: NodeChart| dto::NodeCurves {
        id: node_chart.node.to_string(),
        name: node_chart.name,
        role: if node_chart.is_primary { NodeRole::Primary } else { NodeRole::Replica }.into(),
        series: by_name(node_chart.series),
        maxima: by_name(node_chart.maxima),
        days_to_full: node_chart.days_to_full,
    };
    let nodes = chart.nodes.into_iter().map(node).collect();
    Ok(Json(dto::Curves { step_seconds: chart.step_seconds, times: chart.times, nodes, marks })
        .into_response())
}
