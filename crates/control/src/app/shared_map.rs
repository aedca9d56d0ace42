//! A shared map with the latest value for each key, which one layer writes and another one reads.

use parking_lot::Mutex;
use std::{collections::HashMap, hash::Hash};

/// A hash map behind a mutex, for in-memory state that tasks and requests share.
pub struct SharedMap<K, V>(Mutex<HashMap<K, V>>);

impl<K: Eq + Hash, V: Clone> SharedMap<K, V> {
    pub(super) fn new() -> Self {
        SharedMap(Mutex::default())
    }

    /// A clone of the key's value.
    pub fn get(&self, key: &K) -> Option<V> {
        self.0.lock().get(key).cloned()
    }

    pub(crate) fn set(&self, key: K, value: V) {
        self.0.lock().insert(key, value);
    }

    pub(crate) fn remove(&self, key: &K) {
        self.0.lock().remove(key);
    }

    pub(crate) fn retain(&self, keep: impl Fn(&K) -> bool) {
        self.0.lock().retain(|key, _| keep(key));
    }

    pub(crate) fn replace_all(&self, all: HashMap<K, V>) {
        *self.0.lock() = all;
    }
}
