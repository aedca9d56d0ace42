//! Tests settings that need a restart, on a cluster with replicas. Each replica must start and
//! replicate, whether a value is raised or lowered, and whatever happens before all nodes have
//! applied it.

use crate::fixture::*;
use mainstay_drivers::{engine::Node, runtime::StopMode};
use mainstay_model::{engine::ParameterKind, node::NodeObservation};
use std::{collections::BTreeMap, time::Duration};

/// All whole numbers that are read at a start, by so much above their defaults.
fn raised(bed: &Bed, by: i64) -> BTreeMap<String, String> {
    let all = bed.engine.parameters(&bed.installed.version).into_iter().filter(|p| p.needs_restart);
    let more = |now: &str, max: i64| (now.parse::<i64>().unwrap() + by).min(max).to_string();
    all.filter_map(|p| match p.kind {
        ParameterKind::Integer { max, .. } => Some((p.name, more(&p.default, max))),
        _ => None,
    })
    .collect()
}

fn waits(seen: &NodeObservation) -> Vec<&str> {
    seen.pending_settings.iter().map(|w| w.name.as_str()).collect()
}

/// Everything at once, as a power cut does it.
async fn cut_power(bed: &Bed, nodes: &[&Node]) {
    for node in nodes {
        bed.runtime.stop(&served(node), StopMode::Kill).await.unwrap();
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn limits_go_up_and_down_under_replicas() {
    on_newest(async |bed| {
        let mut primary = bed.node("limits");
        primary.plan.settings = raised(bed, 40);
        bed.bootstrap(&primary).await;
        let mut replica = bed.replica(&primary, 2).await;
        assert_eq!(waits(&bed.look(&primary).await), [""; 0]);

        // Lowered and nowhere in force yet: a power cut, the replica back first, and another one
        // made meanwhile.
        (primary.plan.settings, replica.plan.settings) = (raised(bed, 10), raised(bed, 10));
        for node in [&replica, &primary] {
            bed.engine.configure(node).await.unwrap();
        }
        let waiting = bed.look(&primary).await.pending_settings;
        assert_eq!(waiting.len(), primary.plan.settings.len(), "{waiting:?}");
        let second = bed.replica(&primary, 3).await;
        cut_power(bed, &[&primary, &replica, &second]).await;
        bed.launch(&replica, &served(&replica), None).await;
        bed.run(&primary, is_primary).await;
        for node in [&replica, &second] {
            bed.run(node, is_in_step).await;
        }
        assert_eq!(waits(&bed.look(&primary).await), [""; 0], "the primary has what is wanted");

        // Once they replayed the change the replicas can have it too.
        let position = bed.failover().position(&primary).await.unwrap();
        for node in [&replica, &second] {
            bed.failover()
                .wait_for_position(node, &position, Duration::from_secs(20))
                .await
                .unwrap();
            bed.stop(node).await;
            bed.run(node, is_in_step).await;
            assert_eq!(waits(&bed.look(node).await), [""; 0]);
        }

        // Raised: replicas first.
        for node in [&mut replica, &mut primary] {
            node.plan.settings = raised(bed, 60);
            bed.engine.configure(node).await.unwrap();
            bed.stop(node).await;
            bed.start(node).await;
        }
        bed.run(&replica, is_in_step).await;
        bed.client(&primary).await.set_up().await.unwrap();
        bed.client(&primary).await.write(1).await.unwrap();
        bed.same_numbers(&replica, &primary).await;
    })
    .await;
}
