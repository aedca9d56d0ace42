//! A backup: the server's own snapshot, one file for each thread and a summary. Its point is the
//! moment at which it begins.

use super::{
    Dragonfly,
    config::{self, BACKUP, SNAPSHOT},
    failover::position,
    server::{info, save},
};
use crate::{connect::admin, key_counts::counted};
use async_trait::async_trait;
use mainstay_drivers::{
    Result,
    engine::{Backups, Node},
    files::{self, unblocked},
    progress::Progress,
    storage::SnapshotSource,
};
use mainstay_engine_support::{
    checksummed_source::{self, SUMS},
    give_to, not_newer, remove_file,
    staged::{StagingDirectory, facts_now, while_it_grows},
};
use mainstay_model::backup::{BackupMetadata, Check};
use std::path::{Path, PathBuf};

#[async_trait]
impl Backups for Dragonfly {
    async fn capture(&self, node: &Node, progress: &Progress) -> Result<Box<dyn SnapshotSource>> {
        let staged = StagingDirectory::new(node).await?;
        let mut session = admin(node).await?;
        let mut facts = facts_now(node);
        remove_backup_files(node).await?;
        let before = info(&mut session).await?;
        (facts.role, facts.start) = (before.role(), position(&mut session, &before).await?);
        while_it_grows(save(node, BACKUP), &node.paths.data, progress).await?;
        for file in backup_files(node)? {
            unblocked::rename(node.paths.data.join(&file), staged.0.join(&file)).await?;
        }
        let after = info(&mut session).await?;
        (facts.stop, facts.memory_bytes) =
            (position(&mut session, &after).await?, after.number("used_memory"));
        facts.history = facts.stop.as_ref().map(|stop| stop.history.clone()).unwrap_or_default();
        // The counts are not exact: the server resets its count of changes when a snapshot ends, so
        // changes during it are unknown.
        for (db, keys) in after.keyspace() {
            facts.estimates.extend([
                (format!("keys.db{db}"), keys.keys),
                (format!("expires.db{db}"), keys.expires),
            ]);
        }
        staged.source(facts)
    }

    async fn prepare_restore(&self, node: &Node, facts: &BackupMetadata) -> Result<Vec<Check>> {
        not_newer(node, facts)?;
        let checked = checksummed_source::verify(&node.paths.data).await?;
        config::begin_empty(node).await?;
        give_to(node, &node.paths.data).await.map(|()| vec![checked])
    }

    /// The snapshot is written again, by as many threads as this node has.
    async fn check_restore(&self, node: &Node, facts: &BackupMetadata) -> Result<Vec<Check>> {
        let keys = counted(&info(&mut admin(node).await?).await?, facts, 0);
        save(node, SNAPSHOT).await.map(|()| vec![keys])
    }

    fn is_damage_report(&self, line: &str) -> bool {
        ["Check failed", "Rdb load failed", "Error while loading"]
            .iter()
            .any(|words| line.contains(words))
    }

    async fn finish_restore(&self, node: &Node) -> Result<()> {
        remove_backup_files(node).await?;
        remove_file(&node.paths.data.join(config::NEW)).await
    }

    fn restored_path(&self, captured: &Path) -> Option<PathBuf> {
        Some(captured.into())
    }

    fn manual_steps(&self, version: &str) -> Vec<String> {
        vec![
            format!(
                "# Dragonfly {version} or later; DIR is the folder to which the backup was restored"
            ),
            format!("env -C DIR sha256sum --check --quiet {SUMS}"),
            format!("dragonfly --dir DIR --dbfilename {BACKUP} --bind 127.0.0.1"),
        ]
    }
}

fn backup_files(node: &Node) -> Result<Vec<String>> {
    let names = files::read_dir(&node.paths.data)?
        .flatten()
        .filter_map(|entry| entry.file_name().into_string().ok());
    Ok(names.filter(|name| name.starts_with(&format!("{BACKUP}-"))).collect())
}

async fn remove_backup_files(node: &Node) -> Result<()> {
    for file in backup_files(node)? {
        remove_file(&node.paths.data.join(file)).await?;
    }
    Ok(())
}
