//! A node's lifecycle and a switchover, on both fake engines.

use crate::host::Host;
use mainstay_drivers::{
    engine::ConfigureOutcome,
    runtime::{InstanceId, InstanceState, RestartGuard},
};
use mainstay_model::{ErrorKind, node::NodeRole};
use mainstay_rpc::verbs::*;
use std::time::Duration;

/// Creates a primary and a replica of `engine`, with two rows.
pub async fn create_pair(
    host: &Host,
    engine: &str,
) -> (mainstay_drivers::engine::NodePlan, mainstay_drivers::engine::NodePlan) {
    let [first, second] = [1, 2].map(|n| host.world.plan(engine, &host.cluster, n));
    host.perform(BootstrapNode { plan: first.clone() }).await.unwrap();
    host.perform(JoinNode {
        from: None,
        plan: second.clone(),
        upstream: host.world.upstream(&first),
    })
    .await
    .unwrap();
    for row in ["a", "b"] {
        host.world.engine(engine).write(&first.id, row).unwrap();
    }
    (first, second)
}

#[tokio::test(flavor = "multi_thread")]
async fn a_pair_lives_and_leaves_nothing() {
    for engine in ["memo", "ledger"] {
        let host = Host::new().await;
        let before = host.world.snapshot();
        let (first, second) = create_pair(&host, engine).await;
        let engine = host.world.engine(engine);
        assert_eq!(engine.read(&second.id).unwrap(), ["a", "b"]);
        assert!(engine.log_in(&first.id, "app", "users-password").unwrap());
        host.perform(StopNode { node: second.id.clone() }).await.unwrap();
        engine.write(&first.id, "c").unwrap();
        host.perform(StartNode { plan: second.clone() }).await.unwrap();
        assert_eq!(engine.read(&second.id).unwrap(), ["a", "b", "c"]);
        host.perform(RemoveNode { node: second.id.clone() }).await.unwrap();
        host.perform(RemoveMember {
            primary: first.clone(),
            leaving: host.world.upstream(&second),
        })
        .await
        .unwrap();
        let slots = host.world.snapshot().databases.into_values().next().unwrap();
        assert!(slots.contains("slots []"), "{slots}");
        for _ in 0..2 {
            host.perform(RemoveNode { node: first.id.clone() }).await.unwrap();
        }
        assert_eq!(host.world.snapshot(), before);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_primary_that_stopped_its_writes_is_not_restarted_after_a_crash() {
    let host = Host::new().await;
    let (first, _) = create_pair(&host, "memo").await;
    let agent = host.agent();
    let instance = InstanceId(first.id.to_string());
    assert_eq!(agent.veto_reason(&instance).await, None);
    host.perform(StopWrites { plan: first.clone() }).await.unwrap();
    assert!(agent.veto_reason(&instance).await.is_some());
    host.perform(ResumeWrites { plan: first.clone() }).await.unwrap();
    assert_eq!(agent.veto_reason(&instance).await, None);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_hand_over_loses_nothing_and_can_be_undone_before_the_promotion() {
    for name in ["memo", "ledger"] {
        let host = Host::new().await;
        let (first, second) = create_pair(&host, name).await;
        let engine = host.world.engine(name);
        host.perform(StopWrites { plan: first.clone() }).await.unwrap();
        assert!(engine.write(&first.id, "no").is_err());
        host.perform(ResumeWrites { plan: first.clone() }).await.unwrap();
        engine.write(&first.id, "c").unwrap();
        for _ in 0..2 {
            let stopped = host.perform(StopWrites { plan: first.clone() }).await.unwrap();
            assert_eq!(stopped.position.bytes, 3);
            host.perform(WaitForPosition {
                plan: second.clone(),
                position: stopped.position,
                timeout_ms: 1_000,
            })
            .await
            .unwrap();
        }
        for _ in 0..2 {
            host.perform(PromoteReplica {
                plan: second.clone(),
                replicas: vec![host.world.upstream(&first)],
            })
            .await
            .unwrap();
        }
        for _ in 0..2 {
            host.perform(FollowPrimary {
                plan: first.clone(),
                upstream: host.world.upstream(&second),
            })
            .await
            .unwrap();
        }
        engine.write(&second.id, "d").unwrap();
        assert_eq!(engine.read(&first.id).unwrap(), ["a", "b", "c", "d"]);
        let observations =
            host.perform(ProbeNodes { plans: vec![first.clone(), second.clone()] }).await.unwrap();
        assert_eq!(observations[first.id.as_str()].role, Some(NodeRole::Replica));
        assert_eq!(observations[second.id.as_str()].role, Some(NodeRole::Primary));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn waiting_for_a_replica_that_stays_behind_ends() {
    let host = Host::new().await;
    let (first, second) = create_pair(&host, "ledger").await;
    host.world.faults.switch("engine.replication_stopped", true);
    host.world.ledger.write(&first.id, "c").unwrap();
    let stopped = host.perform(StopWrites { plan: first.clone() }).await.unwrap();
    let e = host
        .expect_error(WaitForPosition {
            plan: second.clone(),
            position: stopped.position,
            timeout_ms: 30,
        })
        .await;
    assert_eq!((e.kind, e.code.as_str()), (ErrorKind::TimedOut, "replica_behind"));
}

#[tokio::test(flavor = "multi_thread")]
async fn settings_take_effect_and_are_kept_over_a_restart() {
    let host = Host::new().await;
    let (mut plan, _) = create_pair(&host, "memo").await;
    assert_eq!(
        host.perform(ConfigureNode { plan: plan.clone() }).await.unwrap(),
        ConfigureOutcome::Unchanged
    );
    plan.settings.insert("pages".into(), "7".into());
    assert_eq!(
        host.perform(ConfigureNode { plan: plan.clone() }).await.unwrap(),
        ConfigureOutcome::Reloaded
    );
    plan.settings.insert("shelves".into(), "7".into());
    assert_eq!(
        host.perform(ConfigureNode { plan: plan.clone() }).await.unwrap(),
        ConfigureOutcome::RestartNeeded
    );
    host.perform(StopNode { node: plan.id.clone() }).await.unwrap();
    plan.settings.insert("pages".into(), "8".into());
    assert_eq!(
        host.perform(ConfigureNode { plan: plan.clone() }).await.unwrap(),
        ConfigureOutcome::Unchanged
    );
    host.perform(StartNode { plan: plan.clone() }).await.unwrap();
    let written = std::fs::read_to_string(
        host.world.data_dir().join(format!("nodes/{}/run/fake.conf", plan.id)),
    )
    .unwrap();
    assert_eq!(written, "pages = 8\nshelves = 7\n");
}

#[tokio::test(flavor = "multi_thread")]
async fn passwords_change_in_place() {
    let host = Host::new().await;
    let (mut plan, _) = create_pair(&host, "ledger").await;
    plan.accounts.user.password = mainstay_model::Secret::new("another-password");
    host.perform(EnsureAccounts { plan: plan.clone() }).await.unwrap();
    assert!(host.world.ledger.log_in(&plan.id, "app", "another-password").unwrap());
    assert!(!host.world.ledger.log_in(&plan.id, "app", "users-password").unwrap());
}

#[tokio::test(flavor = "multi_thread")]
async fn an_agent_that_comes_back_finds_what_runs_and_starts_nothing() {
    let mut host = Host::new().await;
    let (first, second) = create_pair(&host, "memo").await;
    let block = host.perform(DescribeAgent {}).await.unwrap().block;
    let pid = |host: &Host| {
        host.world.runtime.processes().into_values().map(|p| p.pid).collect::<Vec<_>>()
    };
    let before = pid(&host);
    host.kill().await;
    host.world.memo.write(&first.id, "c").unwrap();
    host.start().await.unwrap();
    assert_eq!(pid(&host), before);
    assert!(host.agent().adopt().await.unwrap().iter().all(|a| a.state == InstanceState::Running));
    assert_eq!(host.perform(DescribeAgent {}).await.unwrap().block, block);
    host.kill().await;
    host.world.runtime.reboot();
    host.start().await.unwrap();
    let found = host.agent().adopt().await.unwrap();
    assert!(
        found.iter().all(|a| a.state == InstanceState::Stopped
            && a.wanted == mainstay_agent::DesiredRunState::Running),
        "{found:?}"
    );
    for plan in [first, second.clone()] {
        host.perform(StartNode { plan }).await.unwrap();
    }
    assert_eq!(host.world.memo.read(&second.id).unwrap(), ["a", "b", "c"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn the_same_call_made_twice_at_once_acts_once() {
    let host = Host::new().await;
    let plan = host.world.plan("memo", &host.cluster, 1);
    host.world.faults.delay("engine.bootstrap.half", Duration::from_millis(50));
    let call = || host.perform(BootstrapNode { plan: plan.clone() });
    let (a, b) = tokio::join!(call(), call());
    a.and(b).unwrap();
    assert_eq!(host.world.faults.visits("engine.bootstrap.half"), 1);
    assert_eq!(host.world.faults.visits("runtime.ensure"), 1);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_removal_does_not_wait_for_what_it_makes_pointless() {
    let host = Host::new().await;
    let (first, _) = create_pair(&host, "memo").await;
    let third = host.world.plan("memo", &host.cluster, 3);
    host.world.faults.delay("engine.startup", Duration::from_secs(3600));
    let client = host.client();
    let join = JoinNode { from: None, plan: third.clone(), upstream: host.world.upstream(&first) };
    let joining = tokio::spawn(async move { client.perform("op", 1, &join, |_| {}).await });
    mainstay_testkit::eventually("the node runs", async || host.is_running(&third.id)).await;
    host.perform(RemoveNode { node: third.id.clone() }).await.unwrap();
    assert_eq!(joining.await.unwrap().unwrap_err().code, "cancelled");
    assert!(!host.is_running(&third.id));
}

#[tokio::test(flavor = "multi_thread")]
async fn deploying_a_pair_takes_no_time_of_the_agents_own() {
    let host = Host::new().await;
    let started_at = std::time::Instant::now();
    create_pair(&host, "memo").await;
    mainstay_testkit::assert_fast(
        "deploying a pair",
        started_at.elapsed(),
        Duration::from_millis(1_500),
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn a_dump_stays_until_the_last_node_of_its_cluster_goes() {
    let host = Host::new().await;
    let (first, second) = create_pair(&host, "memo").await;
    host.perform(StoreDump { cluster: host.cluster.clone(), offset: 0, data: b"rows".to_vec() })
        .await
        .unwrap();
    let dump = host.world.data_dir().join("agent/dumps").join(host.cluster.as_str());
    let tested = host.world.plan("memo", &host.cluster, 3);
    host.perform(PrepareNode { plan: tested.clone() }).await.unwrap();
    for node in [tested, second, first] {
        assert!(dump.is_file(), "it was deleted before {}", node.name);
        host.perform(RemoveNode { node: node.id }).await.unwrap();
    }
    assert!(!dump.exists());
}

#[tokio::test(flavor = "multi_thread")]
async fn another_host_gets_a_copy_only_with_the_password_of_the_replicas() {
    let host = Host::new().await;
    let (first, _) = create_pair(&host, "memo").await;
    let copy = async |node: &mainstay_model::NodeId, password: &mainstay_model::Secret| {
        let arguments = serde_json::to_string(&StreamNodeData {
            node: node.clone(),
            password: password.clone(),
            barrier: None,
            lent: None,
            compress: false,
        })
        .unwrap();
        let call = mainstay_rpc::IncomingCall {
            verb: StreamNodeData::NAME.into(),
            arguments,
            operation: String::new(),
            generation: 0,
            claim: Default::default(),
        };
        let (streams, mut output) = mainstay_rpc::CallStreams::pair();
        let other = mainstay_model::HostId::new();
        let frames = async {
            let mut count = 0;
            while output.next().await.is_some() {
                count += 1;
            }
            count
        };
        let (result, frames) = tokio::join!(
            host.agent().perform_for(&other, call, Default::default(), streams),
            frames
        );
        (result.map(drop).map_err(|e| e.kind), frames > 0)
    };
    assert_eq!(copy(&first.id, &first.accounts.replication).await, (Ok(()), true));
    assert_eq!(
        copy(&first.id, &first.accounts.user.password).await,
        (Err(ErrorKind::Forbidden), false)
    );
    assert_eq!(
        copy(&mainstay_model::NodeId::new(), &first.accounts.replication).await,
        (Err(ErrorKind::Forbidden), false)
    );
}
