//! The kinds of disk usage besides the databases themselves.

use serde::{Deserialize, Serialize};

/// What takes the space: `log` (the WAL or binary log of a node), `wal_buffer` (WAL that waits for
/// a backup storage), `temporary_files` (of queries), or `replaced_data` (kept after a restore, an
/// upgrade or a failover).
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, utoipa::ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum DiskUseKind {
    /// The WAL or binary log of a node.
    Log,
    /// WAL that waits for its upload to a backup storage.
    WalBuffer,
    TemporaryFiles,
    /// Old data that is kept after a restore, an upgrade or a failover.
    ReplacedData,
}

impl DiskUseKind {
    pub fn as_str(self) -> &'static str {
        match self {
            DiskUseKind::Log => "log",
            DiskUseKind::WalBuffer => "wal_buffer",
            DiskUseKind::TemporaryFiles => "temporary_files",
            DiskUseKind::ReplacedData => "replaced_data",
        }
    }
}
