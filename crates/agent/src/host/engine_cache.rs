//! A short-lived cache of the installed engines.

use crate::backup::pipe::lock;
use mainstay_drivers::engine::Installed;
use std::{
    collections::HashMap,
    sync::Mutex,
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
        lock(&self.0).engines.get(engine).filter(|(at, _)| at.elapsed() < max_age).map(|(_, found)| found.clone())
    }

    /// A search that was `begun` before the last change is out of date.
    pub fn put(&self, engine: &'static str, begun: Instant, found: &[Installed]) {
        let mut cache = lock(&self.0);
        if cache.changed_at.is_none_or(|at| at < begun) {
            cache.engines.insert(engine, (Instant::now(), found.to_vec()));
        }
    }

    pub fn forget(&self) {
        *lock(&self.0) = Found { engines: HashMap::new(), changed_at: Some(Instant::now()) };
    }
}
