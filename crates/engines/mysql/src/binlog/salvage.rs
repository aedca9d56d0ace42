//! Gives a replica the transactions that are only in the binary log of its failed primary, before
//! the replica is promoted.
//!
//! The replica first applies its relay log. With replication stopped, a client then replays the
//! rest under the original GTIDs, as in a point-in-time recovery.

use super::{
    end::{self, QUERY_EVENT, TransactionEnd},
    events, replay,
    walk::{FIRST_EVENT_OFFSET, walk},
};
use crate::{
    connect::{NamedRow, Session, admin_session, literal},
    dialect::{Vendor, dialect},
    disk_state::mariadb_log_end,
    gtid::{self, Gtid},
    semi_sync::{status::read_replica_status, switches::sides},
};
use mainstay_drivers::{
    Result,
    disk_state::WalEnd,
    engine::{Node, SalvagedWal},
    files,
};
use mainstay_engine_support::{chown_to_node_user, remove_dir};
use mainstay_model::Error;
use std::{
    io::{self, Read},
    path::{Path, PathBuf},
};

pub(crate) const ACTION: &str = "applying the last transactions of its former primary";

/// The last binary logs of a failed primary.
#[derive(Debug, Default, PartialEq)]
pub(crate) struct Tail {
    /// Each log with transactions, oldest first, and the end of its last complete one.
    logs: Vec<(PathBuf, u64)>,
    /// The bytes from the first event that cannot be read.
    pub unreadable: u64,
}

impl Tail {
    /// Reads the logs in `data` from the newest one for which `follows_replica` is true. That
    /// function is given a log and its size, and says whether the replica has every transaction
    /// before that log. Returns `None` if there is no such log.
    pub async fn read(
        data: &Path,
        gtid_type: u8,
        follows_replica: impl Fn(&Path, u64) -> Result<bool> + Send + 'static,
    ) -> Result<Option<Tail>> {
        let data = data.to_owned();
        let read = move || {
            let logs = end::numbered_logs(&data)?;
            for (index, log) in logs.iter().enumerate().rev() {
                if follows_replica(log, files::metadata(log)?.len())? {
                    return Tail::scan(&logs[index..], gtid_type).map(Some);
                }
            }
            Ok(None)
        };
        tokio::task::spawn_blocking(read).await.map_err(Error::internal)?
    }

    fn scan(logs: &[PathBuf], gtid_type: u8) -> Result<Tail> {
        let mut tail = Tail::default();
        for log in logs {
            let size = files::metadata(log)?.len();
            // Nothing may be replayed over a hole.
            if tail.unreadable > 0 {
                tail.unreadable += size;
                continue;
            }
            let mut readable = FIRST_EVENT_OFFSET;
            let mut complete = None;
            let mut open_transaction = None;
            walk(log, (FIRST_EVENT_OFFSET, size), &[gtid_type, QUERY_EVENT], |event| {
                readable = event.offset + event.size;
                if event.kind == gtid_type {
                    open_transaction = Some(TransactionEnd::after_gtid(event.kind, event.body));
                } else if open_transaction.take_if(|t| t.is_last(event.kind, event.body)).is_some()
                {
                    complete = Some(readable);
                }
                Ok(true)
            })?;
            tail.logs.extend(complete.map(|end| (log.clone(), end)));
            tail.unreadable = size.saturating_sub(readable);
        }
        Ok(tail)
    }

    /// Copies the complete transactions into `dir`, and returns the copies.
    fn copy_to(&self, dir: &Path) -> Result<Vec<PathBuf>> {
        let mut copies = vec![];
        for (number, (log, end)) in self.logs.iter().enumerate() {
            let copy = dir.join(format!("binlog.{number:08}"));
            io::copy(&mut files::open(log)?.take(*end), &mut files::create(&copy)?)?;
            copies.push(copy);
        }
        Ok(copies)
    }

    /// Copies the logs to where the replica's tools can read them, and prepares the server.
    pub async fn stage(self, node: &Node, session: &mut Session) -> Result<Vec<PathBuf>> {
        let dir = staging_dir(node);
        remove_dir(&dir).await?;
        node.put_dir(&dir).await?;
        let target = dir.clone();
        let copying = tokio::task::spawn_blocking(move || self.copy_to(&target));
        let copies = copying.await.map_err(Error::internal)??;
        chown_to_node_user(node, &dir).await?;
        // A reader's lock would keep DDL waiting.
        session.kill_clients().await?;
        let statements = [
            "SET @packet = @@GLOBAL.max_allowed_packet".into(),
            "SET GLOBAL max_allowed_packet = 1073741824".into(),
        ];
        session.run_all(ACTION, &statements).await?;
        Ok(copies)
    }
}

fn staging_dir(node: &Node) -> PathBuf {
    node.paths.run.join("salvaged-logs")
}

/// Undoes [`Tail::stage`] and starts replication again, as the promotion may still be undone.
/// `status` is the replica's status from before the staging.
pub(crate) async fn resume(node: &Node, session: &mut Session, status: &NamedRow) -> Result<()> {
    let was_receiving = status.get("Slave_IO_Running").is_some_and(|state| state != "No");
    let threads = if was_receiving { "" } else { " SQL_THREAD" };
    let statements = [
        "SET GLOBAL max_allowed_packet = @packet".into(),
        format!("START {}{threads}", sides(dialect(node).vendor).1),
    ];
    session.run_all(ACTION, &statements).await?;
    remove_dir(&staging_dir(node)).await
}

/// Reads the end of the failed primary's binary log with the vendor's `log_end`.
pub(crate) async fn read_log_end(
    data: &Path,
    log_end: fn(&Path) -> Result<Option<WalEnd>>,
) -> Result<Option<WalEnd>> {
    if !files::is_dir(data) {
        return Ok(None);
    }
    let data = data.to_owned();
    tokio::task::spawn_blocking(move || log_end(&data)).await.map_err(Error::internal)?
}

/// Has a replica of MariaDB replay the binary log in `lost`, the failed primary's data directory,
/// after its relay log. Returns `None` if that log is of another history, or lacks transactions
/// itself.
pub(crate) async fn mariadb(node: &Node, lost: &Path) -> Result<Option<SalvagedWal>> {
    let mut session = admin_session(node).await?.with_long_timeout();
    let Some(status) = read_replica_status(&mut session, Vendor::MariaDb).await? else {
        return Ok(None);
    };
    let end = read_log_end(lost, mariadb_log_end).await?;
    let last = end.and_then(|end| gtid::parse(&end.position.text).pop());
    let applied = newest_gtid(&mut session, gtid::SELECT_EXECUTED).await?;
    let Some((last, applied)) = last.zip(applied) else { return Ok(None) };
    if applied.number >= last.number && applied != last {
        return Ok(None);
    }
    let follows_replica = move |log: &Path, size: u64| {
        let before = events::read(log, FIRST_EVENT_OFFSET, size)?.previous_number();
        Ok(before.is_some_and(|number| number <= applied.number))
    };
    let Some(tail) = Tail::read(lost, events::GTID, follows_replica).await? else {
        return Ok(None);
    };
    let salvaged = SalvagedWal { unreadable: tail.unreadable };
    // An interrupted call may have replayed everything without recording that.
    if newest_gtid(&mut session, "SELECT @@gtid_slave_pos").await? == Some(last) {
        return Ok(Some(salvaged));
    }
    // The replay may change `slave_exec_mode`, so the value is set back afterwards.
    let mode = session.scalar(ACTION, "SELECT @@GLOBAL.slave_exec_mode").await?;
    tail.stage(node, &mut session).await?;
    session.run(ACTION, "STOP SLAVE").await?;
    let replayed = replay::apply_all(node, &mut session, &staging_dir(node), applied).await;
    let statements = [
        format!("SET GLOBAL slave_exec_mode = {}", literal(&mode)),
        gtid::RESUME_AFTER_OWN_LOG.into(),
    ];
    session.run_all(ACTION, &statements).await?;
    resume(node, &mut session, &status).await?;
    replayed.map(|()| Some(salvaged))
}

async fn newest_gtid(session: &mut Session, query: &str) -> Result<Option<Gtid>> {
    let gtids = gtid::parse(&session.scalar(ACTION, query).await?);
    Ok(gtids.into_iter().max_by_key(|gtid| gtid.number))
}

#[cfg(test)]
#[allow(clippy::disallowed_methods, reason = "tests own their files")]
mod tests {
    use super::{super::walk::encode_event, *};

    #[test]
    fn only_complete_transactions_before_any_damage_are_taken() {
        let dir = tempfile::tempdir().unwrap();
        let begin = encode_event(QUERY_EVENT, 0, 7, &[&[0; 14][..], b"BEGIN"].concat());
        let open = [encode_event(33, 0, 7, &[1]), begin, encode_event(30, 0, 7, &[1; 50])].concat();
        let whole = [b"\xfebin".to_vec(), open.clone(), encode_event(16, 0, 7, &[0; 8])].concat();
        let scan = |contents: [&[u8]; 2]| {
            let logs = ["binlog.000001", "binlog.000002"].map(|name| dir.path().join(name));
            logs.iter().zip(contents).for_each(|(log, bytes)| std::fs::write(log, bytes).unwrap());
            let tail = Tail::scan(&logs, 33).unwrap();
            (Vec::from_iter(tail.logs.iter().map(|(_, end)| *end)), tail.unreadable)
        };
        let size = whole.len() as u64;
        assert_eq!(scan([&whole, &[&whole[..], &open[..]].concat()]), (vec![size, size], 0));
        assert_eq!(scan([&whole, b"\xfebin"]), (vec![size], 0));
        assert_eq!(scan([&[&whole[..], &[0; 30]].concat(), &whole]), (vec![size], 30 + size));
    }
}
