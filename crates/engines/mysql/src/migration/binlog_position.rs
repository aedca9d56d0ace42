//! Positions (file and offset) in the source's binary log.
//!
//! The cluster records them in the table `place` of the migration's own database.

use crate::connect::{Rows, Session};
use mainstay_drivers::Result;
use mainstay_model::{Error, ErrorCode};

/// The name of the account that applies changes, of the database that records the position, and of
/// the lock that the applying session holds.
pub(super) const MIGRATION_NAME: &str = "mainstay_migration";

pub(crate) const ACTION: &str = "following the source";

/// The ID of the row that records how far the source's binary log was applied.
pub(super) const APPLIED_ROW: u8 = 1;

/// A file and an offset in a binary log.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct BinlogPosition {
    pub file: String,
    pub offset: u64,
}

impl BinlogPosition {
    /// Returns `None` unless the file name is safe to use in statements and arguments.
    pub fn new(file: &str, offset: u64) -> Option<BinlogPosition> {
        let is_plain = file.bytes().all(|b| b.is_ascii_alphanumeric() || b"._-".contains(&b))
            && !file.starts_with('-');
        (is_plain && !file.is_empty()).then(|| BinlogPosition { file: file.into(), offset })
    }

    /// Parses a row that begins with the file and the offset.
    pub fn read(row: &[Option<String>]) -> Option<BinlogPosition> {
        BinlogPosition::new(row.first()?.as_ref()?, row.get(1)?.as_ref()?.parse().ok()?)
    }

    /// Returns a key for comparing positions. The length comes first, because the number in a log's
    /// name gets longer after 999999.
    pub(crate) fn sort_key(&self) -> (usize, &str, u64) {
        (self.file.len(), &self.file, self.offset)
    }

    /// Returns the statement that records this position as applied.
    pub fn record_statement(&self) -> String {
        self.record_statement_for(APPLIED_ROW)
    }

    /// Returns the statement that stores this position in the row of `place` with this ID.
    pub(crate) fn record_statement_for(&self, row: u8) -> String {
        format!(
            "REPLACE INTO {MIGRATION_NAME}.place VALUES ({row}, '{}', {})",
            self.file, self.offset
        )
    }
}

pub(super) fn no_position_error() -> Error {
    Error::failed(
        ErrorCode::SourceUnreadable,
        "the source does not tell the position of its binary log",
    )
}

/// Returns the binary log's status: file, position, `binlog_do_db` and `binlog_ignore_db`.
pub(super) async fn log_status(session: &mut Session) -> Result<Rows> {
    // The first statement exists from MySQL 8.2 on, and the second was removed in 8.4.
    match session.rows(ACTION, "SHOW BINARY LOG STATUS").await {
        Err(_) => session.rows(ACTION, "SHOW MASTER STATUS").await,
        status => status,
    }
}

/// Returns the current end of the server's binary log. `None` if it reports no valid position.
pub(super) async fn end_of_log(session: &mut Session) -> Result<Option<BinlogPosition>> {
    Ok(log_status(session).await?.first().and_then(|row| BinlogPosition::read(row)))
}
