//! Adds and removes nodes. A server joins its cluster by itself. A node leaves only when other
//! nodes have copies of all its shards.

use super::{
    OpenSearch,
    api::{admin_api, get},
    config::GUARD_FILE,
    probe::NO_MAJORITY,
    shards::{Shards, format_names, object_values},
};
use crate::http::{elements, text};
use async_trait::async_trait;
use mainstay_drivers::{
    Result,
    engine::{ClusterPeer, Node},
    files::{self, unblocked},
    multi_primary::{ClusterBootstrap, MultiPrimary, QuorumStatus, StopReason},
    progress::Progress,
    storage::SnapshotSource,
    wait::Wait,
};
use mainstay_engine_support::{data_lost, private_file};
use mainstay_model::{Error, ErrorCode};
use reqwest::Method;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use std::{io::ErrorKind, time::Duration};

/// The values of the `replicated` parameter: whether indices without replicas are left out.
const REPLICATED_ONLY: bool = true;
const ALL_INDICES: bool = false;

const PHASE_FILE: &str = "standing.json";
/// The subdirectory of the data directory in which the server keeps all its files.
const SERVER_DIR: &str = "nodes";
/// How long shard recovery may make no progress. After a node has left, the server waits a minute
/// before it starts to recover the node's shards.
const RECOVERY_STALL_TIMEOUT: Duration = Duration::from_secs(90);
const VOTING_EXCLUSIONS: &str = "/_cluster/voting_config_exclusions";

/// A node's phase in its cluster, which is stored in a file in its data directory. If the file is
/// missing, the data is lost, and the node does not start.
#[derive(Debug, Clone, Copy, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum MemberPhase {
    /// The node bootstraps a new cluster at its next start.
    Begins,
    /// The node joins an existing cluster at its next start.
    Joins,
    /// The node has started before, so it must have data.
    Member,
}

impl MemberPhase {
    pub async fn read(node: &Node) -> Result<MemberPhase> {
        let path = node.paths.data.join(PHASE_FILE);
        let server_dir = node.paths.data.join(SERVER_DIR);
        match unblocked::read(&path).await.map(|bytes| serde_json::from_slice(&bytes)) {
            Ok(Ok(MemberPhase::Member)) if !files::is_dir(&server_dir) => {
                Err(data_lost(node, &server_dir))
            }
            Ok(Ok(phase)) => Ok(phase),
            Err(e) if e.kind() != ErrorKind::NotFound => {
                Err(Error::from(e).context(format!("reading {}", path.display())))
            }
            _ => Err(data_lost(node, &path)),
        }
    }

    pub async fn write(self, node: &Node) -> Result<()> {
        node.put_dir(&node.paths.data).await?;
        let files = [(GUARD_FILE, String::new()), (PHASE_FILE, json!(self).to_string())];
        node.put_files(
            files.map(|(name, text)| private_file(node.paths.data.join(name), text)).into(),
        )
        .await
    }
}

#[async_trait]
impl MultiPrimary for OpenSearch {
    fn notes(&self) -> &'static [&'static str] {
        &[
            "Every node accepts reads and writes. A write is acknowledged when all copies of its shard that run have it on disk.",
            "An index has two copies unless it asks for another number. One without replicas is lost with its node.",
            "Without a majority, no node accepts writes. Three nodes survive the crash of one.",
        ]
    }

    fn bootstrap(&self) -> Option<&dyn ClusterBootstrap> {
        None
    }

    async fn join(&self, node: &Node, _member: &ClusterPeer, _progress: &Progress) -> Result<()> {
        MemberPhase::Joins.write(node).await
    }

    /// Waits until other nodes have copies of the replicated indices. A resync discards the node's
    /// data, so it is also refused if an index without replicas has a shard here. A removal and a
    /// move are not checked here: they move all shards off the node.
    async fn check_can_stop(&self, node: &Node, purpose: StopReason) -> Result<()> {
        let name = &node.plan.name;
        if matches!(purpose, StopReason::Removal | StopReason::Move)
            || node.plan.peers.as_ref().is_none_or(Vec::is_empty)
        {
            return Ok(());
        }
        if let Some(indices) = wait_and_list_uncopied(node, name, REPLICATED_ONLY).await? {
            let advice = "start the other nodes, and see that their disks have room";
            return Err(only_copy_error(name, &indices, advice));
        }
        let shards = Shards::read(&admin_api(node)?).await?;
        let unreplicated = shards.indices_only_on(name, ALL_INDICES);
        if purpose == StopReason::Resync && !unreplicated.is_empty() {
            let advice = "give them a replica, or remove the node instead";
            return Err(only_copy_error(name, &format_names(&unreplicated), advice));
        }
        Ok(())
    }

    /// The cluster does not report which node had a shard, so every unassigned primary shard
    /// counts.
    async fn sole_copies(&self, node: &Node, _absent: &ClusterPeer) -> Result<Option<String>> {
        let shards = Shards::read(&admin_api(node)?).await?;
        let indices = shards.indices_with_unassigned_primaries();
        Ok((!indices.is_empty())
            .then(|| format!("shards of the indices {}", format_names(&indices))))
    }

    async fn evacuate(&self, node: &Node) -> Result<()> {
        move_shards_off(node, &node.plan.name).await.map(drop)
    }

    async fn end_evacuation(&self, node: &Node) -> Result<()> {
        exclude_from_allocation(node, Value::Null).await
    }

    async fn remove_member(&self, node: &Node, leaving: &ClusterPeer) -> Result<()> {
        const ACTION: &str = "taking the vote from a node";
        // A node that is down is removed from the voting configuration automatically.
        let Some(id) = move_shards_off(node, &leaving.name).await? else { return Ok(()) };
        let api = admin_api(node)?;
        // The list holds at most ten exclusions, so earlier ones are cleared first.
        api.call(
            ACTION,
            Method::DELETE,
            &format!("{VOTING_EXCLUSIONS}?wait_for_removal=false"),
            None,
        )
        .await?;
        api.call(ACTION, Method::POST, &format!("{VOTING_EXCLUSIONS}?node_ids={id}"), None)
            .await
            .map(drop)
    }

    async fn serve_files(&self, node: &Node, name: &str) -> Result<Box<dyn SnapshotSource>> {
        super::capture::serve_repository(node, name).await
    }

    async fn membership(&self, node: &Node) -> Result<QuorumStatus> {
        let path = "/_cluster/state/cluster_manager_node,nodes?local=true&filter_path=cluster_manager_node,nodes.*.name";
        let state = admin_api(node)?
            .with_timeout(Duration::from_secs(2))
            .fetch(Method::GET, path, None)
            .await?
            .body;
        let serves = state["cluster_manager_node"].is_string();
        let names = object_values(&state["nodes"]).map(|other| text(&other["name"]).to_string());
        let others = names.filter(|name| serves && *name != node.plan.name).collect();
        Ok(QuorumStatus {
            serves,
            others,
            position: None,
            detail: (!serves).then(|| NO_MAJORITY.into()),
        })
    }
}

fn only_copy_error(node_name: &str, indices: &str, advice: &str) -> Error {
    Error::conflict(
        ErrorCode::OnlyCopy,
        format!("{node_name} is not stopped, because only it has all of {indices}; {advice}"),
    )
}

/// Relocates all shards of the node `name`. Returns its ID, or `None` if it is not connected.
async fn move_shards_off(node: &Node, name: &str) -> Result<Option<String>> {
    let shards = Shards::read(&admin_api(node)?).await?;
    let Some(id) = shards.node_id(name) else { return Ok(None) };
    exclude_from_allocation(node, id.into()).await?;
    if let Some(indices) = wait_and_list_uncopied(node, name, ALL_INDICES).await? {
        exclude_from_allocation(node, Value::Null).await?;
        return Err(only_copy_error(
            name,
            &indices,
            "the other nodes do not take them; see that they run and have room",
        ));
    }
    Ok(Some(id.into()))
}

/// Excludes the node with this ID from shard allocation. `null` ends the exclusion.
async fn exclude_from_allocation(node: &Node, id: Value) -> Result<()> {
    let setting = json!({ "persistent": { "cluster.routing.allocation.exclude._id": id } });
    admin_api(node)?
        .call("moving shards to other nodes", Method::PUT, "/_cluster/settings", Some(&setting))
        .await
        .map(drop)
}

/// Waits until other nodes have the shards of the node `name`. If recovery stalls, it returns the
/// names of the indices that only this node has. See [`Shards::indices_only_on`] for `replicated`.
async fn wait_and_list_uncopied(
    node: &Node,
    name: &str,
    replicated: bool,
) -> Result<Option<String>> {
    let mut last_recoveries = None;
    let mut wait = Wait::new(RECOVERY_STALL_TIMEOUT, Duration::from_millis(500));
    loop {
        let api = admin_api(node)?;
        let shards = Shards::read(&api).await?;
        let indices = shards.indices_only_on(name, replicated);
        if indices.is_empty() {
            return Ok(None);
        }
        let path = "/_cat/recovery?active_only=true&format=json&bytes=b&h=index,shard,stage,bytes_recovered,translog_ops_recovered";
        let recoveries = get(&api, "waiting for copies of shards", path).await?;
        // Any change in the running recoveries counts as progress.
        if elements(&recoveries).next().is_some()
            && last_recoveries.replace(recoveries.clone()) != Some(recoveries)
        {
            wait.reset();
        }
        if !wait.tick().await {
            return Ok(Some(format_names(&indices)));
        }
    }
}
