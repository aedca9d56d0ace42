//! The notes about what was changed in a dump.

use std::collections::BTreeSet;

/// Collects distinct notes, each with the line where it first applied.
#[derive(Default)]
pub(super) struct Notes {
    /// The line on which the current statement begins.
    pub line: u64,
    pub seen: BTreeSet<String>,
    pub all: Vec<(String, u64)>,
}

impl Notes {
    pub fn add(&mut self, note: &str) {
        if self.seen.insert(note.into()) {
            self.all.push((note.into(), self.line));
        }
    }
}
