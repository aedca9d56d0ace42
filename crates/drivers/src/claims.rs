//! Fencing of replaced control planes: each writes its claim to the storages, and the one with the
//! highest claim is the leader. A machine without other hosts can learn only from a storage that it
//! was replaced.

use crate::{Result, storage::StorageSpec};
use async_trait::async_trait;
use mainstay_model::{
    Time,
    claim::{LeadershipClaim, ReplacementCause},
};
use std::time::Duration;

/// A leader's turn among the hosts that share one database, and with it one claim.
#[derive(Debug, Clone, Copy, Default)]
pub struct Term {
    /// It grows at each change of leader, and is 0 without standbys.
    pub number: i64,
    /// When the control plane last moved to another host.
    pub moved_at: Option<Time>,
}

/// Fences a control plane that another one has replaced. Each writes a signed, ranked marker file
/// (its claim) to the backup storages, and only the one with the highest claim may use them.
#[async_trait]
pub trait StorageClaims: Send + Sync {
    /// Turns on fencing: from now on, a storage with a higher claim (a control plane's ranked
    /// marker file) than `own` is refused. Only claims that were signed with `key` count. The repository
    /// locks of lower claims and of earlier terms are removed.
    fn enforce(&self, own: LeadershipClaim, term: Term, key: [u8; 32]);

    /// Reads the storage's highest claim, the marker file that says which control plane is the
    /// active one. `None` if it has none. Writes nothing.
    async fn highest(&self, spec: &StorageSpec) -> Result<Option<LeadershipClaim>>;

    /// Fails if a marker file (claim) in the storage shows that this control plane was replaced,
    /// and writes its own claim if that is missing. Skips the check if one passed within `max_age`.
    async fn refresh(&self, spec: &StorageSpec, max_age: Duration) -> Result<()>;

    /// Refuses all access to backup storages from now on, because another control plane has
    /// replaced this one.
    fn refuse_all(&self, replaced: ReplacementCause);

    /// The evidence that another control plane has replaced this one, which therefore may use no
    /// backup storage. `None` if it was not replaced.
    fn replaced(&self) -> Option<ReplacementCause>;
}
