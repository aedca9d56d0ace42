//! Locks: which operations may work on a cluster at the same time.
//!
//! A lock is a column of the operation's row, held from the transaction that submits the operation
//! to the one that ends it. A partial unique index prevents two exclusive holders. A query in a
//! serializable transaction prevents a shared holder next to an exclusive one. Children work under
//! their parent's lock and hold none. An operation that begins with long preparations takes its
//! lock after them ([`crate::Cx::lock_alone`]).
//!
//! A stuck operation does nothing, so it blocks only other exclusive ones, which would interfere
//! with a later retry. Backups continue. With [`crate::Operation::GIVES_WAY`], it is abandoned for
//! the next operation that needs its lock, such as a repair.

use crate::{record::Record, run::ways_out, view::Status};
use mainstay_model::{Error, ErrorCode, text::operation_title};

/// The project that an operation belongs to, and the cluster that it may lock.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Subject {
    pub project: String,
    /// The cluster's name, for display.
    pub cluster: String,
    /// The lock key: the cluster's ID.
    pub key: String,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Lock {
    None,
    /// Compatible with other shared locks, but not with an exclusive one. Used for backups.
    Shared,
    Exclusive,
    /// An exclusive lock that can be taken while shared ones are held. For operations that do not
    /// harm a running backup, such as a start or a new allow-list.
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

/// The error for a request that finds the cluster locked. It names the holder, its status, and what
/// the user can do.
pub(crate) fn held_by(holder: &Record) -> Error {
    let cluster = holder.cluster.as_deref().filter(|name| !name.is_empty()).unwrap_or("it");
    let out = ways_out(&holder.id);
    let cancel =
        format!("wait for it to end, or cancel it: `mainstay operation cancel {}`", holder.id);
    let interrupt = format!(
        "wait for it to end, or interrupt it: `mainstay operation cancel {} --force`",
        holder.id
    );
    let (state, mend) = match holder.status {
        Status::Stuck => ("is stuck", out),
        Status::Unwinding => ("is being rolled back", interrupt),
        Status::Queued => ("is queued", cancel),
        _ if holder.past_return => ("is running", interrupt),
        _ => ("is running", cancel),
    };
    let message = format!(
        "{cluster} is locked by {} ({}), which {state}; {mend}",
        operation_title(&holder.kind),
        holder.id
    );
    Error::conflict(ErrorCode::OperationInProgress, message).with_operation(holder.id.as_str())
}
