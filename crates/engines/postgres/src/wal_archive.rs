//! WAL archiving. `pg_receivewal` streams WAL from a replication slot into the spool and confirms
//! only what it has flushed, so the primary retains the rest, up to `max_slot_wal_keep_size`. It
//! follows timeline switches by itself: after a promotion, it fetches the end of the old timeline
//! and the new history file from the new primary, where the slot was created before the promotion.
//!
//! For a replay, the segments are moved into `pg_wal`. This avoids a `restore_command`, which
//! PostgreSQL would run through a shell.

use crate::{
    Postgres,
    access::REPLICATION,
    config::{ARCHIVE_SLOT, auto_conf, pass_file, pass_file_spec, quoted, read_auto_conf},
    connect::{admin, sql},
    next_timeline,
    probe::ServerStatus,
    replicate::{drop_slot, ensure_slot},
    restore::recovered,
    short_segment,
    tools::{SHORT, Tool, lsn, parse_lsn, position},
    wal_names::{HISTORY, PARTIAL, begin_of, is_hex},
};
use async_trait::async_trait;
use mainstay_drivers::{
    Result,
    engine::Node,
    files,
    runtime::{InstanceSpec, Signal},
    wal_archive::{
        ReplayTarget, SEGMENTS_DIR, SpoolEnd, WalArchiveEnd, WalArchiver, WalReceiver, WalSegment,
    },
};
use mainstay_engine_support::{arg, environment, private_file, remove_dir};
use mainstay_model::{Error, ErrorCode, Time, backup::Check};
use std::{
    collections::{BTreeMap, BTreeSet},
    path::{Path, PathBuf},
    time::{Duration, SystemTime},
};
use tokio::time::{Instant, sleep};

/// How long a look waits for the keeper to come to where the server is.
const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(2);

/// The keeper tries again every five seconds, and says each time why it could not.
const FRESH_WORDS: Duration = Duration::from_secs(12);

/// What the server says when the log cannot go on from where the spool ends.
const BROKEN: [(&str, &str); 3] = [
    (
        "has already been removed",
        "the server deleted WAL before it was archived, because the WAL was larger than allowed",
    ),
    (
        "is not in this server's history",
        "the server was reset to an earlier state than the WAL archive",
    ),
    (
        "is ahead of the WAL flush position",
        "the server was reset to an earlier state than the WAL archive",
    ),
];

#[async_trait]
impl WalArchiver for Postgres {
    async fn ensure_archiving(
        &self,
        node: &Node,
        spool: &Path,
        fresh: bool,
    ) -> Result<Option<WalReceiver>> {
        let session = admin(node).await?;
        if fresh {
            drop_slot(&session, ARCHIVE_SLOT).await?;
        }
        ensure_slot(&session, ARCHIVE_SLOT).await?;
        if !fresh {
            short_segment::empty(node, &session, spool).await?;
            next_timeline::lead(node, &session, spool).await?;
        }
        let mut files = vec![pass_file_spec(node)];
        if fresh {
            // What an earlier keeper said is no word about this one.
            files.push(private_file(log_file(node), String::new()));
        }
        Ok(Some(WalReceiver { files, spec: keeper(node, spool) }))
    }

    async fn spool_end(&self, node: &Node, _spool: &Path) -> Result<SpoolEnd> {
        let session = admin(node).await?;
        let at = super::capture::now();
        let standing =
            ServerStatus::look(&session).await.map_err(sql("reading the WAL position"))?;
        let (Some(timeline), Some(wanted)) = (standing.timeline, standing.held) else {
            return Err(Error::unavailable(
                ErrorCode::PositionUnknown,
                format!("{} does not report its WAL position yet", node.plan.name),
            ));
        };
        let deadline = Instant::now() + CATCH_UP_TIMEOUT;
        loop {
            let kept = kept(&session).await?;
            let late = Instant::now() >= deadline;
            if kept.is_some_and(|k| k >= wanted) || late {
                let broken = if kept.is_none() { broken(node) } else { None };
                let bytes = kept.unwrap_or(0);
                let at = kept.filter(|k| *k >= wanted).map(|_| at);
                return Ok(SpoolEnd {
                    position: position(&standing.system, timeline, bytes),
                    at,
                    broken,
                });
            }
            sleep(Duration::from_millis(20)).await;
        }
    }

    fn list_segments(&self, spool: &Path, from: u64, to: u64) -> Result<Vec<WalSegment>> {
        let mut names = BTreeSet::new();
        for entry in files::read_dir(spool)? {
            names.extend(entry?.file_name().into_string().ok());
        }
        let complete =
            |name: &str| name.strip_suffix(PARTIAL).is_some_and(|whole| names.contains(whole));
        let mut pieces: Vec<WalSegment> = Vec::new();
        for name in names.iter().filter(|n| !complete(n)) {
            pieces.extend(
                piece(spool, name, to)?.filter(|p| p.range.is_none_or(|(_, end)| end > from)),
            );
        }
        pieces.sort_by(|a, b| (a.range, &a.name).cmp(&(b.range, &b.name)));
        Ok(pieces)
    }

    async fn retain_wal(&self, node: &Node, from: u64) -> Result<()> {
        const ADVANCE: &str = "SELECT pg_replication_slot_advance(slot_name, least($2::text::pg_lsn, pg_last_wal_replay_lsn()))::text
            FROM pg_replication_slots WHERE slot_name = $1 AND NOT active AND pg_is_in_recovery()
             AND restart_lsn < least($2::text::pg_lsn, pg_last_wal_replay_lsn())";
        let session = admin(node).await?;
        ensure_slot(&session, ARCHIVE_SLOT).await?;
        session
            .execute(ADVANCE, &[&ARCHIVE_SLOT, &lsn(from)])
            .await
            .map(drop)
            .map_err(sql("releasing WAL that was archived"))
    }

    /// With an empty spool, `pg_receivewal` begins with the segment in which the slot is.
    async fn resume_archiving(
        &self,
        node: &Node,
        _spool: &Path,
        after: &WalArchiveEnd,
    ) -> Result<Option<String>> {
        const HOLDS: &str = "SELECT EXISTS (SELECT FROM pg_replication_slots, pg_control_init()
            WHERE slot_name = $1 AND wal_status <> 'lost' AND restart_lsn - (restart_lsn - '0/0') % bytes_per_wal_segment <= $2::text::pg_lsn)";
        let session = admin(node).await?;
        let standing =
            ServerStatus::look(&session).await.map_err(sql("reading the WAL position"))?;
        let Some(current) = standing.timeline.filter(|_| !standing.recovering) else {
            return Err(Error::unavailable(
                ErrorCode::PositionUnknown,
                format!("{} is not promoted yet", node.plan.name),
            ));
        };
        let ends = next_timeline::ends(&next_timeline::history(node, current).await);
        let continues = |(timeline, until): &(u32, u64)| {
            position(&standing.system, *timeline, 0).history == after.position.history
                && *until >= after.position.bytes
        };
        if !ends.iter().any(continues) {
            return Ok(Some("the new primary lacks WAL that was archived already".into()));
        }
        let holds: bool = session
            .query_one_scalar(HOLDS, &[&ARCHIVE_SLOT, &lsn(after.position.bytes)])
            .await
            .map_err(sql("looking for WAL"))?;
        // What an earlier keeper said is no word about the next one.
        node.put_files(vec![private_file(log_file(node), String::new())]).await?;
        Ok((!holds)
            .then(|| "the new primary no longer has the WAL that follows the archive".into()))
    }

    async fn release_wal(&self, node: &Node) -> Result<()> {
        drop_slot(&admin(node).await?, ARCHIVE_SLOT).await
    }

    async fn prepare_replay(&self, node: &Node, fetched: &Path, until: Time) -> Result<()> {
        let from = fetched.to_owned();
        let to = node.paths.data.join("pg_wal");
        let laid = tokio::task::spawn_blocking(move || lay(&from, &to))
            .await
            .map_err(Error::internal)??;
        remove_dir(fetched).await?;
        let timeline = laid.last().and_then(|name| u32::from_str_radix(name.get(..8)?, 16).ok());
        let timeline = timeline.ok_or_else(|| {
            Error::integrity("the downloaded part of the WAL archive has no segment")
                .with_code(ErrorCode::LogMissing)
        })?;
        let mut settings = read_auto_conf(&node.paths.data).await?;
        settings.push_str(&format!(
            "recovery_target_timeline = '{timeline}'\nrecovery_target_action = 'promote'\n"
        ));
        // A server that comes to the end of the log before it saw anything younger than its target
        // gives up; then all there is belongs to the moment that is wanted.
        if goes_beyond(node, &laid, until).await? {
            settings.push_str(&format!(
                "recovery_target_time = {}\nrecovery_target_inclusive = on\n",
                quoted(&in_words(until))
            ));
        }
        node.put_files(vec![private_file(auto_conf(&node.paths.data), settings)]).await
    }

    async fn finish_replay(&self, node: &Node, goal: ReplayTarget) -> Result<Check> {
        const LAST: &str = "SELECT extract(epoch FROM pg_last_xact_replay_timestamp())::float8";
        let session = recovered(node).await?;
        let last: Option<f64> = session
            .query_one_scalar(LAST, &[])
            .await
            .map_err(sql("reading how far the WAL was replayed"))?;
        let last = last.map(|seconds| Time((seconds * 1e6).round() as i64));
        let detail = match last {
            Some(last) => format!("replayed to {goal}: the last transaction is from {last}"),
            None => format!("replayed to {goal}: no transaction finished since the backup"),
        };
        Ok(Check::new("replay", last.is_none_or(|last| last <= goal.until), detail))
    }
}

fn log_file(node: &Node) -> PathBuf {
    node.paths.log.join("log-keeper.log")
}

fn keeper(node: &Node, spool: &Path) -> InstanceSpec {
    let link = format!(
        "host={} port={} user={REPLICATION} application_name={ARCHIVE_SLOT} passfile='{}' connect_timeout=5 gssencmode=disable",
        node.plan.address,
        node.plan.port,
        arg(&pass_file(node)).replace('\\', "\\\\").replace('\'', "\\'"),
    );
    let args = [
        "-D".into(),
        arg(spool),
        "-S".into(),
        ARCHIVE_SLOT.into(),
        "-d".into(),
        link,
        "--synchronous".into(),
        "-s".into(),
        "1".into(),
        "-w".into(),
    ];
    InstanceSpec {
        env: environment(node),
        working_dir: node.paths.root.clone(),
        log_file: log_file(node),
        stop_signal: Signal::Int,
        grace: Duration::from_secs(5),
        offline: false,
        ..node.instance_spec("pg_receivewal", args, "")
    }
}

/// Up to where the connected keeper has the log on its disk.
async fn kept(session: &super::connect::Session) -> Result<Option<u64>> {
    const KEPT: &str = "SELECT flush_lsn::text FROM pg_stat_replication WHERE application_name = 'mainstay_log' AND flush_lsn IS NOT NULL";
    let text: Option<String> = session
        .query_opt_scalar(KEPT, &[])
        .await
        .map_err(sql("reading how much WAL was archived"))?;
    Ok(text.as_deref().and_then(parse_lsn))
}

/// What the keeper said last, where that is final and just now.
fn broken(node: &Node) -> Option<String> {
    let file = log_file(node);
    let written = files::metadata(&file).ok()?.modified().ok()?;
    if SystemTime::now().duration_since(written).is_ok_and(|age| age > FRESH_WORDS) {
        return None;
    }
    let text = files::read(&file).ok()?;
    let text = String::from_utf8_lossy(&text[text.len().saturating_sub(4096)..]).into_owned();
    let last = text.lines().rfind(|line| line.contains("ERROR"))?;
    BROKEN.iter().find(|(said, _)| last.contains(said)).map(|(_, meaning)| (*meaning).to_string())
}

/// A file of the spool, with what of it is before `to`.
fn piece(spool: &Path, name: &str, to: u64) -> Result<Option<WalSegment>> {
    let path = spool.join(name);
    let size = match files::metadata(&path) {
        Ok(meta) if meta.is_file() => meta.len(),
        // Completed meanwhile: it comes under its other name the next time.
        _ => return Ok(None),
    };
    let whole = name.strip_suffix(PARTIAL).unwrap_or(name);
    if is_hex(name.strip_suffix(HISTORY).unwrap_or_default(), 8) {
        return Ok(Some(WalSegment {
            name: name.into(),
            path,
            completed: None,
            range: None,
            valid_bytes: size,
            size,
        }));
    }
    let Some(begin) = begin_of(whole, size).filter(|begin| *begin < to) else { return Ok(None) };
    let end = (begin + size).min(to);
    let completed = (whole != name).then(|| spool.join(whole));
    Ok(Some(WalSegment {
        name: name.into(),
        path,
        completed,
        range: Some((begin, end)),
        valid_bytes: end - begin,
        size,
    }))
}

/// Moves the newest state of each segment into `pg_wal`, over what the backup brought: its last one
/// ends where the backup did. Answers the names that lie there now, in the order they are replayed.
fn lay(fetched: &Path, pg_wal: &Path) -> Result<Vec<String>> {
    let mut newest: BTreeMap<String, PathBuf> = BTreeMap::new();
    for part in 0.. {
        let dir = fetched.join(part.to_string());
        if !files::is_dir(&dir) {
            break;
        }
        for entry in files::read_dir(dir.join(SEGMENTS_DIR))? {
            let entry = entry?;
            let Ok(name) = entry.file_name().into_string() else { continue };
            let whole = name.strip_suffix(PARTIAL).unwrap_or(&name).to_string();
            newest.insert(whole, entry.path());
        }
    }
    for (name, path) in &newest {
        files::rename(path, pg_wal.join(name))?;
    }
    let mut segments: Vec<String> = newest.into_keys().filter(|name| is_hex(name, 24)).collect();
    let newest_timeline = segments.iter().map(|name| name[..8].to_string()).max();
    // The last of the newest history is what is replayed to, whatever an older one has beside it.
    segments.sort_by_key(|name| {
        (Some(&name[..8]) == newest_timeline.as_deref(), name[8..].to_string())
    });
    Ok(segments)
}

/// Whether a transaction ended after `until` anywhere in the log. Looked for from its end: the
/// first segment that holds any end tells.
async fn goes_beyond(node: &Node, segments: &[String], until: Time) -> Result<bool> {
    for name in segments.iter().rev() {
        let file = node.paths.data.join("pg_wal").join(name);
        let args = vec!["--rmgr=Transaction".into(), arg(&file)];
        // It ends with an error where the log ends within the file.
        let out = Tool { name: "pg_waldump", args, env: vec![], stdin: vec![], timeout: SHORT }
            .run(node)
            .await?;
        let text = String::from_utf8_lossy(&out.stdout).into_owned();
        let newest = text.lines().filter_map(ended_at).max();
        if let Some(newest) = newest {
            return Ok(newest > until);
        }
    }
    Ok(false)
}

/// As the server reads a time before it has loaded names of zones: `2026-11-30 09:00:00.123456+00`.
fn in_words(time: Time) -> String {
    let text = time.to_string();
    format!("{}+00", text.strip_suffix('Z').unwrap_or(&text).replacen('T', " ", 1))
}

/// `... desc: COMMIT 2026-11-30 09:00:00.123456 UTC`; words of a two-phase commit come before the
/// time.
fn ended_at(line: &str) -> Option<Time> {
    let (_, what) = line.split_once("desc: ")?;
    if !what.starts_with("COMMIT") && !what.starts_with("ABORT") {
        return None;
    }
    let words: Vec<&str> = what.split([' ', ';']).collect();
    let zone = words.iter().position(|w| *w == "UTC").filter(|at| *at >= 2)?;
    Time::parse(&format!("{}T{}Z", words[zone - 2], words[zone - 1]))
}

#[cfg(test)]
#[allow(clippy::disallowed_methods, reason = "tests own their files")]
mod tests {
    use super::*;

    const SIZE: u64 = 16 << 20;

    #[test]
    fn segments_know_their_place() {
        assert_eq!(begin_of("000000010000000000000003", SIZE), Some(3 * SIZE));
        assert_eq!(begin_of("0000000A00000001000000FF", SIZE), Some((1 << 32) + 255 * SIZE));
        for no in ["000000010000000000000003", "00000001000000000000000g", "archive_status"] {
            assert_eq!(begin_of(no, if no.ends_with('3') { 5 } else { SIZE }), None);
        }
        assert_eq!(lsn(begin_of("0000000A00000001000000FF", SIZE).unwrap()), "1/FF000000");
    }

    #[test]
    fn times_are_written_as_the_server_reads_them() {
        assert_eq!(
            in_words(Time::parse("2026-11-30T09:00:01.25Z").unwrap()),
            "2026-11-30 09:00:01.250000+00"
        );
    }

    #[test]
    fn ends_of_transactions_are_read() {
        let line = "rmgr: Transaction len (rec/tot): 34/34, tx: 735, lsn: 0/01, prev 0/00, desc: COMMIT 2026-11-30 09:00:01.250000 UTC; inval msgs: x";
        assert_eq!(ended_at(line), Time::parse("2026-11-30T09:00:01.25Z"));
        assert_eq!(
            ended_at(&line.replace("COMMIT ", "COMMIT_PREPARED 735: ")),
            Time::parse("2026-11-30T09:00:01.25Z")
        );
        assert_eq!(ended_at(&line.replace("COMMIT", "ASSIGNMENT")), None);
    }

    #[test]
    fn the_newest_state_of_a_segment_is_laid() {
        let dir = tempfile::tempdir().unwrap();
        let put = |part: &str, name: &str, text: &str| {
            let place = dir.path().join("fetched").join(part).join(SEGMENTS_DIR);
            std::fs::create_dir_all(&place).unwrap();
            std::fs::write(place.join(name), text).unwrap();
        };
        put("0", "000000010000000000000003.partial", "old");
        put("1", "000000010000000000000003", "whole");
        put("1", "000000010000000000000004.partial", "of the old history");
        put("1", "000000020000000000000004.partial", "new");
        put("1", "00000002.history", "h");
        let wal = dir.path().join("pg_wal");
        std::fs::create_dir(&wal).unwrap();
        std::fs::write(wal.join("000000010000000000000003"), "of the backup").unwrap();
        let laid = lay(&dir.path().join("fetched"), &wal).unwrap();
        assert_eq!(laid.last().map(String::as_str), Some("000000020000000000000004"));
        assert_eq!(std::fs::read_to_string(wal.join("000000010000000000000003")).unwrap(), "whole");
        assert_eq!(std::fs::read_to_string(wal.join("00000002.history")).unwrap(), "h");
    }

    #[test]
    fn a_piece_ends_where_the_log_was_kept_to() {
        let dir = tempfile::tempdir().unwrap();
        for name in [
            "000000010000000000000003",
            "000000010000000000000003.partial",
            "000000010000000000000004.partial",
            "00000002.history",
        ] {
            std::fs::File::create(dir.path().join(name)).unwrap().set_len(SIZE).unwrap();
        }
        let names = |from, to| {
            let all = Postgres::PLAIN.list_segments(dir.path(), from, to).unwrap();
            all.into_iter().map(|p| (p.name, p.range, p.valid_bytes)).collect::<Vec<_>>()
        };
        let history = ("00000002.history".to_string(), None, SIZE);
        let third = ("000000010000000000000003".to_string(), Some((3 * SIZE, 4 * SIZE)), SIZE);
        let fourth =
            ("000000010000000000000004.partial".to_string(), Some((4 * SIZE, 4 * SIZE + 7)), 7);
        assert_eq!(names(0, 4 * SIZE + 7), [history.clone(), third.clone(), fourth.clone()]);
        assert_eq!(names(4 * SIZE, 4 * SIZE + 7), [history.clone(), fourth]);
        assert_eq!(names(0, 4 * SIZE), [history, third]);
    }
}
