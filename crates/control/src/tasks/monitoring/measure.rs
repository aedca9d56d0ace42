//! Measures every node that runs, keeps the last hour in memory and stores averages. What cannot be
//! measured leaves a gap.

use crate::{
    App,
    app::recent_metrics::NodeSample,
    plan::monitoring::metrics::{
        BUCKET_SECONDS, HOUR, deletion_cutoff, hourly_merge_cutoff, merge_into_hours,
    },
    services::{
        clusters::topology::cached_clusters,
        hosts::{self, TrafficByAddress},
    },
};
use mainstay_model::{HostId, Result, Time, node::Node};
use mainstay_rpc::verbs::HostMeasurement;
use mainstay_store as store;
use std::collections::HashMap;

/// No rate is computed from two measurements that are closer together than this.
const MIN_RATE_SECONDS: f64 = 0.5;

/// The traffic counters of each host's gateway at the last measurement.
pub(crate) type LastTrafficCounters = HashMap<Option<HostId>, (Time, TrafficByAddress)>;

pub(crate) async fn all(app: &App, last_counters: &mut LastTrafficCounters) -> Result<()> {
    let cache = cached_clusters(app).await?;
    let nodes: Vec<&Node> = cache.not_deleting().flat_map(|topology| &topology.nodes).collect();
    if app.metrics.try_begin_step(nodes.len(), app.now()) {
        app.metrics.retain_nodes(&nodes.iter().map(|n| n.id.clone()).collect::<Vec<_>>());
        if !nodes.is_empty() {
            measure(app, nodes, last_counters).await?;
        }
    }
    store_averages(app).await
}

async fn measure(
    app: &App,
    nodes: Vec<&Node>,
    last_counters: &mut LastTrafficCounters,
) -> Result<()> {
    let (HostMeasurement { nodes: measured, host, .. }, traffic) =
        hosts::measure(app, nodes.clone()).await?;
    let now = app.now();
    app.host_usage.record(None, now, host);
    let traffic = traffic_rates(last_counters, now, traffic);
    for Node { id: node, address, .. } in nodes {
        if let Some(measurement) = measured.get(node.as_str()) {
            let sample = app.with_observed(node, |seen| NodeSample::new(now, measurement, seen));
            app.metrics
                .record(node.clone(), sample.with_traffic(traffic.get(&address.to_string())));
        }
    }
    Ok(())
}

/// Returns the bytes per second since the last call as `[received, sent]`, by the node's address
/// and summed over all gateways. A gateway that has restarted since is left out. The new counters
/// replace `last_counters`.
fn traffic_rates(
    last_counters: &mut LastTrafficCounters,
    now: Time,
    hosts: Vec<(Option<HostId>, TrafficByAddress)>,
) -> HashMap<String, [f32; 2]> {
    let mut sums = HashMap::<String, [f32; 2]>::new();
    for (host, counters) in &hosts {
        let Some((at, before)) =
            last_counters.get(host).filter(|(at, _)| now.seconds_since(*at) >= MIN_RATE_SECONDS)
        else {
            continue;
        };
        for (address, traffic) in counters {
            let Some(before) = before.get(address) else { continue };
            let increase = traffic
                .received
                .checked_sub(before.received)
                .zip(traffic.sent.checked_sub(before.sent));
            let Some((received, sent)) = increase else { continue };
            let sum = sums.entry(address.clone()).or_default();
            sum.iter_mut()
                .zip([received, sent])
                .for_each(|(sum, bytes)| *sum += (bytes as f64 / now.seconds_since(*at)) as f32);
        }
    }
    *last_counters = hosts.into_iter().map(|(host, counters)| (host, (now, counters))).collect();
    sums
}

/// Stores the averages of all nodes in one write every five minutes. Those that could not be
/// written go with the next write.
async fn store_averages(app: &App) -> Result<()> {
    let now = app.now().micros().div_euclid(1_000_000);
    let until = now.div_euclid(BUCKET_SECONDS) * BUCKET_SECONDS;
    let buckets = app.metrics.unstored_buckets(until);
    if buckets.is_empty() {
        return Ok(());
    }
    let mut tx = app.store.begin_write().await?;
    for bucket in buckets {
        store::metrics::put(&mut tx, &bucket).await?;
    }
    // Old buckets are merged into hours, and old hours are deleted.
    for hour in merge_into_hours(
        &store::metrics::take_before(&mut tx, BUCKET_SECONDS, hourly_merge_cutoff(now)).await?,
    ) {
        store::metrics::put(&mut tx, &hour).await?;
    }
    store::metrics::take_before(&mut tx, HOUR, deletion_cutoff(now)).await?;
    store::commit(tx).await?;
    app.metrics.mark_stored(until);
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use mainstay_model::route::NodeTraffic;

    #[test]
    fn the_rates_of_all_hosts_add_up_and_a_restart_is_no_traffic() {
        let mut last_counters = LastTrafficCounters::new();
        let other = Some(HostId::new());
        let mut rates = |second, counts: [u64; 2]| {
            let counters = |received| {
                TrafficByAddress::from([(
                    "node".into(),
                    NodeTraffic { received, sent: 2 * received },
                )])
            };
            traffic_rates(
                &mut last_counters,
                Time::default().plus_seconds(second),
                vec![(None, counters(counts[0])), (other.clone(), counters(counts[1]))],
            )
            .remove("node")
        };
        assert_eq!(rates(0, [1000, 500]), None);
        assert_eq!(rates(5, [1050, 600]), Some([30.0, 60.0]));
        assert_eq!(rates(10, [1100, 7]), Some([10.0, 20.0]));
    }
}
