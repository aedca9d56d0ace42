//! Checks for restore tests, beyond those of every restore: how far recovery got, and signs of
//! corruption in the server's log. Tables and indexes are checked in [`super::amcheck`].

use crate::{
    connect::{admin, sql},
    error_classes::is_of_the_host,
    tools::{lsn, parse_lsn},
};
use mainstay_drivers::{Result, engine::Node};
use mainstay_model::{
    backup::{BackupMetadata, Check},
    node::WalPosition,
};

/// Whether the data came to the point of the backup: what ended before it is an older one. A
/// recovery remembers where its last record ended. One that went on is whole all the same, and only
/// told: the log of a backup is cut where the backup ended, but a server may put the end of its
/// last record behind the head of a page.
pub(super) async fn point(node: &Node, facts: &BackupMetadata) -> Result<Option<Check>> {
    const CAME_TO: &str = "SELECT pg_last_wal_replay_lsn()::text";
    let Some(stop) = &facts.stop else { return Ok(None) };
    let session = admin(node).await?;
    let came_to: Option<String> = session
        .query_one_scalar(CAME_TO, &[])
        .await
        .map_err(sql("reading the recovery position"))?;
    Ok(Some(judged(came_to.as_deref().and_then(parse_lsn), stop)))
}

fn judged(came_to: Option<u64>, stop: &WalPosition) -> Check {
    const NAME: &str = "point";
    let Some(came_to) = came_to else {
        return Check::skipped(NAME, "the server does not report how far it was recovered");
    };
    let told = format!("recovered to {}; the backup ended at {}", lsn(came_to), stop.text);
    Check::new(NAME, came_to >= stop.bytes, told)
}

/// Words with which the server speaks of damaged data or of its own end; a user's statement that is
/// quoted in the log is not among its words. A process that was killed, and a host that is out of
/// something, say nothing about the data.
pub(super) fn is_alarm(line: &str) -> bool {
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
    let Some((severity, said)) = ["PANIC:", "FATAL:", "ERROR:", "WARNING:", "LOG:"]
        .iter()
        .find_map(|s| Some((*s, line.split_once(s)?.1)))
    else {
        return false;
    };
    let killed =
        said.contains("was terminated by signal 9") || said.contains("was terminated by signal 15");
    !killed
        && !is_of_the_host(said)
        && (severity == "PANIC:" || DAMAGE.iter().any(|words| said.contains(words)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_older_point_will_not_do() {
        let stop = WalPosition::from_bytes("1/1", "0/3000100", 0x300_0100);
        for (came_to, ok) in
            [(0x300_0100, true), (0x300_00f8, false), (0x300_0108, true), (0, false)]
        {
            let check = judged(Some(came_to), &stop);
            assert!(check.ok == ok, "{check:?}");
            assert!(check.detail.ends_with("the backup ended at 0/3000100"), "{check:?}");
        }
        assert!(!judged(None, &stop).failed());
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
            assert!(is_alarm(&line(bad)), "{bad}");
        }
        for fine in [
            "LOG:  invalid record length at 0/2000100: wanted 24, got 0",
            "LOG:  database system is ready to accept connections",
            "STATEMENT:  SELECT 'PANIC', 'is corrupted'",
            "ERROR:  relation \"panic\" does not exist at character 15",
            "LOG:  server process (PID 9) was terminated by signal 9: Killed",
            "PANIC:  could not write to file \"pg_wal/xlogtemp.9\": No space left on device",
        ] {
            assert!(!is_alarm(&line(fine)), "{fine}");
        }
    }
}
