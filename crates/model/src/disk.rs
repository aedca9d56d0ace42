//! The kinds of files with which a node uses its disk.

use serde::{Deserialize, Serialize};

/// What takes the space: `data` (the databases, and all that an engine does not tell apart from
/// them), `log` (the WAL or binary log of a node), `redo_log`, `engine_files` (undo logs, and the
/// engine's buffers and caches), `wal_buffer` (WAL that waits for a backup storage),
/// `temporary_files` (of queries), `replaced_data` (kept after a restore, an upgrade or a failover),
/// `server_logs` (messages and slow queries), or `working_files` (of a running backup or restore).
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
    Data,
    RedoLog,
    EngineFiles,
    ServerLogs,
    WorkingFiles,
}

impl DiskUseKind {
    pub fn as_str(self) -> &'static str {
        match self {
            DiskUseKind::Log => "log",
            DiskUseKind::WalBuffer => "wal_buffer",
            DiskUseKind::TemporaryFiles => "temporary_files",
            DiskUseKind::ReplacedData => "replaced_data",
            DiskUseKind::Data => "data",
            DiskUseKind::RedoLog => "redo_log",
            DiskUseKind::EngineFiles => "engine_files",
            DiskUseKind::ServerLogs => "server_logs",
            DiskUseKind::WorkingFiles => "working_files",
        }
    }
}
