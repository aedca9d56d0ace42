//! Remembers for a few minutes what the repositories have answered, so that the choice of a build
//! can skip a source that is unreachable, is out of date, or lacks the fix for a known fault.

use mainstay_model::build::Build;
use std::{
    collections::BTreeMap,
    sync::{Arc, Mutex, PoisonError},
    time::{Duration, Instant},
};

const MAX_AGE: Duration = Duration::from_secs(300);

/// The build that a recipe gives now, or why it gives none.
pub(crate) type Probe = Result<Build, String>;

/// The probes by the ID of the unresolved build. Clones share them.
#[derive(Debug, Clone, Default)]
pub(crate) struct Probes(Arc<Mutex<BTreeMap<String, (Instant, Probe)>>>);

impl Probes {
    pub fn get(&self, id: &str) -> Option<Probe> {
        let probes = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let (at, probe) = probes.get(id)?;
        (at.elapsed() < MAX_AGE).then(|| probe.clone())
    }

    pub fn insert(&self, id: &str, probe: Probe) {
        let mut probes = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        probes.insert(id.into(), (Instant::now(), probe));
    }
}
