//! A short-lived cache of the installed engines.

use mainstay_drivers::engine::{ExtensionFaults, InstalledEngine};
use parking_lot::Mutex;
use std::{
    collections::HashMap,
    time::{Duration, Instant},
};

#[derive(Default)]
pub(crate) struct InstalledEngines(Mutex<CachedEngines>);

#[derive(Default)]
struct CachedEngines {
    engines: HashMap<&'static str, (Instant, Vec<InstalledEngine>)>,
    /// The faults of each build's extensions, by the build's ID.
    extension_faults: HashMap<String, ExtensionFaults>,
    changed_at: Option<Instant>,
}

impl InstalledEngines {
    pub fn get(&self, engine: &str, max_age: Duration) -> Option<Vec<InstalledEngine>> {
        self.0
            .lock()
            .engines
            .get(engine)
            .filter(|(cached_at, _)| cached_at.elapsed() < max_age)
            .map(|(_, engines)| engines.clone())
    }

    /// Caches the result of a search, unless the cache was invalidated after the search started.
    pub fn put(&self, engine: &'static str, started_at: Instant, engines: &[InstalledEngine]) {
        let mut cache = self.0.lock();
        if cache.changed_at.is_none_or(|changed_at| changed_at < started_at) {
            cache.engines.insert(engine, (Instant::now(), engines.to_vec()));
        }
    }

    /// Returns the faults of a build's extensions, which `look_up` finds the first time.
    pub fn extension_faults(
        &self,
        build: &str,
        look_up: impl FnOnce() -> Option<ExtensionFaults>,
    ) -> Option<ExtensionFaults> {
        if let Some(faults) = self.0.lock().extension_faults.get(build) {
            return Some(faults.clone());
        }
        let faults = look_up()?;
        self.0.lock().extension_faults.insert(build.into(), faults.clone());
        Some(faults)
    }

    pub fn invalidate(&self) {
        *self.0.lock() = CachedEngines { changed_at: Some(Instant::now()), ..Default::default() };
    }
}
