//! A new gateway replaces the serving one, which keeps its connections and stays a part of the
//! fence.

use crate::{
    tunnels::{host, now, through},
    world::*,
};
use mainstay_gateway::{Authority, Role, boot_time};
use mainstay_model::{
    ClusterId, HostId, NodeId, Result,
    fleet::{InboundTunnel, TunnelConfig},
    leader::LeaseGate,
    route::{ClusterRoute, RouteTarget},
};
use std::time::Duration;
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::{TcpStream, UnixStream},
    task::JoinHandle,
    time::{sleep, timeout},
};
use tokio_util::sync::CancellationToken;

async fn session(route: &ClusterRoute) -> TcpStream {
    let mut session = connect_from(2, &route.read_write.listen).await.unwrap();
    greeting(&mut session).await.unwrap();
    session
}

async fn ends(gateway: JoinHandle<Result<()>>) {
    timeout(DEFAULT_TIMEOUT, gateway).await.expect("the former gateway ends").unwrap().unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn no_connection_is_refused_and_the_former_gateway_ends_with_its_last_one() {
    let mut world = World::new().await;
    let backend = Backend::new("one").await;
    let route = route(fresh(), led_to(&backend));
    world.client.set(&route).await.unwrap();
    let mut open = session(&route).await;
    let stop = CancellationToken::new();
    let listen = route.read_write.listen.clone();
    let stopped = stop.clone();
    let connecting = tokio::spawn(async move {
        while !stopped.is_cancelled() {
            assert_eq!(reached(3, &listen).await.as_deref(), Some("one"));
            sleep(Duration::from_millis(2)).await;
        }
    });
    eventually("clients connect", async || backend.seen() > 10).await;
    let former = world.replace().await;
    let before = backend.seen();
    eventually("clients go on connecting", async || backend.seen() > before + 10).await;
    stop.cancel();
    connecting.await.unwrap();

    assert!(echoes(&mut open, "still here").await);
    eventually("the old session is counted", async || {
        world.status(&route).await.read_write_sessions == 1
    })
    .await;
    assert!(!former.is_finished());
    drop(open);
    ends(former).await;
    assert!(world.client.describe().await.unwrap().draining.is_empty());
    world.stop().await;
    world.start(100).await;
    assert_eq!(
        reached(2, &route.read_write.listen).await.as_deref(),
        Some("one"),
        "the route is still saved"
    );
}

#[tokio::test]
async fn a_draining_gateway_obeys_every_change() {
    let mut world = World::new().await;
    let old = Backend::new("old").await;
    let new = Backend::new("new").await;
    let changes: [&dyn Fn(&mut ClusterRoute); 4] = [
        &|route| route.read_write.target = led_to(&new),
        &|route| route.read_write.target = RouteTarget::HoldAndCut,
        &|route| route.allow_list = allow(&["127.0.0.9"]),
        &|route| route.require_tls = true,
    ];
    let mut all = vec![];
    for _ in 0..changes.len() + 2 {
        let route = route(fresh(), led_to(&old));
        world.client.set(&route).await.unwrap();
        let mut open = session(&route).await;
        assert!(echoes(&mut open, "in plain text").await);
        all.push((route, open));
    }
    let _former = world.replace().await;

    for change in changes {
        let (mut route, mut open) = all.remove(0);
        assert!(echoes(&mut open, "before").await);
        change(&mut route);
        world.client.set(&route).await.unwrap();
        assert!(is_cut(&mut open).await, "{route:?}");
    }
    let (deleted, mut open) = all.remove(0);
    world.client.remove(&deleted.cluster).await.unwrap();
    assert!(is_cut(&mut open).await);

    let (kept, mut open) = all.remove(0);
    assert!(echoes(&mut open, "untouched").await);
    assert_eq!(world.client.connections(&kept.cluster).await.unwrap().open.len(), 1);
    world.client.end_draining_of(&kept.cluster, &[]).await.unwrap();
    assert!(is_cut(&mut open).await);
    assert_eq!(reached(2, &kept.read_write.listen).await.as_deref(), Some("old"));
}

#[tokio::test]
async fn a_lease_is_taken_over_and_renewed_and_ends_in_both_gateways() {
    let mut world = World::new().await;
    let node = Backend::new("node").await;
    let id = NodeId::new();
    let route = ClusterRoute { hold_ms: 0, ..route(fresh(), led_to(&node)) };
    let gate =
        |ms: u64| [LeaseGate { address: addr(&node.at), until: boot_time() + ms, freezes: false }];
    world.client.set(&route).await.unwrap();
    world.client.set_gates(&id, &gate(60_000)).await.unwrap();
    let mut before = session(&route).await;
    let _former = world.replace().await;
    let mut after = session(&route).await;

    world.client.set_gates(&id, &gate(1_500)).await.unwrap();
    world.client.set_gates(&id, &gate(60_000)).await.unwrap();
    sleep(Duration::from_millis(1_600)).await;
    assert!(echoes(&mut before, "renewed").await);
    world.client.set_gates(&id, &gate(0)).await.unwrap();
    assert!(is_cut(&mut before).await);
    assert!(is_cut(&mut after).await);
}

#[tokio::test]
async fn tunnels_stay_until_they_are_ended() {
    let mut world = World::new().await;
    let node = Backend::new("node").await;
    let ca = Authority::open(&world.dir.path().join("ca"), now()).unwrap();
    let own = HostId::new();
    let friend = HostId::new();
    let gateway = addr(&fresh());
    let at = addr(&node.at);
    host(world.dir.path(), &ca, &[Role::Host(&own)], now());
    let caller = host(&world.dir.path().join("friend"), &ca, &[Role::Host(&friend)], now());
    let inbound = vec![InboundTunnel { address: at, from: vec![friend.clone()] }];
    world
        .client
        .set_tunnels(&TunnelConfig { listen: Some(gateway), inbound, ..TunnelConfig::default() })
        .await
        .unwrap();
    let mut before = through(caller.connect(gateway, Role::Host(&own)).await, at).await.unwrap();
    let former = world.replace().await;
    let mut after = through(caller.connect(gateway, Role::Host(&own)).await, at).await.unwrap();

    world.client.end_draining_of(&ClusterId::new(), &[]).await.unwrap();
    assert!(echoes(&mut before, "of another cluster").await);
    world.client.end_draining_of(&ClusterId::new(), &[at]).await.unwrap();
    ends(former).await;
    assert!(before.read_u8().await.is_err());
    assert!(echoes(&mut after, "through the new gateway").await);
}

#[tokio::test]
async fn at_most_three_drain_and_they_end_with_the_serving_gateway() {
    let mut world = World::new().await;
    let backend = Backend::new("one").await;
    let route = route(fresh(), led_to(&backend));
    world.client.set(&route).await.unwrap();
    let mut formers = vec![];
    for _ in 0..4 {
        let open = session(&route).await;
        formers.push((world.replace().await, open));
    }
    let (oldest, mut open) = formers.remove(0);
    ends(oldest).await;
    assert!(is_cut(&mut open).await);
    assert_eq!(world.client.describe().await.unwrap().draining.len(), 3);
    for (_, open) in &mut formers {
        assert!(echoes(open, "draining").await);
    }
    world.stop().await;
    for (former, mut open) in formers {
        ends(former).await;
        assert!(is_cut(&mut open).await);
    }
}

#[tokio::test]
async fn a_successor_that_hangs_or_dies_leaves_the_gateway_serving() {
    let world = World::new().await;
    let backend = Backend::new("one").await;
    let mut route = route(fresh(), led_to(&backend));
    world.client.set(&route).await.unwrap();
    for hangs in [true, false] {
        let mut successor = UnixStream::connect(world.options(1).socket).await.unwrap();
        successor.write_all(b"{\"version\":1,\"body\":\"hand_over\"}\n").await.unwrap();
        successor.read_u8().await.expect("the hand-over begins");
        let _successor = hangs.then_some(successor);
        assert_eq!(reached(2, &route.read_write.listen).await.as_deref(), Some("one"));
        route.generation += 1;
        assert_eq!(world.client.set(&route).await.unwrap().generation, route.generation);
    }
    assert!(world.client.describe().await.unwrap().draining.is_empty());
}
