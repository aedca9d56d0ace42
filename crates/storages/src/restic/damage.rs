//! What this process knows about damaged and sound packs.

use jiff::{SignedDuration, Timestamp};
use rustic_core::Id;
use std::collections::{HashMap, HashSet};

const LATELY: SignedDuration = SignedDuration::from_hours(1);

#[derive(Default)]
pub struct Damage {
    pub known: HashSet<Id>,
    /// Packs whose marker no longer counts, although a listing may still show it.
    pub cleared: HashSet<Id>,
    /// The packs that were read and found good since the last damage. `None` if no pack is doubted.
    sound: Option<HashSet<Id>>,
    /// When packs were last read whole and found good.
    pub read: HashMap<Id, Timestamp>,
    /// Files of any kind that were seen damaged or missing.
    noticed: HashSet<Id>,
    /// Whether one of them was seen for the first time since all snapshots were last checked.
    pub is_new: bool,
}

impl Damage {
    /// Where one pack is damaged, others may be.
    pub fn insert(&mut self, pack: Id) -> bool {
        let is_new = self.known.insert(pack);
        if is_new {
            self.doubt_all();
            self.is_new = true;
        }
        is_new
    }

    pub fn notice(&mut self, files: impl Iterator<Item = Id>) {
        files.for_each(|file| self.is_new |= self.noticed.insert(file));
    }

    pub fn doubt_all(&mut self) {
        self.sound = Some(HashSet::new());
    }

    pub fn has(&self, pack: &Id) -> bool {
        self.known.contains(pack)
    }

    /// Whether there was damage since the pack was last read.
    pub fn doubts(&self, pack: &Id) -> bool {
        self.sound.as_ref().is_some_and(|sound| !sound.contains(pack))
    }

    pub fn note_sound(&mut self, pack: Id) {
        if let Some(sound) = &mut self.sound {
            sound.insert(pack);
        }
    }

    pub fn note_read(&mut self, pack: Id, now: Timestamp) {
        self.note_sound(pack);
        self.read.insert(pack, now);
    }

    /// Whether the pack need not be read again at once, for another snapshot that needs it too.
    pub fn was_read_lately(&self, pack: &Id, now: Timestamp) -> bool {
        self.read
            .get(pack)
            .is_some_and(|at| (SignedDuration::ZERO..LATELY).contains(&now.duration_since(*at)))
    }

    /// Frees the memory for packs that were deleted.
    pub fn retain(&mut self, exists: impl Fn(&Id) -> bool) {
        self.read.retain(|id, _| exists(id));
        self.noticed.retain(&exists);
        self.sound.iter_mut().for_each(|sound| sound.retain(&exists));
    }
}
