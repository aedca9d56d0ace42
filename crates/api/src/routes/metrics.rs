//! Resource usage over time.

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
    State(s): State<ApiState>,
    Extension(c): Extension<Caller>,
    Path(id): Path<String>,
    q: Query,
) -> Answer {
    let cluster = find(&s, &c, &id).await?;
    let now = s.app.now();
    let seconds = |at: Time| at.micros().div_euclid(1_000_000);
    let until = q.time("until", now)?.unwrap_or(now);
    let range = match (q.time("since", now)?, q.get("range")) {
        (Some(since), None) => Range::between(seconds(since), seconds(until), seconds(now))?,
        (None, range) if q.get("until").is_none() => Range::parse(range.unwrap_or("1h"))?,
        _ => {
            return Err(Error::invalid(
                "since",
                "give either range, or since with an optional until",
            )
            .into());
        }
    };
    let found = requests::monitoring::metrics::until(&s.app, &cluster, range, until).await?;
    let marks = requests::monitoring::activity::marks(
        &s.app,
        &cluster,
        until.min(now).plus_seconds(-range.seconds)..=until,
    )
    .await?;
    let marks =
        marks.into_iter().map(|(at, kind)| dto::CurveMark { at, kind: kind.into() }).collect();
    let by_name = |series: BTreeMap<&str, Vec<Option<f64>>>| {
        series.into_iter().map(|(name, values)| (name.to_owned(), values)).collect()
    };
    let node = |n: NodeChart| dto::NodeCurves {
        id: n.node.to_string(),
        name: n.name,
        role: if n.is_primary { NodeRole::Primary } else { NodeRole::Replica }.into(),
        series: by_name(n.series),
        maxima: by_name(n.maxima),
        days_to_full: n.days_to_full,
    };
    let nodes = found.nodes.into_iter().map(node).collect();
    Ok(Json(dto::Curves { step_seconds: found.step_seconds, times: found.times, nodes, marks })
        .into_response())
}
