//! Ends a backup and produces its last entries: the backup label, the manifest, the control file
//! and the WAL.

use super::{
    BackupStart, MANIFEST, damage,
    ledger::{Damaged, Ledger},
    manifest::{self, Range},
    now,
    pieces::{ManifestEntry, PIECES, PieceIndex, Sum},
    readers::Segment,
    walk::{self, dir_entry},
};
use crate::{
    cells::Cells,
    connect::{Session, sql},
    probe::ServerStatus,
    survey::DatabaseSurvey,
    tools::{format_lsn, parse_lsn},
    wal_names::segment_name,
};
use mainstay_drivers::{
    Result,
    engine::Node,
    files::{self, unblocked},
    gate::CaptureGate,
    rewind::is_unverified,
    storage::{BaseReuse, SourceEntry, SourceEntryKind},
};
use mainstay_model::{
    Error, ErrorCode, Time,
    backup::{BackupMetadata, DamagedTable},
    node::NodeRole,
};
use std::{
    collections::{BTreeMap, VecDeque},
    io::{self, Cursor},
    path::{Path, PathBuf},
    sync::Arc,
    time::Duration,
};

enum TrailerItem {
    Dir,
    Bytes(Vec<u8>),
    /// One log segment of `size`, of which `valid` bytes belong to the backup.
    Segment {
        file: PathBuf,
        valid: u64,
        size: u64,
    },
}

/// What was read of the data directory.
pub(super) struct ScanResult {
    pub lines: Vec<ManifestEntry>,
    pub damaged: Vec<Damaged>,
}

/// Entries below `late`, in path order, and what they tell.
#[derive(Default)]
pub(super) struct BackupTrailer {
    items: VecDeque<(PathBuf, TrailerItem)>,
    stop: u64,
    after: DatabaseSurvey,
    damaged: Vec<DamagedTable>,
    at: Time,
    as_of: Time,
}

impl BackupTrailer {
    pub async fn gather(
        node: &Node,
        session: &Session,
        begun: &BackupStart,
        read: ScanResult,
        gate: Option<&dyn CaptureGate>,
    ) -> Result<BackupTrailer> {
        let mut lines = read.lines;
        let data = node.paths.data.clone();
        let control = read_settled(&data.join(walk::CONTROL)).await?;
        let as_of = data_as_of(session, begun).await?;
        let (stop, label) = end(session, begun).await?;
        if let Some(gate) = gate {
            gate.report_point_fixed();
        }
        let after = DatabaseSurvey::take(node, session).await?;
        let damaged =
            damage::named(node, session, damage::lasting(read.damaged, begun.start, stop)).await?;
        let at = now();
        for (path, bytes) in
            [("backup_label", label.as_bytes()), (walk::CONTROL, control.as_slice())]
        {
            let sum = Sum::crc32c(crc32c::crc32c(bytes));
            lines.push(ManifestEntry {
                path: path.into(),
                size: bytes.len() as u64,
                modified: at.micros() / 1_000_000,
                sum,
                pieces: None,
            });
        }
        let pieces = begun.piece.map(|piece| PieceIndex::of(piece, &lines));
        let list =
            manifest::render(&lines, &Range { timeline: begun.timeline, start: begun.start, stop });
        let mut items: BTreeMap<PathBuf, TrailerItem> = log(&data.join("pg_wal"), begun, stop)?;
        items.insert("late".into(), TrailerItem::Dir);
        items.insert("late/backup_label".into(), TrailerItem::Bytes(label.into_bytes()));
        items.insert(MANIFEST.into(), TrailerItem::Bytes(list.into_bytes()));
        items.insert("late/global".into(), TrailerItem::Dir);
        items.insert(Path::new("late").join(walk::CONTROL), TrailerItem::Bytes(control));
        items.insert("late/pg_wal".into(), TrailerItem::Dir);
        if let Some(pieces) = pieces {
            items.insert("pieces".into(), TrailerItem::Dir);
            items.insert(PIECES.into(), TrailerItem::Bytes(pieces.render()));
        }
        Ok(BackupTrailer { items: items.into_iter().collect(), stop, after, damaged, at, as_of })
    }

    pub fn remaining(&self) -> usize {
        self.items.len()
    }

    pub fn next(&mut self, ledger: &Arc<Ledger>) -> Result<Option<SourceEntry>> {
        let Some((path, item)) = self.items.pop_front() else { return Ok(None) };
        let (size, open): (u64, mainstay_drivers::storage::FileOpener) = match item {
            TrailerItem::Dir => return Ok(Some(dir_entry(path, 0o700, self.at))),
            TrailerItem::Bytes(bytes) => {
                (bytes.len() as u64, Box::new(move || Ok(Box::new(Cursor::new(bytes)))))
            }
            TrailerItem::Segment { file, valid, size } => {
                let ticket = ledger.ticket(&file.to_string_lossy());
                (
                    size,
                    Box::new(move || {
                        Ok(Box::new(Segment::new(files::open(&file)?, valid, size, ticket))
                            as Box<dyn io::Read + Send>)
                    }),
                )
            }
        };
        Ok(Some(SourceEntry {
            path,
            mode: 0o600,
            mtime: self.at,
            kind: SourceEntryKind::File {
                size: Some(size),
                may_vanish: false,
                open,
                reuse: BaseReuse::Nothing,
            },
        }))
    }

    pub fn facts(
        &self,
        node: &Node,
        begun: &BackupStart,
        before: &DatabaseSurvey,
    ) -> BackupMetadata {
        let user = &node.plan.accounts.user;
        let names = [("role", Some(user.user.clone())), ("database", user.database.clone())];
        BackupMetadata {
            users: vec![],
            shards: vec![],
            slots: None,
            provenance: None,
            contents: None,
            engine: node.plan.engine.clone(),
            engine_version: begun.version.clone(),
            builds: vec![],
            packages: Default::default(),
            history: begun.system.clone(),
            start: Some(begun.position(begun.start)),
            stop: Some(begun.position(self.stop)),
            exact: before.unchanged_counts(&self.after),
            estimates: self.after.rows.clone(),
            names: names.into_iter().filter_map(|(k, v)| Some((k.to_string(), v?))).collect(),
            roles: self.after.roles.clone(),
            memory_bytes: None,
            node: node.plan.name.clone(),
            role: Some(begun.role),
            damaged: self.damaged.clone(),
            is_unverified: is_unverified(&node.paths.data),
            unlogged: self.after.unlogged.clone(),
            memory_tables: vec![],
            tools: std::iter::once(("postgres".to_string(), begun.version.clone()))
                .chain(self.after.extension.clone())
                .collect(),
            incremental: None,
            has_node_directories: false,
            stopped_at: Some(self.at),
            as_of: Some(self.as_of),
        }
    }
}

/// A replica may lag. It had caught up when the backup began, and has every transaction up to the
/// last that it replayed.
async fn data_as_of(session: &Session, begun: &BackupStart) -> Result<Time> {
    const LAST: &str =
        "SELECT (extract(epoch FROM pg_last_xact_replay_timestamp()) * 1000000)::bigint";
    if begun.role == NodeRole::Primary {
        return Ok(now());
    }
    let last: Option<i64> =
        session.query_one_scalar(LAST, &[]).await.map_err(sql("finishing the backup"))?;
    Ok(last.map_or(begun.at, |micros| Time::from_micros(micros).min(now()).max(begun.at)))
}

/// Ends the backup in the server, and returns how far its log goes. A replica answers with the
/// position where its files are consistent, which may be long before what it has replayed.
async fn end(session: &Session, begun: &BackupStart) -> Result<(u64, String)> {
    const END: &str = "SELECT lsn::text, labelfile FROM pg_backup_stop(wait_for_archive := false)";
    let row = session.query_one(END, &[]).await.map_err(sql("finishing the backup"))?;
    let stop = parse_lsn(row.cell(0)?)
        .ok_or_else(|| Error::internal("pg_backup_stop returned no log position"))?;
    let now = ServerStatus::read(session).await.map_err(sql("finishing the backup"))?;
    if now.timeline != Some(begun.timeline) || stop <= begun.start {
        let sentence = "the cluster got a new primary during the backup; start the backup again";
        return Err(Error::failed(ErrorCode::TimelineChanged, sentence));
    }
    Ok((
        now.replay_lsn.filter(|_| now.is_in_recovery).map_or(stop, |replayed| replayed.max(stop)),
        row.cell(1)?,
    ))
}

/// The WAL from the first needed byte to the last, and the histories of all timelines.
fn log(pg_wal: &Path, begun: &BackupStart, stop: u64) -> Result<BTreeMap<PathBuf, TrailerItem>> {
    let size = begun.segment_size;
    let mut items = BTreeMap::new();
    for number in begun.start / size..=(stop - 1) / size {
        let name = segment_name(begun.timeline, number, size);
        let file = pg_wal.join(&name);
        let length = files::metadata(&file).map(|m| m.len()).unwrap_or(0);
        if length != size {
            let sentence = format!(
                "the server has already deleted WAL segment {name}, which this backup needs up to {}",
                format_lsn(stop)
            );
            return Err(Error::failed(ErrorCode::LogMissing, sentence));
        }
        let valid = (stop - number * size).min(size);
        items.insert(
            Path::new("late/pg_wal").join(name),
            TrailerItem::Segment { file, valid, size },
        );
    }
    for entry in files::read_dir(pg_wal)? {
        let entry = entry?;
        if entry.path().extension().is_some_and(|e| e == "history") {
            items.insert(
                Path::new("late/pg_wal").join(entry.file_name()),
                TrailerItem::Bytes(files::read(entry.path())?),
            );
        }
    }
    Ok(items)
}

/// The server rewrites this file in place: read it until two looks agree.
async fn read_settled(file: &Path) -> Result<Vec<u8>> {
    let mut last = unblocked::read(file).await?;
    for _ in 0..100 {
        tokio::time::sleep(Duration::from_millis(2)).await;
        let next = unblocked::read(file).await?;
        if next == last {
            return Ok(next);
        }
        last = next;
    }
    Err(Error::failed(
        ErrorCode::ControlUnsettled,
        format!("{} changed every time it was read", file.display()),
    ))
}

/// Whether the slot kept the log to the end: a segment that was recycled while it was read holds
/// other bytes than its name says.
pub(super) async fn still_held(session: &Session, slot: &str) -> Result<()> {
    const HELD: &str = "SELECT wal_status FROM pg_replication_slots WHERE slot_name = $1";
    let status: Option<Option<String>> = session
        .query_opt_scalar(HELD, &[&slot])
        .await
        .map_err(sql("looking for the replication slot of the backup"))?;
    match status.flatten().as_deref() {
        Some("reserved" | "extended" | "unreserved") => Ok(()),
        _ => Err(Error::failed(
            ErrorCode::LogMissing,
            "the server deleted WAL that this backup needs; raise max_slot_wal_keep_size",
        )),
    }
}
