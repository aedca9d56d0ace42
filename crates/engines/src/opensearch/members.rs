//! How nodes join and leave. Joining is the server's own business; a node leaves only when others
//! have all of its shards.

use super::{
    OpenSearch,
    api::{admin, get},
    config::NEEDED,
    probe::NO_MAJORITY,
    shards::{Shards, named, values},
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
};
use mainstay_engine_support::{data_lost, private_file};
use mainstay_model::{Error, ErrorCode};
use reqwest::Method;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use std::{io::ErrorKind, time::Duration};
use tokio::time::{Instant, sleep};

const FILE: &str = "standing.json";
/// Where the server keeps everything.
const SERVER_DIR: &str = "nodes";
/// How long no shard may be copied. The server waits a minute for a node that has left before it
/// copies.
const STILL: Duration = Duration::from_secs(90);
const EXCLUSIONS: &str = "/_cluster/voting_config_exclusions";

/// What a node is in its cluster: a file in its data directory. Without the file, the data is lost
/// and nothing starts.
#[derive(Debug, Clone, Copy, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum MemberPhase {
    Begins,
    Joins,
    Member,
}

impl MemberPhase {
    pub async fn read(node: &Node) -> Result<MemberPhase> {
        let path = node.paths.data.join(FILE);
        let files = node.paths.data.join(SERVER_DIR);
        match unblocked::read(&path).await.map(|bytes| serde_json::from_slice(&bytes)) {
            Ok(Ok(MemberPhase::Member)) if !files::is_dir(&files) => Err(data_lost(node, &files)),
            Ok(Ok(standing)) => Ok(standing),
            Err(e) if e.kind() != ErrorKind::NotFound => {
                Err(Error::from(e).context(format!("reading {}", path.display())))
            }
            _ => Err(data_lost(node, &path)),
        }
    }

    pub async fn write(self, node: &Node) -> Result<()> {
        node.put_dir(&node.paths.data).await?;
        let files = [(NEEDED, String::new()), (FILE, json!(self).to_string())];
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

    async fn check_can_stop(&self, node: &Node, purpose: StopReason) -> Result<()> {
        let name = &node.plan.name;
        if matches!(purpose, StopReason::Removal | StopReason::Move)
            || node.plan.peers.as_ref().is_none_or(Vec::is_empty)
        {
            return Ok(());
        }
        let Some(indices) = wait_for_copies(node, name, true).await? else {
            let shards = Shards::read(&admin(node)?).await?;
            let alone = Some(shards.only_at(name, false))
                .filter(|alone| purpose == StopReason::Resync && !alone.is_empty());
            return alone.map_or(Ok(()), |alone| {
                Err(only_copy(
                    name,
                    &named(&alone),
                    "give them a replica, or remove the node instead",
                ))
            });
        };
        Err(only_copy(name, &indices, "start the other nodes, and see that their disks have room"))
    }

    /// The cluster does not say which node had a shard, so every shard that is missing counts.
    async fn sole_copies(&self, node: &Node, _absent: &ClusterPeer) -> Result<Option<String>> {
        let shards = Shards::read(&admin(node)?).await?;
        let indices = shards.incomplete();
        Ok((!indices.is_empty()).then(|| format!("shards of the indices {}", named(&indices))))
    }

    async fn evacuate(&self, node: &Node) -> Result<()> {
        move_shards_off(node, &node.plan.name).await.map(drop)
    }

    async fn end_evacuation(&self, node: &Node) -> Result<()> {
        keep_shards_off(node, Value::Null).await
    }

    async fn remove_member(&self, node: &Node, leaving: &ClusterPeer) -> Result<()> {
        const ACTION: &str = "taking the vote from a node";
        // One that is down loses its vote by itself.
        let Some(id) = move_shards_off(node, &leaving.name).await? else { return Ok(()) };
        let api = admin(node)?;
        // There is room for ten.
        api.call(ACTION, Method::DELETE, &format!("{EXCLUSIONS}?wait_for_removal=false"), None)
            .await?;
        api.call(ACTION, Method::POST, &format!("{EXCLUSIONS}?node_ids={id}"), None).await.map(drop)
    }

    async fn serve_files(&self, node: &Node, name: &str) -> Result<Box<dyn SnapshotSource>> {
        super::capture::lend(node, name).await
    }

    async fn membership(&self, node: &Node) -> Result<QuorumStatus> {
        let path = "/_cluster/state/cluster_manager_node,nodes?local=true&filter_path=cluster_manager_node,nodes.*.name";
        let state = admin(node)?
            .with_timeout(Duration::from_secs(2))
            .fetch(Method::GET, path, None)
            .await?
            .body;
        let serves = state["cluster_manager_node"].is_string();
        let names = values(&state["nodes"]).map(|other| text(&other["name"]).to_string());
        let others = names.filter(|name| serves && *name != node.plan.name).collect();
        Ok(QuorumStatus {
            serves,
            others,
            position: None,
            detail: (!serves).then(|| NO_MAJORITY.into()),
        })
    }
}

fn only_copy(node: &str, indices: &str, way_out: &str) -> Error {
    Error::conflict(
        ErrorCode::OnlyCopy,
        format!("{node} is not stopped, because only it has all of {indices}; {way_out}"),
    )
}

/// Returns the ID of the node `name`, or `None` if it is not connected.
async fn move_shards_off(node: &Node, name: &str) -> Result<Option<String>> {
    let shards = Shards::read(&admin(node)?).await?;
    let Some(id) = shards.id_of(name) else { return Ok(None) };
    keep_shards_off(node, id.into()).await?;
    if let Some(indices) = wait_for_copies(node, name, false).await? {
        keep_shards_off(node, Value::Null).await?;
        return Err(only_copy(
            name,
            &indices,
            "the other nodes do not take them; see that they run and have room",
        ));
    }
    Ok(Some(id.into()))
}

async fn keep_shards_off(node: &Node, id: Value) -> Result<()> {
    let setting = json!({ "persistent": { "cluster.routing.allocation.exclude._id": id } });
    admin(node)?
        .call("moving shards to other nodes", Method::PUT, "/_cluster/settings", Some(&setting))
        .await
        .map(drop)
}

/// Until other nodes have the shards of the node `name`, as long as any are being copied. Returns
/// the indices that only it has.
async fn wait_for_copies(node: &Node, name: &str, replicated: bool) -> Result<Option<String>> {
    let mut last = None;
    let mut moved = Instant::now();
    loop {
        let api = admin(node)?;
        let shards = Shards::read(&api).await?;
        let alone = shards.only_at(name, replicated);
        if alone.is_empty() || moved.elapsed() > STILL {
            return Ok(Some(named(&alone)).filter(|_| !alone.is_empty()));
        }
        let path = "/_cat/recovery?active_only=true&format=json&bytes=b&h=index,shard,stage,bytes_recovered,translog_ops_recovered";
        let copying = get(&api, "waiting for copies of shards", path).await?;
        if elements(&copying).next().is_some() && last.replace(copying.clone()) != Some(copying) {
            moved = Instant::now();
        }
        sleep(Duration::from_millis(500)).await;
    }
}
