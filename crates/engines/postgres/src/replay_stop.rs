//! Ends a replay that stops at a change, and not at a time.

use crate::{
    cells::Cells,
    changes::commit_name::CommitName,
    connect::{Session, connect_admin_by_name, literal, sql},
    tools::parse_lsn,
};
use mainstay_drivers::{Result, changes::ReplayStop, engine::Node};
use mainstay_model::{Error, error::sanitize};

const ACTION: &str = "checking where the replay has stopped";

pub(super) fn commit_name(stop: &ReplayStop) -> Result<CommitName> {
    let name = &stop.transaction;
    CommitName::parse(name)
        .ok_or_else(|| Error::integrity(format!("{} is no PostgreSQL commit", sanitize(name))))
}

/// Returns whether the replay has ended on the right side of the change. If the change was a
/// prepared transaction, it is rolled back: it would keep its locks, and could be committed again.
pub(super) async fn finish(node: &Node, session: &Session, stop: &ReplayStop) -> Result<bool> {
    const REPLAYED: &str = "SELECT pg_last_wal_replay_lsn()::text";
    const PREPARED: &str =
        "SELECT database::text, gid FROM pg_prepared_xacts WHERE transaction::text = $1";
    let name = commit_name(stop)?;
    for row in session.query(PREPARED, &[&name.xid.to_string()]).await.map_err(sql(ACTION))? {
        let rollback = format!("ROLLBACK PREPARED {}", literal(row.cell(1)?));
        let own = connect_admin_by_name(node, row.cell(0)?).await?;
        own.batch_execute(&rollback).await.map_err(sql("rolling back the change"))?;
    }
    let end: Option<String> = session.query_one_scalar(REPLAYED, &[]).await.map_err(sql(ACTION))?;
    let is_right =
        |end: u64| if stop.is_inclusive { end == stop.position } else { end <= name.first_lsn };
    Ok(end.as_deref().and_then(parse_lsn).is_some_and(is_right))
}
