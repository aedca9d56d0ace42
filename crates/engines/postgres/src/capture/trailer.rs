//! Ends a backup and produces its last entries: the backup label, the manifest, the control file
//! and the WAL.
//!
//! These entries form the tree `late/`, which a restore copies over `data/`. The checksums of the
//! pieces of large files follow in `pieces/`, which is not restored.

use super::{
    BackupStart, MANIFEST, damage,
    ledger::{DamagedPage, Ledger},
    manifest::{self, WalRange},
    now,
    pieces::{FileChecksum, ManifestEntry, PIECES, PieceIndex},
    readers::WalSegmentReader,
    walk::{self, dir_entry},
};
use crate::{
    cells::Cells,
    connect::{Session, sql},
    probe::ServerStatus,
    renaming,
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
    storage::{SourceEntry, SourceEntryKind},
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
    /// A WAL segment of `size` bytes, of which the first `valid_bytes` belong to the backup.
    WalSegment {
        file: PathBuf,
        valid_bytes: u64,
        size: u64,
    },
}

/// The results of reading the data directory.
pub(super) struct ScanResult {
    pub entries: Vec<ManifestEntry>,
    pub damaged: Vec<DamagedPage>,
}

/// The last entries in path order, and what is known about the end of the backup.
#[derive(Default)]
pub(super) struct BackupTrailer {
    items: VecDeque<(PathBuf, TrailerItem)>,
    /// The LSN at which the backup ends.
    stop: u64,
    survey_after: DatabaseSurvey,
    damaged: Vec<DamagedTable>,
    stopped_at: Time,
    /// The time up to which the backup has all transactions: see [`data_as_of`].
    as_of: Time,
}

impl BackupTrailer {
    /// Ends the backup in the server, and prepares the last entries.
    pub async fn stop_and_collect(
        node: &Node,
        session: &Session,
        backup_start: &BackupStart,
        scanned: ScanResult,
        gate: Option<&dyn CaptureGate>,
    ) -> Result<BackupTrailer> {
        let mut entries = scanned.entries;
        let data = node.paths.data.clone();
        let control = read_stable(&data.join(walk::CONTROL_FILE)).await?;
        let as_of = data_as_of(session, backup_start).await?;
        let (stop, label) = stop_backup(session, backup_start).await?;
        if let Some(gate) = gate {
            gate.report_point_fixed();
        }
        let survey_after = DatabaseSurvey::take(node, session).await?;
        let damaged = damage::group_by_table(
            node,
            session,
            damage::not_repaired_by_wal(scanned.damaged, backup_start.start, stop),
        )
        .await?;
        let stopped_at = now();
        // The manifest also lists the two files that were not read with the data directory.
        for (path, bytes) in
            [("backup_label", label.as_bytes()), (walk::CONTROL_FILE, control.as_slice())]
        {
            let sum = FileChecksum::crc32c(crc32c::crc32c(bytes));
            entries.push(ManifestEntry {
                path: path.into(),
                size: bytes.len() as u64,
                modified: stopped_at.micros() / 1_000_000,
                sum,
                pieces: None,
            });
        }
        let pieces = backup_start
            .piece_bytes
            .map(|piece_bytes| PieceIndex::from_entries(piece_bytes, &entries));
        let manifest_text = manifest::render(
            &entries,
            &WalRange { timeline: backup_start.timeline, start: backup_start.start, stop },
        );
        let mut items: BTreeMap<PathBuf, TrailerItem> =
            wal_items(&data.join("pg_wal"), backup_start, stop)?;
        items.insert("late".into(), TrailerItem::Dir);
        items.insert("late/backup_label".into(), TrailerItem::Bytes(label.into_bytes()));
        items.insert(MANIFEST.into(), TrailerItem::Bytes(manifest_text.into_bytes()));
        items.insert("late/global".into(), TrailerItem::Dir);
        items.insert(Path::new("late").join(walk::CONTROL_FILE), TrailerItem::Bytes(control));
        items.insert("late/pg_wal".into(), TrailerItem::Dir);
        if let Some(pieces) = pieces {
            items.insert("pieces".into(), TrailerItem::Dir);
            items.insert(PIECES.into(), TrailerItem::Bytes(pieces.render()));
        }
        Ok(BackupTrailer {
            items: items.into_iter().collect(),
            stop,
            survey_after,
            damaged,
            stopped_at,
            as_of,
        })
    }

    pub fn remaining(&self) -> usize {
        self.items.len()
    }

    /// Takes the next entry. A WAL segment gets a ticket of `ledger`, so the backup fails unless
    /// the segment is read to its end.
    pub fn next(&mut self, ledger: &Arc<Ledger>) -> Result<Option<SourceEntry>> {
        let Some((path, item)) = self.items.pop_front() else { return Ok(None) };
        let (size, open): (u64, mainstay_drivers::storage::FileOpener) = match item {
            TrailerItem::Dir => return Ok(Some(dir_entry(path, 0o700, self.stopped_at))),
            TrailerItem::Bytes(bytes) => {
                (bytes.len() as u64, Box::new(move || Ok(Box::new(Cursor::new(bytes)))))
            }
            TrailerItem::WalSegment { file, valid_bytes, size } => {
                let ticket = ledger.ticket(&file.to_string_lossy());
                (
                    size,
                    Box::new(move || {
                        Ok(Box::new(WalSegmentReader::new(
                            files::open(&file)?,
                            valid_bytes,
                            size,
                            ticket,
                        )) as Box<dyn io::Read + Send>)
                    }),
                )
            }
        };
        Ok(Some(SourceEntry {
            path,
            mode: 0o600,
            mtime: self.stopped_at,
            kind: SourceEntryKind::whole_file(Some(size), open),
        }))
    }

    /// Describes the finished backup. Row counts are exact only where they equal those of
    /// `survey_before`. The caller fills in `incremental`.
    pub fn to_metadata(
        &self,
        node: &Node,
        backup_start: &BackupStart,
        survey_before: &DatabaseSurvey,
    ) -> BackupMetadata {
        let user = &node.plan.accounts.user;
        let names = [("role", Some(user.user.clone())), ("database", user.database.clone())];
        BackupMetadata {
            users: vec![],
            shards: vec![],
            slots: None,
            provenance: None,
            contents: None,
            fixed_settings: Default::default(),
            migrated_database: None,
            engine: node.plan.engine.clone(),
            engine_version: backup_start.version.clone(),
            builds: vec![],
            packages: Default::default(),
            history: backup_start.system.clone(),
            start: Some(backup_start.position(backup_start.start)),
            stop: Some(backup_start.position(self.stop)),
            exact: survey_before.unchanged_counts(&self.survey_after),
            estimates: self.survey_after.rows.clone(),
            names: names
                .into_iter()
                .filter_map(|(key, value)| Some((key.to_string(), value?)))
                .collect(),
            name_uses: renaming::shorten(&self.survey_after.name_uses),
            roles: self.survey_after.roles.clone(),
            memory_bytes: None,
            node: node.plan.name.clone(),
            role: Some(backup_start.role),
            damaged: self.damaged.clone(),
            missing: vec![],
            deleted_meanwhile: vec![],
            is_unverified: is_unverified(&node.paths.data),
            unlogged: self.survey_after.unlogged.clone(),
            memory_tables: vec![],
            tools: std::iter::once(("postgres".to_string(), backup_start.version.clone()))
                .chain(self.survey_after.extension.clone())
                .collect(),
            incremental: None,
            has_node_directories: false,
            stopped_at: Some(self.stopped_at),
            as_of: Some(self.as_of),
        }
    }
}

/// Returns the time up to which the backup has all transactions. A replica may lag: it had caught
/// up when the backup began, and has every transaction up to the last that it replayed.
async fn data_as_of(session: &Session, backup_start: &BackupStart) -> Result<Time> {
    const LAST: &str =
        "SELECT (extract(epoch FROM pg_last_xact_replay_timestamp()) * 1000000)::bigint";
    if backup_start.role == NodeRole::Primary {
        return Ok(now());
    }
    let last: Option<i64> =
        session.query_one_scalar(LAST, &[]).await.map_err(sql("finishing the backup"))?;
    Ok(last.map_or(backup_start.at, |micros| {
        Time::from_micros(micros).min(now()).max(backup_start.at)
    }))
}

/// Calls `pg_backup_stop`, and returns the stop LSN and the backup label. A replica returns the LSN
/// at which its files are consistent, which may be long before its replay LSN; the later one is
/// used.
async fn stop_backup(session: &Session, backup_start: &BackupStart) -> Result<(u64, String)> {
    const END: &str = "SELECT lsn::text, labelfile FROM pg_backup_stop(wait_for_archive := false)";
    let row = session.query_one(END, &[]).await.map_err(sql("finishing the backup"))?;
    let stop = parse_lsn(row.cell(0)?)
        .ok_or_else(|| Error::internal("pg_backup_stop returned no log position"))?;
    let status = ServerStatus::read(session).await.map_err(sql("finishing the backup"))?;
    if status.timeline != Some(backup_start.timeline) || stop <= backup_start.start {
        let message = "the cluster got a new primary during the backup; start the backup again";
        return Err(Error::failed(ErrorCode::TimelineChanged, message));
    }
    let end = match status.replay_lsn {
        Some(replayed) if status.is_in_recovery => replayed.max(stop),
        _ => stop,
    };
    Ok((end, row.cell(1)?))
}

/// Returns the WAL segments from the start LSN to `stop`, and the history files of all timelines.
fn wal_items(
    pg_wal: &Path,
    backup_start: &BackupStart,
    stop: u64,
) -> Result<BTreeMap<PathBuf, TrailerItem>> {
    let size = backup_start.segment_size;
    let mut items = BTreeMap::new();
    for number in backup_start.start / size..=(stop - 1) / size {
        let name = segment_name(backup_start.timeline, number, size);
        let file = pg_wal.join(&name);
        let length = files::metadata(&file).map(|m| m.len()).unwrap_or(0);
        if length != size {
            let message = format!(
                "the server has already deleted WAL segment {name}, which this backup needs up to {}",
                format_lsn(stop)
            );
            return Err(Error::failed(ErrorCode::LogMissing, message));
        }
        let valid_bytes = (stop - number * size).min(size);
        items.insert(
            Path::new("late/pg_wal").join(name),
            TrailerItem::WalSegment { file, valid_bytes, size },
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

/// Reads a file that the server rewrites in place, until two reads agree.
async fn read_stable(file: &Path) -> Result<Vec<u8>> {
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

/// Fails unless the slot has retained the WAL until now. A segment that was recycled while it was
/// read has other bytes than its name says.
pub(super) async fn require_wal_retained(session: &Session, slot: &str) -> Result<()> {
    const WAL_STATUS: &str = "SELECT wal_status FROM pg_replication_slots WHERE slot_name = $1";
    let status: Option<Option<String>> = session
        .query_opt_scalar(WAL_STATUS, &[&slot])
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
