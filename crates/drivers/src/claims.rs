//! Fencing of replaced control planes: each writes its claim to the storages, and the highest claim
//! leads. A machine without other hosts can learn only from a storage that it was replaced.

use crate::{Result, storage::StorageSpec};
use async_trait::async_trait;
use mainstay_model::claim::{LeadershipClaim, ReplacementCause};
use std::time::Duration;

#[async_trait]
pub trait StorageClaims: Send + Sync {
    /// From now on, refuses storages that hold a higher claim than `own`. Only claims that were
    /// signed with `key` count.
    fn enforce(&self, own: LeadershipClaim, key: [u8; 32]);

    /// Reads the highest claim in the storage. Writes nothing.
    async fn highest(&self, spec: &StorageSpec) -> Result<Option<LeadershipClaim>>;

    /// Checks the storage's claims, unless that was done within `max_age`, and writes this control
    /// plane's claim if it is missing.
    async fn refresh(&self, spec: &StorageSpec, max_age: Duration) -> Result<()>;

    /// Refuses every storage from now on, because this control plane was replaced.
    fn refuse_all(&self, replaced: ReplacementCause);

    /// Why all storages are refused; `None` if they are not.
    fn replaced(&self) -> Option<ReplacementCause>;
}
