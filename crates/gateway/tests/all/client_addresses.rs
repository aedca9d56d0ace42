//! The gateways' connection reports map the address that a node sees to the client's real address.

use crate::{tls::now, tunnels::host, world::*};
use mainstay_gateway::{Authority, Role};
use mainstay_model::{
    HostId, NodeId,
    connection::NodeLink,
    fleet::{InboundTunnel, OutboundTunnel, TunnelConfig},
    route::RouteTarget,
};
use std::net::SocketAddr;
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::{TcpListener, TcpStream},
    time::timeout,
};

/// The node's end of the client's session, and the address that the node sees.
async fn arrives(client: &mut TcpStream, node: &TcpListener) -> (TcpStream, SocketAddr) {
    client.write_all(b"?").await.unwrap();
    let (mut stream, seen) =
        timeout(DEFAULT_TIMEOUT, node.accept()).await.expect("a connection").unwrap();
    assert_eq!(timeout(DEFAULT_TIMEOUT, stream.read_u8()).await.expect("a byte").unwrap(), b'?');
    (stream, seen)
}

#[tokio::test]
async fn on_the_same_host_and_through_a_tunnel() {
    let near = World::new().await;
    let far = World::new().await;
    let near_id = HostId::new();
    let far_id = HostId::new();
    let ca = Authority::open(&near.dir.path().join("ca"), now()).unwrap();
    host(near.dir.path(), &ca, &[Role::Host(&near_id)], now());
    host(far.dir.path(), &ca, &[Role::Host(&far_id)], now());
    let at = fresh();
    let gateway = addr(&fresh());
    let node = TcpListener::bind(addr(&at)).await.unwrap();
    let here = route(fresh(), RouteTarget::To(vec![at.clone()]));
    let there = route(fresh(), RouteTarget::To(vec![at.clone()]));
    let inward = TunnelConfig {
        listen: Some(gateway),
        inbound: vec![InboundTunnel { address: addr(&at), from: vec![far_id] }],
        ..TunnelConfig::default()
    };
    let far_node = OutboundTunnel {
        cluster: there.cluster.clone(),
        node: NodeId::new(),
        address: addr(&at),
        host: near_id,
        gateway,
    };
    near.client.set_tunnels(&inward).await.unwrap();
    // On one machine the far gateway cannot also listen at the node's address. Its endpoint does
    // not need that.
    far.client
        .set_tunnels(&TunnelConfig { outbound: vec![far_node], ..TunnelConfig::default() })
        .await
        .unwrap();
    near.client.set(&here).await.unwrap();
    far.client.set(&there).await.unwrap();

    let mut local = connect_from(7, &here.read_write.listen).await.unwrap();
    let (_local_end, seen) = arrives(&mut local, &node).await;
    let open = near.client.connections(&here.cluster).await.unwrap().open;
    assert_eq!(
        (open[0].client, open[0].link),
        (Some([127, 0, 0, 7].into()), NodeLink::Local(seen))
    );

    let mut remote = connect_from(8, &there.read_write.listen).await.unwrap();
    let (remote_end, seen) = arrives(&mut remote, &node).await;
    let open = far.client.connections(&there.cluster).await.unwrap().open;
    let ends = near.client.connections(&here.cluster).await.unwrap().tunnels;
    assert_eq!(
        (open[0].client, open[0].link, ends[0].from),
        (Some([127, 0, 0, 8].into()), NodeLink::Tunnel(ends[0].id), seen)
    );

    drop((remote, remote_end));
    eventually("the session is forgotten", async || {
        far.client.connections(&there.cluster).await.unwrap().open.is_empty()
    })
    .await;
    eventually("the tunnel is forgotten", async || {
        near.client.connections(&here.cluster).await.unwrap().tunnels.is_empty()
    })
    .await;
}
