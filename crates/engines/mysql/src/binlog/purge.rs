//! Deletes the oldest binary logs of a node when they take too much of its disk.
//!
//! The request's goal decides how many. `Routine` purges logs that all consumers have read, down to
//! the usual limit. `DeleteSpare` purges all logs that they have read. `Emergency` purges down to
//! the size limit, even logs that a consumer still needs.

use crate::{
    connect::{Session, admin_session, literal},
    dialect::{Vendor, dialect},
    gtid, mysql,
};
use mainstay_drivers::{
    Result,
    disk_limits::{CleanupLevel, LimitRequest, WalConsumer},
    engine::Node,
    files,
};
use mainstay_model::{ActionKind, Error, ErrorCode, node::TRANSACTION_BYTES};
use std::{path::Path, time::Duration};
use tokio::time::{sleep, timeout};

/// The columns of `SHOW BINLOG EVENTS`.
const EVENT_TYPE_COLUMN: usize = 2;
const INFO_COLUMN: usize = 5;
/// A start position that every consumer is before.
const UNKNOWN_START: u64 = u64::MAX;

const ACTION: &str = "deleting old binary logs";
/// A server that waits for disk space does not show its logs.
const SHOW_TIMEOUT: Duration = Duration::from_secs(1);
/// MariaDB keeps a log until its transactions are flushed, which it does every second.
const FLUSH_DELAY: Duration = Duration::from_millis(1500);

#[derive(Debug, Clone, PartialEq)]
struct BinaryLog {
    name: String,
    bytes: u64,
}

/// Purges logs down to the limit for the request's goal. Returns a message if a consumer may still
/// need a purged log.
pub(crate) async fn purge(node: &Node, request: &LimitRequest<'_>) -> Result<Option<String>> {
    if request.goal == CleanupLevel::DeleteSpare {
        admin_session(node).await?.run(ACTION, "FLUSH NO_WRITE_TO_BINLOG BINARY LOGS").await?;
        sleep(FLUSH_DELAY).await;
    }
    let logs = list_logs(&node.paths.data)?;
    let used: u64 = logs.iter().map(|log| log.bytes).sum();
    let limit = match request.goal {
        CleanupLevel::Routine => request.space.spare_wal_limit(used),
        CleanupLevel::DeleteSpare => 0,
        CleanupLevel::Emergency => request.space.max_size(used),
    };
    let mut count = count_over_limit(&logs, limit);
    if count == 0 {
        return Ok(None);
    }
    let readers = log_consumers(request)?;
    let slowest = readers.iter().map(|reader| reader.reached).min();
    let is_emergency = request.goal == CleanupLevel::Emergency;
    if !is_emergency && let Some(reached) = slowest {
        count = count_fully_read(node, &logs[..=count], reached).await?;
    }
    if count == 0 {
        return Ok(None);
    }
    admin_session(node)
        .await?
        .run(ACTION, &format!("PURGE BINARY LOGS TO {}", literal(&logs[count].name)))
        .await?;
    // The server keeps a log that it is sending or has not flushed, so it may have deleted nothing.
    let new_oldest = list_logs(&node.paths.data)?
        .into_iter()
        .next()
        .filter(|oldest| oldest.name != logs[0].name);
    match new_oldest {
        Some(oldest) if is_emergency && !readers.is_empty() => {
            Ok(describe_loss(node, &oldest, &readers).await)
        }
        _ => Ok(None),
    }
}

/// Lists the logs, oldest first. They are read from the disk, because a server that waits for space
/// does not list them.
fn list_logs(data: &Path) -> Result<Vec<BinaryLog>> {
    let index = files::read_to_string(data.join("binlog.index"))?;
    let log = |line: &str| {
        let name = Path::new(line).file_name()?.to_str()?;
        Some(BinaryLog { name: name.into(), bytes: files::metadata(data.join(name)).ok()?.len() })
    };
    Ok(index.lines().filter_map(log).collect())
}

/// Returns how many of the oldest logs must be purged so that the others fit into `limit`. The
/// newest stays, because the server is writing it.
fn count_over_limit(logs: &[BinaryLog], limit: u64) -> usize {
    let mut remaining_bytes: u64 = logs.iter().map(|log| log.bytes).sum();
    let mut count = 0;
    while remaining_bytes > limit && count + 1 < logs.len() {
        remaining_bytes -= logs[count].bytes;
        count += 1;
    }
    count
}

/// Returns the consumers of the logs. The archive counts as having everything that is in its spool.
fn log_consumers(request: &LimitRequest<'_>) -> Result<Vec<WalConsumer>> {
    let spooled = request
        .spool
        .map(super::spooled_position)
        .transpose()?
        .flatten()
        .map(|position| position.bytes);
    let with_spool = |reader: &WalConsumer| match spooled {
        Some(reached) if reader.is_archive => WalConsumer { reached, ..reader.clone() },
        _ => reader.clone(),
    };
    Ok(request.readers.iter().map(with_spool).collect())
}

/// Returns how many of the oldest logs end at or before `reached`. The last one is not counted.
async fn count_fully_read(node: &Node, logs: &[BinaryLog], reached: u64) -> Result<usize> {
    let mut session = admin_session(node).await?;
    let mut count = 0;
    while count + 1 < logs.len()
        && start_position(node, &mut session, &logs[count + 1]).await? <= reached
    {
        count += 1;
    }
    Ok(count)
}

/// Returns the position before the first transaction of a log. Like all positions of this engine,
/// it is a number of transactions times [`TRANSACTION_BYTES`], not an offset in a file.
async fn start_position(node: &Node, session: &mut Session, log: &BinaryLog) -> Result<u64> {
    let unknown = || {
        Error::unavailable(
            ErrorCode::PositionUnknown,
            format!("{} does not tell where {} begins", node.plan.name, log.name),
        )
    };
    // One of the first events of a log lists the transactions that came before it.
    let show = format!("SHOW BINLOG EVENTS IN {} LIMIT 3", literal(&log.name));
    let events =
        timeout(SHOW_TIMEOUT, session.rows(ACTION, &show)).await.map_err(|_| unknown())??;
    let is_list = |event: &&Vec<Option<String>>| matches!(event.get(EVENT_TYPE_COLUMN), Some(Some(kind)) if kind == "Gtid_list" || kind == "Previous_gtids");
    let earlier = events
        .iter()
        .find(is_list)
        .and_then(|event| event.get(INFO_COLUMN)?.clone())
        .ok_or_else(unknown)?;
    if dialect(node).vendor == Vendor::MariaDb {
        return Ok(gtid::position(earlier.trim_start_matches('[').trim_end_matches(']'))
            .map_or(0, |position| position.bytes));
    }
    // MySQL's position is the number of all earlier transactions. Those that came with the node's
    // data are in no log, so `gtid_purged` is added to the set.
    let union = format!(
        "SELECT CONCAT(@@GLOBAL.gtid_purged, ',', GTID_SUBTRACT({}, @@GLOBAL.gtid_purged))",
        literal(&earlier)
    );
    Ok(mysql::gtid::count_transactions(&session.scalar(ACTION, &union).await?) * TRANSACTION_BYTES)
}

/// Returns a message that names the consumers that have not reached the oldest log. It names all if
/// the server does not report where that log begins.
async fn describe_loss(node: &Node, oldest: &BinaryLog, readers: &[WalConsumer]) -> Option<String> {
    let start = match admin_session(node).await {
        Ok(mut session) => {
            start_position(node, &mut session, oldest).await.unwrap_or(UNKNOWN_START)
        }
        Err(_) => UNKNOWN_START,
    };
    let names: Vec<&str> = readers
        .iter()
        .filter(|reader| reader.reached < start)
        .map(|reader| reader.name.as_str())
        .collect();
    (!names.is_empty()).then(|| {
        let resync = ActionKind::Resync.on(&node.plan.cluster_name);
        format!(
            "binary logs of {} were deleted that these may still need: {}. A replica that lacks \
             them needs {resync}, the WAL archive has a gap, and a consumer of changes needs a \
             new snapshot",
            node.plan.name,
            names.join(", ")
        )
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_oldest_logs_go_and_the_newest_stays() {
        let logs = [10, 20, 30].map(|bytes| BinaryLog { name: String::new(), bytes });
        for (limit, count) in [(60, 0), (59, 1), (50, 1), (49, 2), (0, 2)] {
            assert_eq!(count_over_limit(&logs, limit), count, "{limit}");
        }
        assert_eq!(count_over_limit(&[], 0), 0);
    }
}
