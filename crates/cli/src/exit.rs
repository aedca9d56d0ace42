//! Exit codes, and the only mapping from errors to exit codes.

use mainstay_api_types::{Operation, OperationStatus};
use mainstay_model::{Error, ErrorCode, ErrorKind, error::sanitize, open_enum::OpenEnum};

/// The exit codes. Scripts depend on these numbers.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[repr(u8)]
pub enum Exit {
    Done = 0,
    Failed = 1,
    Usage = 2,
    NotFound = 3,
    /// The object is busy, or its state does not allow the action.
    Conflict = 4,
    NotAllowed = 5,
    /// The wait has ended, and the operation continues.
    TimedOut = 6,
    Unreachable = 7,
    Integrity = 8,
    /// `mainstay doctor` has a finding that nobody accepted.
    Findings = 9,
    /// The operation continues, and its ID was printed.
    Interrupted = 130,
}

/// The reason why a command did not do what it was asked.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Failure {
    pub exit: Exit,
    /// The message for the user. It is empty if there is nothing more to print.
    pub message: String,
    /// The field of the API whose value was refused.
    pub field: Option<String>,
}

/// The result of a command, or of a part of one.
pub type Outcome<T = Exit> = Result<T, Failure>;

impl Exit {
    pub fn from_error(error: &Error) -> Exit {
        match (error.kind, &error.code) {
            // An unexpected answer comes from a proxy that cannot reach Mainstay.
            (
                ErrorKind::Unavailable,
                ErrorCode::ServerUnreachable | ErrorCode::UnexpectedAnswer,
            )
            | (_, ErrorCode::NoServer) => Exit::Unreachable,
            (kind, _) => Exit::from_kind(kind),
        }
    }

    fn from_kind(kind: ErrorKind) -> Exit {
        match kind {
            ErrorKind::Malformed | ErrorKind::Invalid | ErrorKind::TooLarge => Exit::Usage,
            ErrorKind::NotFound => Exit::NotFound,
            ErrorKind::Conflict
            | ErrorKind::Stale
            | ErrorKind::PreconditionRequired
            | ErrorKind::TooMany => Exit::Conflict,
            ErrorKind::Unauthenticated | ErrorKind::Forbidden => Exit::NotAllowed,
            ErrorKind::TimedOut => Exit::TimedOut,
            ErrorKind::Integrity => Exit::Integrity,
            ErrorKind::Unavailable
            | ErrorKind::NoSpace
            | ErrorKind::Failed
            | ErrorKind::Internal => Exit::Failed,
        }
    }
}

impl Failure {
    pub fn new(exit: Exit, message: impl Into<String>) -> Self {
        Failure { exit, message: message.into(), field: None }
    }

    pub fn usage(message: impl Into<String>) -> Self {
        Failure::new(Exit::Usage, message)
    }

    /// Ends the command early with success: `--dry-run` has shown the plan, `--no-wait` has shown
    /// the operation, or the reader of the output, such as `head`, has exited.
    pub fn done() -> Self {
        Failure::new(Exit::Done, "")
    }

    /// Describes an operation that did not succeed. Its errors are not the caller's mistakes, so
    /// most of them get the exit code 1 whatever their kind.
    pub fn from_operation(operation: &Operation) -> Self {
        let title = operation.name();
        let reason = operation.error.as_ref().map_or(&operation.sentence, |e| &e.message);
        // A server of 0.4.0 or later sends `failure` only for a failed or stuck operation.
        let failure = operation
            .failure
            .clone()
            .unwrap_or_else(|| format!("{title} did not succeed: {reason}"));
        let options = operation.error.as_ref().map_or("", |e| helpful_options(&e.code));
        let id = &operation.id;
        let exit = match &operation.error {
            Some(e) if e.kind == ErrorKind::Integrity => Exit::Integrity,
            _ => Exit::Failed,
        };
        let advice = mainstay_model::remedy::advice(&operation.remedies)
            .map(|advice| format!("; {advice}"))
            .unwrap_or_default();
        let message = match operation.status {
            OpenEnum::Unknown(status) => format!(
                "{title} ended with the status {status}, which this version does not know: {reason} (operation {id})"
            ),
            OpenEnum::Known(OperationStatus::Cancelled) => {
                format!("{title} was cancelled (operation {id})")
            }
            OpenEnum::Known(OperationStatus::Stuck) if advice.is_empty() => {
                format!(
                    "{failure}; use `mainstay operation retry {id}`, `skip {id}` or `abandon {id}`"
                )
            }
            OpenEnum::Known(OperationStatus::Stuck) => format!("{failure}{advice}"),
            _ => format!("{failure}{options} (operation {id}){advice}"),
        };
        Failure::new(exit, message)
    }
}

/// Turns [`Failure::done`] into `None`, for a caller that has more to do after an early end.
pub(crate) fn catch_done<T>(outcome: Outcome<T>) -> Outcome<Option<T>> {
    match outcome {
        Err(failure) if failure.exit == Exit::Done => Ok(None),
        outcome => outcome.map(Some),
    }
}

/// Converts the end of a command for the binary. A failure without a message is only an exit code.
pub(crate) fn to_exit(outcome: Outcome<()>) -> Outcome {
    match outcome {
        Ok(()) => Ok(Exit::Done),
        Err(failure) if failure.message.is_empty() => Ok(failure.exit),
        Err(failure) => Err(failure),
    }
}

/// Names the options that avoid an error. A request can meet these errors both in its plan and
/// during its operation.
fn helpful_options(code: &str) -> &'static str {
    match ErrorCode::from(code) {
        ErrorCode::TableExists => " (--as NAME or --replace)",
        ErrorCode::KeyExists => " (--missing-keys, or else --replace)",
        _ => "",
    }
}

impl From<Error> for Failure {
    /// Converts an error, and adds the command or the option that helps to its message.
    fn from(e: Error) -> Self {
        let mut message = e.message.clone();
        if let Some(operation) = &e.operation {
            message = format!(
                "{message}; to follow the running operation: mainstay operation watch {}",
                sanitize(operation)
            );
        }
        message += match e.code {
            ErrorCode::DatabaseExists if e.field.as_deref() == Some("rename") => " (--as NAME)",
            ErrorCode::NameTaken if e.field.as_deref() == Some("as") => " (--as NAME)",
            ErrorCode::BackupDamaged if e.field.as_deref() == Some("storage") => {
                " (--storage STORAGE)"
            }
            _ => helpful_options(e.code.as_str()),
        };
        if !e.vulnerabilities.is_empty() {
            let ids = Vec::from_iter(e.vulnerabilities.iter().map(|known| sanitize(&known.id)));
            message = format!("{message}: --accept-vulnerabilities {}", ids.join(","));
        }
        if e.code == ErrorCode::SessionEnded {
            message = format!("{message} with `mainstay login`");
        } else if e.kind == ErrorKind::Unauthenticated {
            message = format!("{message}; set a valid token with --token or MAINSTAY_TOKEN");
        }
        let field =
            e.field.clone().filter(|_| matches!(e.kind, ErrorKind::Invalid | ErrorKind::Malformed));
        Failure { exit: Exit::from_error(&e), message, field }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use mainstay_model::ErrorCode;

    #[test]
    fn a_refused_restore_names_the_option_that_helps() {
        let taken = Error::conflict(ErrorCode::NameTaken, "taken").with_field("as");
        assert_eq!(Failure::from(taken).message, "taken (--as NAME)");
        let damaged = Error::new(ErrorKind::Integrity, ErrorCode::BackupDamaged, "damaged")
            .with_field("storage");
        assert_eq!(Failure::from(damaged).message, "damaged (--storage STORAGE)");
    }

    /// These are the documented exit codes, one for each kind.
    #[test]
    fn every_kind_has_its_code() {
        let table = [
            (ErrorKind::Malformed, 2),
            (ErrorKind::Invalid, 2),
            (ErrorKind::Unauthenticated, 5),
            (ErrorKind::Forbidden, 5),
            (ErrorKind::NotFound, 3),
            (ErrorKind::Conflict, 4),
            (ErrorKind::Stale, 4),
            (ErrorKind::PreconditionRequired, 4),
            (ErrorKind::TooLarge, 2),
            (ErrorKind::TooMany, 4),
            (ErrorKind::Unavailable, 1),
            (ErrorKind::NoSpace, 1),
            (ErrorKind::Integrity, 8),
            (ErrorKind::TimedOut, 6),
            (ErrorKind::Failed, 1),
            (ErrorKind::Internal, 1),
        ];
        assert_eq!(table.len(), ErrorKind::ALL.len());
        for (kind, code) in table {
            assert_eq!(
                Exit::from_error(&Error::new(kind, "x".into(), "x")) as u8,
                code,
                "{kind:?}"
            );
        }
        assert_eq!(
            Exit::from_error(&Error::unavailable(ErrorCode::ServerUnreachable, "x")) as u8,
            7
        );
    }

    #[test]
    fn messages_name_the_field_and_the_holder() {
        let failure = Failure::from(Error::invalid("replicas", "0 to 7"));
        assert_eq!((failure.exit, failure.field.as_deref()), (Exit::Usage, Some("replicas")));
        let failure = Failure::from(
            Error::conflict("busy".into(), "another operation runs").with_operation("op_1"),
        );
        assert!(failure.exit == Exit::Conflict, "{}", failure.message);
        assert!(failure.message.ends_with("watch op_1"), "{}", failure.message);
    }
}
