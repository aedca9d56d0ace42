//! The latest value of something for each object, which one layer finds out and another one uses.

use std::{
    collections::HashMap,
    hash::Hash,
    sync::{Mutex, MutexGuard, PoisonError},
};

pub struct Latest<K, V>(Mutex<HashMap<K, V>>);

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

impl<K: Eq + Hash, V: Clone> Latest<K, V> {
    pub(super) fn new() -> Self {
        Latest(Mutex::default())
    }

    pub fn get(&self, key: &K) -> Option<V> {
        lock(&self.0).get(key).cloned()
    }

    pub(crate) fn set(&self, key: K, value: V) {
        lock(&self.0).insert(key, value);
    }

    pub(crate) fn keep_only(&self, keep: impl Fn(&K) -> bool) {
        lock(&self.0).retain(|key, _| keep(key));
    }

    pub(crate) fn replace_all(&self, all: HashMap<K, V>) {
        *lock(&self.0) = all;
    }
}
