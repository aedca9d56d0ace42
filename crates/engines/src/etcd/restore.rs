//! Restores a snapshot as a single-node cluster, which the other nodes then join.

use super::{
    Etcd,
    api::{call, root},
    capture::{KEYS, SNAPSHOT, SUM_BYTES, capture, count},
    config::{MEMBER_DIR, alone, peer_url},
};
use async_trait::async_trait;
use mainstay_drivers::{
    Result,
    engine::{AccountManager, Backups, Node},
    files::{self, unblocked},
    progress::Progress,
    runtime::ToolCommand,
    storage::SnapshotSource,
};
use mainstay_engine_support::{
    arg, checksummed_source::sum_of, give_to, last_words, not_newer, remove_dir, remove_file,
};
use mainstay_model::{
    Error, ErrorCode,
    backup::{BackupMetadata, Check},
    text::pluralize as counted,
};
use serde_json::json;
use std::{
    os::unix::fs::FileExt,
    path::{Path, PathBuf},
    time::Duration,
};

pub(super) const TOOL: &str = "etcdutl";
/// Added to the revision in a restore by hand, so that clients that have seen later revisions read
/// all keys again.
const REVISION_JUMP: u64 = 1_000_000_000;
const STILL: Duration = Duration::from_secs(15 * 60);

#[async_trait]
impl Backups for Etcd {
    async fn capture(&self, node: &Node, progress: &Progress) -> Result<Box<dyn SnapshotSource>> {
        capture(node, progress).await
    }

    async fn prepare_restore(&self, node: &Node, facts: &BackupMetadata) -> Result<Vec<Check>> {
        not_newer(node, facts)?;
        let file = node.paths.data.join(SNAPSHOT);
        if !tokio::task::spawn_blocking(move || is_whole_snapshot(&file))
            .await
            .map_err(Error::internal)??
        {
            return Ok(vec![Check::new(
                "snapshot_file",
                false,
                format!("{SNAPSHOT} is missing or differs from its checksum"),
            )]);
        }
        unpack(node, facts).await?;
        Ok(vec![Check::new("snapshot_file", true, "the snapshot matches its checksum")])
    }

    async fn check_restore(&self, node: &Node, facts: &BackupMetadata) -> Result<Vec<Check>> {
        self.ensure(node).await?;
        let (keys, _) = count(node).await?;
        Ok(vec![match facts.exact.get(KEYS) {
            Some(had) => Check::new(
                "key_counts",
                keys == *had,
                format!("{}; the source had {had}", counted(keys, "key")),
            ),
            None => Check::new(
                "keys_read",
                true,
                format!(
                    "{}; the source changed meanwhile, or has keys that expire",
                    counted(keys, "key")
                ),
            ),
        }])
    }

    async fn run_test_checks(&self, node: &Node, _facts: &BackupMetadata) -> Result<Vec<Check>> {
        call(&root(node).with_timeout(STILL), "reading all keys", "maintenance/hash", json!({}))
            .await?;
        Ok(vec![Check::new("all_keys", true, "the server read every key and value")])
    }

    fn is_damage_report(&self, line: &str) -> bool {
        ["\"level\":\"panic\"", "invalid page type", "corrupt"]
            .iter()
            .any(|words| line.contains(words))
            && !line.contains("\"level\":\"info\"")
    }

    async fn finish_restore(&self, _node: &Node) -> Result<()> {
        Ok(())
    }

    fn download_file(&self) -> Option<&'static str> {
        Some(SNAPSHOT)
    }

    fn restored_path(&self, captured: &Path) -> Option<PathBuf> {
        (captured == Path::new(SNAPSHOT)).then(|| SNAPSHOT.into())
    }

    fn manual_steps(&self, version: &str) -> Vec<String> {
        vec![
            format!(
                "# etcd {version} or later; DIR is the folder to which {SNAPSHOT} was restored"
            ),
            format!(
                "{TOOL} snapshot restore DIR/{SNAPSHOT} --data-dir DIR/data --bump-revision {REVISION_JUMP} --mark-compacted"
            ),
            "# The user app has the password that it had at the time of the backup.".into(),
            "etcd --data-dir DIR/data".into(),
        ]
    }
}

pub(crate) fn is_whole_snapshot(path: &Path) -> std::io::Result<bool> {
    let size = files::metadata(path).map_or(0, |metadata| metadata.len());
    let Some(at) = size.checked_sub(SUM_BYTES as u64) else { return Ok(false) };
    let mut sum = [0; SUM_BYTES];
    files::open(path)?.read_exact_at(&mut sum, at)?;
    Ok(sum_of(path, at)? == sum)
}

/// A fixed jump would give the same revisions again when a backup is restored twice. The clock
/// counts faster than etcd writes.
fn revision_jump(facts: &BackupMetadata) -> u64 {
    let by_clock = jiff::Timestamp::now().as_microsecond().unsigned_abs() / 10;
    by_clock.saturating_sub(facts.start.as_ref().map_or(0, |position| position.bytes)).max(1)
}

/// The tool leaves a half directory behind when it fails, from which etcd would start empty: only a
/// whole one gets the name.
pub(super) async fn unpack(node: &Node, facts: &BackupMetadata) -> Result<()> {
    let data = &node.paths.data;
    let snapshot = data.join(SNAPSHOT);
    let fresh = data.join("unpacked");
    give_to(node, data).await?;
    let args = vec![
        "snapshot".into(),
        "restore".into(),
        arg(&snapshot),
        format!("--data-dir={}", arg(&fresh)),
        format!("--name={}", node.plan.name),
        format!("--initial-cluster={}", alone(node)),
        format!("--initial-advertise-peer-urls={}", peer_url(node.plan.address)),
        // Nodes with the data of before then belong to another cluster.
        format!("--initial-cluster-token={}", hex::encode(rand::random::<[u8; 16]>())),
        format!("--bump-revision={}", revision_jump(facts)),
        "--mark-compacted".into(),
    ];
    let exec =
        ToolCommand { working_dir: data.clone(), timeout: STILL, ..node.tool_command(TOOL, args) };
    let out = node.runtime.exec(exec).await?;
    if out.status != 0 {
        return Err(Error::failed(
            ErrorCode::ToolFailed,
            format!("{TOOL} could not restore the snapshot: {}", last_words(&out)),
        ));
    }
    unblocked::rename(fresh.join(MEMBER_DIR), data.join(MEMBER_DIR)).await?;
    remove_dir(&fresh).await?;
    remove_file(&snapshot).await
}
