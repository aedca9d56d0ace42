//! Bootstraps a cluster, and adds and removes members. A node joins as a learner and becomes a
//! voter once it has caught up, so a failed join does not endanger the quorum.

use super::{
    Etcd,
    api::{NO_MAJORITY, call, peer_root_api, probe, read_status, root_api},
    config::{self, INITIAL_CLUSTER, MEMBER_DIR, peer_url},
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
    wait::Wait,
};
use mainstay_engine_support::{private_file, publish, remove_dir, sibling};
use mainstay_model::{Error, ErrorCode, Sensitive, Time, node::EngineState};
use reqwest::Method;
use serde_json::{Value, json};
use std::{net::IpAddr, time::Duration};

const STATUS_TIMEOUT: Duration = Duration::from_millis(500);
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

    /// Adds the node as a learner through the running `member`, and saves the member list for the
    /// node's first start. Any earlier member with the node's address is removed first.
    async fn join(&self, node: &Node, member: &ClusterPeer, progress: &Progress) -> Result<()> {
        progress.start_phase("adding the node to the cluster");
        let api = peer_root_api(node, member);
        let own_url = peer_url(node.plan.address);
        remove_member_at(&api, node.plan.address).await?;
        let added =
            change_membership(&api, "add", json!({ "peerURLs": [own_url], "isLearner": true }))
                .await?;
        // The list needs a name for each member. The other members are named by their IDs.
        let cluster_entry = |member: &Value| {
            let url = text(&member["peerURLs"][0]);
            format!("{}={url}", if url == own_url { &node.plan.name } else { text(&member["ID"]) })
        };
        let members = elements(&added["members"]).map(cluster_entry).collect::<Vec<_>>().join(",");
        node.put_dir(&node.paths.data).await?;
        node.put_files(vec![private_file(node.paths.data.join(INITIAL_CLUSTER), members)]).await
    }

    /// Promotes the node if it is a learner. A learner cannot send that request, so its peers are
    /// tried. The leader refuses until the learner has caught up.
    async fn admit_member(&self, node: &Node) -> Result<()> {
        let Some(own_status) = read_status(&root_api(node).with_timeout(STATUS_TIMEOUT))
            .await
            .ok()
            .filter(|own_status| own_status.is_learner)
        else {
            return Ok(());
        };
        for peer in node.plan.peers.iter().flatten() {
            let api = peer_root_api(node, peer).with_timeout(Duration::from_secs(5));
            let request = json!({ "ID": own_status.member });
            if call(&api, "giving a node its vote", "cluster/member/promote", request).await.is_ok()
            {
                break;
            }
        }
        Ok(())
    }

    async fn remove_member(&self, node: &Node, leaving: &ClusterPeer) -> Result<()> {
        remove_member_at(&root_api(node), leaving.address).await
    }

    async fn membership(&self, node: &Node) -> Result<QuorumStatus> {
        let own_status = read_status(&root_api(node).with_timeout(Duration::from_secs(2))).await?;
        let name_if_voting = async |peer: &ClusterPeer| {
            let peer_status =
                read_status(&peer_root_api(node, peer).with_timeout(STATUS_TIMEOUT)).await.ok()?;
            (peer_status.has_leader
                && !peer_status.is_learner
                && peer_status.position.history == own_status.position.history)
                .then(|| peer.name.clone())
        };
        let others =
            join_all(node.plan.peers.iter().flatten().map(name_if_voting).collect::<Vec<_>>())
                .await
                .into_iter()
                .flatten()
                .collect();
        let detail = if own_status.is_learner {
            Some("it is copying the data of the others")
        } else {
            (!own_status.has_leader).then_some(NO_MAJORITY)
        };
        Ok(QuorumStatus {
            serves: detail.is_none(),
            others,
            position: Some(own_status.position),
            detail: detail.map(Into::into),
        })
    }
}

/// Removes the member with this peer address, if there is one.
async fn remove_member_at(api: &Api, address: IpAddr) -> Result<()> {
    let response = call(api, "listing the nodes", "cluster/member/list", json!({})).await?;
    let Some(id) = elements(&response["members"])
        .find(|member| member["peerURLs"][0] == peer_url(address))
        .map(|member| &member["ID"])
    else {
        return Ok(());
    };
    change_membership(api, "remove", json!({ "ID": id })).await.map(drop)
}

/// Adds or removes a member, and retries while etcd finds the cluster unhealthy: etcd changes its
/// membership only after the members have been connected for five seconds.
async fn change_membership(api: &Api, verb: &str, body: Value) -> Result<Value> {
    let mut wait = Wait::new(MEMBERSHIP_TIMEOUT, Duration::from_millis(250));
    loop {
        let response =
            api.fetch(Method::POST, &format!("/v3/cluster/member/{verb}"), Some(&body)).await?;
        let is_too_early = ["unhealthy cluster", "not enough started members"]
            .iter()
            .any(|phrase| response.reason().contains(phrase));
        if response.status.is_success() {
            return Ok(response.body);
        }
        if !is_too_early {
            return Err(api.refusal_error("changing the members", &response));
        }
        if !wait.tick().await {
            let message = "etcd changes its nodes only while the others run; start or remove those that do not, then try again";
            return Err(Error::conflict(ErrorCode::NodesMissing, message));
        }
    }
}

/// Creates the data directory of a new cluster. The first start is isolated from the network, so
/// that no server ever listens before authentication is enabled.
pub(super) async fn bootstrap(node: &Node) -> Result<()> {
    if files::is_dir(node.paths.data.join(MEMBER_DIR)) {
        return Ok(());
    }
    let staging_dir = sibling(&node.paths.data, ".new");
    let instance = InstanceId(format!("{}.first-start", node.plan.id));
    node.runtime.remove(&instance).await?;
    remove_dir(&staging_dir).await?;
    node.put_dir(&staging_dir).await?;
    let isolated = Node {
        exposure: Exposure::Isolated,
        paths: NodePaths { data: staging_dir.clone(), ..node.paths.clone() },
        ..node.clone()
    };
    let created = create_database(&isolated, &instance).await;
    node.runtime.remove(&instance).await?;
    created?;
    publish(&staging_dir, &node.paths.data).await
}

/// Starts a new single-member cluster, and sets up its accounts.
async fn create_database(node: &Node, instance: &InstanceId) -> Result<()> {
    let mut service = config::service(node, "new");
    service.spec.restarts = 0;
    node.put_files(service.files).await?;
    node.runtime.ensure_running(instance, &service.spec).await?;
    let mut wait = Wait::new(service.ready_within, Duration::from_millis(20));
    while probe(node, Time::default()).await.state != EngineState::Ready {
        if node.runtime.inspect(instance).await?.state != InstanceState::Running
            || !wait.tick().await
        {
            let log = node.runtime.logs(instance, 3).await.unwrap_or_default().join(" | ");
            return Err(Error::failed(
                ErrorCode::StartFailed,
                format!("{} could not create its database: {}", node.plan.name, Sensitive(log)),
            ));
        }
    }
    Etcd.ensure(node).await
}
