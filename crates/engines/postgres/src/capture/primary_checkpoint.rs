//! A replica cannot write a checkpoint of its own, so its backup holds all WAL since the primary's
//! last one. After a bulk load, that can be as much as the data, and a restore has to replay it.

use crate::{
    connect::{connect_admin, sql},
    probe::ServerStatus,
    tools::wal_position,
};
use mainstay_drivers::{Result, engine::Node};
use mainstay_model::node::WalPosition;

/// Less WAL than this is replayed within a moment.
const MIN_WAL_BYTES: i64 = 64 << 20;
/// A checkpoint loads the primary, which a replica's backup is meant to spare. So it is written only
/// if the databases are less than this many times as large as the WAL.
const MAX_DATA_PER_WAL: i64 = 4;

/// Returns the primary's position after the checkpoint, or `None` if none was needed.
pub(crate) async fn write_if_much_wal(primary: &Node) -> Result<Option<WalPosition>> {
    const ACTION: &str = "writing a checkpoint for a replica's backup";
    const WAL_BYTES: &str =
        "SELECT (pg_current_wal_lsn() - redo_lsn)::bigint FROM pg_control_checkpoint()";
    const DATA_BYTES: &str =
        "SELECT coalesce(sum(pg_database_size(oid)), 0)::bigint FROM pg_database";
    let session = connect_admin(primary).await?;
    let wal_bytes: i64 = session.query_one_scalar(WAL_BYTES, &[]).await.map_err(sql(ACTION))?;
    if wal_bytes < MIN_WAL_BYTES {
        return Ok(None);
    }
    let data_bytes: i64 = session.query_one_scalar(DATA_BYTES, &[]).await.map_err(sql(ACTION))?;
    if data_bytes / MAX_DATA_PER_WAL >= wal_bytes {
        return Ok(None);
    }
    session.batch_execute("CHECKPOINT").await.map_err(sql(ACTION))?;
    let status = ServerStatus::read(&session).await.map_err(sql(ACTION))?;
    let end = status.timeline.zip(status.end_lsn);
    Ok(end.map(|(timeline, lsn)| wal_position(&status.system, timeline, lsn)))
}
