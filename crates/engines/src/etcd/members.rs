//! Bootstraps a cluster, and adds and removes members. A node joins as a learner and becomes a
//! voter once it has caught up, so a failed join does not endanger the quorum.

use super::{
    Etcd,
    api::{NO_MAJORITY, call, probe, root, root_at, status},
    config::{self, JOINS, MEMBER_DIR, peer_url},
};
use crate::http::{Api, elements, text};
use async_trait::async_trait;
use futures::future::join_all;
use mainstay_drivers::{
    Result,
    engine::{AccountManager, ClusterPeer, Exposure, Node, NodePaths},
    files,
    multi_primary::{ClusterBootstrap, MultiPrimary, QuorumStatus},
    progress::Progress,
    runtime::{InstanceId, InstanceState},
};
use mainstay_engine_support::{private_file, publish, remove_dir, sibling};
use mainstay_model::{Error, ErrorCode, Time, node::EngineState};
use reqwest::Method;
use serde_json::{Value, json};
use std::{net::IpAddr, time::Duration};
use tokio::time::{Instant, sleep};

const GLANCE: Duration = Duration::from_millis(500);
const MEMBERSHIP_TIMEOUT: Duration = Duration::from_secs(30);

#[async_trait]
impl MultiPrimary for Etcd {
    fn notes(&self) -> &'static [&'static str] {
        &[
            "Every node accepts reads and writes. A write is acknowledged when a majority of the nodes has it on disk.",
            "Without a majority, no node accepts writes. Three nodes survive the crash of one, five nodes that of two.",
        ]
    }

    fn bootstrap(&self) -> Option<&dyn ClusterBootstrap> {
        None
    }

    async fn join(&self, node: &Node, member: &ClusterPeer, progress: &Progress) -> Result<()> {
        progress.start_phase("adding the node to the cluster");
        let api = root_at(node, member);
        let own = peer_url(node.plan.address);
        remove(&api, node.plan.address).await?;
        let added = change(&api, "add", json!({ "peerURLs": [own], "isLearner": true })).await?;
        let named = |member: &Value| {
            let url = text(&member["peerURLs"][0]);
            format!("{}={url}", if url == own { &node.plan.name } else { text(&member["ID"]) })
        };
        let members = elements(&added["members"]).map(named).collect::<Vec<_>>().join(",");
        node.put_dir(&node.paths.data).await?;
        node.put_files(vec![private_file(node.paths.data.join(JOINS), members)]).await
    }

    /// The leader refuses until the learner has caught up, and a learner cannot ask it.
    async fn admit_member(&self, node: &Node) -> Result<()> {
        let Some(own) =
            status(&root(node).with_timeout(GLANCE)).await.ok().filter(|own| own.is_learner)
        else {
            return Ok(());
        };
        for peer in node.plan.peers.iter().flatten() {
            let api = root_at(node, peer).with_timeout(Duration::from_secs(5));
            if call(
                &api,
                "giving a node its vote",
                "cluster/member/promote",
                json!({ "ID": own.member }),
            )
            .await
            .is_ok()
            {
                break;
            }
        }
        Ok(())
    }

    async fn remove_member(&self, node: &Node, leaving: &ClusterPeer) -> Result<()> {
        remove(&root(node), leaving.address).await
    }

    async fn membership(&self, node: &Node) -> Result<QuorumStatus> {
        let own = status(&root(node).with_timeout(Duration::from_secs(2))).await?;
        let is_with_it = async |peer: &ClusterPeer| {
            let theirs = status(&root_at(node, peer).with_timeout(GLANCE)).await.ok()?;
            (theirs.has_leader
                && !theirs.is_learner
                && theirs.position.history == own.position.history)
                .then(|| peer.name.clone())
        };
        let others = join_all(node.plan.peers.iter().flatten().map(is_with_it).collect::<Vec<_>>())
            .await
            .into_iter()
            .flatten()
            .collect();
        let detail = if own.is_learner {
            Some("it is copying the data of the others")
        } else {
            (!own.has_leader).then_some(NO_MAJORITY)
        };
        Ok(QuorumStatus {
            serves: detail.is_none(),
            others,
            position: Some(own.position),
            detail: detail.map(Into::into),
        })
    }
}

async fn remove(api: &Api, address: IpAddr) -> Result<()> {
    let listed = call(api, "listing the nodes", "cluster/member/list", json!({})).await?;
    let Some(id) = elements(&listed["members"])
        .find(|member| member["peerURLs"][0] == peer_url(address))
        .map(|member| &member["ID"])
    else {
        return Ok(());
    };
    change(api, "remove", json!({ "ID": id })).await.map(drop)
}

/// etcd changes its members only after they have been connected for five seconds.
async fn change(api: &Api, how: &str, body: Value) -> Result<Value> {
    let begun = Instant::now();
    loop {
        let answer =
            api.fetch(Method::POST, &format!("/v3/cluster/member/{how}"), Some(&body)).await?;
        let is_early = ["unhealthy cluster", "not enough started members"]
            .iter()
            .any(|words| answer.reason().contains(words));
        match () {
            () if answer.status.is_success() => return Ok(answer.body),
            () if !is_early => return Err(api.refused("changing the members", &answer)),
            () if begun.elapsed() < MEMBERSHIP_TIMEOUT => sleep(Duration::from_millis(250)).await,
            () => {
                let sentence = "etcd changes its nodes only while the others run; start or remove those that do not, then try again";
                return Err(Error::conflict(ErrorCode::NodesMissing, sentence));
            }
        }
    }
}

/// The first start is without a network, so that no server ever listens before it asks for a login.
pub(super) async fn bootstrap(node: &Node) -> Result<()> {
    if files::is_dir(node.paths.data.join(MEMBER_DIR)) {
        return Ok(());
    }
    let fresh = sibling(&node.paths.data, ".new");
    let instance = InstanceId(format!("{}.first-start", node.plan.id));
    node.runtime.remove(&instance).await?;
    remove_dir(&fresh).await?;
    node.put_dir(&fresh).await?;
    let first = Node {
        exposure: Exposure::Isolated,
        paths: NodePaths { data: fresh.clone(), ..node.paths.clone() },
        ..node.clone()
    };
    let made = first_start(&first, &instance).await;
    node.runtime.remove(&instance).await?;
    made?;
    publish(&fresh, &node.paths.data).await
}

async fn first_start(node: &Node, instance: &InstanceId) -> Result<()> {
    let mut service = config::service(node, "new");
    service.spec.restarts = 0;
    node.put_files(service.files).await?;
    node.runtime.ensure_running(instance, &service.spec).await?;
    let begun = Instant::now();
    while probe(node, Time::default()).await.state != EngineState::Ready {
        if node.runtime.inspect(instance).await?.state != InstanceState::Running
            || begun.elapsed() > service.ready_within
        {
            let log = node.runtime.logs(instance, 3).await.unwrap_or_default().join(" | ");
            return Err(Error::failed(
                ErrorCode::StartFailed,
                format!("{} could not create its database: {log}", node.plan.name),
            ));
        }
        sleep(Duration::from_millis(20)).await;
    }
    Etcd.ensure(node).await
}
