//! Converts Borg's error output into Mainstay's errors. Borg writes one JSON object per line
//! (`--log-json`), and exits with 1 after warnings. A warning counts as a failure here, because it
//! may mean that a file was skipped.

use mainstay_drivers::runtime::ToolOutput;
use mainstay_model::{Error, ErrorCode, ErrorKind, Result};
use serde::Deserialize;
use std::io;

pub const NO_REPOSITORY: ErrorCode = ErrorCode::NoRepository;
pub const WRONG_KEY: ErrorCode = ErrorCode::WrongKey;
pub const LOCKED: ErrorCode = ErrorCode::RepositoryLocked;
const BROKEN: ErrorCode = ErrorCode::BorgPipeBroken;

#[derive(Deserialize)]
struct BorgLogLine {
    #[serde(default)]
    message: String,
    #[serde(default)]
    levelname: String,
    #[serde(default)]
    msgid: String,
}

/// The other side of a pipe went away: an echo of its own trouble.
pub fn broken(e: io::Error) -> Error {
    match e.kind() {
        io::ErrorKind::BrokenPipe => {
            Error::failed(BROKEN, "Borg closed the connection during the transfer")
        }
        _ => Error::from(e).context("talking with Borg"),
    }
}

/// What Borg says when a whole repository is to be removed that may not be.
pub fn is_append_only(e: &Error) -> bool {
    e.internal_detail.as_deref().is_some_and(|text| text.contains("append-only"))
}

pub fn no_repository(url: &str) -> Error {
    Error::new(ErrorKind::NotFound, NO_REPOSITORY, format!("no Borg repository at {url}"))
}

pub fn is_broken_pipe(e: &Error) -> bool {
    e.code == BROKEN
}

/// Messages of a level, or lines that are none of Borg's.
fn said(stderr: &str) -> Vec<BorgLogLine> {
    stderr
        .lines()
        .filter(|line| !line.trim().is_empty())
        .map(|line| {
            serde_json::from_str(line).unwrap_or_else(|_| BorgLogLine {
                message: line.to_owned(),
                levelname: "OTHER".into(),
                msgid: String::new(),
            })
        })
        .collect()
}

/// Notes that Borg logs for the administrator, by its name for them.
pub fn notes(out: &ToolOutput) -> Vec<String> {
    said(&out.stderr).into_iter().map(|s| s.message).collect()
}

pub fn judge(verb: &str, url: &str, out: &ToolOutput) -> Result<()> {
    if out.status == 0 {
        return Ok(());
    }
    let all = said(&out.stderr);
    let told: Vec<&BorgLogLine> =
        all.iter().filter(|s| !matches!(s.levelname.as_str(), "INFO" | "DEBUG")).collect();
    let id = told
        .iter()
        .map(|s| s.msgid.as_str())
        .find(|id| !id.is_empty() && *id != "Exception")
        .unwrap_or_default();
    let text = told
        .iter()
        .map(|s| s.message.trim())
        .filter(|m| !m.is_empty())
        .collect::<Vec<_>>()
        .join("; ");
    Err(error(verb, url, id, &text, out.status).with_internal_detail(text))
}

fn error(verb: &str, url: &str, id: &str, text: &str, status: i32) -> Error {
    let has = |word: &str| text.contains(word);
    let first: String = text.chars().take(600).collect();
    if has("Host key verification failed") || has("REMOTE HOST IDENTIFICATION HAS CHANGED") {
        let why = "the host key has changed, so nothing was sent. If the host was reinstalled, set its new key with --host-key; \
                   otherwise this may be a man-in-the-middle attack";
        return Error::forbidden(format!("{url}: {why}")).with_code(ErrorCode::HostKeyMismatch);
    }
    if has("Permission denied (") {
        return Error::forbidden(format!(
            "{url}: the host rejected this SSH key; add its public key to authorized_keys there"
        ))
        .with_code(ErrorCode::LoginRefused);
    }
    let class = id.rsplit('.').next().unwrap_or(id);
    match class {
        "DoesNotExist" if id.starts_with("Archive") => Error::not_found("snapshot", url),
        "DoesNotExist" | "ParentPathDoesNotExist" => no_repository(url),
        "PassphraseWrong" => Error::forbidden(format!(
            "the Borg repository at {url} cannot be opened with Mainstay's key; it belongs to another installation, or its passphrase \
             was changed: change it back with borg key change-passphrase"
        ))
        .with_code(WRONG_KEY),
        "LockTimeout" | "LockFailed" | "LockErrorT" | "NotLocked" => Error::unavailable(
            LOCKED,
            format!("{url} is locked by another Borg process; wait for it, or if it no longer runs: borg break-lock {url} ({first})"),
        ),
        "PathNotAllowed" => Error::forbidden(format!("{url}: the host allows this SSH key only for another path ({first})")),
        "RepositoryAccessAborted" | "RepositoryReplay" | "EncryptionMethodMismatch" | "RepositoryIDNotUnique" => Error::forbidden(format!(
            "{url} is a different repository than before: {first}. If you moved or restored it, delete its entry in agent/borg/home in \
             the data directory"
        ))
        .with_code(ErrorCode::RepositoryChanged),
        "InsufficientFreeSpaceError" | "StorageQuotaExceeded" => {
            Error::new(ErrorKind::NoSpace, ErrorCode::NoSpace, format!("{url} is full: {first}; free some space there"))
        }
        _ if has("No space left on device") => {
            Error::new(ErrorKind::NoSpace, ErrorCode::NoSpace, format!("{url} is full; free some space there"))
        }
        "ConnectionClosed" | "ConnectionClosedWithHint" | "UnexpectedRPCDataFormatFromServer" => Error::unavailable(
            ErrorCode::StorageUnreachable,
            format!("{url} does not answer as a Borg server: {first}; check that the host is running and that Borg is installed there"),
        ),
        _ if is_damage(class, text) || verb == "check" => Error::integrity(format!(
            "the Borg repository at {url} is damaged: {first}; check it with borg check {url}, then verify the backups"
        )),
        _ if status < 0 => Error::failed(ErrorCode::BorgKilled, format!("borg {verb} on {url} was killed by signal {}", -status)),
        _ => Error::failed(ErrorCode::BorgFailed, format!("borg {verb} on {url} failed (status {status}): {first}")),
    }
}

fn is_damage(class: &str, text: &str) -> bool {
    class.contains("Integrity")
        || matches!(
            class,
            "ObjectNotFound"
                | "CheckNeeded"
                | "InvalidRepository"
                | "NoManifestError"
                | "FileIntegrityError"
        )
        || [
            "Data integrity error",
            "IntegrityError",
            "checksum mismatch",
            "not found in repository",
        ]
        .iter()
        .any(|w| text.contains(w))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn judged(line: &str) -> Error {
        judge("list", "/r", &ToolOutput { status: 2, stdout: vec![], stderr: line.into() })
            .unwrap_err()
    }

    #[test]
    fn borgs_words_become_kinds() {
        let gone = r#"{"type":"log_message","message":"Repository /r does not exist.","levelname":"ERROR","msgid":"Repository.DoesNotExist"}"#;
        assert_eq!((judged(gone).kind, judged(gone).code), (ErrorKind::NotFound, NO_REPOSITORY));
        let wrong = r#"{"message":"passphrase supplied ... is incorrect.","levelname":"ERROR","msgid":"PassphraseWrong"}"#;
        assert_eq!(judged(wrong).code, "wrong_key");
        let torn = r#"{"message":"Data integrity error: Segment entry checksum mismatch [segment 3, offset 8]","levelname":"ERROR","msgid":"IntegrityError"}"#;
        assert_eq!(judged(torn).kind, ErrorKind::Integrity);
        assert!(judged(torn).message.contains("segment 3"));
        assert_eq!(judged("Host key verification failed.\r\n").code, "host_key_mismatch");
        assert_eq!(judged("something new").code, "borg_failed");
    }
}
