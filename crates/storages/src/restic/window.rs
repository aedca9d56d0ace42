//! Combines small reads from a remote storage into large ones. A snapshot's trees are adjacent in a
//! pack, and reading them one by one would take a round trip each.

use crate::backends::Objects;
use bytes::Bytes;
use mainstay_model::Result;
use parking_lot::Mutex;
use rustic_core::{FileType, Id};
use std::{collections::VecDeque, sync::Arc};

/// The size of the aligned windows in which small reads are fetched.
const WINDOW_BYTES: u64 = 4 << 20;
const MAX_SMALL_READ: u64 = 1 << 20;
/// How many windows are cached. The least recently used one is dropped first.
const CACHED_WINDOWS: usize = 8;

type WindowSlot = Arc<Mutex<Option<Bytes>>>;

pub struct WindowCache {
    objects: Arc<dyn Objects>,
    /// The windows by pack and window number, the most recently used one last.
    cache: Mutex<VecDeque<((Id, u64), WindowSlot)>>,
}

impl WindowCache {
    pub fn new(objects: Arc<dyn Objects>) -> Self {
        WindowCache { objects, cache: Mutex::default() }
    }

    /// Reads exactly `length` bytes of a pack from `offset`.
    pub fn read(&self, pack: &Id, offset: u64, length: usize) -> Result<Bytes> {
        let number = offset / WINDOW_BYTES;
        let end = offset + length as u64;
        let uses_window = self.objects.is_remote()
            && (length as u64) < MAX_SMALL_READ
            && length > 0
            && (end - 1) / WINDOW_BYTES == number;
        if uses_window {
            let window = self.window((*pack, number))?;
            let start = (offset - number * WINDOW_BYTES) as usize;
            if window.len() >= start + length {
                return Ok(window.slice(start..start + length));
            }
        }
        self.objects.read_at(FileType::Pack, pack, offset, length)
    }

    fn window(&self, key: (Id, u64)) -> Result<Bytes> {
        let slot = self.slot(key);
        // A second reader waits for the first one instead of downloading again.
        let mut slot = slot.lock();
        if let Some(bytes) = &*slot {
            return Ok(bytes.clone());
        }
        let (pack, number) = key;
        let bytes = self.objects.read_up_to(
            FileType::Pack,
            &pack,
            number * WINDOW_BYTES,
            WINDOW_BYTES as usize,
        )?;
        Ok(slot.insert(bytes).clone())
    }

    /// Returns the window's slot, which is empty if the window is new, and marks it as just used.
    fn slot(&self, key: (Id, u64)) -> WindowSlot {
        let mut cache = self.cache.lock();
        let cached = cache
            .iter()
            .position(|(cached_key, _)| *cached_key == key)
            .and_then(|position| cache.remove(position));
        let entry = cached.unwrap_or_else(|| (key, WindowSlot::default()));
        let slot = entry.1.clone();
        cache.push_back(entry);
        if cache.len() > CACHED_WINDOWS {
            cache.pop_front();
        }
        slot
    }
}
