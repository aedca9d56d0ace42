//! Measures every node that runs, keeps the last hour in memory and stores averages. What cannot be measured leaves a gap.

use crate::{
    App,
    app::measures::Sample,
    plan::metrics::{BUCKET_SECONDS, HOUR, fine_since, hourly, stored_since},
    state::{hosts, topology::census},
};
use mainstay_model::{Result, node::Node};
use mainstay_rpc::verbs::Measured;
use mainstay_store as store;

pub async fn all(app: &App) -> Result<()> {
    let census = census(app).await?;
    let nodes: Vec<&Node> = census.staying().flat_map(|topology| &topology.nodes).collect();
    app.measures.keep_only(&nodes.iter().map(|n| n.id.clone()).collect::<Vec<_>>());
    if !nodes.is_empty() && app.measures.is_due(nodes.len(), app.now()) {
        measure(app, nodes).await?;
    }
    record(app).await
}

async fn measure(app: &App, nodes: Vec<&Node>) -> Result<()> {
    let (Measured { nodes: measured, host, .. }, traffic) = hosts::measure(app, nodes.clone()).await?;
    let now = app.now();
    app.machines.note(None, now, host);
    let traffic = app.traffic.rates(now, traffic);
    for Node { id: node, address, .. } in nodes {
        if let Some(found) = measured.get(node.as_str()) {
            let seen = app.observed(node);
            app.measures.note(node.clone(), Sample::of(now, found, &seen).with_traffic(traffic.get(&address.to_string())));
        }
    }
    Ok(())
}

/// One write for all nodes every five minutes. What could not be written is with the next one.
async fn record(app: &App) -> Result<()> {
    let now = app.now().micros().div_euclid(1_000_000);
    let until = now.div_euclid(BUCKET_SECONDS) * BUCKET_SECONDS;
    let buckets = app.measures.buckets(until);
    if buckets.is_empty() {
        return Ok(());
    }
    let mut tx = app.store.begin_write().await?;
    for bucket in buckets {
        store::metrics::put(&mut tx, &bucket).await?;
    }
    for hour in hourly(&store::metrics::take_before(&mut tx, BUCKET_SECONDS, fine_since(now)).await?) {
        store::metrics::put(&mut tx, &hour).await?;
    }
    store::metrics::take_before(&mut tx, HOUR, stored_since(now)).await?;
    store::commit(tx).await?;
    app.measures.stored(until);
    Ok(())
}
