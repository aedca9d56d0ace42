//! Point-in-time recovery for MariaDB. The server keeps its binary logs for days and Mainstay runs
//! on the same host, so the logs are copied from the data directory as they grow, without a
//! receiver process. A log position is a transaction's sequence number.
//!
//! A new primary continues the archive only if it has every transaction that was copied from the
//! previous one. Otherwise its history has diverged, and it needs a new archive.
//!
//! For a replay, the logs are placed in the restored data directory. Once the isolated server runs,
//! `mariadb-binlog` turns them into statements. MySQL's differences are in [`super::mysql`].
//!
//! The spool is a directory of copied logs that wait to be archived. Shared code measures positions
//! in bytes, so each transaction counts as `TRANSACTION_BYTES`.

mod commit_times;
pub(super) mod end;
pub(super) mod events;
pub(super) mod exec_mode;
pub(super) mod failure;
pub(super) mod purge;
pub(crate) mod refusal;
pub(super) mod replay;
pub(super) mod salvage;
mod scan;
pub(super) mod spool;
mod unrepeatable;
pub(super) mod walk;

use crate::{
    MariaDb,
    connect::{Session, admin_session},
    gtid,
};
use async_trait::async_trait;
use mainstay_drivers::{
    Result,
    changes::ChangeLog,
    engine::{Exposure, Node, NodePlan},
    wal_archive::{ReplayTarget, SpoolEnd, WalArchiveEnd, WalArchiver, WalReceiver, WalSegment},
};
use mainstay_model::{
    Error, ErrorCode, NodeId, Time,
    backup::Check,
    node::{TRANSACTION_BYTES, WalPosition},
};
use scan::{Scan, ScanInput};
use spool::{LogReader, SourceLog, SpoolProgress, TransactionSpan};
use std::{ops::Range, path::Path};

/// The size of a binary log while it is archived. A growing log is stored again in each part of the
/// archive, so it should be small.
const MAX_FILE_BYTES: u64 = 16 << 20;

const LOG_DELETED_MESSAGE: &str = "the server deleted its binary log before it was archived, because Mainstay was stopped for too long";
const DIVERGED_MESSAGE: &str =
    "the primary lacks transactions that were archived already, so its history is another one";

#[async_trait]
impl WalArchiver for MariaDb {
    /// Limits the size of binary logs until the server's next start. A new archive begins with a
    /// new file, because the current one may be large.
    async fn ensure_archiving(
        &self,
        node: &Node,
        _spool: &Path,
        fresh: bool,
    ) -> Result<Option<WalReceiver>> {
        const ACTION: &str = "preparing its binary log";
        let mut session = admin_session(node).await?;
        session.run(ACTION, &format!("SET GLOBAL max_binlog_size = {MAX_FILE_BYTES}")).await?;
        if fresh {
            session.run(ACTION, "FLUSH NO_WRITE_TO_BINLOG BINARY LOGS").await?;
        }
        Ok(None)
    }

    async fn spool_end(&self, node: &Node, spool: &Path) -> Result<SpoolEnd> {
        let mut session = admin_session(node).await?;
        if let Some(position) = spooled_position(spool)?
            && gtid::missing_bytes(
                &session.scalar("reading its position", gtid::SELECT_EXECUTED).await?,
                &position,
            ) != Some(0)
        {
            return Ok(diverged_spool_end(position));
        }
        let logs = ServerLogs::list(&mut session).await?;
        commit_times::keep_sampling(node);
        spool_new_logs(node, spool, logs, MariaDb).await
    }

    fn list_segments(&self, spool: &Path, from: u64, to: u64) -> Result<Vec<WalSegment>> {
        let segment = |log: spool::SpooledLog| WalSegment {
            name: log.name(),
            path: spool.join(log.name()),
            completed: None,
            range: Some((log.from * TRANSACTION_BYTES, log.last.bytes)),
            valid_bytes: log.bytes,
            size: log.bytes,
        };
        let mut segments: Vec<WalSegment> = spool::list(spool)?.into_iter().map(segment).collect();
        // The first log of an archive may have no transaction yet: it begins and ends at `to`.
        segments
            .retain(|segment| segment.range.is_some_and(|(begin, end)| end > from && begin <= to));
        Ok(segments)
    }

    async fn resume_archiving(
        &self,
        node: &Node,
        spool: &Path,
        after: &WalArchiveEnd,
    ) -> Result<Option<String>> {
        spool::resume(spool, &node.plan.id, after).map(|()| None)
    }

    /// The server deletes its logs by itself.
    async fn release_wal(&self, _node: &Node) -> Result<()> {
        Ok(())
    }

    async fn prepare_replay(&self, node: &Node, fetched: &Path, _: &ReplayTarget) -> Result<()> {
        replay::stage_logs(node, fetched).await
    }

    async fn finish_replay(&self, node: &Node, goal: &ReplayTarget) -> Result<Check> {
        failure::explain(replay::run(node, goal).await, failure::last_good_moment(node)).await
    }

    fn changes(&self) -> Option<&dyn ChangeLog> {
        Some(self)
    }
}

/// MariaDB's log has the sequence number of each transaction, so nothing needs to be counted.
impl LogReader for MariaDb {
    fn read(
        &self,
        log: &Path,
        from: u64,
        to: u64,
        _before: Option<u64>,
    ) -> Result<TransactionSpan> {
        let events = events::read(log, from, to)?;
        Ok(TransactionSpan {
            from: events.previous_number(),
            last: events.last().map(gtid::Gtid::position),
        })
    }

    fn moment_before(
        &self,
        node: &NodeId,
        log: &SourceLog,
        path: &Path,
        offsets: Range<u64>,
    ) -> Result<Option<Time>> {
        let transactions = events::read(path, offsets.start, offsets.end)?.transactions;
        Ok(transactions.first().map(|found| {
            let second =
                commit_times::corrected_second(node, &log.file, found.offset, found.second);
            Time(0).plus_seconds(second)
        }))
    }

    fn correct_times(&self, node: &NodeId, log: &SourceLog, copy: &Path, from: u64) -> Result<()> {
        commit_times::correct(node, &log.file, copy, from..log.bytes)
    }
}

/// Returns the position up to which the spool has the binary logs of the cluster's primaries.
pub(super) fn spooled_position(spool: &Path) -> Result<Option<WalPosition>> {
    Ok(spool::list(spool)?.pop().or(spool::last_archived(spool)?).map(|log| log.last))
}

/// Reports that the archive cannot continue, because the primary's history has diverged.
pub(super) fn diverged_spool_end(position: WalPosition) -> SpoolEnd {
    SpoolEnd { position, at: None, broken: Some(DIVERGED_MESSAGE.into()), replicas_differ: false }
}

/// The binary logs of a running server.
pub(super) struct ServerLogs {
    /// The logs have every transaction that was acknowledged by this time.
    at: Time,
    /// The files, oldest first. The size of the last one is at the end of a transaction.
    pub sources: Vec<SourceLog>,
}

impl ServerLogs {
    pub async fn list(session: &mut Session) -> Result<ServerLogs> {
        let at = Time::from(jiff::Timestamp::now());
        let rows = session.rows("looking for its binary logs", "SHOW BINARY LOGS").await?;
        let source = |row: &Vec<Option<String>>| {
            Some(SourceLog {
                file: row.first()?.clone()?,
                bytes: row.get(1)?.as_ref()?.parse().ok()?,
            })
        };
        Ok(ServerLogs { at, sources: rows.iter().filter_map(source).collect() })
    }
}

/// Copies the new part of the logs into the spool, up to a statement that no replay can repeat.
pub(super) async fn spool_new_logs(
    node: &Node,
    spool: &Path,
    logs: ServerLogs,
    format: impl LogReader + Send + 'static,
) -> Result<SpoolEnd> {
    let ServerLogs { at, sources } = logs;
    let last = spooled_position(spool)?;
    let mut scan = Scan::load(node, spool, last.is_some()).await?;
    let mut input = ScanInput {
        node: node.plan.id.clone(),
        data: node.paths.data.clone(),
        spool: spool.to_owned(),
        spooled: last.as_ref().map(|position| position.bytes),
        sources,
    };
    let copy = move || -> Result<(Scan, bool, SpoolProgress)> {
        let is_scanned = scan.advance(&mut input, &format)?;
        let progress =
            spool::copy_new_logs(&input.spool, &input.node, &input.data, &input.sources, &format)?;
        Ok((scan, is_scanned, progress))
    };
    let (scan, is_scanned, progress) =
        tokio::task::spawn_blocking(copy).await.map_err(Error::internal)??;
    let (position, at, broken) = match (progress, last) {
        (SpoolProgress::Copied { to, is_complete }, _) => match &scan.stop {
            _ if !is_complete || !is_scanned => (to, None, None),
            Some(stop) => (to, Some(stop.at.min(at)), Some(stop.reason.clone())),
            None => (to, Some(at), None),
        },
        (SpoolProgress::Gap, Some(position)) => {
            (position, None, Some(LOG_DELETED_MESSAGE.to_string()))
        }
        (SpoolProgress::Truncated, Some(position)) => return Ok(diverged_spool_end(position)),
        (_, None) => {
            let message = "the server has no binary log yet";
            return Err(Error::unavailable(ErrorCode::PositionUnknown, message));
        }
    };
    let replicas_differ = broken.is_some() && scan.do_replicas_differ(node).await?;
    Ok(SpoolEnd { position, at, broken, replicas_differ })
}

/// Returns the node as it must be started. A replay keeps the GTIDs of its transactions, so an
/// isolated server needs a binary log for it.
pub(super) fn node_for_start(node: &Node) -> Node {
    let archives_wal = match node.exposure {
        Exposure::Served => node.plan.archives_wal,
        Exposure::Isolated => replay::has_staged_logs(node),
    };
    Node { plan: NodePlan { archives_wal, ..node.plan.clone() }, ..node.clone() }
}

#[cfg(test)]
#[allow(clippy::disallowed_methods, reason = "tests own their files")]
mod tests {
    use super::{
        events::written::{gtids, log},
        *,
    };

    #[test]
    fn a_part_has_the_logs_with_its_transactions() {
        let spool = tempfile::tempdir().unwrap();
        let data = tempfile::tempdir().unwrap();
        let write = |n: u32, bytes: Vec<u8>| {
            let file = format!("binlog.{n:06}");
            std::fs::write(data.path().join(&file), &bytes).unwrap();
            SourceLog { file, bytes: bytes.len() as u64 }
        };
        let mut sources = vec![write(1, log(&gtids(7, 2..=2), &[]))];
        let id = NodeId::new();
        let names = |sources: &[SourceLog], from: u64, to: u64| {
            spool::copy_new_logs(spool.path(), &id, data.path(), sources, &MariaDb).unwrap();
            let segments = MariaDb
                .list_segments(spool.path(), from * TRANSACTION_BYTES, to * TRANSACTION_BYTES)
                .unwrap();
            segments.into_iter().map(|p| p.name).collect::<Vec<_>>()
        };
        assert_eq!(
            names(&sources, 0, 2),
            ["binlog.00000001"],
            "an archive begins on an idle server, too"
        );
        sources.push(write(2, log(&gtids(7, 2..=2), &gtids(7, 3..=5))));
        sources.push(write(3, log(&gtids(7, 5..=5), &gtids(7, 6..=9))));
        assert_eq!(
            names(&sources, 0, 9),
            ["binlog.00000001", "binlog.00000002", "binlog.00000003"]
        );
        assert_eq!(names(&sources, 5, 9), ["binlog.00000003"]);
        assert_eq!(names(&sources, 3, 4), ["binlog.00000002"]);
    }
}
