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
const BROKEN_PIPE: ErrorCode = ErrorCode::BorgPipeBroken;
/// How much of Borg's output an error quotes.
const MAX_EXCERPT_CHARS: usize = 600;
/// Borg's output has one of these if a repository is damaged.
const DAMAGE_PHRASES: [&str; 4] =
    ["Data integrity error", "IntegrityError", "checksum mismatch", "not found in repository"];

#[derive(Deserialize)]
struct BorgLogLine {
    #[serde(default)]
    message: String,
    #[serde(default)]
    levelname: String,
    #[serde(default)]
    msgid: String,
}

/// Converts an error on a pipe. A broken pipe only shows that Borg has ended, and its output has
/// the cause.
pub fn pipe_error(e: io::Error) -> Error {
    match e.kind() {
        io::ErrorKind::BrokenPipe => {
            Error::failed(BROKEN_PIPE, "Borg closed the connection during the transfer")
        }
        _ => Error::from(e).context("talking with Borg"),
    }
}

/// Whether Borg refused to delete a whole repository because it is append-only.
pub fn is_append_only(e: &Error) -> bool {
    e.internal_detail.as_deref().is_some_and(|text| text.contains("append-only"))
}

pub fn no_repository_error(url: &str) -> Error {
    Error::new(ErrorKind::NotFound, NO_REPOSITORY, format!("no Borg repository at {url}"))
}

pub fn is_broken_pipe(e: &Error) -> bool {
    e.code == BROKEN_PIPE
}

/// Parses Borg's log. Lines that are not its JSON, such as those of ssh, get the level `OTHER`.
fn parse_log(stderr: &str) -> Vec<BorgLogLine> {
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

/// Returns the text of all messages in Borg's log.
pub fn log_messages(output: &ToolOutput) -> Vec<String> {
    parse_log(&output.stderr).into_iter().map(|line| line.message).collect()
}

/// Returns an error that explains Borg's output, unless it exited with 0.
pub fn require_success(verb: &str, url: &str, output: &ToolOutput) -> Result<()> {
    if output.status == 0 {
        return Ok(());
    }
    let lines = parse_log(&output.stderr);
    let problems: Vec<&BorgLogLine> =
        lines.iter().filter(|line| !matches!(line.levelname.as_str(), "INFO" | "DEBUG")).collect();
    let message_id = problems
        .iter()
        .map(|line| line.msgid.as_str())
        .find(|message_id| !message_id.is_empty() && *message_id != "Exception")
        .unwrap_or_default();
    let text = problems
        .iter()
        .map(|line| line.message.trim())
        .filter(|message| !message.is_empty())
        .collect::<Vec<_>>()
        .join("; ");
    Err(classify(verb, url, message_id, &text, output.status).with_internal_detail(text))
}

/// Chooses the error by `message_id`, which names Borg's exception class, or else by `text`.
fn classify(verb: &str, url: &str, message_id: &str, text: &str, status: i32) -> Error {
    let mentions = |word: &str| text.contains(word);
    let excerpt: String = text.chars().take(MAX_EXCERPT_CHARS).collect();
    if mentions("Host key verification failed")
        || mentions("REMOTE HOST IDENTIFICATION HAS CHANGED")
    {
        let reason = "the host key has changed, so nothing was sent. If the host was reinstalled, set its new key with --host-key; \
                   otherwise this may be a man-in-the-middle attack";
        return Error::forbidden(format!("{url}: {reason}")).with_code(ErrorCode::HostKeyMismatch);
    }
    if mentions("Permission denied (") {
        return Error::forbidden(format!(
            "{url}: the host rejected this SSH key; add its public key to authorized_keys there"
        ))
        .with_code(ErrorCode::LoginRefused);
    }
    let class = message_id.rsplit('.').next().unwrap_or(message_id);
    match class {
        "DoesNotExist" if message_id.starts_with("Archive") => Error::not_found("snapshot", url),
        "DoesNotExist" | "ParentPathDoesNotExist" => no_repository_error(url),
        "PassphraseWrong" => Error::forbidden(format!(
            "the Borg repository at {url} cannot be opened with Mainstay's key; it belongs to another installation, or its passphrase \
             was changed: change it back with borg key change-passphrase"
        ))
        .with_code(WRONG_KEY),
        "LockTimeout" | "LockFailed" | "LockErrorT" | "NotLocked" => Error::unavailable(
            LOCKED,
            format!("{url} is locked by another Borg process; wait for it, or if it no longer runs: borg break-lock {url} ({excerpt})"),
        ),
        "PathNotAllowed" => Error::forbidden(format!("{url}: the host allows this SSH key only for another path ({excerpt})")),
        "RepositoryAccessAborted" | "RepositoryReplay" | "EncryptionMethodMismatch" | "RepositoryIDNotUnique" => Error::forbidden(format!(
            "{url} is a different repository than before: {excerpt}. If you moved or restored it, delete its entry in agent/borg/home in \
             the data directory"
        ))
        .with_code(ErrorCode::RepositoryChanged),
        "InsufficientFreeSpaceError" | "StorageQuotaExceeded" => {
            Error::new(ErrorKind::NoSpace, ErrorCode::NoSpace, format!("{url} is full: {excerpt}; free some space there"))
        }
        _ if mentions("No space left on device") => {
            Error::new(ErrorKind::NoSpace, ErrorCode::NoSpace, format!("{url} is full; free some space there"))
        }
        "ConnectionClosed" | "ConnectionClosedWithHint" | "UnexpectedRPCDataFormatFromServer" => Error::unavailable(
            ErrorCode::StorageUnreachable,
            format!("{url} does not answer as a Borg server: {excerpt}; check that the host is running and that Borg is installed there"),
        ),
        _ if is_damage(class, text) || verb == "check" => Error::integrity(format!(
            "the Borg repository at {url} is damaged: {excerpt}; check it with borg check {url}, then verify the backups"
        )),
        _ if status < 0 => Error::failed(ErrorCode::BorgKilled, format!("borg {verb} on {url} was killed by signal {}", -status)),
        _ => Error::failed(ErrorCode::BorgFailed, format!("borg {verb} on {url} failed (status {status}): {excerpt}")),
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
        || DAMAGE_PHRASES.iter().any(|phrase| text.contains(phrase))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn error_for(line: &str) -> Error {
        require_success(
            "list",
            "/r",
            &ToolOutput { status: 2, stdout: vec![], stderr: line.into() },
        )
        .unwrap_err()
    }

    #[test]
    fn borgs_words_become_kinds() {
        let missing = r#"{"type":"log_message","message":"Repository /r does not exist.","levelname":"ERROR","msgid":"Repository.DoesNotExist"}"#;
        assert_eq!(
            (error_for(missing).kind, error_for(missing).code),
            (ErrorKind::NotFound, NO_REPOSITORY)
        );
        let wrong = r#"{"message":"passphrase supplied ... is incorrect.","levelname":"ERROR","msgid":"PassphraseWrong"}"#;
        assert_eq!(error_for(wrong).code, "wrong_key");
        let corrupt = r#"{"message":"Data integrity error: Segment entry checksum mismatch [segment 3, offset 8]","levelname":"ERROR","msgid":"IntegrityError"}"#;
        assert_eq!(error_for(corrupt).kind, ErrorKind::Integrity);
        assert!(error_for(corrupt).message.contains("segment 3"));
        assert_eq!(error_for("Host key verification failed.\r\n").code, "host_key_mismatch");
        assert_eq!(error_for("something new").code, "borg_failed");
    }
}
