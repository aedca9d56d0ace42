//! Finds the last moment before the transaction at which a replay has failed.

use super::{
    events,
    replay::{ACTION, list_logs, staging_dir},
    walk::FIRST_EVENT_OFFSET,
};
use crate::{connect::admin_session, gtid};
use mainstay_drivers::{Result, engine::Node, files, wal_archive::replay_error};
use mainstay_model::{Error, ErrorCode, Time, backup::Check};
use std::path::Path;

/// Turns the result of a replay into a [`replay_error`] if the log is the cause. `last_good` is
/// awaited only then.
pub(crate) async fn explain(
    replayed: Result<Check>,
    last_good: impl Future<Output = Result<Option<Time>>>,
) -> Result<Check> {
    match replayed {
        Ok(check) if check.failed() => Err(replay_error(check.detail, None)),
        Err(e) if e.code == ErrorCode::ReplayFailed => {
            Err(replay_error(e.message, last_good.await.ok().flatten()))
        }
        replayed => replayed,
    }
}

/// Returns the first time that `find` returns for a staged log and its size.
pub(crate) async fn find_in_logs(
    node: &Node,
    find: impl Fn(&Path, u64) -> Result<Option<Time>> + Send + 'static,
) -> Result<Option<Time>> {
    let logs = list_logs(&staging_dir(node))?;
    let search = move || {
        let find = |log: &Path| find(log, files::metadata(log)?.len());
        logs.iter().find_map(|log| find(log).transpose()).transpose()
    };
    tokio::task::spawn_blocking(search).await.map_err(Error::internal)?
}

/// Returns the start of the second in which MariaDB has logged the first transaction that the
/// server lacks.
pub(super) async fn last_good_moment(node: &Node) -> Result<Option<Time>> {
    let applied = admin_session(node).await?.scalar(ACTION, "SELECT @@gtid_binlog_pos").await?;
    let Some(last) = gtid::parse(&applied).iter().map(|gtid| gtid.number).max() else {
        return Ok(None);
    };
    find_in_logs(node, move |log, size| {
        let transactions = events::read(log, FIRST_EVENT_OFFSET, size)?.transactions;
        let failed = transactions.iter().find(|transaction| transaction.gtid.number > last);
        Ok(failed.map(|transaction| Time(0).plus_seconds(transaction.second)))
    })
    .await
}
