//! A set of live items: dropping an item's registration removes it.

use parking_lot::Mutex;
use std::{
    collections::HashMap,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering::Relaxed},
    },
};

pub(crate) struct Registry<T> {
    next: AtomicU64,
    items: Arc<Mutex<HashMap<u64, T>>>,
}

/// Dropping it removes its item.
pub(crate) struct Registration<T> {
    key: u64,
    items: Arc<Mutex<HashMap<u64, T>>>,
}

impl<T: Clone> Registry<T> {
    pub(crate) fn new() -> Self {
        Registry { next: AtomicU64::new(0), items: Arc::default() }
    }

    pub(crate) fn register(&self, item: T) -> Registration<T> {
        let key = self.next.fetch_add(1, Relaxed);
        self.items.lock().insert(key, item);
        Registration { key, items: self.items.clone() }
    }

    pub(crate) fn items(&self) -> Vec<T> {
        self.items.lock().values().cloned().collect()
    }
}

impl<T> Drop for Registration<T> {
    fn drop(&mut self) {
        self.items.lock().remove(&self.key);
    }
}
