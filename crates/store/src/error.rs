//! Converts the errors of SQLite and PostgreSQL into Mainstay's errors.
//!
//! The cases that matter to callers are told apart by code, never by message: a unique violation, a
//! full disk, a busy or unreachable store, and an I/O error. The last has the code `store_failed`:
//! after a failed fsync the state on disk is unknown, so the process must stop rather than retry.

use futures::future::BoxFuture;
use mainstay_model::{Error, ErrorCode, ErrorKind, Result};
use sqlx::{Any, Transaction, error::DatabaseError};

/// Converts an error of sqlx into Mainstay's error.
pub fn error(e: sqlx::Error) -> Error {
    match &e {
        sqlx::Error::Database(cause) => database_error(cause.as_ref()),
        sqlx::Error::Io(io) => unavailable("lost the connection to Mainstay's database").with_internal_detail(io),
        sqlx::Error::Tls(_) => unavailable("no TLS connection to Mainstay's database; check its certificate and the sslmode in its URL")
            .with_internal_detail(&e),
        sqlx::Error::PoolTimedOut => {
            Error::unavailable(ErrorCode::StoreBusy, "Mainstay's database is busy; try again").with_internal_detail(&e)
        }
        sqlx::Error::PoolClosed => unavailable("Mainstay is stopping"),
        sqlx::Error::Configuration(_) => Error::failed(ErrorCode::StoreUrl, format!("the URL of Mainstay's database does not work: {e}")),
        _ => Error::internal(format!("store: {e}")),
    }
}

/// Commits the transaction. If the connection breaks, the outcome is unknown, and the error has the
/// kind [`ErrorKind::Unavailable`].
pub fn commit(tx: Transaction<'static, Any>) -> BoxFuture<'static, Result<()>> {
    Box::pin(async move {
        // A dry run ends here, so that it commits nothing.
        crate::dry_run::before_effect().await;
        tx.commit().await.map_err(error)
    })
}

/// Like [`error`], but a unique violation becomes a conflict with `code` and `message`.
pub(crate) fn map_unique_violation(
    e: sqlx::Error,
    code: ErrorCode,
    message: impl FnOnce() -> String,
) -> Error {
    match e.as_database_error() {
        Some(cause) if cause.is_unique_violation() => {
            Error::conflict(code, message()).with_internal_detail(cause)
        }
        _ => error(e),
    }
}

/// Whether the whole transaction may simply be run again.
pub(crate) fn is_retryable(e: &Error) -> bool {
    e.code == ErrorCode::StoreBusy
}

fn unavailable(message: &str) -> Error {
    Error::unavailable(ErrorCode::StoreUnavailable, message)
}

fn database_error(cause: &dyn DatabaseError) -> Error {
    if cause.is_unique_violation() {
        return Error::conflict(ErrorCode::AlreadyExists, "it already exists")
            .with_internal_detail(cause);
    }
    if cause.is_foreign_key_violation() {
        let message =
            "this change refers to an object that no longer exists, or that is still in use";
        return Error::conflict(ErrorCode::Reference, message).with_internal_detail(cause);
    }
    let code = cause.code().unwrap_or_default();
    // An SQLSTATE of PostgreSQL always has five characters, which may all be digits. The codes of
    // SQLite are shorter numbers.
    let known = match code.parse::<i32>() {
        Ok(number) if code.len() != 5 => sqlite_error(number),
        _ => postgres_error(&code),
    };
    known
        .unwrap_or_else(|| Error::internal("store"))
        .with_internal_detail(format!("store: {code} {cause}"))
}

/// Converts an extended result code of SQLite. Its low byte is the primary code.
fn sqlite_error(code: i32) -> Option<Error> {
    const BUSY: i32 = 5;
    const LOCKED: i32 = 6;
    const READONLY: i32 = 8;
    const IOERR: i32 = 10;
    const CORRUPT: i32 = 11;
    const FULL: i32 = 13;
    const CANTOPEN: i32 = 14;
    const NOTADB: i32 = 26;
    const IOERR_SHMSIZE: i32 = 4874;
    Some(match (code, code & 0xff) {
        // On a full disk, the first reader finds that the shared-memory file cannot grow.
        (IOERR_SHMSIZE, _) | (_, FULL) => no_space(),
        (_, BUSY | LOCKED) => Error::unavailable(
            ErrorCode::StoreBusy,
            "Mainstay's database is locked by another process; try again",
        ),
        (_, READONLY) => Error::failed(
            ErrorCode::StoreReadOnly,
            "Mainstay's database is read-only; check its file and device",
        ),
        (_, IOERR) => disk_error(),
        (_, CORRUPT | NOTADB) => Error::integrity(
            "the file of Mainstay's database is damaged; restore it from a backup of Mainstay",
        ),
        (_, CANTOPEN) => Error::failed(
            ErrorCode::StoreOpen,
            "the file of Mainstay's database cannot be opened; check that it exists and that Mainstay can access its directory",
        ),
        _ => return None,
    })
}

/// Converts an SQLSTATE of PostgreSQL. Its first two characters are the class.
fn postgres_error(code: &str) -> Option<Error> {
    Some(match (code, code.get(..2).unwrap_or_default()) {
        // disk_full
        ("53100", _) => no_space(),
        // serialization_failure, deadlock_detected
        ("40001" | "40P01", _) => Error::unavailable(
            ErrorCode::StoreBusy,
            "another request changed the same object; try again",
        ),
        // lock_not_available
        ("55P03", _) => Error::unavailable(
            ErrorCode::StoreBusy,
            "Mainstay's database is locked by another process; try again",
        ),
        ("25006", _) => Error::unavailable(
            ErrorCode::StoreReadOnly,
            "Mainstay's database is read-only; check that it is not a replica",
        ),
        // io_error
        ("58030", _) => disk_error(),
        ("22021", _) => Error::malformed("the text contains a NUL character, which is not allowed"),
        ("XX001" | "XX002", _) => Error::integrity(
            "PostgreSQL reports damaged data in Mainstay's database; restore it from a backup of Mainstay",
        ),
        ("3D000", _) => Error::failed(
            ErrorCode::StoreOpen,
            "Mainstay's database does not exist in PostgreSQL; create it first",
        ),
        (_, "28") => Error::failed(
            ErrorCode::StoreOpen,
            "PostgreSQL rejected the user or password of Mainstay's database",
        ),
        // The classes connection exception, operator intervention and insufficient resources.
        (_, "08" | "57" | "53") => {
            unavailable("the PostgreSQL server of Mainstay's database does not answer")
        }
        _ => return None,
    })
}

fn no_space() -> Error {
    Error::new(
        ErrorKind::NoSpace,
        ErrorCode::NoSpace,
        "no disk space left for Mainstay's database; free some space, and Mainstay continues",
    )
}

fn disk_error() -> Error {
    Error::failed(
        ErrorCode::StoreFailed,
        "the disk of Mainstay's database reported errors; check the disk, then restart Mainstay",
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn codes_become_kinds() {
        let rows: [(Option<Error>, ErrorKind, &str); 10] = [
            (sqlite_error(13), ErrorKind::NoSpace, "no_space"),
            (sqlite_error(4874), ErrorKind::NoSpace, "no_space"),
            (sqlite_error(1034), ErrorKind::Failed, "store_failed"),
            (sqlite_error(5), ErrorKind::Unavailable, "store_busy"),
            (sqlite_error(517), ErrorKind::Unavailable, "store_busy"),
            (sqlite_error(26), ErrorKind::Integrity, "integrity"),
            (postgres_error("53100"), ErrorKind::NoSpace, "no_space"),
            (postgres_error("57P01"), ErrorKind::Unavailable, "store_unavailable"),
            (postgres_error("40001"), ErrorKind::Unavailable, "store_busy"),
            (postgres_error("58030"), ErrorKind::Failed, "store_failed"),
        ];
        for (e, kind, code) in rows {
            let e = e.expect(code);
            assert_eq!((e.kind, e.code.as_str()), (kind, code));
        }
        assert_eq!(sqlite_error(1), None);
        assert_eq!(postgres_error("42601"), None);
    }
}
