//! Code shared by the migrations of all engines.

use crate::host_files;
use flate2::read::MultiGzDecoder;
use mainstay_drivers::{Result, migration::MigrationPreflight, progress::Progress};
use mainstay_model::{Error, ErrorCode, migration::MigrationCheck};
use std::{
    io::{self, BufRead, BufReader, Read},
    path::Path,
    time::Duration,
};

/// The name of a migration's source server in errors. No node can have this name.
pub const SOURCE: &str = "the source";

/// The time limit for all preflight queries to a source together.
pub const PREFLIGHT_TIMEOUT: Duration = Duration::from_secs(60);

/// The magic bytes of a gzip file.
pub const GZIP: [u8; 2] = [0x1f, 0x8b];

/// Returns the path of the distribution's bundle of trusted CA certificates.
pub fn trusted_certificates() -> &'static str {
    const FILES: [&str; 3] = [
        "/etc/ssl/certs/ca-certificates.crt",
        "/etc/pki/tls/certs/ca-bundle.crt",
        "/etc/ssl/ca-bundle.pem",
    ];
    FILES.into_iter().find(|file| host_files::is_file(Path::new(file))).unwrap_or(FILES[0])
}

/// Makes a message of another server safe to show: without control characters, and at most 500
/// characters long.
pub fn sanitize_server_message(message: &str) -> String {
    message.chars().filter(|c| !c.is_control()).take(500).collect()
}

/// Returns a preflight with only these checks, for a migration without a source, or whose source is
/// not known yet.
pub fn preflight_with_checks(checks: Vec<MigrationCheck>) -> MigrationPreflight {
    MigrationPreflight {
        checks,
        bytes: 0,
        tables: 0,
        source_state: None,
        supports_live: false,
        drains_source: false,
    }
}

/// Returns the failed check for a source that did not answer in time.
pub fn source_timeout_check() -> MigrationCheck {
    let message = format!("the source did not answer within {} s", PREFLIGHT_TIMEOUT.as_secs());
    MigrationCheck::stop("login", message, "check the address, the port and the firewall")
}

/// Returns the failed check for a login error, with advice that fits the error.
pub fn login_failure_check(e: Error) -> MigrationCheck {
    let fixes = [
        ("UnknownIssuer", "name the certificate of the source's CA with --ca-file"),
        ("not valid for name", "use the host name that the certificate has, or --tls require"),
        (
            "opening the database",
            "check the name of the database, and that the user has rights on it",
        ),
    ];
    let fix =
        fixes.into_iter().find(|(pattern, _)| e.message.contains(pattern)).map(|(_, fix)| fix);
    MigrationCheck::stop(
        "login",
        e.message,
        fix.unwrap_or("check address, port, user and password; for a server without TLS, turn encryption off (--tls off) and use a scheme that does not ask for it"),
    )
}

/// Checks that `free` bytes of disk hold a copy of `bytes`, plus 30 % and 1 GiB.
pub fn disk_space_check(bytes: u64, free: u64) -> MigrationCheck {
    let needed = bytes / 10 * 13 + (1 << 30);
    let detail = format!("{} MB are needed, {} MB are free", needed >> 20, free >> 20);
    match needed <= free {
        true => MigrationCheck::ok("disk", detail),
        false => MigrationCheck::stop(
            "disk",
            detail,
            "free disk space, or use a host with a larger disk",
        ),
    }
}

/// The error for a source whose data has changed after its writes were stopped.
pub fn source_changed() -> Error {
    let message = "the source was written to although it was read-only; stop the applications that use it, and try again";
    Error::conflict(ErrorCode::SourceChanged, message)
}

/// Opens a dump, and decompresses it if it is compressed with gzip.
pub fn open_decompressed(dump: &Path) -> Result<Box<dyn Read + Send>> {
    let mut file = BufReader::new(host_files::open(dump)?);
    let is_packed = file.fill_buf()?.starts_with(&GZIP);
    Ok(if is_packed { Box::new(MultiGzDecoder::new(file)) } else { Box::new(file) })
}

pub fn unreadable(e: io::Error) -> Error {
    Error::invalid("file", format!("the dump cannot be read: {e}"))
}

/// Runs `work` until it ends or is cancelled, and reports `action` as the current phase.
pub async fn cancellable<T>(
    progress: &Progress,
    action: &str,
    work: impl Future<Output = Result<T>>,
) -> Result<T> {
    let cancelled = async {
        while !progress.is_cancelled() {
            tokio::time::sleep(Duration::from_millis(200)).await;
        }
    };
    progress.start_phase(action);
    tokio::select! {
        result = work => result,
        () = cancelled => Err(Error::conflict(ErrorCode::Cancelled, format!("{action} was cancelled"))),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use mainstay_model::migration::MigrationCheckResult;

    #[test]
    fn a_copy_needs_more_room_than_its_source() {
        assert_eq!(
            [
                disk_space_check(10 << 30, 14 << 30).result,
                disk_space_check(10 << 30, 13 << 30).result
            ],
            [MigrationCheckResult::Ok, MigrationCheckResult::Stop]
        );
    }
}
