//! Tests probes, logs, routes and the host's description.

use crate::{host::Host, lifecycle::create_pair};
use mainstay_agent::GatewayProcesses;
use mainstay_drivers::runtime::{InstanceId, Runtime};
use mainstay_model::{ErrorKind, NodeId, cluster::SocketAddress, node::EngineState, route::*};
use mainstay_rpc::verbs::*;
use std::{sync::Arc, time::Duration};

#[tokio::test(flavor = "multi_thread")]
async fn every_probe_is_answered_in_time() {
    let host = Host::new().await;
    let (first, second) = create_pair(&host, "memo").await;
    let third = host.world.plan("memo", &host.cluster, 3);
    host.perform(BootstrapNode { plan: third.clone() }).await.unwrap();
    let unknown_node = host.world.plan("memo", &host.cluster, 4);
    host.perform(StopNode { node: second.id.clone() }).await.unwrap();
    for _ in 0..4 {
        host.world.runtime.crash(&InstanceId(third.id.to_string()));
    }
    host.world.faults.delay("engine.probe", Duration::from_secs(3600));
    let started_at = std::time::Instant::now();
    let observations = host
        .client()
        .call(&ProbeNodes {
            plans: vec![first.clone(), second.clone(), third.clone(), unknown_node.clone()],
        })
        .await
        .unwrap();
    mainstay_testkit::assert_fast(
        "a probe of a node that hangs",
        started_at.elapsed(),
        Duration::from_secs(5),
    );
    let state = |id: &NodeId| observations[id.as_str()].state;
    assert_eq!(state(&first.id), EngineState::Unknown);
    assert_eq!(state(&second.id), EngineState::Stopped);
    assert_eq!(state(&third.id), EngineState::Crashed);
    assert_eq!(state(&unknown_node.id), EngineState::Unknown);
    assert!(observations.values().all(|o| o.detail.is_some()));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_poll_needs_each_version_of_a_plan_once() {
    let host = Host::new().await;
    let (first, second) = create_pair(&host, "memo").await;
    let poll = async |version, plans| {
        let versions = vec![(first.id.clone(), 1), (second.id.clone(), version)];
        let observations = host.client().call(&PollNodes { versions, plans }).await.unwrap()?;
        Some([observations[0].state, observations[1].state])
    };
    assert_eq!(poll(1, vec![]).await, None);
    assert_eq!(poll(1, vec![first.clone(), second.clone()]).await, Some([EngineState::Ready; 2]));
    host.perform(StopNode { node: second.id.clone() }).await.unwrap();
    assert_eq!(poll(1, vec![]).await, Some([EngineState::Ready, EngineState::Stopped]));
    assert_eq!(poll(2, vec![]).await, None);
}

#[tokio::test(flavor = "multi_thread")]
async fn logs_are_clean_and_usage_is_counted() {
    let host = Host::new().await;
    let (first, _) = create_pair(&host, "memo").await;
    let log = host.world.data_dir().join(format!("nodes/{}/log/fake.log", first.id));
    std::fs::write(log, "first\n\x1b]52;c;aGk=\x07second\x1b[2J\n").unwrap();
    assert_eq!(
        host.client().call(&GetNodeLogs { node: first.id.clone(), lines: 1 }).await.unwrap(),
        ["second"]
    );
    let usage = host.client().call(&GetNodeUsage { node: first.id.clone() }).await.unwrap();
    assert!(usage.data_bytes > 0);
    assert!(usage.disk_free_bytes > 0);
    assert!(usage.usage.memory_bytes > 0);
    let unknown_node = NodeId::new();
    let measured = host
        .client()
        .call(&MeasureNodes { nodes: vec![first.id.clone(), unknown_node], with_traffic: false })
        .await
        .unwrap()
        .nodes;
    assert_eq!(
        measured.keys().collect::<Vec<_>>(),
        [first.id.as_str()],
        "of one that is not here nothing is said"
    );
    assert!(measured[first.id.as_str()].host.cpus > 0);
    assert!(measured[first.id.as_str()].usage.memory_bytes > 0);
    assert_eq!(
        host.client().call(&GetNodeLogs { node: NodeId::new(), lines: 1 }).await.unwrap_err().kind,
        ErrorKind::NotFound
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn the_host_describes_itself() {
    let host = Host::new().await;
    let description = host.client().call(&DescribeAgent {}).await.unwrap();
    let names: Vec<_> = description.engines.iter().map(|e| e.name.as_str()).collect();
    assert_eq!(names, ["memo", "ledger"]);
    assert!(
        description
            .engines
            .iter()
            .all(|e| e.available && e.capabilities[..3] == ["failover", "backups", "accounts"])
    );
    assert_eq!(
        description
            .engines
            .iter()
            .map(|e| e.capabilities.iter().any(|c| c == "point_in_time"))
            .collect::<Vec<_>>(),
        [false, true]
    );
    assert_eq!(description.engine_properties.len(), 2);
    let names = NameAccounts {
        engine: "ledger".into(),
        cluster: mainstay_model::ClusterName::parse("my-shop").unwrap(),
    };
    assert_eq!(
        host.client().call(&names).await.unwrap(),
        AccountNames { user: "my_shop".into(), database: Some("my_shop".into()) }
    );
    let mut plan = host.world.plan("memo", &host.cluster, 1);
    plan.version = "3.14".into();
    let e = host.expect_error(BootstrapNode { plan }).await;
    assert_eq!(e.code, "engine_not_installed");
    assert!(e.message.contains("it comes with the testkit"), "{e}");
}

#[tokio::test(flavor = "multi_thread")]
async fn routes_are_passed_on() {
    let host = Host::new().await;
    let at = |port| SocketAddress { host: "127.99.0.9".into(), port };
    let read_write = Route { listen: at(7000), target: RouteTarget::Hold };
    let route = ClusterRoute {
        cluster: host.cluster.clone(),
        generation: 3,
        allow_list: vec![],
        read_write,
        read_only: None,
        in_order: false,
        hold_ms: 8_000,
        cancel_request_code: None,
        protocol: None,
        login_protocol: None,
        pooled: None,
        extra: None,
        nodes: vec![],
        refusal: vec![],
        require_tls: false,
        plain_text_refusal: vec![],
    };
    assert_eq!(
        host.perform(SetRoute { route: route.clone(), engine: String::new() })
            .await
            .unwrap()
            .generation,
        3
    );
    assert_eq!(host.client().call(&ListRouteStatuses {}).await.unwrap().len(), 1);
    let digest =
        host.client().call(&PollRoutes { digest: None }).await.unwrap().map(|polled| polled.digest);
    assert_eq!(host.client().call(&PollRoutes { digest }).await.unwrap(), None);
    host.perform(SetRoute {
        route: ClusterRoute { generation: 4, ..route.clone() },
        engine: String::new(),
    })
    .await
    .unwrap();
    assert_eq!(
        host.client().call(&PollRoutes { digest }).await.unwrap().unwrap().clusters[&host.cluster]
            .generation,
        4
    );
    let e = host
        .expect_error(SetRoute {
            route: ClusterRoute { generation: 2, ..route },
            engine: String::new(),
        })
        .await;
    assert_eq!(e.code, "stale_generation");
    for _ in 0..2 {
        host.perform(RemoveRoute { cluster: host.cluster.clone() }).await.unwrap();
    }
    assert!(host.world.endpoint.routes().is_empty());
}

#[tokio::test(flavor = "multi_thread")]
async fn a_gateway_is_started_only_if_none_serves() {
    let host = Host::new().await;
    let runtime = &host.world.runtime;
    runtime.install("/fake/mainstay", Arc::new(|_| Ok(())));
    let id = InstanceId("gateway".into());
    let data_dir = host.world.data_dir();
    let open = async || {
        GatewayProcesses::open(
            runtime.clone(),
            "/fake/mainstay".into(),
            &data_dir,
            data_dir.join("control.sock"),
        )
        .await
        .unwrap();
        runtime.inspect(&id).await.unwrap().pid.unwrap()
    };
    let pid = open().await;
    std::fs::write(data_dir.join("control.sock.lock"), pid.to_string()).unwrap();
    assert_eq!(open().await, pid);

    // The process that has served is gone, so the one that runs can only be draining.
    std::fs::write(data_dir.join("control.sock.lock"), "0").unwrap();
    assert_ne!(open().await, pid);
    assert_eq!(
        runtime.processes()[&id].spec.args,
        ["gateway", "--data-dir", data_dir.to_str().unwrap()]
    );
}
