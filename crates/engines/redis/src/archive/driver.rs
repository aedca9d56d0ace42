//! Implements `WalArchiver` for Redis and Valkey. The agent itself copies the append-only file, so
//! there is no receiver process.

use super::{backup_position, blocking, replay, retained, segments, spool, watcher};
use crate::{RedisFamily, connect::admin_session, restore::wait_for_aof_rewrite};
use async_trait::async_trait;
use mainstay_drivers::{
    Result,
    changes::ChangeLog,
    engine::Node,
    files::{self, unblocked},
    wal_archive::{
        ReplayTarget, SpoolEnd, WalArchiveEnd, WalArchiver, WalReceiver, WalSegment, replay_error,
    },
};
use mainstay_engine_support::{chown_to_node_user, remove_dir, remove_file};
use mainstay_model::{Error, ErrorCode, backup::Check};
use redis::cmd;
use std::path::Path;

/// The file in a restored data directory that says what the server replays.
const REPORT_FILE: &str = "mainstay-replay";

#[async_trait]
impl WalArchiver for RedisFamily {
    async fn ensure_archiving(
        &self,
        node: &Node,
        spool: &Path,
        fresh: bool,
    ) -> Result<Option<WalReceiver>> {
        if fresh {
            spool::begin(node, spool).await?;
        }
        let data = node.paths.data.clone();
        blocking(move || Ok(watcher::ensure(&data)?)).await?;
        Ok(None)
    }

    async fn spool_end(&self, node: &Node, spool: &Path) -> Result<SpoolEnd> {
        spool::advance(node, spool).await
    }

    fn list_segments(&self, spool: &Path, from: u64, to: u64) -> Result<Vec<WalSegment>> {
        let mut listed = vec![];
        for segment in segments::list(spool)? {
            if segment.to <= from || segment.to > to {
                continue;
            }
            let size = files::metadata(&segment.path)?.len();
            listed.push(WalSegment {
                name: segment.path.file_name().unwrap_or_default().to_string_lossy().into(),
                path: segment.path,
                completed: None,
                range: Some((segment.from, segment.to)),
                valid_bytes: size,
                size,
            });
        }
        Ok(listed)
    }

    async fn resume_archiving(
        &self,
        node: &Node,
        spool: &Path,
        after: &WalArchiveEnd,
    ) -> Result<Option<String>> {
        spool::resume(node, spool, after.position.bytes).await
    }

    async fn release_wal(&self, node: &Node) -> Result<()> {
        let data = node.paths.data.clone();
        blocking(move || {
            watcher::stop(&data);
            Ok(retained::release_all(&data)?)
        })
        .await
    }

    async fn prepare_replay(
        &self,
        node: &Node,
        fetched: &Path,
        target: &ReplayTarget,
    ) -> Result<()> {
        let data = node.paths.data.clone();
        let parts = fetched.to_owned();
        let target = target.clone();
        blocking(move || {
            let report = replay::build(&data, &parts, &target)?;
            Ok(files::write(data.join(REPORT_FILE), report)?)
        })
        .await?;
        remove_dir(fetched).await?;
        remove_file(&backup_position::file(&node.paths.data)).await?;
        chown_to_node_user(node, &node.paths.data).await
    }

    async fn finish_replay(&self, node: &Node, _target: &ReplayTarget) -> Result<Check> {
        let mut session = admin_session(node).await?;
        let info = session.info().await?;
        if !info.is("loading", "0") || !info.is("aof_enabled", "1") {
            let message = format!("{} has not replayed the WAL archive", node.plan.name);
            return Err(Error::unavailable(ErrorCode::EngineStarting, message));
        }
        // The server goes on after a command of its file has failed, and only counts it.
        if !info.is("unexpected_error_replies", "0") {
            return Err(replay_error("a command of the WAL archive has failed".into(), None));
        }
        // Without a rewrite, the next start would replay the archive again.
        session.query::<()>("rewriting its append-only file", &cmd("BGREWRITEAOF")).await?;
        wait_for_aof_rewrite(&mut session, node).await?;
        let file = node.paths.data.join(REPORT_FILE);
        let report = unblocked::read_to_string(&file).await?;
        remove_file(&file).await?;
        Ok(Check::new("replay", true, report))
    }

    async fn find_replay_error(&self, _node: &Node, log: &[String]) -> Option<Error> {
        let is_refusal = |line: &&String| {
            line.contains("reading the append only file") && line.contains("Unknown command")
        };
        let reason = "the WAL archive has a command that this version does not know";
        log.iter().find(is_refusal).map(|_| replay_error(reason.into(), None))
    }

    fn changes(&self) -> Option<&dyn ChangeLog> {
        Some(self)
    }
}
