//! A backup: a snapshot into an empty repository beside the node's data, whose files are then read
//! and deleted.
//!
//! All nodes of the host write into it. Each has a link to it in its own directory for
//! repositories, as that is fixed when a node starts. Nodes on other hosts write into their own,
//! and their files are fetched afterwards: no two nodes write the same file.

use super::{
    api::{admin, get},
    config::{SNAPSHOT_DIR, repositories},
    shards::{Shards, values},
};
use crate::http::{Api, elements, text};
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
    staged::{STILL, StagingDirectory, while_it_grows},
};
use mainstay_model::{Error, ErrorCode, backup::BackupMetadata, node::NodeRole};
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
pub(super) const SNAPSHOT: &str = "backup";
/// What the keys of counts begin with.
pub(super) const DOCUMENTS: &str = "documents.";
/// For requests that take as long as there is data. They are given up when nothing moves.
pub(super) const LONG: Duration = Duration::from_secs(7 * 86_400);
/// Of the name of a repository. 16 hexadecimal digits follow.
const PREFIX: &str = "mainstay-";
/// Indices of plugins, which have accounts and jobs. The customer's user cannot use them.
pub(super) const OF_PLUGINS: [&str; 5] =
    [".opendistro", ".opensearch-", ".plugins-", ".ql-", ".tasks"];

/// The repositories of backups that are under way. Any other is left from one that was interrupted.
fn in_use() -> MutexGuard<'static, BTreeSet<String>> {
    static NAMES: Mutex<BTreeSet<String>> = Mutex::new(BTreeSet::new());
    NAMES.lock()
}

/// Deleted when it is dropped.
struct Repository {
    name: String,
    dir: PathBuf,
    links: Vec<PathBuf>,
}

impl Repository {
    async fn new(node: &Node) -> Result<Repository> {
        let name = format!("{PREFIX}{}", hex::encode(rand::random::<[u8; 8]>()));
        let own = repositories(node);
        in_use().insert(name.clone());
        let mut made = Repository { dir: own.join(&name), name, links: vec![] };
        node.put_dir(&made.dir).await?;
        let below_root = own.strip_prefix(&node.paths.root).map_err(Error::internal)?;
        let near = node
            .plan
            .peers
            .iter()
            .flatten()
            .filter(|peer| !node.plan.remote_nodes.contains_key(&peer.node));
        for theirs in
            near.map(|peer| node.paths.root.with_file_name(peer.node.as_str()).join(below_root))
        {
            if files::is_dir(&theirs) {
                made.links.push(theirs.join(&made.name));
                files::symlink(&made.dir, theirs.join(&made.name))?;
            }
        }
        Ok(made)
    }

    /// Its files, named as if they were in the directory `below`.
    async fn source(self, below: &Path, facts: BackupMetadata) -> Result<Box<dyn SnapshotSource>> {
        let dir = self.dir.clone();
        let files = tokio::task::spawn_blocking(move || checksummed_source::below(&dir))
            .await
            .map_err(Error::internal)??;
        let items = files.into_iter().map(|(path, item)| (below.join(path), item));
        let items = items.chain(below.parent().map(|_| (below.into(), ChecksummedItem::Dir)));
        Ok(Box::new(ChecksummedSource::new(items.collect(), move || {
            let _until_the_source_is_dropped = &self;
            Ok(facts.clone())
        })))
    }
}

impl Drop for Repository {
    fn drop(&mut self) {
        self.links.iter().for_each(|link| drop(files::remove_file(link)));
        let _ = files::remove_dir_all(&self.dir);
        in_use().remove(&self.name);
    }
}

fn is_ours(name: &str) -> bool {
    name.strip_prefix(PREFIX)
        .is_some_and(|rest| rest.len() == 16 && rest.bytes().all(|byte| byte.is_ascii_hexdigit()))
}

fn is_leftover(name: &str) -> bool {
    is_ours(name) && !in_use().contains(name)
}

/// What the node has written into a repository of a node on another host. It is deleted once it was
/// read, and so is what earlier backups have left.
pub(super) async fn lend(node: &Node, name: &str) -> Result<Box<dyn SnapshotSource>> {
    if !is_ours(name) {
        return Err(Error::forbidden("only repositories of backups are lent"));
    }
    in_use().insert(name.into());
    let repository =
        Repository { name: name.into(), dir: repositories(node).join(name), links: vec![] };
    remove_leftovers(node).await?;
    node.put_dir(&repository.dir).await?;
    repository.source(Path::new(""), BackupMetadata::default()).await
}

/// Adds the files of the nodes on other hosts.
async fn gather(node: &Node, repository: &Repository, progress: &Progress) -> Result<()> {
    let Some(far_files) = &node.remote_files else { return Ok(()) };
    let state =
        get(&admin(node)?, "listing the nodes", "/_cluster/state/nodes?filter_path=nodes.*.name")
            .await?;
    let is_member =
        |peer: &&ClusterPeer| values(&state["nodes"]).any(|member| member["name"] == peer.name);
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
        let staged = StagingDirectory::new(node).await?;
        far_files.fetch(&peer.node, &repository.name, &staged.0).await?;
        let check = checksummed_source::verify(&staged.0).await?;
        if check.failed() {
            return Err(Error::failed(
                ErrorCode::SnapshotFailed,
                format!("the files of {} arrived damaged: {}", peer.name, check.detail),
            ));
        }
        for (path, item) in checksummed_source::below(&staged.0)? {
            match item {
                ChecksummedItem::Dir => node.put_dir(&repository.dir.join(path)).await?,
                _ => files::rename(staged.0.join(&path), repository.dir.join(&path))?,
            }
        }
    }
    Ok(())
}

/// A shard's own description is written after its data, and that of the snapshot after all shards.
fn check_complete(dir: &Path, made: &Value) -> Result<()> {
    let description = format!("snap-{}.dat", text(&made["uuid"]));
    let all = checksummed_source::below(dir)?;
    let found = all.keys().filter(|path| path.ends_with(&description)).count() as u64;
    if Some(found) == made["shards"]["total"].as_u64().map(|shards| shards + 1)
        && all.contains_key(Path::new("index.latest"))
    {
        return Ok(());
    }
    let sentence = "a part of the snapshot is on a node that has left the cluster since; try again";
    Err(Error::unavailable(ErrorCode::SnapshotFailed, sentence))
}

/// On the disk of this node.
pub(super) async fn remove_leftovers(node: &Node) -> Result<()> {
    for entry in files::read_dir(repositories(node)).into_iter().flatten().flatten() {
        if is_leftover(&entry.file_name().to_string_lossy()) {
            remove_dir(&entry.path()).await?;
        }
    }
    Ok(())
}

/// Ends the snapshots of backups that were given up.
async fn unregister_leftovers(api: &Api) -> Result<()> {
    let all = get(api, "listing its repositories", "/_snapshot").await?;
    let left: Vec<&String> = all
        .as_object()
        .into_iter()
        .flatten()
        .map(|(name, _)| name)
        .filter(|name| is_leftover(name))
        .collect();
    for name in left {
        unregister(api, name, true).await;
    }
    Ok(())
}

/// What fails here is done before the next backup.
async fn unregister(api: &Api, name: &str, may_run: bool) {
    if may_run {
        let _ = api.fetch(Method::DELETE, &format!("/_snapshot/{name}/{SNAPSHOT}"), None).await;
    }
    let _ = api.fetch(Method::DELETE, &format!("/_snapshot/{name}"), None).await;
}

/// Of the primary shards of an index.
#[derive(Default, Clone, Copy)]
pub(super) struct IndexCounts {
    pub documents: u64,
    /// Sums of the numbers of the last write that has begun, and of the last before which all have
    /// ended.
    begun: i64,
    ended: i64,
}

pub(super) async fn count(api: &Api) -> Result<BTreeMap<String, IndexCounts>> {
    let stats =
        get(api, "counting documents", "/_stats/docs?level=shards&expand_wildcards=open,hidden")
            .await?;
    let one = |(name, index): (&String, &Value)| {
        let mut counted = IndexCounts::default();
        for shard in values(&index["shards"])
            .flat_map(elements)
            .filter(|shard| shard["routing"]["primary"] == true)
        {
            counted.documents += shard["docs"]["count"].as_u64()?;
            counted.begun += shard["seq_no"]["max_seq_no"].as_i64()?;
            counted.ended += shard["seq_no"]["local_checkpoint"].as_i64()?;
        }
        (stats["_shards"]["failed"] == 0).then(|| (name.clone(), counted))
    };
    Ok(stats["indices"].as_object().into_iter().flatten().filter_map(one).collect())
}

/// Afterwards, counts have all writes that had ended before.
pub(super) async fn refresh(api: &Api) -> Result<()> {
    api.with_timeout(STILL)
        .call("counting documents", Method::POST, "/_refresh?expand_wildcards=open,hidden", None)
        .await
        .map(drop)
}

pub(super) async fn capture(node: &Node, progress: &Progress) -> Result<Box<dyn SnapshotSource>> {
    let api = admin(node)?;
    let as_of = Some(jiff::Timestamp::now().into());
    if let Some(why) = Shards::read(&api).await?.missing() {
        return Err(Error::conflict(
            ErrorCode::ShardsMissing,
            format!("a backup would not be complete: {why}"),
        ));
    }
    remove_leftovers(node).await?;
    unregister_leftovers(&api).await?;
    let before = count(&api).await?;
    refresh(&api).await?;
    let counts = count(&api).await?;
    let repository = Repository::new(node).await?;
    progress.start_phase("writing a snapshot to the disk of the node");
    let mut made = snapshot(node, &api, &repository, progress).await;
    // An index may be deleted just after it was listed.
    for _ in 0..10 {
        if made.as_ref().is_err_and(|e| e.message.contains("no such index")) {
            made = snapshot(node, &api, &repository, progress).await;
        }
    }
    // Tokens last for minutes.
    let api = admin(node)?;
    unregister(&api, &repository.name, made.is_err()).await;
    let made = made?;
    let after = count(&api).await?;
    let mut facts = BackupMetadata {
        engine: super::NAME.into(),
        engine_version: node.installed.version.clone(),
        node: node.plan.name.clone(),
        role: Some(NodeRole::Primary),
        as_of,
        ..BackupMetadata::default()
    };
    for (index, counted) in
        elements(&made["indices"]).map(text).filter_map(|index| Some((index, counts.get(index)?)))
    {
        facts.estimates.insert(format!("{DOCUMENTS}{index}"), counted.documents);
        if before
            .get(index)
            .zip(after.get(index))
            .is_some_and(|(before, after)| before.ended == after.begun)
        {
            facts.exact.insert(format!("{DOCUMENTS}{index}"), counted.documents);
        }
    }
    gather(node, &repository, progress).await?;
    check_complete(&repository.dir, &made)?;
    repository.source(Path::new(SNAPSHOT_DIR), facts).await
}

/// Returns what the server says of it.
async fn snapshot(
    node: &Node,
    api: &Api,
    repository: &Repository,
    progress: &Progress,
) -> Result<Value> {
    const ACTION: &str = "making a snapshot";
    let all = get(api, ACTION, "/_resolve/index/*?expand_wildcards=all").await?;
    let is_wanted = |one: &&Value| {
        one["data_stream"].is_null()
            && !OF_PLUGINS.iter().any(|prefix| text(&one["name"]).starts_with(prefix))
    };
    let wanted: Vec<&Value> =
        elements(&all["indices"]).chain(elements(&all["data_streams"])).filter(is_wanted).collect();
    let closed: Vec<_> = wanted
        .iter()
        .filter(|one| elements(&one["attributes"]).any(|is| is == "closed"))
        .map(|one| &one["name"])
        .collect();
    // An empty list would mean all.
    let names: Vec<&str> = if wanted.is_empty() {
        vec!["-*"]
    } else {
        wanted.iter().map(|one| text(&one["name"])).collect()
    };
    let name = &repository.name;
    // The server would verify that all nodes see the same files.
    let register = format!("/_snapshot/{name}?verify={}", node.plan.remote_nodes.is_empty());
    api.call(
        ACTION,
        Method::PUT,
        &register,
        Some(&json!({ "type": "fs", "settings": { "location": name } })),
    )
    .await?;
    let request =
        json!({ "indices": names, "include_global_state": true, "metadata": { "closed": closed } });
    let patient = api.with_timeout(LONG);
    let path = format!("/_snapshot/{name}/{SNAPSHOT}?wait_for_completion=true");
    let mut asked = pin!(patient.call(ACTION, Method::PUT, &path, Some(&request)));
    let mut last = Value::Null;
    let mut made = loop {
        match while_it_grows(async { Ok((&mut asked).await) }, &repository.dir, progress).await {
            Ok(answer) => break answer?["snapshot"].take(),
            // Nodes on other hosts may still be writing.
            Err(e) if e.code == ErrorCode::TimedOut => {
                let status = format!(
                    "/_snapshot/{name}/{SNAPSHOT}/_status?filter_path=snapshots.stats.processed"
                );
                let now = get(&admin(node)?, ACTION, &status).await?;
                if std::mem::replace(&mut last, now) == last {
                    return Err(e);
                }
            }
            Err(e) => return Err(e),
        }
    };
    if made["state"] != "SUCCESS" || made["shards"]["failed"] != 0 {
        let why = made["failures"][0]["reason"].take();
        return Err(Error::failed(
            ErrorCode::SnapshotFailed,
            format!("the snapshot of {} is {}: {}", api.name, text(&made["state"]), text(&why)),
        ));
    }
    Ok(made)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_our_own_repositories_that_nobody_uses_are_leftovers() {
        in_use().insert("mainstay-00000000000000aa".into());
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
