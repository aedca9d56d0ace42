//! Node metrics: the last hour from memory, longer ranges from the stored averages.
//!
//! Counters (CPU seconds, disk bytes) become rates between two measurements. A value that could not
//! be measured is unknown, never zero.

use super::activity::graph_markers;
use crate::{
    app::recent_metrics::{SeriesMap, stored_series},
    plan::monitoring::metrics::Range,
    requests::call::Call,
    services::clusters::topology,
};
use mainstay_api_types as dto;
use mainstay_model::{
    Error, Result, Time,
    node::{Node, NodeRole},
};
use mainstay_store as store;
use std::collections::BTreeMap;

/// The curves of a cluster's nodes, by node number.
pub async fn show_curves(call: Call, id: String) -> Result<dto::Curves> {
    let Call { app, query, .. } = &call;
    let cluster = call.cluster(&id).await?;
    let now = app.now();
    let seconds = |at: Time| at.micros().div_euclid(1_000_000);
    let until = query.time("until", now)?.unwrap_or(now);
    let range = match (query.time("since", now)?, query.get("range")) {
        (Some(since), None) => Range::between(seconds(since), seconds(until), seconds(now))?,
        (None, range) if query.get("until").is_none() => Range::parse(range.unwrap_or("1h"))?,
        _ => {
            let why = "give either range, or since with an optional until";
            return Err(Error::invalid("since", why));
        }
    };
    let topology = topology::load(app, &cluster.id).await?;
    let end = until.min(now);
    let (to, times) = range.times(seconds(end));
    let mut stored = vec![];
    if !range.is_recent() {
        stored = store::metrics::since(&mut *app.store.read().await?, to - range.seconds).await?;
        stored.extend(app.metrics.unstored_buckets(seconds(now) + 1));
    }
    let markers = graph_markers(app, &cluster, end.plus_seconds(-range.seconds)..=until).await?;
    let marks = markers.into_iter().map(|(at, kind)| dto::CurveMark { at, kind: kind.into() });
    let curves = |node: &Node| {
        let (series, maxima) = match range.is_recent() {
            true => (app.metrics.series(&node.id, &range, to), BTreeMap::new()),
            false => stored_series(&stored, &node.id, &range, to),
        };
        let role = if topology.is_primary(node) { NodeRole::Primary } else { NodeRole::Replica };
        dto::NodeCurves {
            id: node.id.to_string(),
            name: node.name.clone(),
            role: role.into(),
            series: with_owned_names(series),
            maxima: with_owned_names(maxima),
            days_to_full: app.metrics.days_to_full(&node.id),
        }
    };
    let nodes = topology.nodes.iter().map(curves).collect();
    Ok(dto::Curves { step_seconds: range.step, times, nodes, marks: marks.collect() })
}

fn with_owned_names(series: SeriesMap) -> BTreeMap<String, Vec<Option<f64>>> {
    series.into_iter().map(|(name, values)| (name.to_owned(), values)).collect()
}
