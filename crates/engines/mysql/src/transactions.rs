//! Finds client transactions that are prepared, have been open for long, or wait long for a lock.

use crate::{
    connect::{Session, cells, sql_error},
    workload::IS_CLIENT,
};
use mainstay_drivers::{Result, engine::Node};
use mainstay_model::{
    health::{SLOW_SESSION_SECONDS, SlowSession},
    workload::{MAX_PREPARED, PreparedTransaction},
};
use sqlx::Row;
use sqlx_mysql::MySqlRow;

const ACTION: &str = "reading the open transactions";
const AGE_SECONDS: &str = "TIMESTAMPDIFF(SECOND, trx_started, UTC_TIMESTAMP())";

/// Lists the prepared XA transactions, each with the statement that rolls it back.
pub(super) async fn list_prepared(
    session: &mut Session,
    node: &Node,
) -> Result<Vec<PreparedTransaction>> {
    let rows =
        session.try_rows("XA RECOVER").await.map_err(|e| sql_error(&node.plan.name, ACTION, &e))?;
    let names: Vec<String> = rows.iter().take(MAX_PREPARED).filter_map(parse_xid).collect();
    // The server does not say which InnoDB transaction has which XID, so the age is known only if
    // exactly one is prepared. A prepared transaction without a session has the thread ID 0.
    let mut seconds: Option<u64> = None;
    if names.len() == 1 {
        let age = format!(
            "SELECT MAX({AGE_SECONDS}) FROM information_schema.INNODB_TRX WHERE trx_mysql_thread_id = 0 HAVING COUNT(*) = 1"
        );
        seconds = session.scalar(ACTION, &age).await?.parse().ok();
    }
    let transaction = |name: String| {
        let rollback = format!("XA ROLLBACK {name}");
        PreparedTransaction {
            node: node.plan.name.clone(),
            name,
            user: None,
            database: None,
            seconds,
            rollback,
        }
    };
    Ok(names.into_iter().map(transaction).collect())
}

/// Returns the XID in a row of `XA RECOVER`. The row has the format ID, the lengths of the two
/// parts, and both parts as one value.
fn parse_xid(row: &MySqlRow) -> Option<String> {
    let texts = cells(row);
    let first_length: usize = texts.get(1)?.as_ref()?.parse().ok()?;
    let (global, branch) =
        row.try_get_unchecked::<&[u8], _>(3_usize).ok()?.split_at_checked(first_length)?;
    Some(format_xid(global, branch, texts.first()?.as_ref()?))
}

/// Formats an XID as `XA` statements take it.
fn format_xid(global: &[u8], branch: &[u8], format: &str) -> String {
    let quoted = |part: &[u8]| match part
        .iter()
        .all(|byte| byte.is_ascii_graphic() && !b"'\\`".contains(byte))
    {
        true => format!("'{}'", String::from_utf8_lossy(part)),
        false => format!("X'{}'", hex::encode(part)),
    };
    if branch.is_empty() && format == "1" {
        quoted(global)
    } else {
        format!("{},{},{format}", quoted(global), quoted(branch))
    }
}

/// Returns the client session with the oldest transaction, if that counts as slow.
pub(super) async fn longest_transaction(session: &mut Session) -> Result<Option<SlowSession>> {
    slowest_session(session, AGE_SECONDS).await
}

/// Returns the session that has waited longest for a lock. InnoDB reports waits for row locks, and
/// a session's state shows those for table locks.
pub(super) async fn longest_lock_wait(session: &mut Session) -> Result<Option<SlowSession>> {
    slowest_session(session, "IF(STATE LIKE 'Waiting for%lock', TIME, TIMESTAMPDIFF(SECOND, trx_wait_started, UTC_TIMESTAMP()))").await
}

/// Returns the client session with the highest value of the SQL expression `seconds`, if that value
/// counts as slow.
async fn slowest_session(session: &mut Session, seconds: &str) -> Result<Option<SlowSession>> {
    let query = format!(
        "SELECT ID, {seconds}
         FROM information_schema.PROCESSLIST
         LEFT JOIN information_schema.INNODB_TRX ON trx_mysql_thread_id = ID
         WHERE {IS_CLIENT} AND {seconds} >= {SLOW_SESSION_SECONDS}
         ORDER BY 2 DESC, 1
         LIMIT 1"
    );
    let cells = session.rows(ACTION, &query).await?.concat();
    let numbers: Vec<u64> =
        cells.iter().flatten().filter_map(|number| number.parse().ok()).collect();
    Ok(match numbers[..] {
        [session, seconds] => Some(SlowSession { session, seconds, lock_holder: None }),
        _ => None,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_name_of_a_prepared_transaction_fits_into_a_statement() {
        assert_eq!(format_xid(b"order-7", b"", "1"), "'order-7'");
        assert_eq!(format_xid(b"order-7", b"", "3"), "'order-7','',3");
        assert_eq!(format_xid(b"a'", b"\xff", "1"), "X'6127',X'ff',1");
    }
}
