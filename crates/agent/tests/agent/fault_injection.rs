//! Injects faults. One scenario runs without faults, and then again for each point at which a call
//! can fail, lose its reply, or have the agent killed. The call is retried, as the control plane
//! would do, and the final state must be the same each time.

use crate::{host::Host, restore::only_copy};
use mainstay_drivers::engine::NodePlan;
use mainstay_model::{Error, Result};
use mainstay_rpc::{Verb, verbs::*};
use std::collections::BTreeSet;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Fault {
    Fails,
    ReplyLost,
    AgentKilled,
}

/// Performs a verb, and repeats it if the injected fault hits it.
async fn perform_with_retry<V: Verb + Clone>(
    host: &mut Host,
    point: Option<&str>,
    verb: V,
) -> Result<V::Reply> {
    let client = host.client();
    let first_attempt = {
        let faults = host.world.faults.clone();
        let verb = verb.clone();
        let call = tokio::spawn(async move {
            client.perform("op", 1, &verb, |_| {}).await.map(|r| serde_json::to_string(&r).unwrap())
        });
        tokio::select! {
            joined = call => Some(joined.unwrap()),
            () = async { faults.reached(point.unwrap_or("nowhere")).await } => None,
        }
    };
    match first_attempt {
        Some(Ok(reply)) => Ok(serde_json::from_str(&reply).unwrap()),
        Some(Err(e)) if !["fault", "reply_lost"].contains(&e.code.as_str()) => Err(e),
        Some(Err(_)) => host.perform(verb).await,
        None => {
            host.kill().await;
            host.world.faults.clear();
            host.start().await?;
            host.perform(verb).await
        }
    }
}

/// Deploys a pair, writes, backs up, switches over, makes a mistake, restores in place, and seeds
/// the other node again.
async fn run_scenario(
    host: &mut Host,
    engine: &str,
    point: Option<&str>,
) -> Result<(NodePlan, NodePlan)> {
    let [first, second] = [1, 2].map(|n| host.world.plan(engine, &host.cluster, n));
    let first_upstream = host.world.upstream(&first);
    let second_upstream = host.world.upstream(&second);
    perform_with_retry(host, point, PrepareNode { plan: first.clone() }).await?;
    perform_with_retry(host, point, BootstrapNode { plan: first.clone() }).await?;
    host.world.engine(engine).write(&first.id, "a")?;
    perform_with_retry(
        host,
        point,
        JoinNode { from: None, plan: second.clone(), upstream: first_upstream.clone() },
    )
    .await?;
    let repository = host.world.repository(&host.cluster);
    let label = host.world.label(&host.cluster);
    let capture = CaptureBackup {
        provenance: None,
        plan: second.clone(),
        repositories: vec![repository.clone()],
        label,
        barrier: None,
        base: None,
        lag_limits: None,
        expected: vec![],
        shards: Default::default(),
        cold: None,
    };
    let stored = match only_copy(perform_with_retry(host, point, capture.clone()).await?) {
        // The fault hit the copy and not the call, so the caller repeats the call.
        Err(e) if ["fault", "reply_lost"].contains(&e.code.as_str()) => {
            only_copy(perform_with_retry(host, None, capture).await?)?
        }
        other => other?,
    };
    let stopped = perform_with_retry(host, point, StopWrites { plan: first.clone() }).await?;
    perform_with_retry(
        host,
        point,
        WaitForPosition { plan: second.clone(), position: stopped.position, timeout_ms: 1_000 },
    )
    .await?;
    perform_with_retry(
        host,
        point,
        PromoteReplica { plan: second.clone(), replicas: vec![first_upstream] },
    )
    .await?;
    perform_with_retry(
        host,
        point,
        FollowPrimary { plan: first.clone(), upstream: second_upstream.clone() },
    )
    .await?;
    host.world.engine(engine).write(&second.id, "mistake")?;
    let restored_label = "restored".to_string();
    let aside_label = "before".to_string();
    let restore = StageRestore {
        plan: second.clone(),
        repository,
        snapshot: stored.snapshot,
        label: restored_label.clone(),
        restore_test: None,
        replay: None,
        accept_differences: false,
        slots: None,
    };
    perform_with_retry(host, point, restore).await?;
    for node in [&first, &second] {
        perform_with_retry(host, point, StopNode { node: node.id.clone() }).await?;
    }
    perform_with_retry(
        host,
        point,
        SwapData { plan: second.clone(), label: restored_label, aside: aside_label.clone() },
    )
    .await?;
    perform_with_retry(host, point, StartNode { plan: second.clone() }).await?;
    perform_with_retry(host, point, EnsureAccounts { plan: second.clone() }).await?;
    perform_with_retry(
        host,
        point,
        SwapData { plan: first.clone(), label: String::new(), aside: aside_label.clone() },
    )
    .await?;
    perform_with_retry(
        host,
        point,
        JoinNode { from: None, plan: first.clone(), upstream: second_upstream },
    )
    .await?;
    for node in [&first, &second] {
        perform_with_retry(
            host,
            point,
            RemoveInactiveData { node: node.id.clone(), label: aside_label.clone() },
        )
        .await?;
    }
    host.world.engine(engine).write(&second.id, "b")?;
    Ok((first, second))
}

/// Describes the world's state without the IDs that differ between runs.
fn normalized_state(host: &Host, first: &NodePlan, second: &NodePlan) -> String {
    let mut world = host.world.snapshot();
    let sockets = world.directories.iter().filter(|d| d.starts_with("s/")).count();
    world.directories.retain(|d| !d.starts_with("s/"));
    let backups: usize = world.repositories.values().map(Vec::len).sum();
    world.repositories.clear();
    let text = format!("{world:#?}\n{sockets} sockets, {backups} backups");
    text.replace(first.id.as_str(), "ONE").replace(second.id.as_str(), "TWO")
}

async fn inject_at_every_point(engine: &str) {
    let mut host = Host::new().await;
    let (first, second) = run_scenario(&mut host, engine, None).await.unwrap();
    assert_eq!(host.world.engine(engine).read(&first.id).unwrap(), ["a", "b"]);
    let expected = normalized_state(&host, &first, &second);
    let points: BTreeSet<_> = host
        .world
        .faults
        .all_visits()
        .into_iter()
        .filter(|p| p != "engine.discover" && p != "engine.probe")
        .collect();
    assert!(points.len() > 20, "{points:?}");
    for point in &points {
        for fault in [Fault::Fails, Fault::ReplyLost, Fault::AgentKilled] {
            let mut host = Host::new().await;
            match fault {
                Fault::Fails => {
                    host.world.faults.fail(point, 1, Error::failed("fault".into(), "a fault"))
                }
                Fault::ReplyLost => host.world.faults.lose_reply(point),
                Fault::AgentKilled => host.world.faults.hold(point),
            }
            let (first, second) = run_scenario(&mut host, engine, Some(point))
                .await
                .unwrap_or_else(|e| panic!("{point} {fault:?}: {e:?}"));
            assert_eq!(normalized_state(&host, &first, &second), expected, "{point} {fault:?}");
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_pausing_engine_comes_out_the_same_whatever_happens() {
    inject_at_every_point("memo").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_halting_engine_comes_out_the_same_whatever_happens() {
    inject_at_every_point("ledger").await;
}
