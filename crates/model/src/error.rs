//! The one error type of the whole product, with a message for the caller and details for the log.
//!
//! An [`ErrorKind`] is all that HTTP statuses and exit codes are derived from, each in one place.

use crate::{
    Action, ErrorCode, Message,
    build::{InstallOffer, Vulnerability},
};
use serde::{Deserialize, Serialize};

/// The category of an error. The list is short on purpose: a new kind needs an HTTP status in `api`
/// and an exit code in the binary.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum ErrorKind {
    /// The input cannot be parsed: broken JSON, or a cursor that Mainstay did not issue.
    Malformed,
    /// The input was parsed, but a field has an invalid value; `field` names it.
    Invalid,
    Unauthenticated,
    Forbidden,
    NotFound,
    /// The object is locked or in use, or its state does not allow the action.
    Conflict,
    /// The object has changed since the caller read or confirmed it (`If-Match`).
    Stale,
    /// A precondition header is required and absent.
    PreconditionRequired,
    /// The input exceeds a size limit.
    TooLarge,
    /// A rate limit, or a limit on concurrent use, was reached; trying again later may work.
    TooMany,
    /// Not reachable now; trying again later may work.
    Unavailable,
    /// A disk or a storage is full.
    NoSpace,
    /// Stored or restored data is corrupt, or fails a check.
    Integrity,
    TimedOut,
    /// A tool or an engine failed at its job; the message says which and why.
    Failed,
    /// A bug in Mainstay. The message for the caller has no details.
    Internal,
}

impl ErrorKind {
    pub const ALL: [ErrorKind; 16] = [
        ErrorKind::Malformed,
        ErrorKind::Invalid,
        ErrorKind::Unauthenticated,
        ErrorKind::Forbidden,
        ErrorKind::NotFound,
        ErrorKind::Conflict,
        ErrorKind::Stale,
        ErrorKind::PreconditionRequired,
        ErrorKind::TooLarge,
        ErrorKind::TooMany,
        ErrorKind::Unavailable,
        ErrorKind::NoSpace,
        ErrorKind::Integrity,
        ErrorKind::TimedOut,
        ErrorKind::Failed,
        ErrorKind::Internal,
    ];

    /// Whether the same call may succeed later without any change.
    pub fn is_transient(self) -> bool {
        matches!(self, ErrorKind::Unavailable | ErrorKind::TimedOut | ErrorKind::TooMany)
    }
}

/// An error. `message` is safe to show to users, and programs match on `code`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
#[error("{message}")]
pub struct Error {
    /// The category, from which the HTTP status and the exit code are derived.
    pub kind: ErrorKind,
    /// The specific, stable code that programs match on.
    pub code: ErrorCode,
    /// The text for users. A part that may quote data is marked as [`Sensitive`](crate::Sensitive).
    pub message: String,
    /// Internal details, for the log only.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[serde(rename = "inside")]
    pub internal_detail: Option<String>,
    /// The request field at fault, for [`ErrorKind::Invalid`].
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub field: Option<String>,
    /// The ID of the operation that the error refers to, such as the one that has locked the
    /// object.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub operation: Option<String>,
    /// Seconds after which the same call may succeed, where that is known.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub retry_after: Option<u64>,
    /// The possible values of `field`, if a user has to choose one.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub choices: Vec<String>,
    /// The builds to install, after which the same call may succeed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub install: Option<Box<InstallOffer>>,
    /// The known vulnerabilities of a build that the same call must accept to succeed.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub vulnerabilities: Vec<Vulnerability>,
    /// What `message` advises.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub actions: Vec<Action>,
}

/// The result type of all of Mainstay, with `Error` as its default error.
pub type Result<T, E = Error> = std::result::Result<T, E>;

/// Turns the `NotFound` error of a lookup into `Ok(None)`.
pub trait OptionalExtension<T> {
    /// Returns `Ok(None)` for a `NotFound` error and `Ok(Some(_))` for a value. Other errors are
    /// kept.
    fn optional(self) -> Result<Option<T>>;
}

impl<T> OptionalExtension<T> for Result<T> {
    fn optional(self) -> Result<Option<T>> {
        match self {
            Err(e) if e.kind == ErrorKind::NotFound => Ok(None),
            found => found.map(Some),
        }
    }
}

impl Error {
    pub fn new(kind: ErrorKind, code: ErrorCode, message: impl Into<Message>) -> Self {
        let Message { text, actions, .. } = message.into();
        Error {
            kind,
            code,
            message: text,
            internal_detail: None,
            field: None,
            operation: None,
            retry_after: None,
            choices: vec![],
            install: None,
            vulnerabilities: vec![],
            actions,
        }
    }
    /// An error for a request field with an invalid value.
    pub fn invalid(field: &str, message: impl Into<Message>) -> Self {
        Error {
            field: Some(field.into()),
            ..Error::new(ErrorKind::Invalid, ErrorCode::InvalidField, message)
        }
    }
    /// An error for input that cannot be parsed.
    pub fn malformed(message: impl Into<Message>) -> Self {
        Error::new(ErrorKind::Malformed, ErrorCode::Malformed, message)
    }
    /// An error for a missing object. `noun` is its type, such as `cluster`, and `name` what the
    /// caller called it.
    pub fn not_found(noun: &str, name: &str) -> Self {
        Error::new(
            ErrorKind::NotFound,
            ErrorCode::NotFound,
            format!("{noun} \"{}\" not found", sanitize(name)),
        )
    }
    /// A not-found error for an object that has only an ID. `list` is the command that lists
    /// the IDs, in backticks.
    pub fn no_such_id(noun: &str, id: &str, list: impl Into<Message>) -> Self {
        let list = list.into();
        Error::not_found(noun, id)
            .with_hint(Message::new(format!("{list} shows the IDs"), list.actions))
    }
    /// An error for an object that is locked or in use, or whose state does not allow the action.
    pub fn conflict(code: ErrorCode, message: impl Into<Message>) -> Self {
        Error::new(ErrorKind::Conflict, code, message)
    }
    /// An error for a caller that lacks the permission.
    pub fn forbidden(message: impl Into<Message>) -> Self {
        Error::new(ErrorKind::Forbidden, ErrorCode::Forbidden, message)
    }
    /// A transient error: something is not reachable now, and a retry may work.
    pub fn unavailable(code: ErrorCode, message: impl Into<Message>) -> Self {
        Error::new(ErrorKind::Unavailable, code, message)
    }
    /// An error for stored or restored data that is corrupt or fails a check.
    pub fn integrity(message: impl Into<Message>) -> Self {
        Error::new(ErrorKind::Integrity, ErrorCode::Integrity, message)
    }
    /// An error for a tool or an engine that failed at its job.
    pub fn failed(code: ErrorCode, message: impl Into<Message>) -> Self {
        Error::new(ErrorKind::Failed, code, message)
    }
    /// A transient error for a call or a wait that did not end in time.
    pub fn timed_out(message: impl Into<Message>) -> Self {
        Error::new(ErrorKind::TimedOut, ErrorCode::TimedOut, message)
    }
    /// An error for a bug or an impossible state. The caller sees a generic message, and only the
    /// log has `detail`.
    pub fn internal(detail: impl std::fmt::Display) -> Self {
        Error {
            internal_detail: Some(detail.to_string()),
            ..Error::new(
                ErrorKind::Internal,
                ErrorCode::Internal,
                "internal error; see Mainstay's log for details",
            )
        }
    }
    /// Replaces the code that programs match on, and keeps the kind and the message.
    pub fn with_code(mut self, code: ErrorCode) -> Self {
        self.code = code;
        self
    }
    /// Sets the request field at fault.
    pub fn with_field(mut self, field: &str) -> Self {
        self.field = Some(field.into());
        self
    }
    /// Sets the ID of the operation that the error refers to, such as the holder of a lock.
    pub fn with_operation(mut self, operation: impl Into<String>) -> Self {
        self.operation = Some(operation.into());
        self
    }
    /// Sets the seconds after which the same call may succeed.
    pub fn with_retry_after(mut self, seconds: u64) -> Self {
        self.retry_after = Some(seconds);
        self
    }
    /// Sets the internal details, which only the log shows.
    pub fn with_internal_detail(mut self, detail: impl std::fmt::Display) -> Self {
        self.internal_detail = Some(detail.to_string());
        self
    }
    /// Prefixes the message with the action that failed.
    pub fn context(mut self, doing: impl std::fmt::Display) -> Self {
        self.message = format!("{doing}: {}", self.message);
        self
    }
    /// Appends a hint to the message, and adds its actions.
    pub fn with_hint(mut self, hint: impl Into<Message>) -> Self {
        let hint = hint.into();
        self.message = format!("{}; {hint}", self.message);
        self.with_actions(hint.actions)
    }
    /// Adds an action that the message advises.
    pub fn with_action(mut self, action: Action) -> Self {
        if !self.actions.contains(&action) {
            self.actions.push(action);
        }
        self
    }
    /// Adds the actions that the message advises, such as those of a text that it embeds.
    pub fn with_actions(self, actions: impl IntoIterator<Item = Action>) -> Self {
        actions.into_iter().fold(self, Error::with_action)
    }
    /// Whether the same call may succeed later without any change.
    pub fn is_transient(&self) -> bool {
        self.kind.is_transient()
    }
}

impl From<std::io::Error> for Error {
    fn from(e: std::io::Error) -> Self {
        match e.kind() {
            std::io::ErrorKind::StorageFull | std::io::ErrorKind::QuotaExceeded => {
                Error::new(ErrorKind::NoSpace, ErrorCode::NoSpace, "no space left on the disk")
                    .with_internal_detail(e)
            }
            _ => Error::failed(ErrorCode::Io, format!("I/O error: {e}")),
        }
    }
}

/// User text as it may appear in a message: control characters escaped, at most 80 characters.
pub fn sanitize(text: &str) -> String {
    let escape_char = |c: char| {
        if matches!(c, '\\' | '"' | '\'') { c.to_string() } else { c.escape_debug().to_string() }
    };
    let mut out: String = text.chars().take(80).map(escape_char).collect();
    if text.chars().count() > 80 {
        out.push('…');
    }
    out
}

/// The name closest to `typed`, if at most two typos separate them (fewer for short input).
pub fn closest_name<'a>(typed: &str, names: impl Iterator<Item = &'a str>) -> Option<&'a str> {
    let length = typed.chars().count();
    let max_typos = (length / 3).min(2);
    // A distance costs the product of both lengths, and is at least their difference.
    let similar = names.filter(|name| name.chars().count().abs_diff(length) <= max_typos);
    let with_typos = |name: &'a str| (strsim::damerau_levenshtein(typed, name), name);
    similar.map(with_typos).min().filter(|(typos, _)| *typos <= max_typos).map(|(_, name)| name)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_slip_of_the_finger_is_seen_through() {
        let near = |typed| closest_name(typed, ["cache", "shop", "max_connections"].into_iter());
        assert_eq!(
            (near("cahce"), near("max_conections"), near("shop-2")),
            (Some("cache"), Some("max_connections"), Some("shop"))
        );
        assert_eq!((near("stop it"), near("xy"), near("orders")), (None, None, None));
    }

    /// With a distance for each name, this would take hours.
    #[test]
    fn a_very_long_name_is_close_to_none() {
        let names = std::iter::repeat_n("max_connections", 100_000);
        assert_eq!(closest_name(&"x".repeat(900_000), names), None);
    }

    #[test]
    fn shown_text_carries_no_control_bytes_and_is_short() {
        let s = sanitize(&format!("a\n\x1b[31m\u{202e}{}", "x".repeat(200)));
        assert!(!s.contains('\n'), "{s}");
        assert!(!s.contains('\x1b'), "{s}");
        assert!(!s.contains('\u{202e}'), "{s}");
        assert!(s.chars().count() < 120);
    }

    #[test]
    fn kinds_are_listed_once() {
        let set: std::collections::HashSet<_> = ErrorKind::ALL.iter().collect();
        assert_eq!(set.len(), ErrorKind::ALL.len());
    }
}
