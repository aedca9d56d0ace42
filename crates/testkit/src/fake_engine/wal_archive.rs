//! WAL archiving of the fake engine: rows are copied into the spool, each with the time when it was
//! first seen. No receiver process is needed. A log position is a row count, and each segment is
//! named after the number of its first row.

use super::{
    FakeEngine,
    database::{position_of, read_db, read_log, write_log},
    segments::{read_segment, segment_path, segment_starts},
};
use async_trait::async_trait;
use mainstay_drivers::{
    Result,
    changes::ChangeLog,
    engine::Node,
    wal_archive::{
        ReplayTarget, SEGMENTS_DIR, SpoolEnd, WalArchiver, WalReceiver, WalSegment, replay_error,
    },
};
use mainstay_model::{Error, Time, backup::Check};
use std::{
    collections::BTreeMap,
    path::{Path, PathBuf},
};

const SEGMENT_ROWS: usize = 16;

#[async_trait]
impl WalArchiver for FakeEngine {
    async fn ensure_archiving(&self, _: &Node, _: &Path, _: bool) -> Result<Option<WalReceiver>> {
        self.faults.before("engine.keep_log").await?;
        self.faults.after("engine.keep_log")?;
        Ok(None)
    }

    /// Appends the database's new rows to the spool, and returns where the spool ends. The archive
    /// is broken if the database has fewer rows than the spool.
    async fn spool_end(&self, node: &Node, spool: &Path) -> Result<SpoolEnd> {
        let _guard = self.files_lock.lock();
        let at = crate::now();
        let server = self
            .server_on(&node.paths.data)
            .ok_or_else(|| Error::unavailable("connect".into(), "connection refused"))?;
        let db = read_db(&server.data)?;
        let rows = read_log(&server.data);
        let newest = segment_starts(spool).pop().unwrap_or(0);
        let mut tail = read_segment(&segment_path(spool, newest));
        let Some(new) = rows.get(newest + tail.len()..) else {
            let broken = Some("the database went back".to_string());
            return Ok(SpoolEnd {
                position: position_of(&db, 0),
                at: None,
                broken,
                replicas_differ: false,
            });
        };
        tail.extend(new.iter().map(|row| (at.micros(), row.clone())));
        for (n, rows) in tail.chunks(SEGMENT_ROWS).enumerate() {
            let temporary = spool.join("rows.new");
            std::fs::write(
                &temporary,
                rows.iter().map(|(at, row)| format!("{at} {row}\n")).collect::<String>(),
            )?;
            std::fs::rename(temporary, segment_path(spool, newest + n * SEGMENT_ROWS))?;
        }
        Ok(SpoolEnd {
            position: position_of(&db, rows.len()),
            at: Some(at),
            broken: None,
            replicas_differ: false,
        })
    }

    fn list_segments(&self, spool: &Path, from: u64, to: u64) -> Result<Vec<WalSegment>> {
        let _guard = self.files_lock.lock();
        let mut segments = vec![];
        for first in segment_starts(spool) {
            let path = segment_path(spool, first);
            let end = to.min((first + read_segment(&path).len()) as u64);
            if end > from.max(first as u64) {
                let size = std::fs::metadata(&path)?.len();
                let range = Some((first as u64, end));
                segments.push(WalSegment {
                    name: format!("{first:010}"),
                    path,
                    completed: None,
                    range,
                    valid_bytes: size,
                    size,
                });
            }
        }
        Ok(segments)
    }

    fn changes(&self) -> Option<&dyn ChangeLog> {
        Some(self)
    }

    async fn release_wal(&self, _: &Node) -> Result<()> {
        self.faults.before("engine.release_log").await?;
        self.faults.after("engine.release_log")
    }

    /// Does the whole replay: appends the archived rows that follow the restored ones, up to the
    /// first gap or the first row that is later than `until`. The row `unreplayable` fails.
    async fn prepare_replay(&self, node: &Node, fetched: &Path, goal: &ReplayTarget) -> Result<()> {
        self.faults.before("engine.replay").await?;
        let until = goal.until;
        let parts: Vec<PathBuf> =
            (0..).map(|n| fetched.join(n.to_string())).take_while(|part| part.is_dir()).collect();
        // The time and the text of each archived row, by its number.
        let mut log = BTreeMap::new();
        for dir in parts.iter().map(|part| part.join(SEGMENTS_DIR)) {
            log.extend(
                segment_starts(&dir)
                    .into_iter()
                    .flat_map(|first| (first..).zip(read_segment(&segment_path(&dir, first)))),
            );
        }
        let mut rows = read_log(&node.paths.data);
        let is_replayed = |count: usize, at: i64| match &goal.stop {
            Some(stop) => (count as u64) < stop.position - u64::from(!stop.is_inclusive),
            None => at <= until.micros(),
        };
        while let Some((at, row)) =
            log.remove(&rows.len()).filter(|(at, _)| is_replayed(rows.len(), *at))
        {
            if row == "unreplayable" {
                return Err(replay_error("the row does not fit".into(), Some(Time(at - 1))));
            }
            rows.push(row);
        }
        write_log(&node.paths.data, &rows)?;
        std::fs::remove_dir_all(fetched)?;
        self.faults.after("engine.replay")
    }

    async fn finish_replay(&self, node: &Node, goal: &ReplayTarget) -> Result<Check> {
        self.faults.before("engine.replayed").await?;
        Ok(Check::new(
            "replay",
            true,
            format!("{} rows up to {goal}", read_log(&node.paths.data).len()),
        ))
    }
}
