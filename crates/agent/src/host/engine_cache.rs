//! A short-lived cache of the installed engines.

use mainstay_drivers::engine::InstalledEngine;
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

    pub fn invalidate(&self) {
        *self.0.lock() =
            CachedEngines { engines: HashMap::new(), changed_at: Some(Instant::now()) };
    }
}
