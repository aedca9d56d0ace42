//! Takes a backup as a snapshot into an empty repository beside the node's data. The repository's
//! files are then read and deleted.
//!
//! All nodes on the host write into that repository. Each reaches it through a symbolic link in its
//! own `path.repo`, which is fixed when a node starts. Nodes on other hosts write into their own
//! directories, and their files are fetched afterwards. No two nodes write the same file.

use super::{
    api::{admin_api, get},
    config::{SNAPSHOT_DIR, repositories_dir},
    index_states::IndexStates,
    shards::{Shards, object_values},
};
use crate::http::{Api, elements, encode_name, text};
use mainstay_drivers::{
    Result,
    engine::{ClusterPeer, Node},
    files,
    progress::Progress,
    storage::SnapshotSource,
};
use mainstay_engine_support::{
    checksummed_source::{self, ChecksummedItem, ChecksummedSource},
    remove_dir,
    staged::{SERVER_STALL_TIMEOUT, StagingDirectory, run_while_dir_grows},
};
use mainstay_model::{
    Error, ErrorCode, Sensitive, backup::BackupMetadata, error::sanitize, node::NodeRole,
};
use parking_lot::{Mutex, MutexGuard};
use reqwest::Method;
use serde_json::{Value, json};
use std::{
    collections::{BTreeMap, BTreeSet},
    path::{Path, PathBuf},
    pin::pin,
    time::Duration,
};

/// The name of the one snapshot in a backup.
pub(super) const SNAPSHOT_NAME: &str = "backup";
/// The prefix of the keys of document counts in a backup's metadata.
pub(super) const DOCUMENTS_PREFIX: &str = "documents.";
/// The timeout of requests whose duration depends on the amount of data. Their callers give up when
/// there is no progress.
pub(super) const UNLIMITED_TIMEOUT: Duration = Duration::from_secs(7 * 86_400);
/// The prefix of a backup repository's name. 16 hexadecimal digits follow it.
const REPOSITORY_PREFIX: &str = "mainstay-";
/// The prefixes of the plugins' indices, which hold accounts and jobs. Clients can use such names
/// too.
pub(super) const PLUGIN_INDEX_PREFIXES: [&str; 5] =
    [".opendistro", ".opensearch-", ".plugins-", ".ql-", ".tasks"];

/// How many indices a refresh leaves out at most, as a URL must stay below 4 kB.
const MAX_SKIPPED: usize = 5;
const SECURITY_INDEX: &str = ".opendistro_security";

/// Returns the names of the repositories of running backups. Any other backup repository is left
/// over from an interrupted backup.
fn repositories_in_use() -> MutexGuard<'static, BTreeSet<String>> {
    static NAMES: Mutex<BTreeSet<String>> = Mutex::new(BTreeSet::new());
    NAMES.lock()
}

/// The snapshot repository of one backup. Its files and links are deleted when it is dropped.
struct Repository {
    name: String,
    dir: PathBuf,
    links: Vec<PathBuf>,
}

impl Repository {
    /// Creates the directory under a random name, and links to it from each node on this host.
    async fn new(node: &Node) -> Result<Repository> {
        let name = format!("{REPOSITORY_PREFIX}{}", hex::encode(rand::random::<[u8; 8]>()));
        let parent = repositories_dir(node);
        repositories_in_use().insert(name.clone());
        let mut repository = Repository { dir: parent.join(&name), name, links: vec![] };
        node.put_dir(&repository.dir).await?;
        let relative_path = parent.strip_prefix(&node.paths.root).map_err(Error::internal)?;
        let local_peers = node
            .plan
            .peers
            .iter()
            .flatten()
            .filter(|peer| !node.plan.remote_nodes.contains_key(&peer.node));
        for peer_dir in local_peers
            .map(|peer| node.paths.root.with_file_name(peer.node.as_str()).join(relative_path))
        {
            if files::is_dir(&peer_dir) {
                repository.links.push(peer_dir.join(&repository.name));
                files::symlink(&repository.dir, peer_dir.join(&repository.name))?;
            }
        }
        Ok(repository)
    }

    /// Turns the repository into a backup source, with its files in the directory `prefix`.
    async fn into_source(
        self,
        prefix: &Path,
        metadata: BackupMetadata,
    ) -> Result<Box<dyn SnapshotSource>> {
        let dir = self.dir.clone();
        let files = tokio::task::spawn_blocking(move || checksummed_source::list_tree(&dir))
            .await
            .map_err(Error::internal)??;
        let items = files.into_iter().map(|(path, item)| (prefix.join(path), item));
        // The directory itself is an item too, unless `prefix` is empty, and so has no parent.
        let items = items.chain(prefix.parent().map(|_| (prefix.into(), ChecksummedItem::Dir)));
        Ok(Box::new(ChecksummedSource::new(items.collect(), move || {
            // The closure owns the repository, so that it exists until the source is dropped.
            let _repository = &self;
            Ok(metadata.clone())
        })))
    }
}

impl Drop for Repository {
    fn drop(&mut self) {
        self.links.iter().for_each(|link| drop(files::remove_file(link)));
        let _ = files::remove_dir_all(&self.dir);
        repositories_in_use().remove(&self.name);
    }
}

fn is_backup_repository(name: &str) -> bool {
    name.strip_prefix(REPOSITORY_PREFIX)
        .is_some_and(|rest| rest.len() == 16 && rest.bytes().all(|byte| byte.is_ascii_hexdigit()))
}

fn is_leftover(name: &str) -> bool {
    is_backup_repository(name) && !repositories_in_use().contains(name)
}

/// Serves the files that this node has written for a backup that runs on another host. They are
/// deleted after they were read. The leftovers of earlier backups are deleted too.
pub(super) async fn serve_repository(node: &Node, name: &str) -> Result<Box<dyn SnapshotSource>> {
    if !is_backup_repository(name) {
        return Err(Error::forbidden("only repositories of backups are lent"));
    }
    repositories_in_use().insert(name.into());
    let repository =
        Repository { name: name.into(), dir: repositories_dir(node).join(name), links: vec![] };
    remove_leftovers(node).await?;
    node.put_dir(&repository.dir).await?;
    repository.into_source(Path::new(""), BackupMetadata::default()).await
}

/// Moves the files that nodes on other hosts have written into the repository.
async fn fetch_remote_files(
    node: &Node,
    repository: &Repository,
    progress: &Progress,
) -> Result<()> {
    let Some(remote_files) = &node.remote_files else { return Ok(()) };
    let state = get(
        &admin_api(node)?,
        "listing the nodes",
        "/_cluster/state/nodes?filter_path=nodes.*.name",
    )
    .await?;
    let is_member = |peer: &&ClusterPeer| {
        object_values(&state["nodes"]).any(|member| member["name"] == peer.name)
    };
    for peer in node
        .plan
        .peers
        .iter()
        .flatten()
        .filter(|peer| node.plan.remote_nodes.contains_key(&peer.node))
        .filter(is_member)
    {
        progress
            .start_phase(&format!("fetching the part of the snapshot that {} wrote", peer.name));
        let staging = StagingDirectory::new(node).await?;
        remote_files.fetch(&peer.node, &repository.name, &staging.0).await?;
        let check = checksummed_source::verify(&staging.0).await?;
        if check.failed() {
            return Err(Error::failed(
                ErrorCode::SnapshotFailed,
                format!("the files of {} arrived damaged: {}", peer.name, check.detail),
            ));
        }
        for (path, item) in checksummed_source::list_tree(&staging.0)? {
            match item {
                ChecksummedItem::Dir => node.put_dir(&repository.dir.join(path)).await?,
                _ => files::rename(staging.0.join(&path), repository.dir.join(&path))?,
            }
        }
    }
    Ok(())
}

/// Fails unless the repository has the metadata of the snapshot and of each shard. A shard's
/// metadata is written after its data, and the snapshot's metadata after all shards.
fn require_complete_snapshot(dir: &Path, snapshot: &Value) -> Result<()> {
    let metadata_file = format!("snap-{}.dat", text(&snapshot["uuid"]));
    let items = checksummed_source::list_tree(dir)?;
    let file_count = items.keys().filter(|path| path.ends_with(&metadata_file)).count() as u64;
    if Some(file_count) == snapshot["shards"]["successful"].as_u64().map(|shards| shards + 1)
        && items.contains_key(Path::new("index.latest"))
    {
        return Ok(());
    }
    let message = "a part of the snapshot is on a node that has left the cluster since; try again";
    Err(Error::unavailable(ErrorCode::SnapshotFailed, message))
}

/// Deletes the repositories of interrupted backups from this node's disk.
pub(super) async fn remove_leftovers(node: &Node) -> Result<()> {
    for entry in files::read_dir(repositories_dir(node)).into_iter().flatten().flatten() {
        if is_leftover(&entry.file_name().to_string_lossy()) {
            remove_dir(&entry.path()).await?;
        }
    }
    Ok(())
}

/// Aborts the snapshots of interrupted backups, and unregisters their repositories.
async fn unregister_leftovers(api: &Api) -> Result<()> {
    let registered = get(api, "listing its repositories", "/_snapshot").await?;
    let leftovers: Vec<&String> = registered
        .as_object()
        .into_iter()
        .flatten()
        .map(|(name, _)| name)
        .filter(|name| is_leftover(name))
        .collect();
    for name in leftovers {
        let may_be_running = true;
        unregister(api, name, may_be_running).await;
    }
    Ok(())
}

/// Unregisters a repository, after aborting its snapshot if that may still run. Errors are ignored,
/// because the next backup tries again.
async fn unregister(api: &Api, name: &str, may_be_running: bool) {
    if may_be_running {
        let _ =
            api.fetch(Method::DELETE, &format!("/_snapshot/{name}/{SNAPSHOT_NAME}"), None).await;
    }
    let _ = api.fetch(Method::DELETE, &format!("/_snapshot/{name}"), None).await;
}

/// Sums over the primary shards of an index.
#[derive(Default, Clone, Copy)]
pub(super) struct IndexCounts {
    pub documents: u64,
    /// The sum of the sequence numbers of the last writes that have started.
    max_seq_no: i64,
    /// The sum of the sequence numbers up to which all writes have completed.
    local_checkpoint: i64,
}

/// Returns the counts of each open index, or none at all if a shard did not report.
pub(super) async fn count_documents(api: &Api) -> Result<BTreeMap<String, IndexCounts>> {
    let stats =
        get(api, "counting documents", "/_stats/docs?level=shards&expand_wildcards=open,hidden")
            .await?;
    let count_index = |(name, index): (&String, &Value)| {
        let mut counts = IndexCounts::default();
        for shard in object_values(&index["shards"])
            .flat_map(elements)
            .filter(|shard| shard["routing"]["primary"] == true)
        {
            counts.documents += shard["docs"]["count"].as_u64()?;
            counts.max_seq_no += shard["seq_no"]["max_seq_no"].as_i64()?;
            counts.local_checkpoint += shard["seq_no"]["local_checkpoint"].as_i64()?;
        }
        (stats["_shards"]["failed"] == 0).then(|| (name.clone(), counts))
    };
    Ok(stats["indices"].as_object().into_iter().flatten().filter_map(count_index).collect())
}

/// Refreshes the indices, so that counts include every write that has completed. Returns those that
/// it has left out.
pub(super) async fn refresh(api: &Api) -> Result<BTreeSet<String>> {
    // The server would wait a minute for the shards of these indices.
    let shards = Shards::read(api).await?;
    let unassigned = shards.indices_with_unassigned_primaries();
    let skipped: BTreeSet<String> =
        unassigned.into_iter().take(MAX_SKIPPED).map(String::from).collect();
    let exclusions: Vec<String> =
        skipped.iter().map(|name| format!("-{}", encode_name(name))).collect();
    let indices =
        if exclusions.is_empty() { String::new() } else { format!("/*,{}", exclusions.join(",")) };
    let path = format!("{indices}/_refresh?expand_wildcards=open,hidden&ignore_unavailable=true");
    api.with_timeout(SERVER_STALL_TIMEOUT)
        .call("counting documents", Method::POST, &path, None)
        .await?;
    Ok(skipped)
}

/// Takes a snapshot, and returns its files with the document count of each index.
pub(super) async fn capture(node: &Node, progress: &Progress) -> Result<Box<dyn SnapshotSource>> {
    let states = IndexStates::read(node).await?;
    let captured = async {
        // The blocks on the metadata of indices are lifted for the snapshot, and set again below.
        states.set_blocks(node, false).await?;
        capture_unblocked(node, &states, progress).await
    };
    let source = captured.await;
    let blocked_again = states.set_blocks(node, true).await;
    let source = source?;
    blocked_again.map(|()| source)
}

/// Does the work of [`capture`]. The indices are counted three times: before a refresh, after it,
/// and after the snapshot. The second count is recorded, and is exact only if the other two show
/// that nothing was written in between.
async fn capture_unblocked(
    node: &Node,
    states: &IndexStates,
    progress: &Progress,
) -> Result<Box<dyn SnapshotSource>> {
    let api = admin_api(node)?;
    let as_of = Some(jiff::Timestamp::now().into());
    remove_leftovers(node).await?;
    unregister_leftovers(&api).await?;
    let before = count_documents(&api).await?;
    let unrefreshed = refresh(&api).await?;
    // A token is valid only for minutes, so a new client is needed after each slow step.
    let api = admin_api(node)?;
    let counts = count_documents(&api).await?;
    let repository = Repository::new(node).await?;
    progress.start_phase("writing a snapshot to the disk of the node");
    let mut snapshot = take_snapshot(node, &api, &repository, progress).await;
    // The snapshot fails if an index is deleted just after it was listed, and is then repeated.
    for _ in 0..10 {
        if snapshot.as_ref().is_err_and(|e| e.message.contains("no such index")) {
            snapshot = take_snapshot(node, &admin_api(node)?, &repository, progress).await;
        }
    }
    let api = admin_api(node)?;
    unregister(&api, &repository.name, snapshot.is_err()).await;
    let (snapshot, missing) = snapshot?;
    let after = count_documents(&api).await?;
    let mut metadata = BackupMetadata {
        engine: super::NAME.into(),
        engine_version: node.installed.version.clone(),
        node: node.plan.name.clone(),
        role: Some(NodeRole::Primary),
        as_of,
        missing,
        ..BackupMetadata::default()
    };
    for (index, index_counts) in elements(&snapshot["indices"])
        .map(text)
        .filter_map(|index| Some((index, counts.get(index)?)))
    {
        metadata.estimates.insert(format!("{DOCUMENTS_PREFIX}{index}"), index_counts.documents);
        let is_unchanged = before
            .get(index)
            .zip(after.get(index))
            .is_some_and(|(before, after)| before.local_checkpoint == after.max_seq_no);
        if is_unchanged && !unrefreshed.contains(index) {
            metadata.exact.insert(format!("{DOCUMENTS_PREFIX}{index}"), index_counts.documents);
        }
    }
    fetch_remote_files(node, &repository, progress).await?;
    require_complete_snapshot(&repository.dir, &snapshot)?;
    states.save(&repository.dir)?;
    repository.into_source(Path::new(SNAPSHOT_DIR), metadata).await
}

/// Builds the request for a snapshot of all indices and data streams. It leaves out the indices of
/// the server and its plugins, and those that never had a shard. It also returns the routing table
/// that it is based on.
async fn snapshot_request(api: &Api) -> Result<(Value, Shards)> {
    const ACTION: &str = "listing the indices";
    let resolved = get(api, ACTION, "/_resolve/index/*?expand_wildcards=all").await?;
    let state =
        get(api, ACTION, "/_cluster/state/metadata?filter_path=metadata.indices.*.system").await?;
    let shards = Shards::read(api).await?;
    let never_assigned = shards.indices_never_assigned();
    let is_wanted = |entry: &&Value| {
        let name = text(&entry["name"]);
        let is_system =
            name == SECURITY_INDEX || state["metadata"]["indices"][name]["system"] == true;
        let is_of_plugin =
            is_system && PLUGIN_INDEX_PREFIXES.iter().any(|prefix| name.starts_with(prefix));
        entry["data_stream"].is_null() && !is_of_plugin && !never_assigned.contains(name)
    };
    let wanted: Vec<&Value> = elements(&resolved["indices"])
        .chain(elements(&resolved["data_streams"]))
        .filter(is_wanted)
        .collect();
    // An empty list would select all indices.
    let names: Vec<&str> = if wanted.is_empty() {
        vec!["-*"]
    } else {
        wanted.iter().map(|entry| text(&entry["name"])).collect()
    };
    // Only a partial snapshot can skip shards. Any other keeps clients from deleting its indices.
    let unassigned = shards.indices_with_unassigned_primaries();
    let is_partial = elements(&resolved["indices"]).any(|entry| {
        let is_included = is_wanted(&entry) || !entry["data_stream"].is_null();
        is_included && unassigned.contains(text(&entry["name"]))
    });
    let request = json!({ "indices": names, "include_global_state": true, "partial": is_partial });
    Ok((request, shards))
}

/// Registers the repository, takes the snapshot, and returns the server's report of it with a
/// description of the data that it lacks. It gives up when neither the repository's directory nor
/// the snapshot's status shows progress.
async fn take_snapshot(
    node: &Node,
    api: &Api,
    repository: &Repository,
    progress: &Progress,
) -> Result<(Value, Vec<String>)> {
    const ACTION: &str = "making a snapshot";
    let (request, shards) = snapshot_request(api).await?;
    let name = &repository.name;
    // Verification checks that all nodes see the same files, which nodes on other hosts do not.
    let register_path = format!("/_snapshot/{name}?verify={}", node.plan.remote_nodes.is_empty());
    api.call(
        ACTION,
        Method::PUT,
        &register_path,
        Some(&json!({ "type": "fs", "settings": { "location": name } })),
    )
    .await?;
    let slow_api = api.with_timeout(UNLIMITED_TIMEOUT);
    let path = format!("/_snapshot/{name}/{SNAPSHOT_NAME}?wait_for_completion=true");
    let mut pending = pin!(slow_api.call(ACTION, Method::PUT, &path, Some(&request)));
    let mut last_status = Value::Null;
    let snapshot = loop {
        match run_while_dir_grows(async { Ok((&mut pending).await) }, &repository.dir, progress)
            .await
        {
            Ok(response) => break response?["snapshot"].take(),
            // Nodes on other hosts may still be writing.
            Err(e) if e.code == ErrorCode::TimedOut => {
                let status_path = format!(
                    "/_snapshot/{name}/{SNAPSHOT_NAME}/_status?filter_path=snapshots.stats.processed"
                );
                let current_status = get(&admin_api(node)?, ACTION, &status_path).await?;
                if current_status == last_status {
                    return Err(e);
                }
                last_status = current_status;
            }
            Err(e) => return Err(e),
        }
    };
    let state = text(&snapshot["state"]);
    let failed = |failure: &Value| {
        let reason = Sensitive(text(&failure["reason"]));
        let message = format!("the snapshot of {} is {state}: {reason}", api.name);
        Error::failed(ErrorCode::SnapshotFailed, message)
    };
    let failures = &snapshot["failures"];
    let is_explained = snapshot["shards"]["failed"] == elements(failures).count();
    if !["SUCCESS", "PARTIAL"].contains(&state) || !is_explained {
        return Err(failed(&failures[0]));
    }
    let indices = shards.indices_missing_in(failures).map_err(failed)?;
    let missing: Vec<String> =
        indices.iter().map(|index| format!("shards of the index {}", sanitize(index))).collect();
    Ok((snapshot, missing))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_our_own_repositories_that_nobody_uses_are_leftovers() {
        repositories_in_use().insert("mainstay-00000000000000aa".into());
        let names = [
            "mainstay-00000000000000bb",
            "mainstay-00000000000000aa",
            "mainstay-",
            "mainstay-data",
            "etc",
        ];
        assert_eq!(names.map(is_leftover), [true, false, false, false, false]);
    }
}
