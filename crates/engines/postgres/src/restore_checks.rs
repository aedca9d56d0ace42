//! Checks of restored data: that every database opens, and for restore tests how far recovery got,
//! and signs of corruption in the server's log. Tables and indexes are checked in
//! [`super::amcheck`].

use crate::{
    cells::Cells,
    connect::{Session, connect_admin, connect_admin_to, sql},
    error_classes::is_host_error,
    names::Name,
    tools::{format_lsn, parse_lsn},
};
use mainstay_drivers::{Result, engine::Node};
use mainstay_model::{
    backup::{BackupMetadata, Check},
    node::WalPosition,
    text::pluralize,
};

/// Opens every database that allows connections, templates too. One that an interrupted
/// `DROP DATABASE` has left invalid is only named, as it must not keep the others from a restore.
pub(super) async fn check_databases_open(node: &Node, session: &Session) -> Result<Check> {
    const NAME: &str = "databases";
    const DATABASES: &str = "
        SELECT textsend(datname::text), datconnlimit = -2
        FROM pg_database
        WHERE datallowconn
        ORDER BY datname";
    let mut opened = 0u64;
    let mut invalid = String::new();
    for row in session.query(DATABASES, &[]).await.map_err(sql("listing the databases"))? {
        let database = Name::new(row.cell(0)?);
        if row.cell::<bool>(1)? {
            invalid += &format!("; {database} is invalid since an unfinished DROP DATABASE");
        } else if connect_admin_to(node, &database).await?.is_some() {
            opened += 1;
        } else {
            let detail = format!("database {database} cannot be opened: its files are missing");
            return Ok(Check::new(NAME, false, detail));
        }
    }
    Ok(Check::new(NAME, true, format!("{} opened{invalid}", pluralize(opened, "database"))))
}

/// Checks that recovery has reached the backup's stop LSN; otherwise the data is older than the
/// backup. A later LSN passes: the backup's WAL ends at the stop LSN, but the server may report the
/// end of the last record after a page header.
pub(super) async fn check_recovery_point(
    node: &Node,
    metadata: &BackupMetadata,
) -> Result<Option<Check>> {
    const REPLAY_LSN: &str = "SELECT pg_last_wal_replay_lsn()::text";
    let Some(stop) = &metadata.stop else { return Ok(None) };
    let session = connect_admin(node).await?;
    let replay_lsn: Option<String> = session
        .query_one_scalar(REPLAY_LSN, &[])
        .await
        .map_err(sql("reading the recovery position"))?;
    Ok(Some(compare_with_stop(replay_lsn.as_deref().and_then(parse_lsn), stop)))
}

fn compare_with_stop(replay_lsn: Option<u64>, stop: &WalPosition) -> Check {
    const NAME: &str = "point";
    let Some(replay_lsn) = replay_lsn else {
        return Check::skipped(NAME, "the server does not report how far it was recovered");
    };
    let detail =
        format!("recovered to {}; the backup ended at {}", format_lsn(replay_lsn), stop.text);
    Check::new(NAME, replay_lsn >= stop.bytes, detail)
}

/// Whether a line of the server's log reports damaged data or a crash. A user's statement that the
/// log quotes does not count. Nor does a killed process or an exhausted host, which say nothing
/// about the data.
pub(super) fn reports_damage(line: &str) -> bool {
    const DAMAGE: [&str; 8] = [
        "invalid page in block",
        "page verification failed",
        "could not read block",
        "unexpected data beyond EOF",
        "is corrupted",
        "corrupted page pointers",
        "missing chunk number",
        "was terminated by signal",
    ];
    let Some((severity, message)) = ["PANIC:", "FATAL:", "ERROR:", "WARNING:", "LOG:"]
        .iter()
        .find_map(|s| Some((*s, line.split_once(s)?.1)))
    else {
        return false;
    };
    let was_killed = message.contains("was terminated by signal 9")
        || message.contains("was terminated by signal 15");
    !was_killed
        && !is_host_error(message)
        && (severity == "PANIC:" || DAMAGE.iter().any(|words| message.contains(words)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_older_point_will_not_do() {
        let stop = WalPosition::from_bytes("1/1", "0/3000100", 0x300_0100);
        for (replay_lsn, ok) in
            [(0x300_0100, true), (0x300_00f8, false), (0x300_0108, true), (0, false)]
        {
            let check = compare_with_stop(Some(replay_lsn), &stop);
            assert!(check.ok == ok, "{check:?}");
            assert!(check.detail.ends_with("the backup ended at 0/3000100"), "{check:?}");
        }
        assert!(!compare_with_stop(None, &stop).failed());
    }

    #[test]
    fn damage_is_told_from_everyday_words() {
        let line = |rest: &str| format!("2026-11-30 10:00:00.000 UTC [12] {rest}");
        for bad in [
            "PANIC:  could not locate a valid checkpoint record",
            "WARNING:  page verification failed, calculated checksum 1 but expected 2",
            "ERROR:  invalid page in block 3 of relation base/1/2",
            "LOG:  server process (PID 9) was terminated by signal 11: Segmentation fault",
        ] {
            assert!(reports_damage(&line(bad)), "{bad}");
        }
        for fine in [
            "LOG:  invalid record length at 0/2000100: wanted 24, got 0",
            "LOG:  database system is ready to accept connections",
            "STATEMENT:  SELECT 'PANIC', 'is corrupted'",
            "ERROR:  relation \"panic\" does not exist at character 15",
            "LOG:  server process (PID 9) was terminated by signal 9: Killed",
            "PANIC:  could not write to file \"pg_wal/xlogtemp.9\": No space left on device",
        ] {
            assert!(!reports_damage(&line(fine)), "{fine}");
        }
    }
}
