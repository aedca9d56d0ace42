//! Node metrics: the last hour from memory, longer ranges from the stored averages.
//!
//! Counters (CPU seconds, disk bytes) become rates between two measurements. A value that could not
//! be measured is unknown, never zero.

use crate::{
    App,
    app::recent_metrics::{ChartData, NodeChart, stored_series},
    plan::monitoring::metrics::Range,
    services::clusters::topology,
};
use mainstay_model::{Result, Time, cluster::Cluster, node::Node};
use mainstay_store as store;
use std::collections::BTreeMap;

/// The curves of a cluster's nodes, by node number, for a range that ends at `end`.
pub async fn chart_until(
    app: &App,
    cluster: &Cluster,
    range: Range,
    end: Time,
) -> Result<ChartData> {
    let topology = topology::load(app, &cluster.id).await?;
    let now = app.now().micros().div_euclid(1_000_000);
    let (to, times) = range.times(end.micros().div_euclid(1_000_000).min(now));
    let mut stored = vec![];
    if !range.is_recent() {
        stored = store::metrics::since(&mut *app.store.read().await?, to - range.seconds).await?;
        stored.extend(app.metrics.unstored_buckets(now + 1));
    }
    let curves = |n: &Node| {
        let (series, maxima) = match range.is_recent() {
            true => (app.metrics.series(&n.id, &range, to), BTreeMap::new()),
            false => stored_series(&stored, &n.id, &range, to),
        };
        let node = n.id.clone();
        let name = n.name.clone();
        let is_primary = topology.is_primary(n);
        NodeChart {
            node,
            name,
            is_primary,
            series,
            maxima,
            days_to_full: app.metrics.days_to_full(&n.id),
        }
    };
    Ok(ChartData {
        step_seconds: range.step,
        times,
        nodes: topology.nodes.iter().map(curves).collect(),
    })
}
