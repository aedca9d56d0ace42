//! Backs up and restores Dragonfly. A backup is the server's own snapshot, with one file for each
//! thread and a summary. It has the data of the moment at which it begins.

use super::{
    Dragonfly,
    config::{self, BACKUP_PREFIX, SNAPSHOT_PREFIX},
    failover::position,
    memory,
    server::{info, keys_read, save},
};
use crate::{connect::admin_session, info::Info, key_counts::check_key_counts};
use async_trait::async_trait;
use mainstay_drivers::{
    Result,
    engine::{Backups, Node, TargetCluster},
    files::{self, unblocked},
    progress::Progress,
    storage::SnapshotSource,
};
use mainstay_engine_support::{
    checksummed_source::{self, CHECKSUMS_FILE},
    chown_to_node_user, remove_file, require_backup_not_newer,
    staged::{StagingDirectory, new_backup_metadata, run_while_dir_grows},
};
use mainstay_model::backup::{BackupMetadata, Check};
use mainstay_model::text::pluralize;
use std::path::{Path, PathBuf};

/// The name of the metadata entry with the minimum number of keys in a backup, in all databases.
const SAVED_KEYS: &str = "snapshot_keys";
/// The log message for a hash or set whose last member expires during a snapshot. The server counts
/// such a key as saved, but does not write it.
const SKIPPED_KEY_MESSAGE: &str = "SaveEntry skipped empty";

#[async_trait]
impl Backups for Dragonfly {
    fn check_restore_target(
        &self,
        metadata: &BackupMetadata,
        target: &TargetCluster<'_>,
    ) -> Result<Vec<String>> {
        memory::check_restore_target(metadata.memory_bytes.unwrap_or(0), target.settings)
    }

    async fn capture(&self, node: &Node, progress: &Progress) -> Result<Box<dyn SnapshotSource>> {
        let staged = StagingDirectory::new(node).await?;
        let mut session = admin_session(node).await?;
        let mut metadata = new_backup_metadata(node);
        remove_backup_files(node).await?;
        let before = info(&mut session).await?;
        metadata.role = before.role();
        metadata.start = position(&mut session, &before).await?;
        let log_before = read_log(node).await;
        run_while_dir_grows(save(node, BACKUP_PREFIX), &node.paths.data, progress).await?;
        for file in backup_files(node)? {
            unblocked::rename(node.paths.data.join(&file), staged.0.join(&file)).await?;
        }
        let after = info(&mut session).await?;
        metadata.stop = position(&mut session, &after).await?;
        metadata.memory_bytes = after.number("used_memory");
        metadata.history =
            metadata.stop.as_ref().map(|stop| stop.history.clone()).unwrap_or_default();
        if let Some(log_before) = log_before
            && let Some(log_after) = read_log(node).await
            && let Some(keys) = saved_keys(&after, &log_before, &log_after)
        {
            metadata.exact.insert(SAVED_KEYS.into(), keys);
        }
        // The counts of each database are not exact: the server resets its count of changes when a
        // snapshot ends, so changes during it are unknown.
        for (db, keys) in after.keyspace() {
            metadata.estimates.extend([
                (format!("keys.db{db}"), keys.keys),
                (format!("expires.db{db}"), keys.expires),
            ]);
        }
        staged.source(metadata)
    }

    async fn prepare_restore(&self, node: &Node, metadata: &BackupMetadata) -> Result<Vec<Check>> {
        require_backup_not_newer(node, metadata)?;
        let checked = checksummed_source::verify(&node.paths.data).await?;
        config::init_empty_primary(node).await?;
        chown_to_node_user(node, &node.paths.data).await.map(|()| vec![checked])
    }

    /// Also saves the snapshot again, with as many files as this node has threads.
    async fn check_restore(&self, node: &Node, metadata: &BackupMetadata) -> Result<Vec<Check>> {
        let restored = info(&mut admin_session(node).await?).await?;
        // A log that was rotated since the load lacks the number, which is no sign of damage.
        let read = read_log(node).await.as_deref().and_then(keys_read);
        let mut checks = vec![match metadata.exact.get(SAVED_KEYS).zip(read) {
            Some((saved, read)) => compare_keys(*saved, read, restored.keys()),
            None => check_key_counts(&restored, metadata, 0),
        }];
        // Data above the memory limit is only a warning: the backup is intact, and the node starts
        // with it.
        let used = restored.number("used_memory").unwrap_or(0);
        let excess = memory::excess_warning(used, &node.plan.settings);
        checks.extend(excess.map(|excess| Check::new("memory", true, excess)));
        save(node, SNAPSHOT_PREFIX).await.map(|()| checks)
    }

    fn is_damage_report(&self, line: &str) -> bool {
        ["Check failed", "Rdb load failed", "Error while loading"]
            .iter()
            .any(|words| line.contains(words))
    }

    async fn finish_restore(&self, node: &Node) -> Result<()> {
        remove_backup_files(node).await?;
        remove_file(&node.paths.data.join(config::NEW_MARKER)).await
    }

    fn restored_path(&self, captured: &Path) -> Option<PathBuf> {
        Some(captured.into())
    }

    fn manual_steps(&self, version: &str) -> Vec<String> {
        vec![
            format!(
                "# Dragonfly {version} or later; DIR is the folder to which the backup was restored"
            ),
            format!("env -C DIR sha256sum --check --quiet {CHECKSUMS_FILE}"),
            format!("dragonfly --dir DIR --dbfilename {BACKUP_PREFIX} --bind 127.0.0.1"),
        ]
    }
}

async fn read_log(node: &Node) -> Option<String> {
    let file = config::service(node).spec.log_file;
    let bytes = unblocked::read(file).await.ok()?;
    Some(String::from_utf8_lossy(&bytes).into_owned())
}

/// Returns the number of keys in the backup, from the server's counts by type. `None` if a
/// scheduled snapshot has followed the backup already, or if the log was rotated during the backup.
fn saved_keys(info: &Info, log_before: &str, log_after: &str) -> Option<u64> {
    let is_backup =
        info.text("last_saved_file")?.ends_with(&format!("{BACKUP_PREFIX}-summary.dfs"));
    let skipped = log_after.strip_prefix(log_before)?.matches(SKIPPED_KEY_MESSAGE).count() as u64;
    let total: u64 = ["string", "list", "set", "zset", "hash", "stream", "other"]
        .into_iter()
        .filter_map(|kind| info.number::<u64>(&format!("rdb_{kind}")))
        .sum();
    is_backup.then_some(total.saturating_sub(skipped))
}

/// Checks that the server has `read` at least the keys that the backup has `saved`. Those that were
/// read but are not `present` have expired.
fn compare_keys(saved: u64, read: u64, present: u64) -> Check {
    const CHECK_NAME: &str = "key_counts";
    if read < saved {
        let detail = format!("{read} keys were loaded, but the backup had {saved}");
        return Check::new(CHECK_NAME, false, detail);
    }
    let expired = read.saturating_sub(present);
    Check::new(
        CHECK_NAME,
        true,
        format!("{}; {expired} expired since the backup", pluralize(present, "key")),
    )
}

fn backup_files(node: &Node) -> Result<Vec<String>> {
    let names = files::read_dir(&node.paths.data)?
        .flatten()
        .filter_map(|entry| entry.file_name().into_string().ok());
    Ok(names.filter(|name| name.starts_with(&format!("{BACKUP_PREFIX}-"))).collect())
}

async fn remove_backup_files(node: &Node) -> Result<()> {
    for file in backup_files(node)? {
        remove_file(&node.paths.data.join(file)).await?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_key_that_empties_during_a_backup_is_not_expected_in_it() {
        let info = Info::parse("last_saved_file:/d/backup-summary.dfs\nrdb_string:4\nrdb_hash:2");
        let line = "E0101 rdb_save.cc:276] SaveEntry skipped empty PrimeValue with key: k\n";
        assert_eq!(saved_keys(&info, line, line), Some(6));
        assert_eq!(saved_keys(&info, line, &line.repeat(2)), Some(5));
        assert_eq!(saved_keys(&info, line, ""), None);
    }
}
