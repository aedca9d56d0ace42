//! The claims of control planes in the storages. A machine without other hosts learns only there that it was replaced.

use crate::{Result, storage::StorageSpec};
use async_trait::async_trait;
use mainstay_model::claim::{Claim, Replaced};
use std::time::Duration;

#[async_trait]
pub trait StorageClaims: Send + Sync {
    /// From now on a storage is used only if it has no higher claim than `own`. Only claims that were signed with `key` count.
    fn enforce(&self, own: Claim, key: [u8; 32]);

    /// The highest claim in the storage. Nothing is written.
    async fn highest(&self, spec: &StorageSpec) -> Result<Option<Claim>>;

    /// Checks the storage, unless that was done within `max_age`, and writes the own claim if the storage lacks it.
    async fn refresh(&self, spec: &StorageSpec, max_age: Duration) -> Result<()>;

    /// From now on no storage is used.
    fn refuse_all(&self, replaced: Replaced);

    /// Why no storage is used, if that is so.
    fn replaced(&self) -> Option<Replaced>;
}
