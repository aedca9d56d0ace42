//! Routes that require TLS, and the log of connections.

use crate::{
    tls::{ca, echoing, now, secured, trusting},
    world::*,
};
use mainstay_gateway::{Authority, TlsOptions, TlsSettings};
use mainstay_model::{
    cluster::SocketAddress,
    connection::{ConnectionOutcome, EndpointKind},
    pooling::PooledRoute,
    route::{ClientTls, ClusterRoute, Route, RouteTarget, TlsFlag},
};
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::TcpStream,
    time::timeout,
};

const REFUSAL: &str = "use TLS";

/// After a greeting, a client whose third byte is odd speaks TLS with the node.
async fn world() -> World {
    let dir = tempfile::tempdir().unwrap();
    let options = TlsOptions { dir: dir.path().join("tls"), clock: now };
    Authority::open(&options.dir, now()).unwrap();
    let clients = ClientTls {
        flag: Some(TlsFlag { offset: 2, mask: 1, request_bytes: None }),
        ..ClientTls::default()
    };
    TlsSettings { clients, ..TlsSettings::default() }.write(&options.dir).unwrap();
    World::with_tls(dir, 100, Some(options)).await
}

fn requiring(route: ClusterRoute) -> ClusterRoute {
    ClusterRoute { require_tls: true, plain_text_refusal: REFUSAL.into(), ..route }
}

/// All that comes back.
async fn answer(mut stream: TcpStream, message: &[u8]) -> String {
    stream.write_all(message).await.unwrap();
    stream.shutdown().await.unwrap();
    let mut all = String::new();
    timeout(DEFAULT_TIMEOUT, stream.read_to_string(&mut all)).await.expect("an end").unwrap();
    all
}

async fn answer_at(at: &SocketAddress, message: &[u8]) -> String {
    answer(connect_from(2, at).await.unwrap(), message).await
}

#[tokio::test]
async fn every_endpoint_refuses_plain_text_but_the_pooler_may_use_it() {
    let world = world().await;
    let node = echoing().await;
    let side = || Route { listen: fresh(), target: RouteTarget::To(vec![node.clone()]) };
    let read_write = side();
    let read_only = side();
    let own = side();
    let pooled = PooledRoute { listen: fresh(), pooler: node.clone(), pooler_upstream: fresh() };
    let route = requiring(ClusterRoute {
        read_only: Some(read_only.clone()),
        nodes: vec![own.clone()],
        pooled: Some(pooled.clone()),
        ..route(read_write.listen.clone(), read_write.target.clone())
    });
    assert!(world.client.set(&route).await.unwrap().require_tls);
    let connector = trusting(&ca(world.dir.path()), None);
    for at in [&read_write.listen, &read_only.listen, &pooled.listen, &own.listen] {
        // The flag counts only after a greeting.
        assert_eq!(answer_at(at, b"111").await, REFUSAL, "{at}");
        let mut stream = secured(&connector, connect_from(2, at).await.unwrap()).await.unwrap();
        assert!(echoes(&mut stream, "inside TLS").await, "{at}");
    }
    assert!(
        echoes(&mut connect_from(1, &pooled.pooler_upstream).await.unwrap(), "the pooler").await
    );

    let mut logged: Vec<_> = world
        .client
        .connections(&route.cluster)
        .await
        .unwrap()
        .log
        .iter()
        .map(|entry| entry.attempt)
        .collect();
    logged.sort();
    let logged: Vec<_> =
        logged.iter().map(|attempt| (attempt.endpoint, attempt.tls, attempt.outcome)).collect();
    let both = |kind| {
        [
            (kind, Some(false), ConnectionOutcome::TlsRequired),
            (kind, Some(true), ConnectionOutcome::Accepted),
        ]
    };
    assert_eq!(
        logged,
        [EndpointKind::ReadWrite, EndpointKind::ReadOnly, EndpointKind::Pooled, EndpointKind::Node]
            .map(both)
            .concat()
    );
}

#[tokio::test]
async fn the_switch_closes_sessions_without_tls_and_judges_silent_ones_later() {
    let world = world().await;
    let route = route(fresh(), RouteTarget::To(vec![echoing().await]));
    assert!(!world.client.set(&route).await.unwrap().require_tls);
    let at = route.read_write.listen.clone();
    let silent = connect_from(4, &at).await.unwrap();
    let mut plain = connect_from(2, &at).await.unwrap();
    let mut secure =
        secured(&trusting(&ca(world.dir.path()), None), connect_from(3, &at).await.unwrap())
            .await
            .unwrap();
    assert!(echoes(&mut plain, "before").await);
    assert!(echoes(&mut secure, "before").await);

    let route = requiring(route);
    world.client.set(&route).await.unwrap();
    assert!(is_cut(&mut plain).await);
    assert!(echoes(&mut secure, "after").await);
    let open = world.client.connections(&route.cluster).await.unwrap().open;
    assert_eq!(
        open.iter().map(|open| (open.client, open.tls)).collect::<Vec<_>>(),
        [(Some([127, 0, 0, 3].into()), Some(true))]
    );
    assert_eq!(answer(silent, b"late").await, REFUSAL);
}

#[tokio::test]
async fn after_a_greeting_the_flag_decides() {
    let world = world().await;
    let node = Backend::new("node").await;
    let route = requiring(route(fresh(), led_to(&node)));
    world.client.set(&route).await.unwrap();
    for (rest, expected) in [(b"11", "1111bye"), (b"01", REFUSAL)] {
        let mut stream = connect_from(2, &route.read_write.listen).await.unwrap();
        assert_eq!(greeting(&mut stream).await.as_deref(), Some("node"));
        stream.write_all(b"11").await.unwrap();
        assert_eq!(answer(stream, rest).await, expected);
    }
}

#[tokio::test]
async fn only_a_cancel_request_reaches_the_node_in_plain_text() {
    const CODE: u32 = 80_877_102;
    let world = world().await;
    let node = Hearer::new().await;
    let route = requiring(ClusterRoute {
        cancel_request_code: Some(CODE),
        ..route(fresh(), RouteTarget::To(vec![node.at.clone()]))
    });
    world.client.set(&route).await.unwrap();
    let cancel = [&16u32.to_be_bytes()[..], &CODE.to_be_bytes(), b"pid.", b"key."].concat();
    let login = [&16u32.to_be_bytes()[..], &196_608u32.to_be_bytes(), b"user", b"shop"].concat();
    assert_eq!(answer_at(&route.read_write.listen, &login).await, REFUSAL);
    assert_eq!(answer_at(&route.read_write.listen, &cancel).await, "");
    eventually("both connections have ended", async || node.heard().len() == 2).await;
    assert_eq!(node.heard().concat(), cancel);
    assert_eq!(
        world.client.connections(&route.cluster).await.unwrap().log.len(),
        1,
        "a cancel request is no client without TLS"
    );
}

#[tokio::test]
async fn the_setting_and_the_log_outlive_a_restart_but_not_the_cluster() {
    let mut world = world().await;
    let route = requiring(ClusterRoute {
        allow_list: allow(&["127.0.0.2"]),
        ..route(fresh(), RouteTarget::To(vec![echoing().await]))
    });
    world.client.set(&route).await.unwrap();
    assert_eq!(reached(9, &route.read_write.listen).await, None);
    world.stop().await;
    world.start(100).await;
    assert_eq!(answer_at(&route.read_write.listen, b"plain").await, REFUSAL);
    let log = world.client.connections(&route.cluster).await.unwrap().log;
    let mut logged: Vec<_> = log
        .iter()
        .map(|entry| (entry.attempt.address.to_string(), entry.attempt.outcome))
        .collect();
    logged.sort();
    assert_eq!(
        logged,
        [
            ("127.0.0.2".to_string(), ConnectionOutcome::TlsRequired),
            ("127.0.0.9".to_string(), ConnectionOutcome::NotAllowed)
        ]
    );

    world.client.remove(&route.cluster).await.unwrap();
    assert_eq!(std::fs::read_dir(world.dir.path().join("state/connections")).unwrap().count(), 0);
}
