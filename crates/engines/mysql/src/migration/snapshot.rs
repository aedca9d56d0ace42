//! Opens a consistent snapshot at the source, while applications keep writing.

use super::{
    binlog_position::{BinlogPosition, end_of_log},
    login,
};
use crate::{connect::Session, dialect::dialect, extract::prepare_reading};
use mainstay_drivers::{Result, engine::Node, migration::SourceDatabase, wait::Wait};
use mainstay_engine_support::migrating::sanitize_server_message;
use mainstay_model::{Error, ErrorCode};
use std::time::Duration;
use tokio::time::sleep;

/// The values of the `with_position` parameters: whether the binary log position is needed.
pub(super) const WITH_POSITION: bool = true;
pub(super) const WITHOUT_POSITION: bool = false;

const ACTION: &str = "taking a snapshot";
const BEGIN: &str = "START TRANSACTION WITH CONSISTENT SNAPSHOT";
/// How long to wait for the running statements at the source.
const STATEMENT_WAIT_TIMEOUT: Duration = Duration::from_secs(30);
const LOCK_TRIES: u32 = 10;

/// Opens a session at the source that reads values unchanged and has no statement timeout.
pub(super) async fn open_source_reader(node: &Node, source: &SourceDatabase) -> Result<Session> {
    let mut session = login::session(node, source).await?;
    prepare_reading(&mut session).await?;
    Ok(session)
}

/// Begins a consistent snapshot, and returns its binary log position if the server reports one.
/// MySQL reports it only `with_position`, because that needs a lock.
pub(super) async fn begin(
    node: &Node,
    session: &mut Session,
    with_position: bool,
) -> Result<Option<BinlogPosition>> {
    session.run(ACTION, "SET SESSION TRANSACTION ISOLATION LEVEL REPEATABLE READ").await?;
    let position = if with_position && !dialect(node).has_snapshot_position {
        begin_under_lock(session).await?
    } else {
        session.run(ACTION, BEGIN).await?;
        let status = session.rows(ACTION, "SHOW STATUS WHERE Variable_name IN ('Binlog_snapshot_file', 'Binlog_snapshot_position')").await?;
        // MariaDB returns two rows of name and value: first the file, then the offset.
        let values: Vec<_> = status.into_iter().filter_map(|row| row.into_iter().nth(1)).collect();
        BinlogPosition::read(&values)
    };
    session.run(ACTION, "SAVEPOINT unlocked").await?;
    Ok(position)
}

/// Releases the metadata locks of the tables that were read. Otherwise an `ALTER TABLE` would wait
/// for the end of the snapshot, and all writes would queue behind it.
pub(super) async fn release_tables(session: &mut Session) -> Result<()> {
    session.run(ACTION, "ROLLBACK TO SAVEPOINT unlocked").await
}

/// Begins the snapshot under a global read lock, which MySQL needs for an exact position. The lock
/// is held for three statements. Writers also wait while it is requested, so its timeout is short.
async fn begin_under_lock(session: &mut Session) -> Result<Option<BinlogPosition>> {
    session.run(ACTION, "SET SESSION lock_wait_timeout = 1").await?;
    for tries in 1.. {
        wait_for_statements(session).await?;
        match session.run(ACTION, "FLUSH TABLES WITH READ LOCK").await {
            Err(e) if e.code == ErrorCode::SourceLocked && tries < LOCK_TRIES => {
                sleep(Duration::from_secs(1)).await
            }
            locked => {
                locked?;
                break;
            }
        }
    }
    session.run(ACTION, BEGIN).await?;
    let position = end_of_log(session).await?;
    // The timeout returns to the value that `prepare_reading` has set.
    session
        .run_all(ACTION, &["UNLOCK TABLES", "SET SESSION lock_wait_timeout = 7"].map(String::from))
        .await?;
    Ok(position)
}

/// Waits until each table that is in use now was seen unused. A table that a statement has open
/// during `FLUSH TABLES` is blocked for everybody until that statement ends, even if the lock
/// request times out. A table that is never unused is assumed to have many short statements, unless
/// a long one is running.
async fn wait_for_statements(session: &mut Session) -> Result<()> {
    const COUNT_LONG_STATEMENTS: &str = "SELECT COUNT(*) FROM information_schema.PROCESSLIST WHERE COMMAND IN ('Query', 'Execute') AND TIME > 10";
    let mut busy = tables_in_use(session).await?;
    let mut wait = Wait::new(STATEMENT_WAIT_TIMEOUT, Duration::from_millis(20));
    while !busy.is_empty() && wait.tick().await {
        let still_busy = tables_in_use(session).await?;
        busy.retain(|table| still_busy.contains(table));
    }
    if busy.is_empty() || session.scalar(ACTION, COUNT_LONG_STATEMENTS).await? == "0" {
        return Ok(());
    }
    let message = format!(
        "a long statement at the source uses {}; let it end, and try again",
        sanitize_server_message(&busy.join(", "))
    );
    Err(Error::unavailable(ErrorCode::SourceLocked, message))
}

async fn tables_in_use(session: &mut Session) -> Result<Vec<String>> {
    let tables = session.rows(ACTION, "SHOW OPEN TABLES WHERE In_use > 0").await?;
    Ok(tables
        .into_iter()
        .map(|row| row.into_iter().take(2).flatten().collect::<Vec<_>>().join("."))
        .collect())
}
