//! WAL archiving. `pg_receivewal` streams WAL from a replication slot into the spool and confirms
//! only what it has flushed, so the primary retains the rest, up to `max_slot_wal_keep_size`. It
//! follows timeline switches by itself: after a promotion, it fetches the end of the old timeline
//! and the new history file from the new primary, where the slot was created before the promotion.
//!
//! For a replay, the segments are moved into `pg_wal`. This avoids a `restore_command`, which
//! PostgreSQL would run through a shell.
//!
//! The *spool* is the local directory from which the WAL is uploaded. The name of a segment has 24
//! hexadecimal digits, of which the first 8 are its timeline.

use crate::{
    Postgres,
    access::REPLICATION,
    config::{ARCHIVE_SLOT, auto_conf_path, pass_file, pass_file_spec, read_auto_conf},
    connect::{connect_admin, sql},
    next_timeline,
    probe::ServerStatus,
    recovery_target, replay_failure, replay_stop,
    replicate::{drop_slot, ensure_slot},
    restore::wait_for_recovery,
    short_segment,
    tools::{format_lsn, parse_lsn, wal_position},
    unfinished_drops,
    wal_names::{HISTORY_SUFFIX, PARTIAL_SUFFIX, is_hex, segment_start_lsn},
};
use async_trait::async_trait;
use mainstay_drivers::{
    Result,
    changes::ChangeLog,
    engine::Node,
    files,
    runtime::{InstanceSpec, Signal},
    wait::Wait,
    wal_archive::{
        ReplayTarget, SEGMENTS_DIR, SpoolEnd, WalArchiveEnd, WalArchiver, WalReceiver, WalSegment,
    },
};
use mainstay_engine_support::{arg, environment, private_file, remove_dir};
use mainstay_model::{
    Error, ErrorCode, Time,
    backup::{BackupMetadata, Check},
};
use std::{
    collections::{BTreeMap, BTreeSet},
    path::{Path, PathBuf},
    time::{Duration, SystemTime},
};

/// How long `spool_end` waits for `pg_receivewal` to reach the server's position.
const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(2);

/// An older error in the log of `pg_receivewal` is out of date. The tool retries every five
/// seconds, and logs each failure.
const MAX_ERROR_AGE: Duration = Duration::from_secs(12);

/// The server's errors that mean that the WAL cannot continue from the end of the spool, each with
/// an explanation.
const PERMANENT_ERRORS: [(&str, &str); 3] = [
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
        is_fresh: bool,
    ) -> Result<Option<WalReceiver>> {
        let session = connect_admin(node).await?;
        if is_fresh {
            drop_slot(&session, ARCHIVE_SLOT).await?;
        }
        ensure_slot(&session, ARCHIVE_SLOT).await?;
        if !is_fresh {
            short_segment::truncate_abandoned(node, &session, spool).await?;
            next_timeline::advance_spool(node, &session, spool).await?;
        }
        let mut files = vec![pass_file_spec(node)];
        if is_fresh {
            // The log is emptied, so that no error of an earlier `pg_receivewal` counts for this
            // one.
            files.push(private_file(receiver_log(node), String::new()));
        }
        Ok(Some(WalReceiver { files, spec: receiver_spec(node, spool) }))
    }

    async fn spool_end(&self, node: &Node, _spool: &Path) -> Result<SpoolEnd> {
        let session = connect_admin(node).await?;
        let asked_at = super::capture::now();
        let status = ServerStatus::read(&session).await.map_err(sql("reading the WAL position"))?;
        let (Some(timeline), Some(wanted)) = (status.timeline, status.end_lsn) else {
            return Err(Error::unavailable(
                ErrorCode::PositionUnknown,
                format!("{} does not report its WAL position yet", node.plan.name),
            ));
        };
        let mut wait = Wait::new(CATCH_UP_TIMEOUT, Duration::from_millis(20));
        loop {
            let flushed = receiver_flush_lsn(&session).await?;
            let has_caught_up = flushed.is_some_and(|flush_lsn| flush_lsn >= wanted);
            if has_caught_up || !wait.tick().await {
                let broken = if flushed.is_none() { permanent_error(node) } else { None };
                let bytes = flushed.unwrap_or(0);
                let at = has_caught_up.then_some(asked_at);
                return Ok(SpoolEnd {
                    position: wal_position(&status.system, timeline, bytes),
                    at,
                    broken,
                    replicas_differ: false,
                });
            }
        }
    }

    fn list_segments(&self, spool: &Path, from: u64, to: u64) -> Result<Vec<WalSegment>> {
        let mut names = BTreeSet::new();
        for entry in files::read_dir(spool)? {
            names.extend(entry?.file_name().into_string().ok());
        }
        // A partial segment is ignored if the spool also has the complete one.
        let is_superseded = |name: &str| {
            name.strip_suffix(PARTIAL_SUFFIX).is_some_and(|final_name| names.contains(final_name))
        };
        let mut segments: Vec<WalSegment> = Vec::new();
        for name in names.iter().filter(|n| !is_superseded(n)) {
            segments.extend(
                spool_segment(spool, name, to)?
                    .filter(|segment| segment.range.is_none_or(|(_, end)| end > from)),
            );
        }
        segments.sort_by(|a, b| (a.range, &a.name).cmp(&(b.range, &b.name)));
        Ok(segments)
    }

    async fn retain_wal(&self, node: &Node, from: u64) -> Result<()> {
        // On a replica, this moves the unused slot `$1` forward to `$2`, but not beyond the replay.
        const ADVANCE: &str = "
            SELECT pg_replication_slot_advance(
                slot_name, least($2::text::pg_lsn, pg_last_wal_replay_lsn())
            )::text
            FROM pg_replication_slots
            WHERE slot_name = $1
                AND NOT active
                AND pg_is_in_recovery()
                AND restart_lsn < least($2::text::pg_lsn, pg_last_wal_replay_lsn())";
        let session = connect_admin(node).await?;
        ensure_slot(&session, ARCHIVE_SLOT).await?;
        session
            .execute(ADVANCE, &[&ARCHIVE_SLOT, &format_lsn(from)])
            .await
            .map(drop)
            .map_err(sql("releasing WAL that was archived"))
    }

    /// Returns the reason why the archive cannot continue on this new primary, or `None` if it can.
    /// With an empty spool, `pg_receivewal` begins with the segment that has the slot's
    /// `restart_lsn`, so that segment must not begin after the archive's end.
    async fn resume_archiving(
        &self,
        node: &Node,
        _spool: &Path,
        after: &WalArchiveEnd,
    ) -> Result<Option<String>> {
        // A slot keeps whole segments, so its position is rounded down to the start of one.
        const SLOT_HAS_WAL: &str = "
            SELECT EXISTS (
                SELECT
                FROM pg_replication_slots, pg_control_init()
                WHERE slot_name = $1
                    AND wal_status <> 'lost'
                    AND restart_lsn - (restart_lsn - '0/0') % bytes_per_wal_segment
                        <= $2::text::pg_lsn
            )";
        let session = connect_admin(node).await?;
        let status = ServerStatus::read(&session).await.map_err(sql("reading the WAL position"))?;
        let (Some(current), false) = (status.timeline, status.is_in_recovery) else {
            return Err(Error::unavailable(
                ErrorCode::PositionUnknown,
                format!("{} is not promoted yet", node.plan.name),
            ));
        };
        let switches =
            next_timeline::switch_points(&next_timeline::read_history(node, current).await);
        // The new primary must have left the archive's timeline at or after the archive's end.
        let continues = |(timeline, switch_lsn): &(u32, u64)| {
            wal_position(&status.system, *timeline, 0).history == after.position.history
                && *switch_lsn >= after.position.bytes
        };
        if !switches.iter().any(continues) {
            return Ok(Some("the new primary lacks WAL that was archived already".into()));
        }
        let slot_has_wal: bool = session
            .query_one_scalar(SLOT_HAS_WAL, &[&ARCHIVE_SLOT, &format_lsn(after.position.bytes)])
            .await
            .map_err(sql("looking for WAL"))?;
        // The log is emptied, so that no error of an earlier `pg_receivewal` counts for the next
        // one.
        node.put_files(vec![private_file(receiver_log(node), String::new())]).await?;
        Ok((!slot_has_wal)
            .then(|| "the new primary no longer has the WAL that follows the archive".into()))
    }

    async fn release_wal(&self, node: &Node) -> Result<()> {
        drop_slot(&connect_admin(node).await?, ARCHIVE_SLOT).await
    }

    fn precedes_backup(&self, name: &str, size: u64, backup: &BackupMetadata) -> bool {
        let begin = segment_start_lsn(name, size);
        begin.zip(backup.start.as_ref()).is_some_and(|(begin, start)| begin + size <= start.bytes)
    }

    async fn prepare_replay(&self, node: &Node, fetched: &Path, goal: &ReplayTarget) -> Result<()> {
        let from = fetched.to_owned();
        let to = node.paths.data.join("pg_wal");
        let segments = tokio::task::spawn_blocking(move || install_segments(&from, &to))
            .await
            .map_err(Error::internal)??;
        remove_dir(fetched).await?;
        let timeline =
            segments.last().and_then(|name| u32::from_str_radix(name.get(..8)?, 16).ok());
        let timeline = timeline.ok_or_else(|| {
            Error::integrity("the downloaded part of the WAL archive has no segment")
                .with_code(ErrorCode::LogMissing)
        })?;
        let mut settings = read_auto_conf(&node.paths.data).await?;
        settings.push_str(&format!(
            "recovery_target_timeline = '{timeline}'\nrecovery_target_action = 'promote'\n"
        ));
        settings += &recovery_target::settings(node, &segments, timeline, fetched, goal).await?;
        unfinished_drops::record_before_replay(node).await?;
        node.put_files(vec![private_file(auto_conf_path(&node.paths.data), settings)]).await
    }

    async fn finish_replay(&self, node: &Node, goal: &ReplayTarget) -> Result<Check> {
        const LAST: &str = "SELECT extract(epoch FROM pg_last_xact_replay_timestamp())::float8";
        let session = wait_for_recovery(node).await?;
        let reported: Option<f64> = session
            .query_one_scalar(LAST, &[])
            .await
            .map_err(sql("reading how far the WAL was replayed"))?;
        let reported = reported.map(|seconds| Time((seconds * 1e6).round() as i64));
        let last = reported.max(recovery_target::take_target_time(node).await?);
        let mut is_reached = last.is_none_or(|last| last <= goal.until);
        if let Some(stop) = &goal.stop {
            is_reached = replay_stop::finish(node, &session, stop).await?;
        }
        let mut detail = match last {
            Some(last) => format!("replayed to {goal}: the last transaction is from {last}"),
            None => format!("replayed to {goal}: no transaction finished since the backup"),
        };
        for note in unfinished_drops::take_back(node, &session).await? {
            detail += &format!("; {note}");
        }
        Ok(Check::new("replay", is_reached, detail))
    }

    async fn find_replay_error(&self, node: &Node, log: &[String]) -> Option<Error> {
        replay_failure::find(node, log).await
    }

    fn changes(&self) -> Option<&dyn ChangeLog> {
        Some(self)
    }
}

/// The output of `pg_receivewal`, which [`permanent_error`] reads.
fn receiver_log(node: &Node) -> PathBuf {
    node.paths.log.join("log-keeper.log")
}

/// Describes the `pg_receivewal` process that streams the node's WAL into the spool.
fn receiver_spec(node: &Node, spool: &Path) -> InstanceSpec {
    let connection = format!(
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
        connection,
        "--synchronous".into(),
        "-s".into(),
        "1".into(),
        "-w".into(),
    ];
    InstanceSpec {
        env: environment(node),
        working_dir: node.paths.root.clone(),
        log_file: receiver_log(node),
        stop_signal: Signal::Int,
        grace: Duration::from_secs(5),
        offline: false,
        ..node.instance_spec("pg_receivewal", args, "")
    }
}

/// Returns the LSN up to which the connected `pg_receivewal` has flushed the WAL.
async fn receiver_flush_lsn(session: &super::connect::Session) -> Result<Option<u64>> {
    // `mainstay_log` is the value of `ARCHIVE_SLOT`.
    const FLUSH_LSN: &str = "SELECT flush_lsn::text FROM pg_stat_replication WHERE application_name = 'mainstay_log' AND flush_lsn IS NOT NULL";
    let text: Option<String> = session
        .query_opt_scalar(FLUSH_LSN, &[])
        .await
        .map_err(sql("reading how much WAL was archived"))?;
    Ok(text.as_deref().and_then(parse_lsn))
}

/// Explains the last error of `pg_receivewal`, if it is recent and permanent.
fn permanent_error(node: &Node) -> Option<String> {
    let file = receiver_log(node);
    let modified = files::metadata(&file).ok()?.modified().ok()?;
    if SystemTime::now().duration_since(modified).is_ok_and(|age| age > MAX_ERROR_AGE) {
        return None;
    }
    let text = files::read(&file).ok()?;
    let text = String::from_utf8_lossy(&text[text.len().saturating_sub(4096)..]).into_owned();
    let last = text.lines().rfind(|line| line.contains("ERROR"))?;
    PERMANENT_ERRORS
        .iter()
        .find(|(pattern, _)| last.contains(pattern))
        .map(|(_, meaning)| (*meaning).to_string())
}

/// Describes a file of the spool, limited to the WAL before the LSN `to`.
fn spool_segment(spool: &Path, name: &str, to: u64) -> Result<Option<WalSegment>> {
    let path = spool.join(name);
    let size = match files::metadata(&path) {
        Ok(meta) if meta.is_file() => meta.len(),
        // The segment was completed meanwhile, and the next listing has it under its final name.
        _ => return Ok(None),
    };
    let final_name = name.strip_suffix(PARTIAL_SUFFIX).unwrap_or(name);
    if is_hex(name.strip_suffix(HISTORY_SUFFIX).unwrap_or_default(), 8) {
        return Ok(Some(WalSegment {
            name: name.into(),
            path,
            completed: None,
            range: None,
            valid_bytes: size,
            size,
        }));
    }
    let Some(begin) = segment_start_lsn(final_name, size).filter(|begin| *begin < to) else {
        return Ok(None);
    };
    let end = (begin + size).min(to);
    let completed = (final_name != name).then(|| spool.join(final_name));
    Ok(Some(WalSegment {
        name: name.into(),
        path,
        completed,
        range: Some((begin, end)),
        valid_bytes: end - begin,
        size,
    }))
}

/// Moves the newest version of each fetched segment into `pg_wal`. It replaces those of the backup,
/// whose last segment ends at the backup's stop LSN. Returns the names of the segments, with those
/// of the newest timeline last.
fn install_segments(fetched: &Path, pg_wal: &Path) -> Result<Vec<String>> {
    let mut newest: BTreeMap<String, PathBuf> = BTreeMap::new();
    // The fetched parts are in the directories `0`, `1` and so on. A later part wins.
    for part in 0.. {
        let dir = fetched.join(part.to_string());
        if !files::is_dir(&dir) {
            break;
        }
        for entry in files::read_dir(dir.join(SEGMENTS_DIR))? {
            let entry = entry?;
            let Ok(name) = entry.file_name().into_string() else { continue };
            let final_name = name.strip_suffix(PARTIAL_SUFFIX).unwrap_or(&name).to_string();
            newest.insert(final_name, entry.path());
        }
    }
    for (name, path) in &newest {
        files::rename(path, pg_wal.join(name))?;
    }
    let mut segments: Vec<String> = newest.into_keys().filter(|name| is_hex(name, 24)).collect();
    let newest_timeline = segments.iter().map(|name| name[..8].to_string()).max();
    // Replay ends with the last segment of the newest timeline, even if an older timeline has later
    // ones.
    segments.sort_by_key(|name| {
        (Some(&name[..8]) == newest_timeline.as_deref(), name[8..].to_string())
    });
    Ok(segments)
}

#[cfg(test)]
#[allow(clippy::disallowed_methods, reason = "tests own their files")]
mod tests {
    use super::*;

    const SIZE: u64 = 16 << 20;

    #[test]
    fn segments_know_their_place() {
        assert_eq!(segment_start_lsn("000000010000000000000003", SIZE), Some(3 * SIZE));
        assert_eq!(
            segment_start_lsn("0000000A00000001000000FF", SIZE),
            Some((1 << 32) + 255 * SIZE)
        );
        for no in ["000000010000000000000003", "00000001000000000000000g", "archive_status"] {
            assert_eq!(segment_start_lsn(no, if no.ends_with('3') { 5 } else { SIZE }), None);
        }
        assert_eq!(
            format_lsn(segment_start_lsn("0000000A00000001000000FF", SIZE).unwrap()),
            "1/FF000000"
        );
    }

    #[test]
    fn only_whole_segments_before_a_backup_are_skipped() {
        let start = Some(wal_position("1", 1, 4 * SIZE + 40));
        let backup = BackupMetadata { start, ..BackupMetadata::default() };
        for (name, is_skipped) in [
            ("000000010000000000000003", true),
            ("000000010000000000000004", false),
            ("000000010000000000000003.partial", false),
            ("00000002.history", false),
        ] {
            assert_eq!(Postgres::PLAIN.precedes_backup(name, SIZE, &backup), is_skipped, "{name}");
            assert!(!Postgres::PLAIN.precedes_backup(name, SIZE, &BackupMetadata::default()));
        }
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
        let segments = install_segments(&dir.path().join("fetched"), &wal).unwrap();
        assert_eq!(segments.last().map(String::as_str), Some("000000020000000000000004"));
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
