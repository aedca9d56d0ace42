//! Tracks which packs this process has found damaged or sound.
//!
//! A pack is one stored object with many chunks. It is in one of these states:
//!
//! - Damaged: a read returned wrong data, or the repository has a damage marker for it.
//! - Suspect: another pack was found damaged, and this one was not read since.
//! - Sound: it was read or written since the last damage, or no damage is known.

use jiff::Timestamp;
use rustic_core::Id;
use std::{
    collections::{HashMap, HashSet},
    ops::RangeInclusive,
};

#[derive(Default)]
pub struct Damage {
    /// The packs that are known to be damaged.
    pub damaged_packs: HashSet<Id>,
    /// Packs whose marker no longer counts, although a listing may still show it.
    pub cleared_packs: HashSet<Id>,
    /// The packs that were found good since the last damage; `None` if no pack is suspect.
    sound: Option<HashSet<Id>>,
    /// When each pack was last read in full and found good.
    pub read_at: HashMap<Id, Timestamp>,
    /// Files of any kind that were seen damaged or missing.
    reported_files: HashSet<Id>,
    /// Whether new damage was seen since all snapshots were last checked.
    pub has_new_damage: bool,
}

impl Damage {
    /// Records a damaged pack, and returns whether that is new. All other packs become suspect.
    pub fn record_damaged(&mut self, pack: Id) -> bool {
        let is_new = self.damaged_packs.insert(pack);
        if is_new {
            self.suspect_all();
            self.has_new_damage = true;
        }
        is_new
    }

    /// Records files that are damaged or missing. One that was not recorded before is new damage.
    pub fn record_bad_files(&mut self, files: impl Iterator<Item = Id>) {
        files.for_each(|file| self.has_new_damage |= self.reported_files.insert(file));
    }

    pub fn suspect_all(&mut self) {
        self.sound = Some(HashSet::new());
    }

    pub fn is_damaged(&self, pack: &Id) -> bool {
        self.damaged_packs.contains(pack)
    }

    /// Whether damage was found since the pack was last read.
    pub fn is_suspect(&self, pack: &Id) -> bool {
        self.sound.as_ref().is_some_and(|sound| !sound.contains(pack))
    }

    pub fn record_sound(&mut self, pack: Id) {
        if let Some(sound) = &mut self.sound {
            sound.insert(pack);
        }
    }

    pub fn record_read(&mut self, pack: Id, now: Timestamp) {
        self.record_sound(pack);
        self.read_at.insert(pack, now);
    }

    /// Whether the pack's last full read was in this period.
    pub fn was_read_in(&self, pack: &Id, period: RangeInclusive<Timestamp>) -> bool {
        self.read_at.get(pack).is_some_and(|read_at| period.contains(read_at))
    }

    /// Forgets the packs that were deleted, to free memory.
    pub fn retain(&mut self, exists: impl Fn(&Id) -> bool) {
        self.read_at.retain(|id, _| exists(id));
        self.reported_files.retain(&exists);
        self.sound.iter_mut().for_each(|sound| sound.retain(&exists));
    }
}
