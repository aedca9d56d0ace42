//! Restores an RDB snapshot into a data directory.
//!
//! With `appendonly yes`, a server ignores the snapshot at startup: it would start empty, and soon
//! overwrite the snapshot. So the isolated instance starts with `appendonly no`, loads the
//! snapshot, and then turns the setting on, which writes all data to the append-only file. Only
//! then does the directory get its role file, without which no node starts.

use crate::{
    RedisFamily, aof_manifest,
    archive::backup_position,
    capture::capture,
    config::{isolated_files, path_text, service},
    connect::{Session, admin_session},
    key_counts::{check_key_counts, hashes_not_loaded},
    keydb,
    names::DUMP_FILE,
    replicate::make_directories,
    role::{self, AOF_DIR, Role},
    walk::read_all,
};
use async_trait::async_trait;
use mainstay_drivers::{
    Result,
    engine::{Backups, Node, TargetCluster},
    files::{self, unblocked},
    progress::Progress,
    runtime::ToolCommand,
    storage::SnapshotSource,
    wait::Wait,
};
use mainstay_engine_support::{
    chown_to_node_user, environment, remove_dir, remove_file, require_backup_not_newer,
};
use mainstay_model::{
    Error, ErrorCode,
    backup::{BackupMetadata, Check},
};
use redis::cmd;
use std::{
    path::{Path, PathBuf},
    time::Duration,
};

/// A server or tool that makes no progress for this long counts as hung. A rewrite that makes
/// progress may take any time.
const STALL_TIMEOUT: Duration = Duration::from_secs(15 * 60);
const POLL_INTERVAL: Duration = Duration::from_millis(10);

#[async_trait]
impl Backups for RedisFamily {
    fn check_restore_target(
        &self,
        metadata: &BackupMetadata,
        target: &TargetCluster<'_>,
    ) -> Result<Vec<String>> {
        Ok(metadata
            .memory_bytes
            .and_then(|bytes| super::sizing::restore_warning(bytes, target.settings))
            .into_iter()
            .collect())
    }

    async fn capture(&self, node: &Node, progress: &Progress) -> Result<Box<dyn SnapshotSource>> {
        capture(self.flavour, node, None, progress).await
    }

    async fn prepare_restore(&self, node: &Node, metadata: &BackupMetadata) -> Result<Vec<Check>> {
        require_backup_not_newer(node, metadata)?;
        let data = &node.paths.data;
        if !files::is_file(data.join(DUMP_FILE)) {
            return Err(Error::integrity(format!(
                "{} has no {DUMP_FILE}, so the backup is not complete",
                data.display()
            )));
        }
        // The server would load a leftover append-only file instead of the snapshot.
        remove_dir(&data.join(AOF_DIR)).await?;
        make_directories(node).await?;
        backup_position::save(data, metadata)?;
        chown_to_node_user(node, data).await?;
        Ok(vec![run_check_rdb(self.flavour.name, node).await?])
    }

    async fn check_restore(&self, node: &Node, metadata: &BackupMetadata) -> Result<Vec<Check>> {
        let mut session = admin_session(node).await?;
        let info = session.info().await?;
        if !info.is("loading", "0") {
            let message = format!(
                "{} is still loading the backup; check it when it is ready",
                node.plan.name
            );
            return Err(Error::unavailable(ErrorCode::EngineStarting, message));
        }
        let log =
            unblocked::read(service(self.flavour, node).spec.log_file).await.unwrap_or_default();
        let mut checks = vec![check_key_counts(
            &info,
            metadata,
            hashes_not_loaded(&String::from_utf8_lossy(&log)),
        )];
        if metadata.engine == keydb::NAME && !self.is_keydb() {
            let lost = keydb::member_expiry_warning(node.paths.data.join(DUMP_FILE)).await?;
            checks.push(Check::new(
                "member_expiry_counts",
                lost.is_none(),
                lost.unwrap_or("no member has an expiry time".into()),
            ));
        }
        checks.push(enable_aof(&mut session, node).await?);
        Ok(checks)
    }

    async fn run_test_checks(&self, node: &Node, _metadata: &BackupMetadata) -> Result<Vec<Check>> {
        Ok(vec![read_all(node).await?])
    }

    fn is_damage_report(&self, line: &str) -> bool {
        const DAMAGE_MESSAGES: [&str; 6] = [
            "crashed by signal",
            "ASSERTION FAILED",
            "Bad file format",
            "RDB CRC error",
            "Internal error in RDB",
            "Guru Meditation",
        ];
        // A server that runs out of memory logs the same crash report as for damaged data.
        DAMAGE_MESSAGES.iter().any(|words| line.contains(words)) && !line.contains("OUT OF MEMORY")
    }

    async fn finish_restore(&self, node: &Node) -> Result<()> {
        if !has_aof(&node.paths.data) {
            let message = format!(
                "{} has no append-only file, so a server would start without any data",
                node.paths.data.display()
            );
            return Err(Error::integrity(format!(
                "{message}; check the backup again before you use it"
            )));
        }
        for file in isolated_files(node) {
            remove_file(&file).await?;
        }
        remove_file(&backup_position::file(&node.paths.data)).await?;
        if node.plan.peers.is_some() {
            // Multi-primary nodes start from the snapshot.
            remove_file(&node.paths.data.join(keydb::AOF_FILE)).await?;
        }
        role::write(node, Role::Primary).await
    }

    fn download_file(&self) -> Option<&'static str> {
        Some(DUMP_FILE)
    }

    fn restored_path(&self, captured: &Path) -> Option<PathBuf> {
        (captured == Path::new(DUMP_FILE)).then(|| DUMP_FILE.into())
    }

    fn manual_steps(&self, version: &str) -> Vec<String> {
        let name = self.flavour.name;
        vec![
            format!("# {} {version} or later; DIR is the folder to which {DUMP_FILE} was restored", self.flavour.title),
            format!("{name}-check-rdb DIR/{DUMP_FILE}"),
            format!("chown -R {name}: DIR"),
            "# With 'appendonly yes' the server ignores this file and starts empty, so load the file first.".into(),
            format!("{name}-server --dir DIR --dbfilename {DUMP_FILE} --appendonly no --save '' --bind 127.0.0.1 --port 6379"),
            format!("{name}-cli DBSIZE"),
            format!(
                "# To turn on the append-only file, run the next command and wait for aof_rewrite_in_progress:0 in '{name}-cli INFO \
                 persistence':"
            ),
            format!("{name}-cli CONFIG SET appendonly yes"),
        ]
    }
}

/// Runs the engine's `check-rdb` tool, which reads every value of the file without a server.
pub(super) async fn run_check_rdb(name: &str, node: &Node) -> Result<Check> {
    let tool = format!("{name}-check-rdb");
    let command = ToolCommand {
        env: environment(node),
        timeout: STALL_TIMEOUT,
        ..node.tool_command(&tool, vec![path_text(&node.paths.data.join(DUMP_FILE))])
    };
    let output =
        node.runtime.exec(command).await.map_err(|e| e.context(format!("running {tool}")))?;
    let stdout = String::from_utf8_lossy(&output.stdout).into_owned();
    let keys =
        stdout.lines().find_map(|line| line.strip_prefix("[info] ")?.strip_suffix(" keys read"));
    Ok(match (output.status, keys) {
        (0, Some(keys)) => Check::new("snapshot_file", true, format!("{tool} read {keys} keys")),
        (status, _) => {
            let last_line =
                stdout.lines().rev().find(|line| !line.trim().is_empty()).unwrap_or("no output");
            let failure = format!(
                "{tool} failed (exit status {status}): {}",
                mainstay_model::error::sanitize(last_line)
            );
            // Such a failure of the tool says nothing about the file, so it is no failed check.
            if !matches!(status, 0 | 1) || last_line.contains("Cannot open file") {
                return Err(Error::failed(
                    ErrorCode::ToolFailed,
                    format!("the file could not be read through: {failure}"),
                ));
            }
            Check::new("snapshot_file", false, failure)
        }
    })
}

/// Turns on the append-only file, and waits until all data is written to it.
async fn enable_aof(session: &mut Session, node: &Node) -> Result<Check> {
    let mut enable = cmd("CONFIG");
    enable.arg("SET").arg("appendonly").arg("yes");
    session.query::<()>("turning on the append-only file", &enable).await?;
    wait_for_aof_rewrite(session, node)
        .await
        .map(|()| Check::new("log_written", true, "all data is in the append-only file"))
}

/// Waits until no rewrite of the append-only file is running or scheduled.
pub(super) async fn wait_for_aof_rewrite(session: &mut Session, node: &Node) -> Result<()> {
    let mut wait = Wait::new(STALL_TIMEOUT, POLL_INTERVAL);
    loop {
        let info = session.info().await?;
        wait.reset_on_change(info.number("current_save_keys_processed").unwrap_or(0));
        let is = |key, value| info.is(key, value);
        if is("aof_enabled", "1")
            && is("aof_rewrite_in_progress", "0")
            && is("aof_rewrite_scheduled", "0")
        {
            let ok = is("aof_last_bgrewrite_status", "ok")
                && is("aof_last_write_status", "ok")
                && has_aof(&node.paths.data);
            if !ok {
                return Err(Error::failed(
                    ErrorCode::LogNotWritten,
                    format!(
                        "{} could not write its append-only file; check the disk",
                        node.plan.name
                    ),
                ));
            }
            return Ok(());
        }
        if !wait.tick().await {
            return Err(Error::timed_out(format!(
                "{} has not written to its append-only file for {STALL_TIMEOUT:?}",
                node.plan.name
            )));
        }
    }
}

/// Whether the append-only file is complete. The server writes the manifest after all parts.
pub(super) fn has_aof(data: &Path) -> bool {
    files::is_file(aof_manifest::path(data))
        || files::metadata(data.join(keydb::AOF_FILE)).is_ok_and(|log| log.len() > 0)
}
