//! What the operating system provides: files, sockets, threads and processes.

pub(crate) mod files;
pub(crate) mod freeze;
pub(crate) mod port_holder;
pub(crate) mod sockets;
pub(crate) mod threads;

use std::sync::{Mutex, MutexGuard, PoisonError};

/// No code panics while it holds one of these locks, so a poisoned one still holds sound data.
pub(crate) fn locked<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
