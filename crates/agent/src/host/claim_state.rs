//! Stores the highest claim that this host knows, and whether its own control plane was replaced.
//!
//! A claim is the rank of a control plane, which it sends with every call. A control plane that
//! replaces another, after a recovery or a takeover, has a higher claim.

use crate::host::files::read_json;
use mainstay_rpc::SharedClaim;
use std::{
    path::Path,
    sync::atomic::{AtomicBool, Ordering},
};

/// The file with the highest claim, relative to the data directory. It exists on a host that knows
/// of a recovery.
pub const CLAIM_FILE: &str = "agent/claim.json";

pub(crate) struct Claims {
    pub highest: SharedClaim,
    /// Locked while a higher claim is saved.
    pub saving: tokio::sync::Mutex<()>,
    is_retired: AtomicBool,
}

impl Claims {
    /// Reads the saved claim. A damaged file must not stop the agent from managing its nodes, so it
    /// is ignored; the next call of the control plane replaces it.
    pub fn open(data_dir: &Path) -> Claims {
        let saved = read_json(&data_dir.join(CLAIM_FILE))
            .inspect_err(|e| tracing::warn!("the claim of the control plane is unknown: {e}"));
        let highest = SharedClaim::default();
        highest.set(saved.ok().flatten().unwrap_or_default());
        Claims { highest, saving: Default::default(), is_retired: AtomicBool::new(false) }
    }

    pub fn retire(&self) {
        self.is_retired.store(true, Ordering::Relaxed);
    }

    pub fn is_retired(&self) -> bool {
        self.is_retired.load(Ordering::Relaxed)
    }
}
