//! Tests moves of hash slots from states that only a failure at a specific moment leaves behind.

use super::*;
use mainstay_drivers::sharding::Sharding;
use mainstay_model::{ErrorCode, shard::HashSlots};

/// The slot of the key `a`.
const SLOT: &str = "15495";

fn sharding(fixture: &Fixture) -> &dyn Sharding {
    fixture.engine.capabilities().sharding.unwrap()
}

/// Starts two shards, and returns the source, the target, and the target's replica.
async fn two_shards(fixture: &Fixture) -> [Node; 3] {
    let mut nodes = [1, 2, 3].map(|number| fixture.node("moves", number));
    // Each node has an address of its own, and the bus needs a port 10,000 above.
    for (node, port) in nodes.iter_mut().zip([7101, 7102, 7103]) {
        node.plan.port = port;
    }
    let all: Vec<ClusterPeer> = nodes.iter().map(as_peer).collect();
    for (node, number) in nodes.iter_mut().zip([1, 2, 2]) {
        let others = all.iter().filter(|other| other.node != node.plan.id).cloned().collect();
        node.plan.shard = Some(ShardPlan { number, others });
        fixture.engine.server().unwrap().bootstrap(node).await.unwrap();
        fixture.start(node).await;
    }
    sharding(fixture).assign_slots(&nodes[0], &"8192-16383".parse().unwrap()).await.unwrap();
    sharding(fixture).assign_slots(&nodes[1], &"0-8191".parse().unwrap()).await.unwrap();
    for node in &nodes {
        sharding(fixture).meet(node).await.unwrap();
    }
    sharding(fixture).follow(&nodes[2], &all[1]).await.unwrap();
    for node in &nodes {
        eventually("the node knows all slots", async || {
            let state: String = run_as_admin(node, "CLUSTER INFO").await;
            state.contains("cluster_state:ok") && state.contains("cluster_slots_assigned:16384")
        })
        .await;
    }
    eventually("the replica is connected", async || {
        info_field(&nodes[1], "slave0").await.contains("state=online")
    })
    .await;
    nodes
}

async fn move_slot(fixture: &Fixture, source: &Node, target: &Node) -> mainstay_model::Result<()> {
    let slots: HashSlots = SLOT.parse().unwrap();
    sharding(fixture).move_slots(source, &as_peer(target), &slots, &Progress::default()).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_key_that_both_shards_have_keeps_both_values() {
    for fixture in redis_fixtures().await {
        let [source, target, _] = two_shards(&fixture).await;
        let source_id: String = run_as_admin(&source, "CLUSTER MYID").await;
        run_as_admin::<()>(&target, &format!("CLUSTER SETSLOT {SLOT} IMPORTING {source_id}")).await;
        let mut importing =
            login(&target, "mainstay", target.plan.accounts.admin.reveal()).await.unwrap();
        for (key, at_source) in [("a", "new 1"), ("{a}equal", "old 1"), ("{a}grown", "old 1 new 1")]
        {
            try_run::<()>(&mut importing, "ASKING").await.unwrap();
            try_run::<()>(&mut importing, &format!("HSET {key} old 1")).await.unwrap();
            run_as_admin::<()>(&source, &format!("HSET {key} {at_source}")).await;
        }
        let report = move_slot(&fixture, &source, &target).await.unwrap_err();
        assert!(report.code == ErrorCode::KeysInDoubt, "{report}");
        assert!(report.message.starts_with("1 key had"), "{report}");
        move_slot(&fixture, &source, &target).await.unwrap();
        let kept: Vec<String> = run_as_admin(&target, "KEYS mainstay-conflict:*").await;
        assert_eq!(kept.len(), 1, "{kept:?}");
        for (key, fields) in
            [(kept[0].as_str(), "old"), ("a", "new"), ("{a}equal", "old"), ("{a}grown", "old new")]
        {
            assert_eq!(
                run_as_admin::<Vec<String>>(&target, &format!("HKEYS {key}")).await.join(" "),
                fields,
                "{key}"
            );
        }
    }
}

/// This does not run with Valkey, which opens no slot while a replica is paused.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_key_that_only_the_lost_target_had_is_given_to_its_successor() {
    let Some(fixture) =
        redis_fixtures().await.into_iter().find(|fixture| fixture.engine.info().name == "redis")
    else {
        return;
    };
    let [source, target, replica] = two_shards(&fixture).await;
    run_as_admin::<()>(&source, "SET a old EX 5000").await;
    run_as_admin::<()>(&replica, "CLIENT PAUSE 60000 WRITE").await;
    let failover = async {
        eventually("the key has left the source", async || {
            run_as_admin::<u64>(&source, "DBSIZE").await == 0
        })
        .await;
        fixture.runtime.stop(&instance_id(&target), StopMode::Kill).await.unwrap();
        eventually("the link has ended", async || {
            info_field(&replica, "master_link_status").await == "down"
        })
        .await;
        run_as_admin::<()>(&replica, "CLIENT UNPAUSE").await;
        assert_eq!(run_as_admin::<u64>(&replica, "DBSIZE").await, 0);
        run_as_admin::<()>(&replica, "CLUSTER FAILOVER TAKEOVER").await;
    };
    let (interrupted, ()) = tokio::join!(move_slot(&fixture, &source, &target), failover);
    assert!(interrupted.as_ref().is_err_and(|e| e.is_transient()), "{interrupted:?}");
    eventually("the move is continued", async || {
        saw(move_slot(&fixture, &source, &replica).await).is_ok()
    })
    .await;
    assert_eq!(run_as_admin::<String>(&replica, "GET a").await, "old");
    assert!(run_as_admin::<u64>(&replica, "TTL a").await > 4000);
    assert!(!fixture.probe(&replica).await.shard.unwrap().has_move_settings);
}
