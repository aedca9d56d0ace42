//! Combines small reads from a remote storage into large ones. A snapshot's trees are adjacent in a
//! pack, and reading them one by one would take a round trip each.

use crate::backends::Objects;
use bytes::Bytes;
use mainstay_model::Result;
use parking_lot::Mutex;
use rustic_core::{FileType, Id};
use std::{collections::VecDeque, sync::Arc};

/// What is fetched in one go; larger reads are not gathered.
const WINDOW: u64 = 4 << 20;
const SMALL: u64 = 1 << 20;
/// Kept, least recently used first out.
const KEPT: usize = 8;

type Stretch = Arc<Mutex<Option<Bytes>>>;

pub struct Windows {
    objects: Arc<dyn Objects>,
    kept: Mutex<VecDeque<((Id, u64), Stretch)>>,
}

impl Windows {
    pub fn new(objects: Arc<dyn Objects>) -> Self {
        Windows { objects, kept: Mutex::default() }
    }

    /// Exactly `length` bytes of a pack from `offset`.
    pub fn read(&self, pack: &Id, offset: u64, length: usize) -> Result<Bytes> {
        let first = offset / WINDOW;
        let end = offset + length as u64;
        let gathered = self.objects.is_far()
            && (length as u64) < SMALL
            && length > 0
            && (end - 1) / WINDOW == first;
        if gathered {
            let stretch = self.stretch((*pack, first))?;
            let from = (offset - first * WINDOW) as usize;
            if stretch.len() >= from + length {
                return Ok(stretch.slice(from..from + length));
            }
        }
        self.objects.read_at(FileType::Pack, pack, offset, length)
    }

    fn stretch(&self, at: (Id, u64)) -> Result<Bytes> {
        let slot = self.slot(at);
        // A second reader waits for the first one instead of downloading again.
        let mut slot = slot.lock();
        if let Some(bytes) = &*slot {
            return Ok(bytes.clone());
        }
        let bytes =
            self.objects.read_some(FileType::Pack, &at.0, at.1 * WINDOW, WINDOW as usize)?;
        Ok(slot.insert(bytes).clone())
    }

    fn slot(&self, at: (Id, u64)) -> Stretch {
        let mut kept = self.kept.lock();
        let known = kept.iter().position(|(k, _)| *k == at).and_then(|n| kept.remove(n));
        let entry = known.unwrap_or_else(|| (at, Stretch::default()));
        let slot = entry.1.clone();
        kept.push_back(entry);
        if kept.len() > KEPT {
            kept.pop_front();
        }
        slot
    }
}
