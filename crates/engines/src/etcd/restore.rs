//! Restores a snapshot as a single-node cluster, which the other nodes then join.

use super::{
    Etcd,
    api::{call, root_api},
    capture::{CHECKSUM_BYTES, KEY_COUNT_KEY, SNAPSHOT_FILE, capture, count_keys},
    config::{MEMBER_DIR, peer_url, single_member_cluster},
};
use async_trait::async_trait;
use mainstay_drivers::{
    Result,
    engine::{AccountManager, Backups, Node, NodePaths},
    files::{self, unblocked},
    progress::Progress,
    runtime::ToolCommand,
    storage::{SnapshotSource, SourceEntryKind},
};
use mainstay_engine_support::{
    arg, checksummed_source::file_sha256, chown_to_node_user, remove_dir, remove_file,
    require_backup_not_newer, stderr_summary, sync_file_system,
};
use mainstay_model::{
    Error, ErrorCode, Sensitive,
    backup::{BackupMetadata, Check},
    text::pluralize,
};
use serde_json::json;
use std::{
    os::unix::fs::FileExt,
    path::{Path, PathBuf},
    time::Duration,
};

pub(super) const RESTORE_TOOL: &str = "etcdutl";
/// The revision bump of a manual restore. It makes clients that have seen later revisions read all
/// keys again.
const REVISION_JUMP: u64 = 1_000_000_000;
const LONG_CALL_TIMEOUT: Duration = Duration::from_secs(15 * 60);

#[async_trait]
impl Backups for Etcd {
    async fn capture(&self, node: &Node, progress: &Progress) -> Result<Box<dyn SnapshotSource>> {
        capture(node, progress).await
    }

    async fn prepare_restore(&self, node: &Node, metadata: &BackupMetadata) -> Result<Vec<Check>> {
        require_backup_not_newer(node, metadata)?;
        let file = node.paths.data.join(SNAPSHOT_FILE);
        if !tokio::task::spawn_blocking(move || is_intact_snapshot(&file))
            .await
            .map_err(Error::internal)??
        {
            return Ok(vec![Check::new(
                "snapshot_file",
                false,
                format!("{SNAPSHOT_FILE} is missing or differs from its checksum"),
            )]);
        }
        restore_snapshot(node, metadata).await?;
        Ok(vec![Check::new("snapshot_file", true, "the snapshot matches its checksum")])
    }

    async fn check_restore(&self, node: &Node, metadata: &BackupMetadata) -> Result<Vec<Check>> {
        self.ensure(node).await?;
        let (keys, _) = count_keys(node).await?;
        Ok(vec![match metadata.exact.get(KEY_COUNT_KEY) {
            Some(source_keys) => Check::new(
                "key_counts",
                keys == *source_keys,
                format!("{}; the source had {source_keys}", pluralize(keys, "key")),
            ),
            None => Check::new(
                "keys_read",
                true,
                format!(
                    "{}; the source changed meanwhile, or has keys that expire",
                    pluralize(keys, "key")
                ),
            ),
        }])
    }

    async fn run_test_checks(&self, node: &Node, _metadata: &BackupMetadata) -> Result<Vec<Check>> {
        call(
            &root_api(node).with_timeout(LONG_CALL_TIMEOUT),
            "reading all keys",
            "maintenance/hash",
            json!({}),
        )
        .await?;
        Ok(vec![Check::new("all_keys", true, "the server read every key and value")])
    }

    fn is_damage_report(&self, line: &str) -> bool {
        ["\"level\":\"panic\"", "invalid page type", "corrupt"]
            .iter()
            .any(|phrase| line.contains(phrase))
            && !line.contains("\"level\":\"info\"")
    }

    async fn finish_restore(&self, _node: &Node) -> Result<()> {
        Ok(())
    }

    async fn copy_with_raised_revision(
        &self,
        node: &Node,
        dir: &Path,
        progress: &Progress,
    ) -> Result<()> {
        node.put_dir(dir).await?;
        let source = capture(node, progress).await?;
        let file = dir.join(SNAPSHOT_FILE);
        let metadata = tokio::task::spawn_blocking(move || save_snapshot(source, &file))
            .await
            .map_err(Error::internal)??;
        let paths = NodePaths { data: dir.to_path_buf(), ..node.paths.clone() };
        let copy = Node { paths, ..node.clone() };
        restore_snapshot(&copy, &metadata).await?;
        sync_file_system(dir).await
    }

    fn download_file(&self) -> Option<&'static str> {
        Some(SNAPSHOT_FILE)
    }

    fn restored_path(&self, captured: &Path) -> Option<PathBuf> {
        (captured == Path::new(SNAPSHOT_FILE)).then(|| SNAPSHOT_FILE.into())
    }

    fn manual_steps(&self, version: &str) -> Vec<String> {
        vec![
            format!(
                "# etcd {version} or later; DIR is the folder to which {SNAPSHOT_FILE} was restored"
            ),
            format!(
                "{RESTORE_TOOL} snapshot restore DIR/{SNAPSHOT_FILE} --data-dir DIR/data --bump-revision {REVISION_JUMP} --mark-compacted"
            ),
            "# The user app has the password that it had at the time of the backup.".into(),
            "etcd --data-dir DIR/data".into(),
        ]
    }
}

/// Writes the one file of a capture to `file`.
fn save_snapshot(mut source: Box<dyn SnapshotSource>, file: &Path) -> Result<BackupMetadata> {
    while let Some(entry) = source.next() {
        if let SourceEntryKind::File { open, .. } = entry?.kind {
            std::io::copy(&mut open()?, &mut files::create(file)?)?;
        }
    }
    source.finish()
}

/// Whether the file ends with the SHA-256 of the bytes before it.
pub(crate) fn is_intact_snapshot(path: &Path) -> std::io::Result<bool> {
    let size = files::metadata(path).map_or(0, |metadata| metadata.len());
    let Some(data_length) = size.checked_sub(CHECKSUM_BYTES as u64) else { return Ok(false) };
    let mut checksum = [0; CHECKSUM_BYTES];
    files::open(path)?.read_exact_at(&mut checksum, data_length)?;
    Ok(file_sha256(path, data_length)? == checksum)
}

/// Returns the bump that raises the backup's revision to the current time, counted in steps of 10
/// microseconds, which pass faster than etcd writes. A fixed bump would reuse revisions when a
/// backup is restored twice.
fn revision_jump(metadata: &BackupMetadata) -> u64 {
    let by_clock = jiff::Timestamp::now().as_microsecond().unsigned_abs() / 10;
    by_clock.saturating_sub(metadata.start.as_ref().map_or(0, |position| position.bytes)).max(1)
}

/// Turns the snapshot in the data directory into a member directory. A failed `etcdutl` leaves a
/// partial directory, from which etcd would start empty, so only a complete one is moved into
/// place.
pub(super) async fn restore_snapshot(node: &Node, metadata: &BackupMetadata) -> Result<()> {
    let data = &node.paths.data;
    let snapshot = data.join(SNAPSHOT_FILE);
    let staging_dir = data.join("unpacked");
    chown_to_node_user(node, data).await?;
    let args = vec![
        "snapshot".into(),
        "restore".into(),
        arg(&snapshot),
        format!("--data-dir={}", arg(&staging_dir)),
        format!("--name={}", node.plan.name),
        format!("--initial-cluster={}", single_member_cluster(node)),
        format!("--initial-advertise-peer-urls={}", peer_url(node.plan.address)),
        // With a new token, nodes that still have the old data belong to another cluster.
        format!("--initial-cluster-token={}", hex::encode(rand::random::<[u8; 16]>())),
        format!("--bump-revision={}", revision_jump(metadata)),
        "--mark-compacted".into(),
    ];
    let command = ToolCommand {
        working_dir: data.clone(),
        timeout: LONG_CALL_TIMEOUT,
        ..node.tool_command(RESTORE_TOOL, args)
    };
    let output = node.runtime.exec(command).await?;
    if output.status != 0 {
        return Err(Error::failed(
            ErrorCode::ToolFailed,
            format!(
                "{RESTORE_TOOL} could not restore the snapshot: {}",
                Sensitive(stderr_summary(&output))
            ),
        ));
    }
    unblocked::rename(staging_dir.join(MEMBER_DIR), data.join(MEMBER_DIR)).await?;
    remove_dir(&staging_dir).await?;
    remove_file(&snapshot).await
}
