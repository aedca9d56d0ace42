//! A short-lived cache of the installed engines.

use mainstay_drivers::engine::Installed;
use parking_lot::Mutex;
use std::{
    collections::HashMap,
    time::{Duration, Instant},
};

#[derive(Default)]
pub(crate) struct InstalledEngines(Mutex<Found>);

#[derive(Default)]
struct Found {
    engines: HashMap<&'static str, (Instant, Vec<Installed>)>,
    changed_at: Option<Instant>,
}

impl InstalledEngines {
    pub fn get(&self, engine: &str, max_age: Duration) -> Option<Vec<Installed>> {
        self.0
            .lock()
            .engines
            .get(engine)
            .filter(|(at, _)| at.elapsed() < max_age)
            .map(|(_, found)| found.clone())
    }

    /// A search that was `begun` before the last change is out of date.
    pub fn put(&self, engine: &'static str, begun: Instant, found: &[Installed]) {
        let mut cache = self.0.lock();
        if cache.changed_at.is_none_or(|at| at < begun) {
            cache.engines.insert(engine, (Instant::now(), found.to_vec()));
        }
    }

    pub fn forget(&self) {
        *self.0.lock() = Found { engines: HashMap::new(), changed_at: Some(Instant::now()) };
    }
}
