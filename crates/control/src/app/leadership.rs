//! Whether this control plane is the active one of its installation, and which clones of hosts it
//! has detected. A clone is another machine that runs with a copy of a host's data directory.

use mainstay_drivers::claims::StorageClaims;
use mainstay_model::{HostId, Result, Time, claim::ReplacementCause};
use mainstay_rpc::SharedClaim;
use parking_lot::Mutex;
use std::{
    collections::BTreeMap,
    net::IpAddr,
    sync::{Arc, OnceLock},
};
use tokio_util::sync::CancellationToken;

/// Whether this control plane is the active one of its installation, or was replaced by another
/// one.
#[derive(Default)]
pub struct Leadership {
    /// This control plane's claim to be the active one: a fencing token that is sent with every
    /// call to another host.
    pub claim: SharedClaim,
    /// Cancelled when the process has to restart, because this control plane was replaced or takes
    /// over.
    pub restart: CancellationToken,
    /// The check of the claims in the backup storages.
    pub(crate) storage_claims: OnceLock<Arc<dyn StorageClaims>>,
    replaced: Mutex<Option<ReplacementCause>>,
    /// The address of each host's clone, and when it was last heard of.
    pub(crate) clones: Mutex<BTreeMap<HostId, (IpAddr, Time)>>,
}

impl Leadership {
    /// Why this control plane is no longer the active one. `None` while it is. Once set, it stays
    /// set for as long as the process runs.
    pub fn replaced(&self) -> Option<ReplacementCause> {
        let known = self.replaced.lock().clone();
        known.or_else(|| self.storage_claims.get()?.replaced())
    }

    /// An error if this control plane was replaced.
    pub fn require_active(&self) -> Result<()> {
        self.replaced().map_or(Ok(()), |replaced| Err(replaced.to_error()))
    }

    /// Marks this control plane as replaced. From now on no other host is called and no storage is
    /// used.
    pub fn step_down(&self, replaced: ReplacementCause) {
        self.storage_claims.get().inspect(|storages| storages.refuse_all(replaced.clone()));
        self.replaced.lock().get_or_insert(replaced);
    }
}
