//! Tests the etcd client against a real etcd.

use mainstay_coordination::Etcd;
use mainstay_model::{
    ClusterId, NodeId,
    leader::{LeaderRecord, ReplicationMode},
};
use mainstay_testkit::{eventually, servers::EtcdServer};
use std::sync::Arc;

#[tokio::test]
async fn a_full_etcd_is_unhealthy_although_it_answers() {
    let Some(server) = EtcdServer::start(&["--quota-backend-bytes", "262144"]) else { return };
    let address = server.address;
    let dial: mainstay_rpc::Dialer = Arc::new(move || {
        Box::pin(async move {
            Ok(Box::new(tokio::net::TcpStream::connect(address).await?)
                as Box<dyn mainstay_rpc::PeerStream>)
        })
    });
    let etcd = Etcd::new(vec![mainstay_rpc::channel(dial)], 1, 60_000);
    eventually("etcd answers", async || etcd.health(0).await).await;
    assert!(etcd.member_problem(0).await.unwrap().contains("only 1 of the three members"));

    let candidates = std::iter::repeat_with(NodeId::new).take(1000).collect();
    let large = LeaderRecord {
        candidates,
        ..LeaderRecord::with_primary(&NodeId::new(), 1, ReplicationMode::Async)
    };
    let refused =
        eventually("etcd is full", async || etcd.replace(&ClusterId::new(), 0, &large).await.err())
            .await;
    assert!(refused.message.contains("refuses"), "{refused}");
    assert!(refused.message.contains("space exceeded"), "{refused}");
    etcd.health(0).await.unwrap();
    eventually("the alarm is seen", async || {
        etcd.member_problem(0).await.unwrap().contains("etcd is full")
    })
    .await;
}
