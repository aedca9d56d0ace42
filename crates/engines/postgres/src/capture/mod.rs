//! Takes a base backup of a running server by reading its files directly.
//!
//! The data directory is read while it changes, between `pg_backup_start` and `pg_backup_stop`; the
//! WAL between the two repairs torn pages. The entries form two trees: `data/…`, and then `late/…`
//! with the files that are available only at the end: the backup label, the manifest, the control
//! file and the WAL.
//!
//! If an earlier backup of the same directory is known, files that are certainly unchanged are not
//! read ([`incremental`]), but the manifest still lists them.
//!
//! One session lasts for the whole backup. It holds a temporary replication slot, which keeps the
//! server from recycling the WAL. When the session ends for any reason, the server ends the backup
//! and drops the slot.

mod changed_blocks;
mod clone_changes;
mod clones;
mod damage;
mod directory_identity;
mod incremental;
mod ledger;
pub(crate) mod manifest;
pub(crate) mod pages;
pub(crate) mod pieces;
pub(crate) mod primary_checkpoint;
mod readers;
pub(crate) mod source;
mod trailer;
mod walk;

use crate::{
    cells::Cells,
    connect::{Session, sql},
    probe::ServerStatus,
    tools::{parse_lsn, wal_position},
};
use mainstay_drivers::{Result, engine::Node};
use mainstay_model::{
    Error, ErrorCode, Time,
    node::{NodeRole, WalPosition},
};

/// The path of the backup manifest in the snapshot.
pub(super) const MANIFEST: &str = "late/backup_manifest";
pub(super) use pieces::PIECES;

/// The size of a piece: the fixed-size chunk in which a repository stores this engine's files.
const PIECE_BYTES: u64 = 64 << 10;

/// Returns the total size of all databases.
pub(crate) async fn data_size(session: &Session) -> Result<u64> {
    const SIZE: &str = "SELECT coalesce(sum(pg_database_size(oid)), 0)::bigint FROM pg_database";
    let total: i64 =
        session.query_one_scalar(SIZE, &[]).await.map_err(sql("reading the size of the data"))?;
    Ok(total.unsigned_abs())
}

/// The state of the server at `pg_backup_start`.
struct BackupStart {
    at: Time,
    role: NodeRole,
    /// The system identifier.
    system: String,
    timeline: u32,
    /// The LSN at which the backup starts.
    start: u64,
    version: String,
    /// The size of a WAL segment in bytes.
    segment_size: u64,
    /// The value of `data_checksums`: `on` or `off`.
    checksums: String,
    block_bytes: u64,
    /// The number of blocks in one segment file of a relation.
    segment_blocks: u64,
    /// The size of the pieces that get checksums, if the server can list changed blocks.
    piece_bytes: Option<u64>,
    /// The temporary replication slot that retains the backup's WAL.
    slot: String,
}

impl BackupStart {
    /// Creates the temporary slot, and calls `pg_backup_start` with an immediate checkpoint. The
    /// backup and the slot last as long as `session`.
    async fn begin(node: &Node, session: &Session) -> Result<BackupStart> {
        let action = "starting a backup";
        let at = now();
        let status = ServerStatus::read(session).await.map_err(sql(action))?;
        let slot = format!("mainstay_backup_{:016x}", rand::random::<u64>());
        /// The slot reserves WAL at once, and is temporary.
        const CREATE_SLOT: &str = "SELECT FROM pg_create_physical_replication_slot($1, true, true)";
        session.execute(CREATE_SLOT, &[&slot]).await.map_err(sql(action))?;
        const BEGIN: &str = "
            SELECT
                pg_backup_start($1, true)::text,
                split_part(current_setting('server_version'), ' ', 1),
                (SELECT setting::bigint FROM pg_settings WHERE name = 'wal_segment_size'),
                current_setting('data_checksums'),
                current_setting('summarize_wal', true) = 'on',
                (SELECT setting::bigint FROM pg_settings WHERE name = 'block_size'),
                (SELECT setting::bigint FROM pg_settings WHERE name = 'segment_size')";
        let row = session
            .query_one(BEGIN, &[&format!("mainstay {}", node.plan.name)])
            .await
            .map_err(sql(action))?;
        let start = parse_lsn(row.cell(0)?)
            .ok_or_else(|| Error::internal("pg_backup_start returned no log position"))?;
        Ok(BackupStart {
            at,
            role: if status.is_in_recovery { NodeRole::Replica } else { NodeRole::Primary },
            timeline: status.timeline.ok_or_else(|| {
                Error::unavailable(
                    ErrorCode::PositionUnknown,
                    "the server does not report its timeline yet",
                )
            })?,
            system: status.system,
            start,
            version: row.cell(1)?,
            segment_size: row.cell::<i64>(2)?.unsigned_abs(),
            checksums: row.cell(3)?,
            piece_bytes: row.cell::<Option<bool>>(4)?.unwrap_or(false).then_some(PIECE_BYTES),
            block_bytes: row.cell::<i64>(5)?.unsigned_abs(),
            segment_blocks: row.cell::<i64>(6)?.unsigned_abs(),
            slot,
        })
    }

    fn position(&self, bytes: u64) -> WalPosition {
        wal_position(&self.system, self.timeline, bytes)
    }
}

pub(crate) fn now() -> Time {
    jiff::Timestamp::now().into()
}
