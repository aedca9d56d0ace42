//! Locks: who may work on a cluster beside whom.
//!
//! A lock is not a thing of its own but a column of the operation that holds it, from the
//! transaction that submits it to the one that ends it. Two exclusive holders are ruled out by a
//! partial unique index; shared beside exclusive by looking first, in a transaction that is
//! serial to all others. Children work under their parent's lock and hold none. An operation that begins with long
//! preparations takes its lock when they are over ([`crate::Cx::lock_alone`]).
//!
//! What is stuck does nothing, so it keeps out only what would work against a later retry: other
//! exclusive ones. Backups go on beside it, and one that gives way ([`crate::Operation::GIVES_WAY`])
//! is abandoned for the next operation that wants its lock, such as the one that mends the trouble.

use crate::{record::Record, run::ways_out, view::Status};
use mainstay_model::{Error, ErrorCode, text::operation_title};

/// What an operation is about: the project it belongs to and the cluster it may lock.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Subject {
    pub project: String,
    /// The name that is shown.
    pub cluster: String,
    /// What is locked: the cluster's id.
    pub key: String,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Lock {
    None,
    /// Beside other shared ones, never beside an exclusive one: backups.
    Shared,
    Exclusive,
    /// As exclusive, but it begins although shared ones are under way: what does a backup no harm, like a start or a
    /// new allow-list.
    Joining,
}

impl Lock {
    pub(crate) fn as_str(self) -> &'static str {
        match self {
            Lock::None => "none",
            Lock::Shared => "shared",
            Lock::Exclusive | Lock::Joining => "exclusive",
        }
    }
    pub(crate) fn parse(s: &str) -> Option<Lock> {
        [Lock::None, Lock::Shared, Lock::Exclusive].into_iter().find(|l| l.as_str() == s)
    }
}

/// What a second one is told: who holds it, how that stands, and what to do.
pub(crate) fn held_by(holder: &Record) -> Error {
    let cluster = holder.cluster.as_deref().filter(|name| !name.is_empty()).unwrap_or("it");
    let out = ways_out(&holder.id);
    let cancel = format!("wait for it to end, or cancel it: `mainstay operation cancel {}`", holder.id);
    let interrupt = format!("wait for it to end, or interrupt it: `mainstay operation cancel {} --force`", holder.id);
    let (state, mend) = match holder.status {
        Status::Stuck => ("is stuck", out),
        Status::Unwinding => ("is being rolled back", interrupt),
        Status::Queued => ("is queued", cancel),
        _ if holder.past_return => ("is running", interrupt),
        _ => ("is running", cancel),
    };
    let message = format!("{cluster} is locked by {} ({}), which {state}; {mend}", operation_title(&holder.kind), holder.id);
    Error::conflict(ErrorCode::OperationInProgress, message).with_operation(holder.id.as_str())
}
