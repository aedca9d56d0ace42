//! Restores an RDB snapshot into a data directory.
//!
//! With `appendonly yes`, a server ignores the snapshot at startup: it would start empty, and soon
//! overwrite the snapshot. So the isolated instance starts with `appendonly no`, loads the
//! snapshot, and then turns the setting on, which writes all data to the append-only file. Only
//! then does the directory get its role file, without which no node starts.

use crate::{
    RedisFamily, aof_manifest,
    capture::capture,
    config::{isolated_files, service, text},
    connect::{Session, admin},
    key_counts::{counted, hashes_not_loaded},
    keydb,
    names::DUMP,
    replicate::make_directories,
    role::{self, LOG_DIR, Role},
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
};
use mainstay_engine_support::{environment, give_to, not_newer, remove_dir, remove_file};
use mainstay_model::{
    Error, ErrorCode,
    backup::{BackupMetadata, Check},
};
use redis::cmd;
use std::{
    path::{Path, PathBuf},
    time::Duration,
};
use tokio::time::{Instant, sleep};

/// Who has done nothing for so long hangs. What moves is waited for, however long all of it takes.
const STILL: Duration = Duration::from_secs(15 * 60);
const LOOK_EVERY: Duration = Duration::from_millis(10);

#[async_trait]
impl Backups for RedisFamily {
    fn check_restore_target(
        &self,
        facts: &BackupMetadata,
        target: &TargetCluster<'_>,
    ) -> Result<Vec<String>> {
        Ok(facts
            .memory_bytes
            .and_then(|bytes| super::sizing::becomes(bytes, target.settings))
            .into_iter()
            .collect())
    }

    async fn capture(&self, node: &Node, progress: &Progress) -> Result<Box<dyn SnapshotSource>> {
        capture(self.flavour, node, None, progress).await
    }

    async fn prepare_restore(&self, node: &Node, facts: &BackupMetadata) -> Result<Vec<Check>> {
        not_newer(node, facts)?;
        let data = &node.paths.data;
        if !files::is_file(data.join(DUMP)) {
            return Err(Error::integrity(format!(
                "{} has no {DUMP}, so the backup is not complete",
                data.display()
            )));
        }
        // A log of other data beside it would be believed rather than the file.
        remove_dir(&data.join(LOG_DIR)).await?;
        make_directories(node).await?;
        give_to(node, data).await?;
        Ok(vec![read_through(self.flavour.name, node).await?])
    }

    async fn check_restore(&self, node: &Node, facts: &BackupMetadata) -> Result<Vec<Check>> {
        let mut session = admin(node).await?;
        let info = session.info().await?;
        if !info.is("loading", "0") {
            let sentence = format!(
                "{} is still loading the backup; check it when it is ready",
                node.plan.name
            );
            return Err(Error::unavailable(ErrorCode::EngineStarting, sentence));
        }
        let log =
            unblocked::read(service(self.flavour, node).spec.log_file).await.unwrap_or_default();
        let mut checks =
            vec![counted(&info, facts, hashes_not_loaded(&String::from_utf8_lossy(&log)))];
        if facts.engine == keydb::NAME && !self.is_keydb() {
            let lost = keydb::lost_member_expiries(node.paths.data.join(DUMP)).await?;
            checks.push(Check::new(
                "member_expiry_counts",
                lost.is_none(),
                lost.unwrap_or("no member has an expiry time".into()),
            ));
        }
        checks.push(write_log(&mut session, node).await?);
        Ok(checks)
    }

    async fn run_test_checks(&self, node: &Node, _facts: &BackupMetadata) -> Result<Vec<Check>> {
        Ok(vec![read_all(node).await?])
    }

    fn is_damage_report(&self, line: &str) -> bool {
        const DAMAGE: [&str; 6] = [
            "crashed by signal",
            "ASSERTION FAILED",
            "Bad file format",
            "RDB CRC error",
            "Internal error in RDB",
            "Guru Meditation",
        ];
        // Out of memory it ends in the same way as over damaged data.
        DAMAGE.iter().any(|words| line.contains(words)) && !line.contains("OUT OF MEMORY")
    }

    async fn finish_restore(&self, node: &Node) -> Result<()> {
        if !has_log(&node.paths.data) {
            let sentence = format!(
                "{} has no append-only file, so a server would start without any data",
                node.paths.data.display()
            );
            return Err(Error::integrity(format!(
                "{sentence}; check the backup again before you use it"
            )));
        }
        for file in isolated_files(node) {
            remove_file(&file).await?;
        }
        if node.plan.peers.is_some() {
            // Several primaries start from the snapshot.
            remove_file(&node.paths.data.join(keydb::LOG)).await?;
        }
        role::write(node, Role::Primary).await
    }

    fn download_file(&self) -> Option<&'static str> {
        Some(DUMP)
    }

    fn restored_path(&self, captured: &Path) -> Option<PathBuf> {
        (captured == Path::new(DUMP)).then(|| DUMP.into())
    }

    fn manual_steps(&self, version: &str) -> Vec<String> {
        let name = self.flavour.name;
        vec![
            format!("# {} {version} or later; DIR is the folder to which {DUMP} was restored", self.flavour.title),
            format!("{name}-check-rdb DIR/{DUMP}"),
            format!("chown -R {name}: DIR"),
            "# With 'appendonly yes' the server ignores this file and starts empty, so load the file first.".into(),
            format!("{name}-server --dir DIR --dbfilename {DUMP} --appendonly no --save '' --bind 127.0.0.1 --port 6379"),
            format!("{name}-cli DBSIZE"),
            format!(
                "# To turn on the append-only file, run the next command and wait for aof_rewrite_in_progress:0 in '{name}-cli INFO \
                 persistence':"
            ),
            format!("{name}-cli CONFIG SET appendonly yes"),
        ]
    }
}

/// The server's own tool reads every value of the file, without a server.
pub(super) async fn read_through(name: &str, node: &Node) -> Result<Check> {
    let tool = format!("{name}-check-rdb");
    let exec = ToolCommand {
        env: environment(node),
        timeout: STILL,
        ..node.tool_command(&tool, vec![text(&node.paths.data.join(DUMP))])
    };
    let out = node.runtime.exec(exec).await.map_err(|e| e.context(format!("running {tool}")))?;
    let said = String::from_utf8_lossy(&out.stdout).into_owned();
    let keys =
        said.lines().find_map(|line| line.strip_prefix("[info] ")?.strip_suffix(" keys read"));
    Ok(match (out.status, keys) {
        (0, Some(keys)) => Check::new("snapshot_file", true, format!("{tool} read {keys} keys")),
        (status, _) => {
            let last =
                said.lines().rev().find(|line| !line.trim().is_empty()).unwrap_or("no output");
            let told = format!(
                "{tool} failed (exit status {status}): {}",
                mainstay_model::error::sanitize(last)
            );
            if !matches!(status, 0 | 1) || last.contains("Cannot open file") {
                return Err(Error::failed(
                    ErrorCode::ToolFailed,
                    format!("the file could not be read through: {told}"),
                ));
            }
            Check::new("snapshot_file", false, told)
        }
    })
}

/// Has the server write all it holds into a log, and waits until that is on disk.
async fn write_log(session: &mut Session, node: &Node) -> Result<Check> {
    let mut keep = cmd("CONFIG");
    keep.arg("SET").arg("appendonly").arg("yes");
    session.ask::<()>("turning on the append-only file", &keep).await?;
    log_written(session, node)
        .await
        .map(|()| Check::new("log_written", true, "all data is in the append-only file"))
}

/// Waits until no rewrite of the log runs or is due.
pub(super) async fn log_written(session: &mut Session, node: &Node) -> Result<()> {
    let mut written = None;
    let mut since = Instant::now();
    loop {
        let info = session.info().await?;
        let now = info.text("current_save_keys_processed").map(String::from);
        if now != written {
            (written, since) = (now, Instant::now());
        }
        let is = |key, value| info.is(key, value);
        if is("aof_enabled", "1")
            && is("aof_rewrite_in_progress", "0")
            && is("aof_rewrite_scheduled", "0")
        {
            let ok = is("aof_last_bgrewrite_status", "ok")
                && is("aof_last_write_status", "ok")
                && has_log(&node.paths.data);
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
        if since.elapsed() >= STILL {
            return Err(Error::timed_out(format!(
                "{} has not written to its append-only file for {STILL:?}",
                node.plan.name
            )));
        }
        sleep(LOOK_EVERY).await;
    }
}

/// The list of the log's parts is written when all of them are.
pub(super) fn has_log(data: &Path) -> bool {
    files::is_file(aof_manifest::path(data))
        || files::metadata(data.join(keydb::LOG)).is_ok_and(|log| log.len() > 0)
}
