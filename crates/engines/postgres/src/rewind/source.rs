//! The current primary as the source of a rewind: finds where its timeline forked from the former
//! primary's, and reads its WAL.

use crate::{
    access::REPLICATION,
    cells::Cells,
    config::slot_name,
    connect::{Session, connect_admin, connect_peer, sql},
    replicate::ensure_slot,
    tools::parse_lsn,
    wal_names::{HISTORY_SUFFIX, segment_name, segment_start_lsn},
};
use mainstay_drivers::{
    Result,
    engine::{ClusterPeer, Node},
    files::{self, unblocked},
};
use mainstay_engine_support::private_file;
use mainstay_model::{Error, ErrorCode, node::WalPosition};
use std::{os::unix::fs::FileExt, path::Path};

/// The functions that `pg_rewind` calls. They read only the data directory, which the replication
/// role can do with a base backup too.
const REWIND_FUNCTIONS: &str = "pg_ls_dir(text, boolean, boolean), pg_stat_file(text, boolean), pg_read_binary_file(text), \
                         pg_read_binary_file(text, bigint, bigint, boolean)";
const ACTION: &str = "reading the WAL of the primary";
/// How many bytes of the WAL before the fork are compared.
const COMPARED_BYTES: u64 = 8192;

/// Grants or revokes the functions that a rewind needs. The commit of the `REVOKE` also flushes the
/// WAL that the rewound node must replay before it accepts connections.
pub(super) async fn set_access(primary: &Node, is_allowed: bool) -> Result<()> {
    const IS_CONTROL_FILE_BEHIND: &str = "SELECT lpad(upper(to_hex(timeline_id)), 8, '0') <> left(pg_walfile_name(pg_current_wal_lsn()), 8) FROM pg_control_checkpoint()";
    let action = "preparing the primary for a rewind";
    let session = connect_admin(primary).await?;
    let change = match is_allowed {
        true => format!("GRANT EXECUTE ON FUNCTION {REWIND_FUNCTIONS} TO {REPLICATION}"),
        false => format!("REVOKE EXECUTE ON FUNCTION {REWIND_FUNCTIONS} FROM {REPLICATION}"),
    };
    // A synchronous commit might wait for the very replica that is being rewound.
    session
        .batch_execute(&format!("SET synchronous_commit = local; {change}"))
        .await
        .map_err(sql(action))?;
    // `pg_rewind` reads the timeline from the control file, which gets the new one only with the
    // next checkpoint after a promotion.
    let is_behind: bool =
        session.query_one_scalar(IS_CONTROL_FILE_BEHIND, &[]).await.map_err(sql(action))?;
    if is_behind {
        session.batch_execute("CHECKPOINT").await.map_err(sql(action))?;
    }
    Ok(())
}

/// The point at which the primary's timeline forked from that of the former primary.
#[derive(Clone, Copy)]
pub(super) struct Fork {
    /// The former primary's timeline, which ends at `lsn` in the primary's history.
    pub timeline: u32,
    pub lsn: u64,
    pub segment_bytes: u64,
}

impl Fork {
    /// Returns the name of the segment of the old timeline that has this LSN.
    pub fn segment(&self, lsn: u64) -> String {
        segment_name(self.timeline, lsn / self.segment_bytes, self.segment_bytes)
    }
}

/// A session on the current primary, with its node name, system identifier and timeline.
pub(super) struct Source {
    session: Session,
    name: String,
    system: String,
    timeline: u32,
    segment_bytes: u64,
}

impl Source {
    /// Connects to the primary. The node's slot retains the primary's WAL from now on, if it has
    /// not done so since the promotion.
    pub async fn connect(node: &Node, upstream: &ClusterPeer) -> Result<Source> {
        const FACTS: &str = "SELECT system_identifier::text, timeline_id, bytes_per_wal_segment
                               FROM pg_control_system(), pg_control_checkpoint(), pg_control_init()";
        let session = connect_peer(node, upstream).await?;
        ensure_slot(&session, &slot_name(&node.plan.name)).await?;
        let row = session.query_one(FACTS, &[]).await.map_err(sql(ACTION))?;
        let number = |column: usize| row.cell::<i32>(column).map(i32::unsigned_abs);
        let source = Source {
            session,
            name: upstream.name.clone(),
            system: row.cell(0)?,
            timeline: number(1)?,
            segment_bytes: number(2)?.into(),
        };
        let is_valid = source.segment_bytes >= 1 << 20;
        is_valid.then_some(source).ok_or_else(|| {
            Error::failed(
                ErrorCode::EngineRefused,
                "the primary reports impossible sizes of its files",
            )
        })
    }

    /// Finds the fork, and checks that both nodes have the same WAL before it. `end` is the end of
    /// the WAL in `data`.
    pub async fn find_fork(&self, data: &Path, end: &WalPosition) -> Result<Fork> {
        let unrelated = || {
            Error::conflict(
                ErrorCode::OtherHistory,
                format!("the history of {} does not continue its own", self.name),
            )
        };
        let timeline = end
            .history
            .strip_prefix(&format!("{}/", self.system))
            .and_then(|number| number.parse::<u32>().ok());
        let timeline = timeline.filter(|old| *old < self.timeline).ok_or_else(unrelated)?;
        let primary_history = self
            .read(&format!("{:08X}{HISTORY_SUFFIX}", self.timeline), 0, self.segment_bytes)
            .await?;
        let old_history =
            unblocked::read_to_string(data.join(format!("pg_wal/{timeline:08X}{HISTORY_SUFFIX}")))
                .await
                .unwrap_or_default();
        let (lsn, next_timeline) =
            find_switch(&old_history, timeline, &String::from_utf8_lossy(&primary_history))
                .ok_or_else(unrelated)?;
        if end.bytes < lsn {
            return Err(Error::integrity(format!(
                "its WAL has lost changes that it sent to {}",
                self.name
            )));
        }
        // A primary that once started with a shortened WAL has written other records at the same
        // positions. The first file of a timeline begins with a copy of the timeline before it.
        let fork = Fork { timeline, lsn, segment_bytes: self.segment_bytes };
        let length = (lsn % self.segment_bytes).min(COMPARED_BYTES);
        let offset = lsn % self.segment_bytes - length;
        let next_timeline = next_timeline.unwrap_or(self.timeline);
        let first_segment = Fork { timeline: next_timeline, ..fork }.segment(lsn);
        let copied = self.read(&first_segment, offset, length).await?;
        let mut original = vec![0; length as usize];
        if length > 0 {
            let read = files::open(data.join("pg_wal").join(fork.segment(lsn)))
                .and_then(|file| file.read_exact_at(&mut original, offset));
            read.map_err(|e| {
                Error::from(e).context("reading its WAL from the time of the promotion")
            })?;
        }
        if original == copied { Ok(fork) } else { Err(unrelated()) }
    }

    /// Fails if the primary no longer has the WAL from this LSN on. It removes its oldest WAL
    /// first.
    pub async fn require_wal_from(&self, lsn: u64) -> Result<()> {
        if self.segments().await?.iter().any(|(_, begin)| *begin <= lsn) {
            Ok(())
        } else {
            Err(self.missing_wal_error())
        }
    }

    /// Fetches the segments before the fork that the node lacks, as `pg_rewind` reads its WAL back
    /// to the last checkpoint before the fork.
    pub async fn fetch_missing_wal(&self, old: &Node, fork: Fork) -> Result<()> {
        for (name, begin) in self.segments().await? {
            let path = old.paths.data.join("pg_wal").join(&name);
            if begin + self.segment_bytes <= fork.lsn && !files::exists(&path) {
                old.put_files(vec![private_file(
                    path,
                    self.read(&name, 0, self.segment_bytes).await?,
                )])
                .await?;
            }
        }
        Ok(())
    }

    /// Lists the primary's WAL segments, each with its first LSN.
    async fn segments(&self) -> Result<Vec<(String, u64)>> {
        let rows = self
            .session
            .query("SELECT pg_ls_dir('pg_wal', false, false)", &[])
            .await
            .map_err(sql(ACTION))?;
        let names = rows.iter().map(|row| row.cell::<String>(0)).collect::<Result<Vec<_>>>()?;
        Ok(names
            .into_iter()
            .filter_map(|name| {
                segment_start_lsn(&name, self.segment_bytes).map(|begin| (name, begin))
            })
            .collect())
    }

    /// Reads up to `length` bytes of a file in the primary's `pg_wal`.
    async fn read(&self, name: &str, offset: u64, length: u64) -> Result<Vec<u8>> {
        let query =
            format!("SELECT pg_read_binary_file('pg_wal/' || $1::text, {offset}, {length}, true)");
        let row = self.session.query_one(query.as_str(), &[&name]).await.map_err(sql(ACTION))?;
        row.cell::<Option<Vec<u8>>>(0)?.ok_or_else(|| self.missing_wal_error())
    }

    fn missing_wal_error(&self) -> Error {
        let message = format!(
            "{} no longer has the WAL since the promotion, which max_slot_wal_keep_size limits",
            self.name
        );
        Error::failed(ErrorCode::LogMissing, message)
    }
}

/// Returns the LSN at which `primary_history` leaves `timeline`, and the next timeline that it
/// lists. A history file does not list its own timeline, so there is none if that comes next.
/// `old_history` is the history file of `timeline`, and must be the beginning of `primary_history`.
fn find_switch(
    old_history: &str,
    timeline: u32,
    primary_history: &str,
) -> Option<(u64, Option<u32>)> {
    let parse = |line: &str| {
        let mut words = line.split_whitespace();
        Some((words.next()?.parse::<u32>().ok()?, parse_lsn(words.next()?)?))
    };
    let old_history: Vec<_> = old_history.lines().filter_map(parse).collect();
    let primary_history: Vec<_> = primary_history.lines().filter_map(parse).collect();
    let ((ended_timeline, lsn), later) =
        primary_history.strip_prefix(old_history.as_slice())?.split_first()?;
    (*ended_timeline == timeline).then(|| (*lsn, later.first().map(|(next, _)| *next)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_history_that_continues_the_own_has_a_fork() {
        let primary_history = "1\t0/10\tno target\n\n3\t0/30\tno target\n";
        for (old_history, timeline, expected) in [
            ("", 1, Some((0x10, Some(3)))),
            ("1\t0/10\tno target\n", 3, Some((0x30, None))),
            ("1\t0/10\tno target\n", 2, None),
            ("1\t0/18\tno target\n", 3, None),
            ("", 3, None),
            (primary_history, 4, None),
        ] {
            assert_eq!(
                find_switch(old_history, timeline, primary_history),
                expected,
                "{old_history} {timeline}"
            );
        }
    }
}
