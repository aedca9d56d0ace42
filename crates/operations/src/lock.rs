//! Locks: which operations may work on a cluster at the same time.
//!
//! A lock is a column of the operation's row, held from the transaction that submits the operation
//! to the one that ends it. A partial unique index prevents two exclusive holders. A query in a
//! serializable transaction prevents a shared holder next to an exclusive one. Children work under
//! their parent's lock and hold none. An operation that begins with long preparations takes its
//! lock after them ([`crate::StepContext::lock_exclusive`]).
//!
//! A stuck operation does nothing, so it blocks only other exclusive ones, which would interfere
//! with a later retry. Backups continue. With [`crate::Operation::PREEMPTIBLE`], it is abandoned
//! for the next operation that needs its lock, such as a repair.

use crate::{
    record::OperationRecord, registry::DynRegistry, run::stuck_hint, view::ExecutionStatus,
};
use mainstay_model::{ActionKind, ClusterId, Error, ErrorCode, Message};

/// The project that an operation belongs to, and the cluster that it may lock.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct OperationSubject {
    /// The project's ID.
    pub project: String,
    /// The name of the cluster or group, for display. Empty if the operation has neither.
    pub cluster: String,
    /// The key that the operation locks: usually the cluster's ID, else for example that of a
    /// backup or group.
    pub key: String,
}

/// The lock that an operation holds on its subject, usually a cluster, until it ends.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum LockMode {
    /// No lock: the operation runs beside any other.
    None,
    /// Compatible with other shared locks, but not with an exclusive one. Used for backups.
    Shared,
    /// Compatible with no other lock.
    Exclusive,
    /// An exclusive lock that can be taken while shared ones are held. For operations that do not
    /// harm a running backup, such as a start or a new allow-list.
    ExclusiveWithShared,
}

impl LockMode {
    /// The value of the journal's column `lock_kind`. `ExclusiveWithShared` differs only while the
    /// lock is being taken, so it is stored and read back as `Exclusive`.
    pub(crate) fn as_str(self) -> &'static str {
        match self {
            LockMode::None => "none",
            LockMode::Shared => "shared",
            LockMode::Exclusive | LockMode::ExclusiveWithShared => "exclusive",
        }
    }
    pub(crate) fn parse(s: &str) -> Option<LockMode> {
        [LockMode::None, LockMode::Shared, LockMode::Exclusive]
            .into_iter()
            .find(|l| l.as_str() == s)
    }
}

/// The error for a request that finds the cluster locked. It names the holder, its status, and what
/// the user can do.
pub(crate) fn locked_error(registry: &DynRegistry, holder: &OperationRecord) -> Error {
    let name = holder.cluster.as_deref().filter(|name| !name.is_empty());
    let is_cluster = holder.cluster_key.as_deref().and_then(ClusterId::parse).is_some();
    let noun = if is_cluster { "cluster " } else { "" };
    let cluster = name.map_or("it".into(), |name| format!("{noun}{name}"));
    let retry_or_abandon = stuck_hint(&holder.id);
    let wait_or = |verb: &str, kind: ActionKind| {
        let action = kind.target(&holder.id);
        Message::new(format!("wait for it to end, or {verb} it: {action}"), [action])
    };
    let cancel = wait_or("cancel", ActionKind::CancelOperation);
    let interrupt = wait_or("interrupt", ActionKind::InterruptOperation);
    let (state, hint) = match holder.status {
        ExecutionStatus::Stuck => ("is stuck", retry_or_abandon),
        ExecutionStatus::RollingBack => ("is being rolled back", interrupt),
        ExecutionStatus::Queued => ("is queued", cancel),
        _ if holder.past_no_return => ("is running", interrupt),
        _ => ("is running", cancel),
    };
    let message =
        format!("{cluster} is locked by {}, which {state}; {hint}", registry.name_with_id(holder));
    Error::conflict(ErrorCode::OperationInProgress, message)
        .with_actions(hint.actions)
        .with_operation(holder.id.as_str())
}
