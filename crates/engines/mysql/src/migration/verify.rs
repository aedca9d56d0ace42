//! Compares a source that accepts writes with the cluster that follows it. One side is a snapshot
//! of the source, and the other is the cluster with the source's binary log applied exactly up to
//! that snapshot.

use super::{
    binlog_position::{BinlogPosition, no_place},
    compare::{self, ComparisonStart, DatabaseContent},
    live::Follower,
    snapshot,
};
use mainstay_drivers::{
    Result,
    engine::Node,
    migration::{LiveVerification, SourceDatabase},
};
use mainstay_model::{Error, ErrorCode, error::sanitize};
use std::time::Duration;

const TRIES: usize = 5;

pub(super) async fn verify(node: &Node, source: &SourceDatabase) -> Result<LiveVerification> {
    let mut follower = Follower::open(node, source).await?;
    for _ in 0..TRIES {
        if let Some(verified) = attempt(node, source, &mut follower).await? {
            return Ok(verified);
        }
        tokio::time::sleep(Duration::from_millis(200)).await;
    }
    let sentence = "definitions at the source changed during each comparison; repeat the cutover when they no longer change";
    Err(Error::conflict(ErrorCode::SourceRedefined, sentence))
}

/// Compares once. Returns `None` if the two sides were not at the same position.
async fn attempt(
    node: &Node,
    source: &SourceDatabase,
    follower: &mut Follower<'_>,
) -> Result<Option<LiveVerification>> {
    let mut from = snapshot::reader(node, source).await?;
    let since = ComparisonStart::now(&mut from, &mut compare::reader(node).await?).await?;
    let place = snapshot::begin(node, &mut from, true).await?.ok_or_else(no_place)?;
    // A transaction is in the log before snapshots see it.
    if follower.is_past(&place).await? {
        return Ok(None);
    }
    let ours = async {
        follower.apply(Some(&place), u64::MAX).await?;
        DatabaseContent::of_cluster(node, &source.database).await
    };
    let (theirs, ours) =
        tokio::join!(DatabaseContent::read(from.patient(), node, &source.database), ours);
    let ours = ours?;
    let is_defined_alike = theirs.as_ref().is_ok_and(|theirs| theirs.is_defined_like(&ours));
    let compared = async { compare::fully(source, in_snapshot(theirs?)?, ours).await }.await;
    // A snapshot does not cover definitions, and `TRUNCATE` invalidates it for a table.
    if (compared.is_err() || !is_defined_alike) && is_redefined(follower, &place).await? {
        return Ok(None);
    }
    Ok(Some(LiveVerification { arrived: compared?, mark: since.mark() }))
}

async fn is_redefined(follower: &mut Follower<'_>, place: &BinlogPosition) -> Result<bool> {
    follower.reconnect().await?;
    follower.has_definitions_after(place).await
}

/// Fails for a table that a snapshot does not cover. The preflight checks refuse such tables, but
/// one may have been created since.
fn in_snapshot(content: DatabaseContent) -> Result<DatabaseContent> {
    let Some((name, _)) =
        content.tables.iter().find(|(_, table)| table.engine != "InnoDB" || table.is_versioned)
    else {
        return Ok(content);
    };
    let sentence = format!(
        "{} is not a plain InnoDB table, so it cannot be compared while the source takes writes",
        sanitize(name)
    );
    Err(Error::conflict(ErrorCode::SourceNotInnodb, sentence)
        .with_hint("convert it with ALTER TABLE, or start again with --method once"))
}
