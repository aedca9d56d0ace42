//! Fencing of replaced control planes: each writes its claim to the storages, and the one with the
//! highest claim is the leader. A machine without other hosts can learn only from a storage that it
//! was replaced.

use crate::{Result, storage::StorageSpec};
use async_trait::async_trait;
use mainstay_model::claim::{LeadershipClaim, ReplacementCause};
use std::time::Duration;

/// Reads, writes and enforces the control planes' leadership claims in backup storages.
#[async_trait]
pub trait StorageClaims: Send + Sync {
    /// From now on, refuses storages that hold a higher leadership claim than `own`, this control
    /// plane's. Only claims that were signed with `key` count.
    fn enforce(&self, own: LeadershipClaim, key: [u8; 32]);

    /// Reads the highest leadership claim in the storage; `None` if it has none. Writes nothing.
    async fn highest(&self, spec: &StorageSpec) -> Result<Option<LeadershipClaim>>;

    /// Checks the storage's claims, unless that was done within `max_age`, and writes this control
    /// plane's claim if it is missing.
    async fn refresh(&self, spec: &StorageSpec, max_age: Duration) -> Result<()>;

    /// Refuses every storage from now on, because this control plane was replaced.
    fn refuse_all(&self, replaced: ReplacementCause);

    /// Why this control plane counts as replaced, so that all storages are refused. `None` if it
    /// was not replaced.
    fn replaced(&self) -> Option<ReplacementCause>;
}
