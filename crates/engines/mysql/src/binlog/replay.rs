//! Replays MariaDB's archived binary logs after a restored backup on the isolated server, up to the
//! target time in whole seconds, or exactly up to one transaction. The replay for MySQL,
//! `mysql::point_in_time`, shares some helpers.

use super::{
    events::{self, Events, Transaction, Xa},
    exec_mode::ModeSwitch,
    refusal::refusal,
    walk::FIRST_EVENT_OFFSET,
};
use crate::{
    accounts::admin_statements,
    connect::{LONG_TIMEOUT, Session, admin_session},
    defaults,
    gtid::{self, Gtid},
    login_file::LoginFile,
    replicate::last_gtid_of_copy,
    tools::{require_success, tool},
};
use mainstay_drivers::{
    Result,
    changes::ReplayStop,
    engine::Node,
    files,
    runtime::{ToolCommand, ToolStreams},
    wal_archive::{ReplayTarget, SEGMENTS_DIR},
};
use mainstay_engine_support::{arg, migrating::sanitize_server_message, remove_dir};
use mainstay_model::{Error, ErrorCode, Sensitive, Time, backup::Check};
use std::{
    collections::BTreeSet,
    fs::File,
    io::{self, PipeWriter, Write},
    os::fd::OwnedFd,
    path::{Path, PathBuf},
};

/// The directory inside the restored data where the logs are staged until they were replayed.
const STAGING_DIR: &str = "mainstay_replay";

/// Uses up a pending sequence number. A transaction that changes nothing in a replay is not logged,
/// and would leave its number to the next logged statement. `FLUSH USER_RESOURCES` serves as a
/// statement that is logged and changes no data.
const CONSUME_PENDING_SEQUENCE_NUMBER: &str =
    "EXECUTE IMMEDIATE IF(@@gtid_seq_no > 0, 'FLUSH USER_RESOURCES', 'DO 0');\n";

pub(crate) const ACTION: &str = "replaying its binary log";

/// Returns the directory of the logs that are to be replayed.
pub(crate) fn staging_dir(node: &Node) -> PathBuf {
    node.paths.data.join(STAGING_DIR)
}

pub(super) fn has_staged_logs(node: &Node) -> bool {
    files::is_dir(staging_dir(node))
}

/// Moves the fetched logs into one directory. A later part of the archive has a longer copy of a
/// log that grew, which replaces the earlier one.
pub(super) async fn stage_logs(node: &Node, fetched: &Path) -> Result<()> {
    let staging = staging_dir(node);
    node.put_dir(&staging).await?;
    let from = fetched.to_owned();
    tokio::task::spawn_blocking(move || move_logs(&from, &staging))
        .await
        .map_err(Error::internal)??;
    remove_dir(fetched).await
}

fn move_logs(fetched: &Path, staging: &Path) -> Result<()> {
    for part in (0..)
        .map(|n: u32| fetched.join(n.to_string()).join(SEGMENTS_DIR))
        .take_while(|part| files::is_dir(part))
    {
        for entry in files::read_dir(part)? {
            let entry = entry?;
            files::rename(entry.path(), staging.join(entry.file_name()))?;
        }
    }
    Ok(())
}

/// A range of one log that is replayed. Without `to`, it goes to the end of the log.
#[derive(Debug, PartialEq)]
struct ReplayStep {
    log: PathBuf,
    from: u64,
    to: Option<u64>,
    /// The error codes that are ignored. A step with any is a single transaction.
    harmless_errors: Vec<u16>,
}

/// The ranges of the staged logs that are replayed, in order, and where the replay ends.
#[derive(Debug, PartialEq)]
struct BinlogReplayPlan {
    steps: Vec<ReplayStep>,
    /// The last transaction in the data after the replay.
    last: Gtid,
    /// The time of that transaction, or `None` if it is already in the backup.
    last_time: Option<Time>,
}

/// Replays the staged logs up to the target, and checks that the server has reached the last
/// planned transaction.
pub(super) async fn run(node: &Node, goal: &ReplayTarget) -> Result<Check> {
    let mut session = admin_session(node).await?.with_long_timeout();
    let base = backup_gtid(node, &mut session).await?;
    let staging = staging_dir(node);
    let log_dir = staging.clone();
    let target = goal.clone();
    let plan = tokio::task::spawn_blocking(move || plan_replay(&log_dir, base, &target))
        .await
        .map_err(Error::internal)??;
    // Sequence numbers continue from the backup's. `max_allowed_packet` gets its maximum, 1 GiB,
    // because a large row is replayed as one large statement.
    let state = format!("SET GLOBAL gtid_binlog_state = '{}'", base.position().text);
    session
        .run_all(
            ACTION,
            &["SET GLOBAL max_allowed_packet = 1073741824".into(), "RESET MASTER".into(), state],
        )
        .await?;
    // The original session may have turned strict mode off to create a table that it refuses. The
    // log does not record that, so the whole replay runs without strict mode.
    session.run(ACTION, "SET GLOBAL innodb_strict_mode = OFF").await?;
    // The logged statements ran on a server that had these defaults, such as named time zones.
    defaults::apply_or_warn(node).await;
    apply_steps(node, &mut session, &plan.steps).await?;
    let reached = gtid::position(&session.scalar(ACTION, "SELECT @@gtid_binlog_pos").await?);
    // The log may have brought an old password back.
    session.run_all(ACTION, &admin_statements(node)).await?;
    remove_dir(&staging).await?;
    let last = plan.last.position();
    // One transaction may take two numbers here: `CREATE TABLE … AS SELECT` is logged as a
    // definition and rows, and the client commits each of them. (For MariaDB, `bytes` is the
    // GTID's sequence number.)
    if reached.as_ref().is_some_and(|reached| reached.bytes >= last.bytes) {
        let mut check =
            success_check(&mut session, goal, plan.last_time.map(|written| (last.text, written)))
                .await?;
        let last_second = plan.last_time.filter(|_| goal.stop.is_none());
        check.detail.extend(last_second.and_then(|second| overshoot_warning(second, goal.until)));
        return Ok(check);
    }
    let reached = reached.map_or("none".into(), |p| p.text);
    let last = last.text;
    Ok(Check::new(
        "replay",
        false,
        format!("replayed to transaction {reached}, but the log goes to {last}"),
    ))
}

/// Replays all transactions after `base` from the logs in `dir`.
pub(super) async fn apply_all(
    node: &Node,
    session: &mut Session,
    dir: &Path,
    base: Gtid,
) -> Result<()> {
    let dir = dir.to_owned();
    // The log's timestamps have 32 bits.
    let end = ReplayTarget { until: Time(0).plus_seconds(1 << 32), is_end: true, stop: None };
    let plan = tokio::task::spawn_blocking(move || plan_replay(&dir, base, &end))
        .await
        .map_err(Error::internal)??;
    apply_steps(node, session, &plan.steps).await
}

async fn apply_steps(node: &Node, session: &mut Session, steps: &[ReplayStep]) -> Result<()> {
    let mut switch = ModeSwitch::new(node, session).await?;
    // Consecutive steps share one client, unless a step has errors to ignore.
    for steps in steps.chunk_by(|a, b| a.harmless_errors.is_empty() && b.harmless_errors.is_empty())
    {
        switch = replay_steps(node, steps, switch).await?;
    }
    Ok(())
}

/// Returns a warning if the target is within the `second` of the last transaction.
fn overshoot_warning(second: Time, until: Time) -> Option<String> {
    let message = || {
        format!(
            "; the log has only whole seconds, so all of that second was replayed; restore to {second} to leave it out"
        )
    };
    (until < second.plus_seconds(1)).then(message)
}

/// Returns the XIDs of the prepared XA transactions, as statements take them. Only their
/// coordinator knows whether to commit them.
async fn prepared_xids(session: &mut Session) -> Result<Vec<String>> {
    let rows =
        session.rows(ACTION, "XA RECOVER /*M! FORMAT = 'SQL' */ /*!80000 CONVERT XID */").await?;
    // A row has the format, the lengths of the XID's two parts, and its data. MariaDB returns the
    // data as SQL. MySQL returns both parts as one hexadecimal number, which is split here.
    let id = |row: &Vec<Option<String>>| {
        let [Some(format), Some(length), _, Some(data)] = row.as_slice() else { return None };
        let Some(digits) = data.strip_prefix("0x") else { return Some(data.clone()) };
        let (global, branch) = digits.split_at_checked(length.parse::<usize>().ok()? * 2)?;
        Some(format!("X'{global}',X'{branch}',{format}"))
    };
    Ok(rows.iter().filter_map(id).collect())
}

/// Returns the check for a successful replay. `last` is the last replayed transaction and its time.
pub(crate) async fn success_check(
    session: &mut Session,
    goal: &ReplayTarget,
    last: Option<(String, Time)>,
) -> Result<Check> {
    let goal = match &goal.stop {
        Some(stop) if stop.is_inclusive => format!("the end of transaction {}", stop.transaction),
        Some(stop) => format!("the moment before transaction {}", stop.transaction),
        None => goal.to_string(),
    };
    let mut detail = match last {
        Some((last, written)) => {
            format!("replayed to {goal}: the last transaction is {last}, from {written}")
        }
        None => format!("replayed to {goal}: no transaction was written since the backup"),
    };
    for id in prepared_xids(session).await? {
        detail += &format!(
            "; an XA transaction was prepared then, and locks its rows until you run XA COMMIT or XA ROLLBACK {id}"
        );
    }
    Ok(Check::new("replay", true, detail))
}

/// Returns the backup's last GTID. A replica that was seeded just before the backup has it only in
/// `gtid_slave_pos`.
async fn backup_gtid(node: &Node, session: &mut Session) -> Result<Gtid> {
    let applied = gtid::parse(&session.scalar(ACTION, "SELECT @@gtid_slave_pos").await?);
    let known = last_gtid_of_copy(&node.paths.data).await.into_iter().chain(applied);
    known.max_by_key(|gtid| gtid.number).ok_or_else(|| {
        Error::integrity("the backup does not say which transaction is its last one")
    })
}

/// Plans the replay. The log has whole seconds, so the last second that begins before `until` is
/// replayed in full, and nothing later. With a `stop`, the times do not matter.
///
/// A log is replayed up to where the next one begins. A crash may leave a partial transaction at
/// its end, and after a promotion the new primary's log overlaps the end of the old one's.
fn plan_replay(staging: &Path, base: Gtid, goal: &ReplayTarget) -> Result<BinlogReplayPlan> {
    let stop = goal.stop.as_ref().map(|stop| parse_stop(stop, base)).transpose()?;
    let end_second = match stop {
        Some(_) => i64::MAX,
        // This is `until` rounded up to a whole second.
        None => goal.until.plus_seconds(1).micros().saturating_sub(1).div_euclid(1_000_000),
    };
    let logs = list_logs(staging)?;
    if logs.is_empty() {
        return Err(missing_log_error(&base.position().text));
    }
    // The number of the first transaction that was committed after `until`. It is kept from one
    // log to the next, as a promoted replica's log repeats transactions without their commit times.
    let mut first_too_late = stop.map_or(u64::MAX, |(_, first_left_out)| first_left_out);
    let mut has_stop = false;
    let mut plan = BinlogReplayPlan { steps: vec![], last: base, last_time: None };
    let mut xids_without_rows = BTreeSet::new();
    let mut logs = logs.into_iter().map(read_log_events).peekable();
    while let Some((log, events)) = logs.next().transpose()? {
        if events.previous_number().is_some_and(|from| from > plan.last.number) {
            return Err(missing_log_error(&plan.last.position().text));
        }
        if events.contradicts(base) {
            return Err(diverged_backup_error(&base.position().text));
        }
        has_stop |=
            stop.is_some_and(|(gtid, _)| events.transactions.iter().any(|t| t.gtid == gtid));
        // The number of the last transaction before the next log. Later ones are taken from that
        // log.
        let next_start = logs
            .peek()
            .and_then(|next| next.as_ref().ok()?.1.previous_number())
            .unwrap_or(u64::MAX);
        let with_errors = events.transactions.into_iter().map(|transaction| {
            (transaction, harmless_errors(&transaction, &mut xids_without_rows))
        });
        // `new` has the transactions that neither the backup nor an earlier step has. `errors` has
        // the harmless errors of each, at the same index.
        let (new, errors): (Vec<Transaction>, Vec<Vec<u16>>) = with_errors
            .filter(|(transaction, _)| transaction.gtid.number > plan.last.number)
            .unzip();
        if let Some(late) = new.iter().find(|transaction| transaction.second >= end_second) {
            first_too_late = first_too_late.min(late.gtid.number);
        }
        let is_too_late = |transaction: &Transaction| transaction.gtid.number >= first_too_late;
        let is_in_next_log = |transaction: &Transaction| transaction.gtid.number > next_start;
        let count = new.iter().take_while(|t| !is_too_late(t) && !is_in_next_log(t)).count();
        let (replayed, left_out) = new.split_at(count);
        plan.steps.extend(split_into_steps(&log, &new, &errors[..count]));
        if let Some(last) = replayed.last() {
            plan.last = last.gtid;
            plan.last_time = Some(Time(0).plus_seconds(last.second));
        }
        if left_out.first().is_some_and(is_too_late) {
            break;
        }
    }
    match &goal.stop {
        Some(stop) if !has_stop => Err(missing_stop_error(stop)),
        _ => Ok(plan),
    }
}

/// Returns the transaction of a stop, and the number of the first one that is not replayed.
fn parse_stop(stop: &ReplayStop, base: Gtid) -> Result<(Gtid, u64)> {
    let gtid = gtid::parse(&stop.transaction).pop().ok_or_else(|| missing_stop_error(stop))?;
    if gtid.number <= base.number {
        return Err(passed_stop_error(stop));
    }
    Ok((gtid, gtid.number.saturating_add(stop.is_inclusive.into())))
}

pub(crate) fn missing_stop_error(stop: &ReplayStop) -> Error {
    let message = format!("the archived binary log has no transaction {}", stop.transaction);
    Error::integrity(message).with_code(ErrorCode::LogMissing)
}

pub(crate) fn passed_stop_error(stop: &ReplayStop) -> Error {
    let message = format!("the backup was taken after transaction {}", stop.transaction);
    Error::conflict(ErrorCode::LogDoesNotFollow, message).with_hint("choose an earlier backup")
}

/// Returns the steps that replay the first `errors.len()` of a log's `transactions`. A transaction
/// with harmless errors gets its own step, so that they are ignored only for it. A step ends where
/// the next transaction begins, or else at the end of the log.
fn split_into_steps(
    log: &Path,
    transactions: &[Transaction],
    errors: &[Vec<u16>],
) -> Vec<ReplayStep> {
    let mut steps = vec![];
    let mut start = 0;
    for group in errors.chunk_by(|a, b| a.is_empty() && b.is_empty()) {
        let end = start + group.len();
        steps.push(ReplayStep {
            log: log.to_path_buf(),
            from: transactions[start].offset,
            to: transactions.get(end).map(|next| next.offset),
            harmless_errors: group[0].clone(),
        });
        start = end;
    }
    steps
}

/// Returns the errors that a replay of this transaction may have:
///
/// - the error that it had originally;
/// - that an object does not exist, if it drops several, as the log also names absent ones;
/// - that there is nothing to commit, for an XA transaction in `xids_without_rows`. It has changed
///   only non-transactional tables, whose rows are logged separately.
fn harmless_errors(transaction: &Transaction, xids_without_rows: &mut BTreeSet<u32>) -> Vec<u16> {
    /// The errors for a table, view or sequence that does not exist or is of another kind.
    const NOTHING_TO_DROP: [u16; 6] = [1051, 1347, 1965, 4089, 4091, 4092];
    const XA_UNKNOWN: u16 = 1397;
    const XA_ROLLED_BACK: u16 = 1402;
    match transaction.xa {
        Some(Xa::Prepared(id)) if !transaction.has_rows => _ = xids_without_rows.insert(id),
        Some(Xa::Ended(id)) if xids_without_rows.remove(&id) => {
            return vec![XA_UNKNOWN, XA_ROLLED_BACK];
        }
        _ => {}
    }
    let mut errors = Vec::from_iter(transaction.error);
    if transaction.drops_several {
        errors.extend(NOTHING_TO_DROP);
    }
    errors
}

fn read_log_events(log: PathBuf) -> Result<(PathBuf, Events)> {
    let events = events::read(&log, FIRST_EVENT_OFFSET, files::metadata(&log)?.len())?;
    Ok((log, events))
}

/// Lists the binary logs in a directory, oldest first.
pub(crate) fn list_logs(staging: &Path) -> Result<Vec<PathBuf>> {
    let mut logs =
        files::read_dir(staging)?.map(|entry| Ok(entry?.path())).collect::<io::Result<Vec<_>>>()?;
    logs.retain(|log| log.file_stem().is_some_and(|stem| stem == "binlog"));
    logs.sort();
    Ok(logs)
}

pub(crate) fn missing_log_error(after: &str) -> Error {
    let message = format!("the binary log after transaction {after} is missing in the archive");
    Error::integrity(message).with_code(ErrorCode::LogMissing)
}

/// Returns the error for a backup of a primary that failed right afterwards, and whose last
/// transactions the cluster lost.
pub(crate) fn diverged_backup_error(last: &str) -> Error {
    let message = format!(
        "the backup has transaction {last}, which its cluster lost when another node became the primary"
    );
    Error::integrity(message)
        .with_hint("choose an earlier backup")
        .with_code(ErrorCode::LogDoesNotFollow)
}

/// Replays steps that have the same harmless errors through one client. The client's error is
/// reported first, because it explains a failure of `mariadb-binlog`.
async fn replay_steps(node: &Node, steps: &[ReplayStep], switch: ModeSwitch) -> Result<ModeSwitch> {
    let login = LoginFile::for_admin(node).await?;
    let harmless = steps.first().map_or(&[][..], |step| &step.harmless_errors);
    let mut args = vec![login.argument(), "--binary-mode".into(), "--max-allowed-packet=1G".into()];
    args.extend((!harmless.is_empty()).then(|| "--force".into()));
    let client = ToolCommand { timeout: LONG_TIMEOUT, ..tool(node, "mariadb", args)? };
    let (switch_input, output) = io::pipe()?;
    let (input, switch_output) = io::pipe()?;
    let input = ToolStreams { input: Some(File::from(OwnedFd::from(input))), output: None };
    let (applied, switched, read) = tokio::join!(
        node.runtime.exec_with_streams(client, input),
        switch.run(switch_input, switch_output),
        write_steps_as_sql(node, steps, output)
    );
    let applied = applied?;
    let is_harmless =
        |line: &&str| harmless.iter().any(|number| line.starts_with(&format!("ERROR {number} ")));
    let (ignored, errors): (Vec<&str>, Vec<&str>) =
        applied.stderr.lines().filter(|line| line.starts_with("ERROR")).partition(is_harmless);
    if let Some(refusal) = errors.first().and_then(|line| refusal(line)) {
        return Err(refusal);
    }
    if let Some(error) = errors.first() {
        return Err(Error::failed(
            ErrorCode::ToolFailed,
            format!(
                "node {}, {ACTION}: {}",
                node.plan.name,
                Sensitive(sanitize_server_message(error))
            ),
        ));
    }
    // After ignored errors the exit code says nothing, but a signal is still a failure.
    if ignored.is_empty() || applied.status < 0 {
        require_success("mariadb", node, applied)?;
    }
    read.and(switched)
}

/// Writes the steps as SQL with `mariadb-binlog`.
async fn write_steps_as_sql(
    node: &Node,
    steps: &[ReplayStep],
    mut output: PipeWriter,
) -> Result<()> {
    for step in steps {
        let mut args = vec![
            "--no-defaults".into(),
            "--skip-gtid-strict-mode".into(),
            format!("--start-position={}", step.from),
        ];
        args.extend(step.to.map(|to| format!("--stop-position={to}")));
        args.push(arg(&step.log));
        let command = ToolCommand { timeout: LONG_TIMEOUT, ..tool(node, "mariadb-binlog", args)? };
        let output = Some(File::from(OwnedFd::from(output.try_clone()?)));
        require_success(
            "mariadb-binlog",
            node,
            node.runtime.exec_with_streams(command, ToolStreams { input: None, output }).await?,
        )?;
    }
    Ok(tokio::task::spawn_blocking(move || {
        output.write_all(CONSUME_PENDING_SEQUENCE_NUMBER.as_bytes())
    })
    .await
    .map_err(Error::internal)??)
}

#[cfg(test)]
#[allow(clippy::disallowed_methods, reason = "tests own their files")]
mod tests {
    use super::{
        super::events::written::{gtids, log},
        *,
    };

    fn gtid(server: u64, number: u64) -> Gtid {
        Gtid { server, number }
    }

    fn at(micros: i64) -> Time {
        Time::from_micros(micros)
    }

    fn to(until: Time) -> ReplayTarget {
        ReplayTarget { until, is_end: false, stop: None }
    }

    /// Writes three logs. Each transaction is written in the second of its number.
    fn logs() -> tempfile::TempDir {
        let dir = tempfile::tempdir().unwrap();
        let old = log(&gtids(7, 2..=2), &gtids(7, 3..=5));
        let new = log(&gtids(7, 4..=4), &[gtids(7, 5..=6), gtids(9, 7..=8)].concat());
        let newest = log(&gtids(9, 8..=8), &gtids(9, 9..=9));
        for (name, bytes) in
            [("binlog.00000001", old), ("binlog.00000002", new), ("binlog.00000003", newest)]
        {
            std::fs::write(dir.path().join(name), bytes).unwrap();
        }
        dir
    }

    #[test]
    fn each_transaction_is_replayed_once_and_none_of_a_later_second() {
        let dir = logs();
        let planned = |until: Time| {
            let plan = plan_replay(dir.path(), gtid(7, 3), &to(until)).unwrap();
            (plan.steps.iter().map(|s| s.to.is_some()).collect::<Vec<_>>(), plan.last)
        };
        assert_eq!(
            planned(at(60_000_000)),
            (vec![true, false, false], gtid(9, 9)),
            "the second log has all after 4"
        );
        assert_eq!(
            planned(at(7_000_000)),
            (vec![true, true], gtid(7, 6)),
            "the second 7 begins then"
        );
        assert_eq!(planned(at(7_000_001)), (vec![true, true], gtid(9, 7)));
        assert_eq!(planned(at(3_500_000)), (vec![], gtid(7, 3)));
    }

    #[test]
    fn a_replay_stops_at_a_transaction_whatever_the_time() {
        let dir = logs();
        let last = |transaction: &str, is_inclusive| {
            let stop = ReplayStop { position: 0, transaction: transaction.into(), is_inclusive };
            let goal = ReplayTarget { stop: Some(stop), ..to(at(0)) };
            plan_replay(dir.path(), gtid(7, 3), &goal).map(|plan| plan.last.number)
        };
        for (transaction, number) in [("0-7-4", 4), ("0-7-5", 5), ("0-9-7", 7), ("0-9-9", 9)] {
            assert_eq!(last(transaction, false).unwrap(), number - 1);
            assert_eq!(last(transaction, true).unwrap(), number);
        }
        for is_inclusive in [false, true] {
            for absent in ["0-9-10", "0-7-7", ""] {
                assert_eq!(last(absent, is_inclusive).unwrap_err().code, "log_missing");
            }
            assert_eq!(last("0-7-3", is_inclusive).unwrap_err().code, "log_does_not_follow");
        }
    }

    #[test]
    fn a_target_within_the_last_second_is_told() {
        assert!(overshoot_warning(at(7_000_000), at(7_100_000)).is_some());
        assert_eq!(overshoot_warning(at(7_000_000), at(8_000_000)), None);
    }

    #[test]
    fn a_log_that_does_not_follow_is_an_error() {
        let dir = logs();
        let code = |base| plan_replay(dir.path(), base, &to(at(60_000_000))).unwrap_err().code;
        assert_eq!(code(gtid(8, 4)), "log_does_not_follow");
        assert_eq!(code(gtid(7, 1)), "log_missing");
        std::fs::remove_file(dir.path().join("binlog.00000002")).unwrap();
        assert_eq!(code(gtid(7, 3)), "log_missing");
        std::fs::remove_file(dir.path().join("binlog.00000001")).unwrap();
        std::fs::remove_file(dir.path().join("binlog.00000003")).unwrap();
        assert_eq!(code(gtid(7, 3)), "log_missing");
    }
}
