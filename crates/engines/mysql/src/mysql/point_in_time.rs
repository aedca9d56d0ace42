//! Point-in-time recovery for MySQL. It works as for MariaDB, with these differences.
//!
//! A transaction's log position is the number of transactions before it. A server does not log the
//! transactions that came with its initial data, so their GTID set is archived too, for each
//! primary that has logs in the archive.
//!
//! The log has commit times in microseconds. A replay stops before the first transaction after the
//! target time. The server itself skips the transactions that the backup already has.
//!
//! The spool is a directory of copied logs that wait to be archived. The transactions of the
//! initial data are called unlogged.

use super::{
    MySql,
    accounts::admin_statements,
    binary_log,
    events::{self, Events, Transaction},
    gtid::{archive_position, compact, count_transactions},
};
use crate::{
    MariaDb,
    binlog::{
        self, ServerLogs, failure,
        replay::{
            ACTION, diverged_backup_error, list_logs, missing_log_error, missing_stop_error,
            passed_stop_error, staging_dir, success_check,
        },
        spool::{LogReader, SourceLog, TransactionSpan},
        walk::FIRST_EVENT_OFFSET,
    },
    connect::{Session, admin_session, literal},
    defaults,
};
use async_trait::async_trait;
use mainstay_drivers::{
    Result,
    changes::ChangeLog,
    engine::Node,
    files,
    wal_archive::{ReplayTarget, SpoolEnd, WalArchiveEnd, WalArchiver, WalReceiver, WalSegment},
};
use mainstay_engine_support::remove_dir;
use mainstay_model::{Error, ErrorCode, NodeId, Time, backup::Check};
use std::{
    ops::Range,
    path::{Path, PathBuf},
};

/// The name prefix of the files with the GTID sets that primaries have in no binary log, one set on
/// each line. Each primary has its own file, because a spool may start anew with another primary.
const UNLOGGED_PREFIX: &str = "unlogged";

#[async_trait]
impl WalArchiver for MySql {
    async fn ensure_archiving(
        &self,
        node: &Node,
        spool: &Path,
        fresh: bool,
    ) -> Result<Option<WalReceiver>> {
        MariaDb.ensure_archiving(node, spool, fresh).await
    }

    async fn spool_end(&self, node: &Node, spool: &Path) -> Result<SpoolEnd> {
        let mut session = admin_session(node).await?;
        if let Some(position) = binlog::spooled_position(spool)? {
            // `gtid_owned` is read first, because a transaction may commit between the two queries.
            let owned = compact(
                &session.scalar("reading its position", "SELECT @@GLOBAL.gtid_owned").await?,
            );
            let lacking =
                subtract_gtids(&mut session, &literal(&position.text), "@@GLOBAL.gtid_executed")
                    .await?;
            if is_being_committed(&owned, &lacking) {
                return Err(Error::unavailable(
                    ErrorCode::PositionUnknown,
                    "the server is still committing its last transaction",
                ));
            }
            if !lacking.is_empty() {
                return Ok(binlog::diverged_spool_end(position));
            }
        }
        let logs = ServerLogs::list(&mut session).await?;
        let unlogged = unlogged_gtids(node, &mut session, &logs).await?;
        // The set is recorded in this primary's own file, and in the common file that earlier
        // versions of Mainstay read.
        [format!("{UNLOGGED_PREFIX}-{}", node.plan.id), UNLOGGED_PREFIX.into()]
            .iter()
            .try_for_each(|name| record_unlogged(spool, name, &unlogged))?;
        binlog::spool_new_logs(node, spool, logs, MySqlFormat(count_transactions(&unlogged))).await
    }

    fn list_segments(&self, spool: &Path, from: u64, to: u64) -> Result<Vec<WalSegment>> {
        let mut segments = MariaDb.list_segments(spool, from, to)?;
        for name in unlogged_files(spool) {
            let path = spool.join(&name);
            let size = files::metadata(&path)?.len();
            segments.push(WalSegment {
                name,
                path,
                completed: None,
                range: None,
                valid_bytes: size,
                size,
            });
        }
        Ok(segments)
    }

    async fn resume_archiving(
        &self,
        node: &Node,
        spool: &Path,
        after: &WalArchiveEnd,
    ) -> Result<Option<String>> {
        match after.position.text.is_empty() {
            true => Ok(Some("the last transaction of the archive is unknown".into())),
            false => MariaDb.resume_archiving(node, spool, after).await,
        }
    }

    async fn release_wal(&self, node: &Node) -> Result<()> {
        MariaDb.release_wal(node).await
    }

    async fn prepare_replay(&self, node: &Node, fetched: &Path, goal: &ReplayTarget) -> Result<()> {
        MariaDb.prepare_replay(node, fetched, goal).await
    }

    async fn finish_replay(&self, node: &Node, goal: &ReplayTarget) -> Result<Check> {
        failure::explain(replay(node, goal).await, last_good_moment(node)).await
    }

    fn changes(&self) -> Option<&dyn ChangeLog> {
        MariaDb.changes()
    }
}

/// Returns the GTIDs of `set` that are not in `other`. Both are SQL expressions.
async fn subtract_gtids(session: &mut Session, set: &str, other: &str) -> Result<String> {
    Ok(compact(
        &session
            .scalar("comparing transactions", &format!("SELECT GTID_SUBTRACT({set}, {other})"))
            .await?,
    ))
}

/// Whether a session is still committing this transaction. It is in the binary log before it is in
/// `gtid_executed`, on a slow disk for seconds. `owned` has the form
/// `UUID:NUMBER#SESSION:NUMBER#SESSION`, directly followed by the next UUID.
fn is_being_committed(owned: &str, gtid: &str) -> bool {
    let Some((server, number)) = gtid.split_once(':') else { return false };
    owned.split(server).skip(1).any(|numbers| numbers.contains(&format!(":{number}#")))
}

/// Returns the GTID set that came with the server's initial data. That is `gtid_purged` without the
/// transactions of deleted logs, whose set is at the start of the oldest remaining log.
async fn unlogged_gtids(node: &Node, session: &mut Session, logs: &ServerLogs) -> Result<String> {
    let Some(first) = logs.sources.first() else { return Ok(String::new()) };
    // `gtid_purged` is read first. If the server deletes the log in between, opening it fails, so
    // the result is never wrong.
    let purged = session.scalar("reading its position", "SELECT @@GLOBAL.gtid_purged").await?;
    let deleted = events::previous_gtids(&node.paths.data.join(&first.file))?;
    subtract_gtids(session, &literal(&purged), &literal(&deleted)).await
}

/// Adds a set to the file atomically. The sets of earlier primaries stay, as their logs do. Does
/// nothing if the set is empty, or is in the file already.
fn record_unlogged(spool: &Path, name: &str, unlogged: &str) -> Result<()> {
    let path = spool.join(name);
    let temporary = spool.join("unlogged.new");
    let known = files::read_to_string(&path).unwrap_or_default();
    if unlogged.is_empty() || known.lines().any(|set| set == unlogged) {
        return Ok(());
    }
    files::write(&temporary, format!("{known}{unlogged}\n"))?;
    Ok(files::rename(&temporary, &path)?)
}

/// Lists the names of the files with unlogged sets in `dir`, without the temporary one.
fn unlogged_files(dir: &Path) -> Vec<String> {
    let names = files::read_dir(dir)
        .into_iter()
        .flatten()
        .flatten()
        .filter_map(|entry| entry.file_name().into_string().ok());
    names.filter(|name| name.starts_with(UNLOGGED_PREFIX) && !name.ends_with(".new")).collect()
}

/// Returns the union of the unlogged sets that are recorded in `dir`.
fn recorded_unlogged(dir: &Path) -> String {
    let texts: Vec<String> = unlogged_files(dir)
        .iter()
        .filter_map(|name| files::read_to_string(dir.join(name)).ok())
        .collect();
    texts.iter().flat_map(|text| text.lines()).collect::<Vec<_>>().join(",")
}

/// Reads MySQL's binary logs. It holds the number of transactions that are in no log of the server.
struct MySqlFormat(u64);

impl LogReader for MySqlFormat {
    fn read(&self, log: &Path, from: u64, to: u64, before: Option<u64>) -> Result<TransactionSpan> {
        let MySqlFormat(unlogged) = *self;
        let Events { before: earlier_gtids, transactions: found } = events::read(log, from, to)?;
        let count_earlier = || Some(unlogged + count_transactions(earlier_gtids.as_deref()?));
        let Some(first) = before.or_else(count_earlier) else {
            return Ok(TransactionSpan { from: None, last: None });
        };
        // A log without transactions ends with the GTID set of the earlier logs.
        let last = found.last().map(Transaction::gtid).or(earlier_gtids);
        Ok(TransactionSpan {
            from: Some(first),
            last: last.map(|text| archive_position(text, first + found.len() as u64)),
        })
    }

    fn moment_before(
        &self,
        _: &NodeId,
        _: &SourceLog,
        path: &Path,
        offsets: Range<u64>,
    ) -> Result<Option<Time>> {
        let transactions = events::read(path, offsets.start, offsets.end)?.transactions;
        Ok(transactions.first().map(|transaction| Time(transaction.committed.micros() - 1)))
    }
}

/// The part of the staged binary logs that is replayed.
#[derive(Debug, Default, PartialEq)]
struct GtidReplayPlan {
    logs: Vec<PathBuf>,
    /// The offset at which the last log stops, or `None` for its end.
    stop: Option<u64>,
    /// The last transaction, and when it was committed.
    last: Option<(String, Time)>,
    /// The GTID set that precedes the logs, according to their headers.
    before: String,
    /// The GTID set that is replayed.
    replayed: String,
}

/// Replays the staged logs up to the target. Fails if the archive has a gap, or if the backup has
/// transactions that the archive's history lacks.
async fn replay(node: &Node, goal: &ReplayTarget) -> Result<Check> {
    let mut session = admin_session(node).await?.with_long_timeout();
    defaults::apply_or_warn(node).await;
    // A group backup has its own binary logs, which come first.
    binary_log::replay(node).await?;
    // A replayed log may set an old password for the administrator, so its login is restored after
    // each replay.
    session.run_all(ACTION, &admin_statements(node)).await?;
    // The data is discarded if the replay fails, so commits need not be durable.
    session.run(ACTION, "SET GLOBAL innodb_flush_log_at_trx_commit = 0").await?;
    let dir = staging_dir(node);
    let logs = list_logs(&dir)?;
    let is_empty = logs.is_empty();
    let executed = compact(&session.scalar(ACTION, "SELECT @@GLOBAL.gtid_executed").await?);
    if let Some(stop) = goal.stop.as_ref().filter(|stop| contains(&executed, &stop.transaction)) {
        return Err(passed_stop_error(stop));
    }
    let target = goal.clone();
    let plan = tokio::task::spawn_blocking(move || plan_replay(logs, &target))
        .await
        .map_err(Error::internal)??;
    // The archive has a gap if a transaction that precedes one of its logs is neither in the backup
    // nor replayed.
    if is_empty
        || !subtract_gtids(
            &mut session,
            &literal(&plan.before),
            &union(&[&executed, &plan.replayed]),
        )
        .await?
        .is_empty()
    {
        return Err(missing_log_error(&executed));
    }
    // The backup has diverged if it has a transaction that the archive's history does not know.
    let diverged = subtract_gtids(
        &mut session,
        &literal(&executed),
        &union(&[&recorded_unlogged(&dir), &plan.before, &plan.replayed]),
    )
    .await?;
    if !diverged.is_empty() {
        return Err(diverged_backup_error(&diverged));
    }
    binary_log::apply(node, &plan.logs, plan.stop).await?;
    session.run_all(ACTION, &admin_statements(node)).await?;
    let lacking =
        subtract_gtids(&mut session, &literal(&plan.replayed), "@@GLOBAL.gtid_executed").await?;
    remove_dir(&dir).await?;
    match lacking.is_empty() {
        true => success_check(&mut session, goal, plan.last).await,
        false => Ok(Check::new(
            "replay",
            false,
            format!("transactions of the log were not applied: {lacking}"),
        )),
    }
}

/// Returns the moment before the commit of the first staged transaction that the server lacks.
async fn last_good_moment(node: &Node) -> Result<Option<Time>> {
    let mut session = admin_session(node).await?;
    let executed = compact(&session.scalar(ACTION, "SELECT @@GLOBAL.gtid_executed").await?);
    failure::find_in_logs(node, move |log, size| {
        let transactions = events::read(log, FIRST_EVENT_OFFSET, size)?.transactions;
        let failed =
            transactions.iter().find(|transaction| !contains(&executed, &transaction.gtid()));
        Ok(failed.map(|transaction| Time(transaction.committed.micros() - 1)))
    })
    .await
}

/// Whether a GTID set, such as `uuid:1-5:7,other:1`, has the GTID.
fn contains(set: &str, gtid: &str) -> bool {
    let server = gtid.split_inclusive(':').next().unwrap_or_default();
    let Ok(number) = gtid[server.len()..].parse::<u64>() else { return false };
    let intervals = set.split(',').filter_map(|part| part.strip_prefix(server));
    intervals.flat_map(|intervals| intervals.split(':')).any(|interval| {
        let (first, last) = interval.split_once('-').unwrap_or((interval, interval));
        first.parse().is_ok_and(|first: u64| first <= number)
            && last.parse().is_ok_and(|last: u64| last >= number)
    })
}

/// Returns the union of the sets as an SQL literal.
fn union(sets: &[&str]) -> String {
    let non_empty: Vec<&str> = sets.iter().copied().filter(|set| !set.is_empty()).collect();
    literal(&non_empty.join(","))
}

/// Selects the logs and transactions up to the first one that was committed after `until`, or up
/// to the `stop`.
fn plan_replay(logs: Vec<PathBuf>, goal: &ReplayTarget) -> Result<GtidReplayPlan> {
    let mut is_reached = false;
    let mut plan = GtidReplayPlan::default();
    let mut before = vec![];
    let mut ranges = GtidIntervals::default();
    for log in logs {
        let events = events::read(&log, FIRST_EVENT_OFFSET, files::metadata(&log)?.len())?;
        before.extend(events.before.filter(|set| !set.is_empty()));
        let mut transactions = events.transactions.iter();
        let later = match &goal.stop {
            Some(stop) => transactions
                .position(|transaction| transaction.gtid() == stop.transaction)
                .map(|index| index + usize::from(stop.is_inclusive)),
            None => transactions.position(|transaction| transaction.committed > goal.until),
        };
        let replayed = &events.transactions[..later.unwrap_or(events.transactions.len())];
        if let Some(last) = replayed.last() {
            for transaction in replayed {
                ranges.add(transaction);
            }
            plan.last = Some((last.gtid(), last.committed));
            plan.stop = later.and_then(|index| Some(events.transactions.get(index)?.offset));
            plan.logs.push(log);
        }
        is_reached = later.is_some();
        if is_reached {
            break;
        }
    }
    if let Some(stop) = goal.stop.as_ref().filter(|_| !is_reached) {
        return Err(missing_stop_error(stop));
    }
    plan.before = before.join(",");
    plan.replayed = ranges.to_gtid_set();
    Ok(plan)
}

/// Collects GTIDs as intervals: server, first number and last number. In a log, a server's
/// transactions mostly follow each other.
#[derive(Default)]
struct GtidIntervals(Vec<([u8; 16], u64, u64)>);

impl GtidIntervals {
    fn add(&mut self, transaction: &Transaction) {
        match self.0.last_mut() {
            Some((server, _, last))
                if *server == transaction.server && *last + 1 == transaction.number =>
            {
                *last = transaction.number
            }
            _ => self.0.push((transaction.server, transaction.number, transaction.number)),
        }
    }

    fn to_gtid_set(&self) -> String {
        let interval = |(server, first, last): &([u8; 16], u64, u64)| {
            format!("{}:{first}-{last}", events::format_uuid(server))
        };
        self.0.iter().map(interval).collect::<Vec<_>>().join(",")
    }
}

#[cfg(test)]
#[allow(clippy::disallowed_methods, reason = "tests own their files")]
mod tests {
    use super::{super::events::written::log, *};
    use mainstay_drivers::changes::ReplayStop;

    const A: &str = "01010101-0101-0101-0101-010101010101";
    const B: &str = "02020202-0202-0202-0202-020202020202";

    /// Builds an archive in which one primary writes up to its sixth transaction, and then another
    /// continues.
    fn archive() -> tempfile::TempDir {
        let dir = tempfile::tempdir().unwrap();
        for (name, bytes) in [
            ("binlog.00000001", log(1, 2, 4)),
            ("binlog.00000002", log(2, 6, 3)),
            (UNLOGGED_PREFIX, vec![]),
        ] {
            std::fs::write(dir.path().join(name), bytes).unwrap();
        }
        dir
    }

    #[test]
    fn a_replay_ends_with_the_last_transaction_before_the_moment() {
        let dir = archive();
        let planned = |micros: i64| {
            let goal = ReplayTarget { until: Time(micros), is_end: false, stop: None };
            plan_replay(list_logs(dir.path()).unwrap(), &goal).unwrap()
        };
        let all = planned(60_000_000);
        assert_eq!(
            (all.logs.len(), all.stop, all.last),
            (2, None, Some((format!("{B}:9"), Time::from_micros(9_000_000))))
        );
        assert_eq!(
            (all.before, all.replayed),
            (format!("{A}:1-2,{B}:1-6"), format!("{A}:3-6,{B}:7-9"))
        );
        let exact = planned(5_000_000);
        assert_eq!(
            (exact.logs.len(), exact.stop.is_some(), exact.replayed),
            (1, true, format!("{A}:3-5"))
        );
        assert_eq!(planned(4_999_999).replayed, format!("{A}:3-4"));
        assert_eq!(planned(2_000_000).last, None);
    }

    #[test]
    fn a_replay_stops_at_a_transaction_whatever_the_time() {
        let dir = archive();
        let planned = |transaction: String, is_inclusive| {
            let stop = Some(ReplayStop { position: 0, transaction, is_inclusive });
            let goal = ReplayTarget { until: Time(0), is_end: false, stop };
            let plan = plan_replay(list_logs(dir.path()).unwrap(), &goal)?;
            Ok::<_, Error>((plan.replayed, plan.stop.is_some()))
        };
        assert_eq!(planned(format!("{A}:6"), false).unwrap(), (format!("{A}:3-5"), true));
        assert_eq!(planned(format!("{A}:6"), true).unwrap(), (format!("{A}:3-6"), false));
        assert_eq!(planned(format!("{B}:7"), false).unwrap(), (format!("{A}:3-6"), false));
        assert_eq!(planned(format!("{B}:7"), true).unwrap(), (format!("{A}:3-6,{B}:7-7"), true));
        assert_eq!(planned(format!("{A}:7"), false).unwrap_err().code, "log_missing");
    }

    #[test]
    fn a_transaction_that_is_being_committed_is_not_lost() {
        let owned = format!("{A}:7#12:101#15{B}:5#3");
        for (gtid, is_its) in [
            (format!("{A}:101"), true),
            (format!("{B}:5"), true),
            (format!("{B}:7"), false),
            (String::new(), false),
        ] {
            assert_eq!(is_being_committed(&owned, &gtid), is_its, "{gtid}");
        }
        assert!(!is_being_committed("", &format!("{A}:101")));
    }

    #[test]
    fn what_no_primary_has_logged_stays_known() {
        let spool = tempfile::tempdir().unwrap();
        assert_eq!(recorded_unlogged(spool.path()), "");
        for set in ["", "a:1-5,b:1", "", "a:1-9", "a:1-5,b:1"] {
            record_unlogged(spool.path(), "unlogged-a", set).unwrap();
        }
        assert_eq!(recorded_unlogged(spool.path()), "a:1-5,b:1,a:1-9");
        record_unlogged(spool.path(), UNLOGGED_PREFIX, "c:1").unwrap();
        assert!(recorded_unlogged(spool.path()).contains("c:1"));
        assert!(recorded_unlogged(spool.path()).contains("a:1-9"));
    }

    #[test]
    fn transactions_are_counted_through_all_logs() {
        let dir = archive();
        let path = dir.path().join("binlog.00000001");
        let size = log(1, 2, 4).len() as u64;
        let whole = MySqlFormat(10).read(&path, FIRST_EVENT_OFFSET, size, None).unwrap();
        assert_eq!(
            (whole.from, whole.last),
            (Some(12), Some(archive_position(format!("{A}:6"), 16)))
        );
        let nothing_new = MySqlFormat(10).read(&path, size, size, Some(16)).unwrap();
        assert_eq!((nothing_new.from, nothing_new.last), (Some(16), None));
        std::fs::write(&path, log(1, 2, 0)).unwrap();
        let idle = MySqlFormat(0)
            .read(&path, FIRST_EVENT_OFFSET, log(1, 2, 0).len() as u64, None)
            .unwrap();
        assert_eq!(idle.last, Some(archive_position(format!("{A}:1-2"), 2)));
    }
}
