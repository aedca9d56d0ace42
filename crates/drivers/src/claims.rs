//! Fencing of replaced control planes: each writes its claim to the storages, and the one with the
//! highest claim is the leader. A machine without other hosts can learn only from a storage that it
//! was replaced.

use crate::{Result, storage::StorageSpec};
use async_trait::async_trait;
use mainstay_model::claim::{LeadershipClaim, ReplacementCause};
use std::time::Duration;

/// Fences a control plane that another one has replaced. Each writes a signed, ranked marker file
/// (its claim) to the backup storages, and only the one with the highest claim may use them.
#[async_trait]
pub trait StorageClaims: Send + Sync {
    /// Turns on fencing: from now on, a storage with a higher claim (a control plane's ranked
    /// marker file) than `own` is refused. Only claims that were signed with `key` count.
    fn enforce(&self, own: LeadershipClaim, key: [u8; 32]);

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
