//! Matches the messages of a partition with their copies, and translates offsets by those matches.
//!
//! The source keeps deleting and compacting, so the copy may have messages that the source no
//! longer has. They are accepted only where the source lacks at least as many offsets.

use super::{messages::CommittedMessage, records::LogRecord};
use std::collections::{BTreeMap, BTreeSet};

/// The result of comparing a message of the source with the next message of the copy.
#[derive(Debug, PartialEq)]
pub(super) enum Pairing {
    Equal,
    /// The source may have deleted the original of this copy, so the next copy should be tried.
    Surplus,
    Different,
}

pub(super) struct Alignment {
    /// The source's offsets that are not translated yet.
    untranslated: BTreeSet<i64>,
    /// Maps offsets of the source to offsets of the copy.
    translated: BTreeMap<i64, i64>,
    /// The offset after the last copy that has matched.
    next_copy_offset: i64,
}

impl Alignment {
    /// Starts at the beginning of a partition. `to_translate` are the offsets that groups have
    /// committed there at the source.
    pub fn new(to_translate: BTreeSet<i64>) -> Alignment {
        Alignment { untranslated: to_translate, translated: BTreeMap::new(), next_copy_offset: 0 }
    }

    /// Compares two messages; both sides must be passed in their order. If they are equal, every
    /// untranslated offset up to the original's is translated to the copy's offset.
    pub fn pair(&mut self, original: &CommittedMessage, copy: &LogRecord) -> Pairing {
        let record = &original.record;
        // MirrorMaker gives the current time to a message that has none.
        let has_same_time = record.timestamp == copy.timestamp || record.timestamp < 0;
        if !has_same_time || record.content != copy.content {
            let is_in_gap = copy.offset - self.next_copy_offset < original.deleted_before;
            return if is_in_gap { Pairing::Surplus } else { Pairing::Different };
        }
        while let Some(offset) =
            self.untranslated.first().copied().filter(|untranslated| *untranslated <= record.offset)
        {
            self.untranslated.remove(&offset);
            self.translated.insert(offset, copy.offset);
        }
        self.next_copy_offset = copy.offset + 1;
        Pairing::Equal
    }

    /// Maps each old offset to its new one. Offsets after the last message map to `copy_end`, the
    /// copy's end offset. Returns `None` if more copies follow the last match than the source has
    /// deleted offsets after its last message (`deleted_at_end`).
    pub fn finish(mut self, deleted_at_end: i64, copy_end: i64) -> Option<BTreeMap<i64, i64>> {
        self.translated.extend(self.untranslated.iter().map(|offset| (*offset, copy_end)));
        (copy_end - self.next_copy_offset <= deleted_at_end).then_some(self.translated)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn record(offset: i64, letter: u8) -> LogRecord {
        LogRecord { offset, timestamp: 1, content: vec![letter].into() }
    }

    /// Translates the offsets 0 to 7. An original is its offset, its letter and the deleted offsets
    /// before it.
    fn translate(originals: &[(i64, u8, i64)], copied: &str) -> Option<Vec<i64>> {
        let mut alignment = Alignment::new((0..8).collect());
        let mut copies = (0..).zip(copied.bytes()).map(|(offset, letter)| record(offset, letter));
        for &(offset, letter, deleted_before) in originals {
            let original = CommittedMessage { record: record(offset, letter), deleted_before };
            loop {
                match alignment.pair(&original, &copies.next()?) {
                    Pairing::Equal => break,
                    Pairing::Surplus => {}
                    Pairing::Different => return None,
                }
            }
        }
        Some(alignment.finish(0, copied.len() as i64)?.into_values().collect())
    }

    #[test]
    fn a_group_goes_on_at_the_copy_of_its_next_message() {
        let originals = [(1, b'a', 1), (2, b'b', 0), (5, b'c', 0)];
        assert_eq!(translate(&originals, "abc"), Some(vec![0, 0, 1, 2, 2, 2, 3, 3]));
        assert_eq!(translate(&originals, "xabc"), Some(vec![1, 1, 2, 3, 3, 3, 4, 4]));
    }

    #[test]
    fn a_lost_changed_or_repeated_message_is_found() {
        let originals = [(1, b'a', 1), (2, b'b', 0), (5, b'c', 0)];
        for copied in ["ab", "ac", "axc", "acb", "abbc", "abcc", "ababc", "xyabc"] {
            assert_eq!(translate(&originals, copied), None, "{copied}");
        }
    }
}
