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
            .filter(|(at, _)| at.elapsed() < max_age)
            .map(|(_, found)| found.clone())
    }

    /// A search that was `begun` before the last change is out of date.
    pub fn put(&self, engine: &'static str, started_at: Instant, found: &[InstalledEngine]) {
        let mut cache = self.0.lock();
        if cache.changed_at.is_none_or(|at| at < started_at) {
            cache.engines.insert(engine, (Instant::now(), found.to_vec()));
        }
    }

    pub fn forget(&self) {
        *self.0.lock() =
            CachedEngines { engines: HashMap::new(), changed_at: Some(Instant::now()) };
    }
}
