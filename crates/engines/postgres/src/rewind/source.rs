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

/// With these, a role reads the data directory and nothing else. The replication role can do that
/// by a base backup too.
const FUNCTIONS: &str = "pg_ls_dir(text, boolean, boolean), pg_stat_file(text, boolean), pg_read_binary_file(text), \
                         pg_read_binary_file(text, bigint, bigint, boolean)";
const DOING: &str = "reading the WAL of the primary";
/// So much of the WAL before the fork is compared.
const COMPARED_BYTES: u64 = 8192;

/// The commit of the `REVOKE` also flushes the WAL that the rewound node must replay before it
/// accepts connections.
pub(super) async fn allow(primary: &Node, is_allowed: bool) -> Result<()> {
    const LAGS: &str = "SELECT lpad(upper(to_hex(timeline_id)), 8, '0') <> left(pg_walfile_name(pg_current_wal_lsn()), 8) FROM pg_control_checkpoint()";
    let doing = "preparing the primary for a rewind";
    let session = connect_admin(primary).await?;
    let change = match is_allowed {
        true => format!("GRANT EXECUTE ON FUNCTION {FUNCTIONS} TO {REPLICATION}"),
        false => format!("REVOKE EXECUTE ON FUNCTION {FUNCTIONS} FROM {REPLICATION}"),
    };
    // Commits may be waiting for the very replica that is rewound.
    session
        .batch_execute(&format!("SET synchronous_commit = local; {change}"))
        .await
        .map_err(sql(doing))?;
    // `pg_rewind` reads the timeline from the control file, which learns of a promotion with the
    // next checkpoint.
    let lags: bool = session.query_one_scalar(LAGS, &[]).await.map_err(sql(doing))?;
    if lags {
        session.batch_execute("CHECKPOINT").await.map_err(sql(doing))?;
    }
    Ok(())
}

/// Where the primary left the timeline of the former primary.
#[derive(Clone, Copy)]
pub(super) struct Fork {
    pub timeline: u32,
    pub at: u64,
    pub segment_bytes: u64,
}

impl Fork {
    /// The name of the file of that timeline which has the position.
    pub fn segment(&self, position: u64) -> String {
        segment_name(self.timeline, position / self.segment_bytes, self.segment_bytes)
    }
}

pub(super) struct Source {
    session: Session,
    name: String,
    system: String,
    timeline: u32,
    segment_bytes: u64,
}

impl Source {
    /// The node's slot keeps the primary's WAL from now on, if it has not done so since the
    /// promotion.
    pub async fn connect(node: &Node, upstream: &ClusterPeer) -> Result<Source> {
        const FACTS: &str = "SELECT system_identifier::text, timeline_id, bytes_per_wal_segment
                               FROM pg_control_system(), pg_control_checkpoint(), pg_control_init()";
        let session = connect_peer(node, upstream).await?;
        ensure_slot(&session, &slot_name(&node.plan.name)).await?;
        let row = session.query_one(FACTS, &[]).await.map_err(sql(DOING))?;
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

    /// `end` is the end of the WAL in `data`.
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
        let timeline = timeline.filter(|own| *own < self.timeline).ok_or_else(unrelated)?;
        let theirs = self
            .read(&format!("{:08X}{HISTORY_SUFFIX}", self.timeline), 0, self.segment_bytes)
            .await?;
        let own =
            unblocked::read_to_string(data.join(format!("pg_wal/{timeline:08X}{HISTORY_SUFFIX}")))
                .await
                .unwrap_or_default();
        let (at, next) =
            find_switch(&own, timeline, &String::from_utf8_lossy(&theirs)).ok_or_else(unrelated)?;
        if end.bytes < at {
            return Err(Error::integrity(format!(
                "its WAL has lost changes that it sent to {}",
                self.name
            )));
        }
        // A primary that once started with a shortened WAL has written other records at the same
        // positions. The first file of a timeline begins with a copy of the timeline before it.
        let fork = Fork { timeline, at, segment_bytes: self.segment_bytes };
        let length = (at % self.segment_bytes).min(COMPARED_BYTES);
        let offset = at % self.segment_bytes - length;
        let copied = self
            .read(
                &Fork { timeline: next.unwrap_or(self.timeline), ..fork }.segment(at),
                offset,
                length,
            )
            .await?;
        let mut original = vec![0; length as usize];
        if length > 0 {
            let read = files::open(data.join("pg_wal").join(fork.segment(at)))
                .and_then(|file| file.read_exact_at(&mut original, offset));
            read.map_err(|e| {
                Error::from(e).context("reading its WAL from the time of the promotion")
            })?;
        }
        if original == copied { Ok(fork) } else { Err(unrelated()) }
    }

    /// The server removes its oldest WAL first.
    pub async fn require_wal_from(&self, position: u64) -> Result<()> {
        if self.segments().await?.iter().any(|(_, begin)| *begin <= position) {
            Ok(())
        } else {
            Err(self.lacks_wal())
        }
    }

    /// `pg_rewind` reads the node's WAL back to the last checkpoint before the fork.
    pub async fn fetch_missing_wal(&self, old: &Node, fork: Fork) -> Result<()> {
        for (name, begin) in self.segments().await? {
            let path = old.paths.data.join("pg_wal").join(&name);
            if begin + self.segment_bytes <= fork.at && !files::exists(&path) {
                old.put_files(vec![private_file(
                    path,
                    self.read(&name, 0, self.segment_bytes).await?,
                )])
                .await?;
            }
        }
        Ok(())
    }

    /// The names of the WAL files, and where each begins.
    async fn segments(&self) -> Result<Vec<(String, u64)>> {
        let rows = self
            .session
            .query("SELECT pg_ls_dir('pg_wal', false, false)", &[])
            .await
            .map_err(sql(DOING))?;
        let names = rows.iter().map(|row| row.cell::<String>(0)).collect::<Result<Vec<_>>>()?;
        Ok(names
            .into_iter()
            .filter_map(|name| {
                segment_start_lsn(&name, self.segment_bytes).map(|begin| (name, begin))
            })
            .collect())
    }

    async fn read(&self, name: &str, offset: u64, length: u64) -> Result<Vec<u8>> {
        let query =
            format!("SELECT pg_read_binary_file('pg_wal/' || $1::text, {offset}, {length}, true)");
        let row = self.session.query_one(query.as_str(), &[&name]).await.map_err(sql(DOING))?;
        row.cell::<Option<Vec<u8>>>(0)?.ok_or_else(|| self.lacks_wal())
    }

    fn lacks_wal(&self) -> Error {
        let sentence = format!(
            "{} no longer has the WAL since the promotion, which max_slot_wal_keep_size limits",
            self.name
        );
        Error::failed(ErrorCode::LogMissing, sentence)
    }
}

/// Where the history file `theirs` leaves `timeline`, whose own history file is `own`, and the next
/// timeline that it lists.
fn find_switch(own: &str, timeline: u32, theirs: &str) -> Option<(u64, Option<u32>)> {
    let parse = |line: &str| {
        let mut words = line.split_whitespace();
        Some((words.next()?.parse::<u32>().ok()?, parse_lsn(words.next()?)?))
    };
    let own: Vec<_> = own.lines().filter_map(parse).collect();
    let theirs: Vec<_> = theirs.lines().filter_map(parse).collect();
    let ((left, at), later) = theirs.strip_prefix(own.as_slice())?.split_first()?;
    (*left == timeline).then(|| (*at, later.first().map(|(next, _)| *next)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_history_that_continues_the_own_has_a_fork() {
        let theirs = "1\t0/10\tno target\n\n3\t0/30\tno target\n";
        for (own, timeline, expected) in [
            ("", 1, Some((0x10, Some(3)))),
            ("1\t0/10\tno target\n", 3, Some((0x30, None))),
            ("1\t0/10\tno target\n", 2, None),
            ("1\t0/18\tno target\n", 3, None),
            ("", 3, None),
            (theirs, 4, None),
        ] {
            assert_eq!(find_switch(own, timeline, theirs), expected, "{own} {timeline}");
        }
    }
}
