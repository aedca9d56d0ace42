//! Who gets through to a node from another host.

use crate::world::{Backend, World, addr, echoes, fresh, greeting, is_cut, led_to, reached, route};
use mainstay_gateway::{Authority, Identity, Role, boot_time, connect_to_join};
use mainstay_model::{
    HostId, NodeId, Time,
    fleet::{InboundTunnel, TunnelConfig},
    leader::LeaseGate,
};
use std::{net::SocketAddr, path::Path};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};

pub fn now() -> Time {
    Time::from_micros(std::time::UNIX_EPOCH.elapsed().unwrap().as_micros() as i64)
}

pub fn host(dir: &Path, ca: &Authority, roles: &[Role], at: Time) -> Identity {
    let identity = Identity::of(dir);
    identity
        .install(
            &ca.sign_host(&identity.public_key().unwrap(), [10, 0, 0, 2].into(), roles, &[], at)
                .unwrap()
                .0,
        )
        .unwrap();
    identity
}

/// The connection, if the node has taken it.
pub async fn through<S: AsyncRead + AsyncWrite + Unpin>(
    stream: std::io::Result<S>,
    node: SocketAddr,
) -> Option<S> {
    let mut stream = stream.ok()?;
    let node = node.to_string();
    stream.write_all(&[&[node.len() as u8], node.as_bytes()].concat()).await.ok()?;
    stream.read_u8().await.ok()?;
    greeting(&mut stream).await.map(|_| stream)
}

#[tokio::test]
async fn only_the_hosts_and_nodes_of_the_table() {
    let world = World::new().await;
    let node = Backend::new("node").await;
    let other_node = Backend::new("other").await;
    let dir = |name: &str| world.dir.path().join(name);
    let (ca, other_ca) = (
        Authority::open(&dir("ca"), now()).unwrap(),
        Authority::open(&dir("other-ca"), now()).unwrap(),
    );
    let own = HostId::new();
    let friend = HostId::new();
    let gateway = addr(&fresh());
    let at = addr(&node.at);
    host(world.dir.path(), &ca, &[Role::Host(&own), Role::ControlPlane], now());
    let table = TunnelConfig {
        listen: Some(gateway),
        outbound: vec![],
        inbound: vec![InboundTunnel { address: at, from: vec![friend.clone()] }],
        floating: None,
        peers: vec![],
    };
    assert!(world.client.set_tunnels(&table).await.unwrap().is_empty());

    let good = host(&dir("good"), &ca, &[Role::Host(&friend)], now());
    let mut open = through(good.connect(gateway, Role::Host(&own)).await, at).await.unwrap();
    assert!(echoes(&mut open, "hello").await);
    assert!(
        good.connect(gateway, Role::Host(&friend)).await.is_err(),
        "another host answers there"
    );
    assert!(
        through(good.connect(gateway, Role::Host(&own)).await, addr(&other_node.at))
            .await
            .is_none()
    );
    for bad in [
        host(&dir("unlisted"), &ca, &[Role::Host(&HostId::new())], now()),
        host(&dir("expired"), &ca, &[Role::Host(&friend)], now().plus_days(-91)),
        host(&dir("foreign"), &other_ca, &[Role::Host(&friend)], now()),
    ] {
        assert!(
            through(bad.connect(gateway, Role::Host(&own)).await, at).await.is_none(),
            "{bad:?}"
        );
    }
    assert!(connect_to_join(gateway, &other_ca.fingerprint()).await.is_err());
    let nameless = connect_to_join(gateway, &ca.fingerprint()).await;
    assert!(nameless.is_ok());
    assert!(through(nameless, at).await.is_none());
    assert_eq!((node.seen(), other_node.seen()), (1, 0));

    world.client.set_tunnels(&TunnelConfig { inbound: vec![], ..table }).await.unwrap();
    assert!(open.read_u8().await.is_err(), "the connection of a removed host goes on");
}

#[test]
fn a_certificate_for_another_key_replaces_nothing() {
    let dir = tempfile::tempdir().unwrap();
    let ca = Authority::open(&dir.path().join("ca"), now()).unwrap();
    let id = HostId::new();
    let one = host(&dir.path().join("one"), &ca, &[Role::Host(&id)], now());
    let other = Identity::of(&dir.path().join("other"));
    let foreign = ca
        .sign_host(
            &other.public_key().unwrap(),
            [10, 0, 0, 2].into(),
            &[Role::Host(&id)],
            &[],
            now(),
        )
        .unwrap()
        .0;
    assert!(one.install(&foreign).is_err());
    assert!(one.install("").is_err());
}

#[tokio::test]
async fn a_gate_closes_by_itself_and_stays_closed_through_a_restart() {
    let mut world = World::new().await;
    let node = Backend::new("node").await;
    let id = NodeId::new();
    let listen = fresh();
    world
        .client
        .set(&mainstay_model::route::ClusterRoute {
            hold_ms: 0,
            ..route(listen.clone(), led_to(&node))
        })
        .await
        .unwrap();
    let mut session = tokio::net::TcpStream::connect(addr(&listen)).await.unwrap();
    greeting(&mut session).await.unwrap();
    let gate =
        |ms: u64| [LeaseGate { address: addr(&node.at), until: boot_time() + ms, freezes: false }];
    world.client.set_gates(&id, &gate(60_000)).await.unwrap();
    assert!(echoes(&mut session, "leased").await);
    world.client.set_gates(&id, &gate(100)).await.unwrap();
    assert!(is_cut(&mut session).await);
    assert!(reached(1, &listen).await.is_none());

    world.client.set_gates(&id, &gate(60_000)).await.unwrap();
    assert!(reached(1, &listen).await.is_some());
    world.stop().await;
    world.start(100).await;
    assert!(
        reached(1, &listen).await.is_none(),
        "a gateway that was restarted does not know of any lease"
    );
    world.client.set_gates(&id, &[]).await.unwrap();
    assert!(reached(1, &listen).await.is_some());
}

#[tokio::test]
#[allow(clippy::disallowed_methods, reason = "a process stands for an engine")]
async fn a_node_is_frozen_while_its_own_gate_is_closed() {
    struct Engine(std::process::Child);
    impl Drop for Engine {
        fn drop(&mut self) {
            let _ = (self.0.kill(), self.0.wait());
        }
    }
    let mut world = World::new().await;
    let id = NodeId::new();
    let address = addr(&fresh());
    let listener = std::os::fd::OwnedFd::from(std::net::TcpListener::bind(address).unwrap());
    let engine =
        Engine(std::process::Command::new("sleep").arg("600").stdin(listener).spawn().unwrap());
    let is_frozen = || {
        procfs::process::Process::new(engine.0.id().cast_signed()).unwrap().stat().unwrap().state
            == 'T'
    };
    let gate = |ms: u64, freezes| [LeaseGate { address, until: boot_time() + ms, freezes }];

    world.client.set_gates(&id, &gate(0, false)).await.unwrap();
    tokio::time::sleep(std::time::Duration::from_millis(2500)).await;
    assert!(!is_frozen(), "a gate to another host's node freezes nothing");
    world.client.set_gates(&id, &gate(100, true)).await.unwrap();
    mainstay_testkit::eventually("it is frozen", async || is_frozen()).await;
    world.client.set_gates(&id, &gate(60_000, true)).await.unwrap();
    assert!(!is_frozen(), "its lease was renewed");

    world.client.set_gates(&id, &gate(0, true)).await.unwrap();
    mainstay_testkit::eventually("it is frozen again", async || is_frozen()).await;
    world.stop().await;
    world.start(100).await;
    world.client.set_gates(&id, &[]).await.unwrap();
    assert!(!is_frozen(), "a gateway that was restarted lets it go on");
}
