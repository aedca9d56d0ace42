//! Converts the errors of SQLite and PostgreSQL into Mainstay's errors.
//!
//! The cases that matter to callers are told apart by code, never by message: a unique violation, a
//! full disk, a busy or unreachable store, and an I/O error. The last has the code `store_failed`:
//! after a failed fsync the state on disk is unknown, so the process must stop rather than retry.

use futures::future::BoxFuture;
use mainstay_model::{Error, ErrorCode, ErrorKind, Result};
use sqlx::{Any, Transaction, error::DatabaseError};

/// What a failed query means to us.
pub fn error(e: sqlx::Error) -> Error {
    match &e {
        sqlx::Error::Database(d) => database(d.as_ref()),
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

/// Commits, with the error mapped. Where it fails because the connection broke, whether it was
/// committed is not known: [`ErrorKind::Unavailable`].
pub fn commit(tx: Transaction<'static, Any>) -> BoxFuture<'static, Result<()>> {
    Box::pin(async move {
        crate::dry_run::before_effect().await;
        tx.commit().await.map_err(error)
    })
}

/// As [`error`], but a value that is taken already becomes a conflict with `code` and `message`.
pub(crate) fn taken(e: sqlx::Error, code: ErrorCode, message: impl FnOnce() -> String) -> Error {
    match e.as_database_error() {
        Some(d) if d.is_unique_violation() => {
            Error::conflict(code, message()).with_internal_detail(d)
        }
        _ => error(e),
    }
}

/// Whether the whole transaction may simply be run again.
pub(crate) fn is_rerun(e: &Error) -> bool {
    e.code == ErrorCode::StoreBusy
}

fn unavailable(message: &str) -> Error {
    Error::unavailable(ErrorCode::StoreUnavailable, message)
}

fn database(d: &dyn DatabaseError) -> Error {
    if d.is_unique_violation() {
        return Error::conflict(ErrorCode::AlreadyExists, "it already exists")
            .with_internal_detail(d);
    }
    if d.is_foreign_key_violation() {
        let message =
            "this change refers to an object that no longer exists, or that is still in use";
        return Error::conflict(ErrorCode::Reference, message).with_internal_detail(d);
    }
    let code = d.code().unwrap_or_default();
    let known = match code.parse::<i32>() {
        Ok(number) if code.len() != 5 => sqlite(number),
        _ => postgres(&code),
    };
    known
        .unwrap_or_else(|| Error::internal("store"))
        .with_internal_detail(format!("store: {code} {d}"))
}

/// By SQLite's extended result codes; the low byte is the primary one.
fn sqlite(code: i32) -> Option<Error> {
    const FULL: i32 = 13;
    const IOERR_SHMSIZE: i32 = 4874;
    Some(match (code, code & 0xff) {
        // The shared-memory file cannot grow: what a full disk looks like to the first reader.
        (IOERR_SHMSIZE, _) | (_, FULL) => no_space(),
        (_, 5 | 6) => Error::unavailable(
            ErrorCode::StoreBusy,
            "Mainstay's database is locked by another process; try again",
        ),
        (_, 8) => Error::failed(
            ErrorCode::StoreReadOnly,
            "Mainstay's database is read-only; check its file and device",
        ),
        (_, 10) => device(),
        (_, 11 | 26) => Error::integrity(
            "the file of Mainstay's database is damaged; restore it from a backup of Mainstay",
        ),
        (_, 14) => Error::failed(
            ErrorCode::StoreOpen,
            "the file of Mainstay's database cannot be opened; check that it exists and that Mainstay can access its directory",
        ),
        _ => return None,
    })
}

/// By SQLSTATE; the first two characters are the class.
fn postgres(code: &str) -> Option<Error> {
    Some(match (code, code.get(..2).unwrap_or_default()) {
        ("53100", _) => no_space(),
        ("40001" | "40P01", _) => Error::unavailable(
            ErrorCode::StoreBusy,
            "another request changed the same object; try again",
        ),
        ("55P03", _) => Error::unavailable(
            ErrorCode::StoreBusy,
            "Mainstay's database is locked by another process; try again",
        ),
        ("25006", _) => Error::unavailable(
            ErrorCode::StoreReadOnly,
            "Mainstay's database is read-only; check that it is not a replica",
        ),
        ("58030", _) => device(),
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

fn device() -> Error {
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
            (sqlite(13), ErrorKind::NoSpace, "no_space"),
            (sqlite(4874), ErrorKind::NoSpace, "no_space"),
            (sqlite(1034), ErrorKind::Failed, "store_failed"),
            (sqlite(5), ErrorKind::Unavailable, "store_busy"),
            (sqlite(517), ErrorKind::Unavailable, "store_busy"),
            (sqlite(26), ErrorKind::Integrity, "integrity"),
            (postgres("53100"), ErrorKind::NoSpace, "no_space"),
            (postgres("57P01"), ErrorKind::Unavailable, "store_unavailable"),
            (postgres("40001"), ErrorKind::Unavailable, "store_busy"),
            (postgres("58030"), ErrorKind::Failed, "store_failed"),
        ];
        for (e, kind, code) in rows {
            let e = e.expect(code);
            assert_eq!((e.kind, e.code.as_str()), (kind, code));
        }
        assert_eq!(sqlite(1), None);
        assert_eq!(postgres("42601"), None);
    }
}
