//! Whether a cluster whose engine fails over by itself survives the loss of any one host, as its
//! nodes run now.

use crate::nodes::{
    leader::{FailoverForecast, spans_hosts},
    shards::{MIN_SHARDS_FOR_FAILOVER, NodeProbes},
};
use mainstay_model::{
    HostId,
    cluster::{Cluster, DesiredState},
    leader::ReplicationMode,
    node::{Node, NodeObservation, NodeRole},
};

/// Forecasts the loss of one host. `partitions_data` means that not every node has all data.
pub fn forecast_host_loss(
    cluster: &Cluster,
    probes: &NodeProbes,
    partitions_data: bool,
) -> FailoverForecast {
    let hosts = || probes.iter().map(|(node, _)| &node.host);
    let obstacle: Option<String> = if cluster.desired_state != DesiredState::Running {
        Some("the cluster is stopped".into())
    } else if !spans_hosts(probes.iter().map(|(node, _)| *node)) {
        Some("all nodes are on one host".into())
    } else if cluster.is_sharded() {
        hosts().find_map(|host| shard_problem(cluster, probes, host))
    } else {
        hosts().find_map(|host| majority_problem(probes, host, partitions_data))
    };
    let sentence = match &obstacle {
        Some(why) => format!("the loss of one host can stop the cluster: {why}"),
        None if cluster.is_sharded() => {
            "replicas take over if a host is lost; the last writes may be lost".into()
        }
        None => "a majority of the nodes continues if a host is lost".into(),
    };
    let is_ready = obstacle.is_none();
    FailoverForecast {
        replication: ReplicationMode::Async,
        in_force: None,
        is_ready,
        sentence: sentence.into(),
        nodes: vec![],
        is_blocked: false,
        takeover: None,
    }
}

fn survives((node, seen): &(&Node, NodeObservation), lost_host: &Option<HostId>) -> bool {
    node.host != *lost_host && node.phase.is_none() && seen.is_serving()
}

/// Why a cluster that needs a majority of its nodes would not survive the loss of this host.
fn majority_problem(
    probes: &NodeProbes,
    lost_host: &Option<HostId>,
    partitions_data: bool,
) -> Option<String> {
    let lost_nodes: Vec<&str> = probes
        .iter()
        .filter(|(node, _)| node.host == *lost_host)
        .map(|(node, _)| node.name.as_str())
        .collect();
    match probes.iter().filter(|probe| survives(probe, lost_host)).count() * 2 > probes.len() {
        false => {
            Some(format!("without {}, no majority of the nodes runs", lost_nodes.join(" and ")))
        }
        true => (partitions_data && lost_nodes.len() > 1).then(|| {
            format!(
                "{} are on one host, and may have all copies of some data",
                lost_nodes.join(" and ")
            )
        }),
    }
}

/// Why a sharded cluster would not survive the loss of this host. Each shard needs a surviving
/// node, and a majority of the primaries must be left to elect new ones.
fn shard_problem(
    cluster: &Cluster,
    probes: &NodeProbes,
    lost_host: &Option<HostId>,
) -> Option<String> {
    let shards = &cluster.setup.shards;
    if shards.len() < MIN_SHARDS_FOR_FAILOVER {
        return Some(format!("a failover needs {MIN_SHARDS_FOR_FAILOVER} shards"));
    }
    let survivors: Vec<_> = probes
        .iter()
        .filter(|probe| survives(probe, lost_host) && probe.1.link_up != Some(false))
        .map(|(node, _)| &node.id)
        .collect();
    if let Some(shard) =
        shards.iter().find(|shard| !shard.nodes.iter().any(|node| survivors.contains(&node)))
    {
        return Some(format!(
            "shard {} has no running replica on another host than its primary",
            shard.number
        ));
    }
    let voters = survivors.iter().filter(|node| cluster.role_of(node) == NodeRole::Primary).count();
    (voters * 2 <= shards.len())
        .then(|| format!("after that, only {voters} of {} primaries could vote", shards.len()))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::nodes::shards::tests::{probes_of, sharded};
    use mainstay_model::{cluster::ClusterMode, node::EngineState};

    #[test]
    fn shards_need_a_majority_of_primaries_and_a_replica_elsewhere() {
        for (layout, survives) in [
            ("ab bc ca", true),
            ("ab ac cb", false),
            ("aa bc cb", false),
            ("ab ba", false),
            ("ab bc ca ac", false),
        ] {
            let (cluster, all) = sharded(layout);
            assert_eq!(
                forecast_host_loss(&cluster, &probes_of(&all), false).is_ready,
                survives,
                "{layout}"
            );
        }
    }

    #[test]
    fn members_need_a_running_majority_without_any_host() {
        for (hosts, down, partitions, survives) in [
            ("abc", 0, true, true),
            ("abc", 1, false, false),
            ("aab", 0, false, false),
            ("ab", 0, false, false),
            ("aabbc", 0, false, true),
            ("aabbc", 0, true, false),
        ] {
            let (cluster, mut all) = sharded(hosts);
            all[..down].iter_mut().for_each(|(_, seen)| seen.state = EngineState::Unknown);
            let cluster = Cluster { mode: ClusterMode::MultiPrimary, ..cluster };
            assert_eq!(
                forecast_host_loss(&cluster, &probes_of(&all), partitions).is_ready,
                survives,
                "{hosts} {down} {partitions}"
            );
        }
    }
}
