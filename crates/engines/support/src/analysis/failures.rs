//! Errors for a statement that cannot be planned, with the same words for each engine.

use mainstay_model::{Error, ErrorCode, Sensitive};
use std::time::Duration;

/// How long the server may take to plan a query. The engines limit a wait for a lock to 5 s, so
/// that it ends first, with [`locked`].
pub const PLANNING_TIMEOUT: Duration = Duration::from_secs(10);

pub fn several_statements() -> Error {
    Error::invalid("statement", "only a single statement can be planned")
}

pub fn not_a_query() -> Error {
    Error::invalid(
        "statement",
        "this statement has no plan; only statements that look for rows have one, such as SELECT, UPDATE and DELETE",
    )
}

/// The error for a query whose recorded text is truncated.
pub fn truncated_query() -> Error {
    Error::invalid(
        "statement",
        "only the beginning of this query is recorded; give the whole statement, from the application or the slow log",
    )
}

pub fn locked() -> Error {
    Error::unavailable(
        ErrorCode::Locked,
        "another session has locked a table of this query; look for it among the sessions, or try again later",
    )
}

pub fn too_slow() -> Error {
    Error::timed_out(format!(
        "planning was cancelled after {} s; a function or subquery of this query may be slow to evaluate",
        PLANNING_TIMEOUT.as_secs()
    ))
}

pub fn would_write() -> Error {
    Error::conflict(
        ErrorCode::NotSupported,
        "this query has no plan here, because planning it could change data, as through a function that it calls; nothing was changed",
    )
}

/// The error for a query that the server refused to plan. `reason` is the server's message.
pub fn refused(reason: &str) -> Error {
    let reason = Sensitive(reason);
    Error::invalid("statement", format!("the server cannot plan this query: {reason}"))
        .with_hint("check the values, or give the statement as the application sends it")
}

pub fn unreadable(cause: impl std::fmt::Display) -> Error {
    Error::failed(
        ErrorCode::UnexpectedAnswer,
        format!("the server's plan could not be read ({cause}); run EXPLAIN in the terminal"),
    )
}
