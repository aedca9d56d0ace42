//! Remembers which packs are damaged.
//!
//! Each has a marker in the repository, so that a later process and another installation know of it. A disk that fails is often
//! read-only or full; then the marker is kept on this host until the storage takes it.

use super::{Repo, blobs::damaged, guard, seal::hash, table::IndexBlob};
use crate::place::{
    DAMAGED,
    local::{make_dir, sync_dir},
};
use bytes::Bytes;
use jiff::{SignedDuration, Timestamp};
use mainstay_model::{Error, Result};
use rustic_core::{FileType, Id};
use std::{
    collections::{HashMap, HashSet},
    fs,
    path::PathBuf,
};

const MARKER: &[u8] = b"Mainstay found the pack with this name damaged.\n";
const LATELY: SignedDuration = SignedDuration::from_hours(1);

#[derive(Default)]
pub struct Damage {
    known: HashSet<Id>,
    /// Packs whose marker no longer counts, although a listing may still show it.
    cleared: HashSet<Id>,
    /// The packs that were read and found good since the last damage. `None` if no pack is doubted.
    sound: Option<HashSet<Id>>,
    /// When packs were last read whole and found good.
    read: HashMap<Id, Timestamp>,
    /// Files of any kind that were seen damaged or missing.
    noticed: HashSet<Id>,
    /// Whether one of them was seen for the first time since all snapshots were last checked.
    pub is_new: bool,
}

impl Damage {
    /// Where one pack is damaged, others may be.
    fn insert(&mut self, pack: Id) -> bool {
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
        self.read.get(pack).is_some_and(|at| (SignedDuration::ZERO..LATELY).contains(&now.duration_since(*at)))
    }

    /// Frees the memory for packs that were deleted.
    pub fn retain(&mut self, exists: impl Fn(&Id) -> bool) {
        self.read.retain(|id, _| exists(id));
        self.noticed.retain(&exists);
        self.sound.iter_mut().for_each(|sound| sound.retain(&exists));
    }
}

impl Repo {
    /// All packs that are known to be damaged.
    pub fn load_damage(&self) -> Result<HashSet<Id>> {
        let stored = self.objects.list_in(DAMAGED)?.into_iter().map(|marker| marker.id);
        let local = self.local_markers();
        for pack in &local {
            if self.objects.write_in(DAMAGED, pack, Bytes::from_static(MARKER)).is_ok() {
                self.remove_local_marker(pack);
            }
        }
        let mut damage = guard(&self.site.damage);
        for pack in stored.chain(local) {
            if !damage.cleared.contains(&pack) {
                damage.insert(pack);
            }
        }
        Ok(damage.known.clone())
    }

    /// From now on nothing is built on this pack, and nothing that needs it counts as good.
    pub fn note_damaged(&self, pack: &Id) {
        {
            let mut damage = guard(&self.site.damage);
            damage.cleared.remove(pack);
            damage.read.remove(pack);
            if !damage.insert(*pack) {
                return;
            }
        }
        let name = self.objects.name(FileType::Pack, pack);
        tracing::warn!("{name} is damaged");
        if self.objects.write_in(DAMAGED, pack, Bytes::from_static(MARKER)).is_err()
            && let Err(e) = self.write_local_marker(pack)
        {
            tracing::error!("that {name} is damaged could not be recorded; run `mainstay storage repair` after a restart: {e}");
        }
    }

    /// For a pack that is good again, or deleted.
    pub fn clear_damage(&self, pack: &Id) {
        {
            let mut damage = guard(&self.site.damage);
            damage.known.remove(pack);
            damage.cleared.insert(*pack);
        }
        self.remove_local_marker(pack);
        if let Err(e) = self.objects.remove_in(DAMAGED, pack) {
            tracing::warn!("the marker of a pack that is no longer damaged stays: {e}");
        }
    }

    /// Notes that a pack's bytes are wrong, and returns the error for it.
    pub fn found_damaged(&self, pack: &Id, why: &str) -> Error {
        self.note_damaged(pack);
        damaged(&self.objects.name(FileType::Pack, pack), why)
    }

    /// `plain` has the blob's size.
    pub fn open_blob(&self, pack: &Id, blob: &IndexBlob, sealed: &[u8], plain: &mut [u8]) -> Result<()> {
        self.seal.open_blob(sealed, blob.uncompressed_length.is_some(), &blob.id, plain).map_err(|e| self.found_damaged(pack, &e.message))
    }

    fn local_dir(&self) -> Option<PathBuf> {
        // An old version of an overwritten pack is good, although the current one is not.
        let view = if self.objects.is_past() { "-past" } else { "" };
        let name = format!("{}{view}", hex::encode(&hash(self.objects.location().as_bytes())[..16]));
        Some(self.state_dir.as_ref()?.join(DAMAGED).join(name))
    }

    fn local_markers(&self) -> Vec<Id> {
        let entries = self.local_dir().and_then(|dir| fs::read_dir(dir).ok());
        entries.into_iter().flatten().flatten().filter_map(|entry| entry.file_name().to_str()?.parse().ok()).collect()
    }

    fn write_local_marker(&self, pack: &Id) -> Result<()> {
        let dir = self.local_dir().ok_or_else(|| Error::internal("there is no directory for it"))?;
        make_dir(&dir)?;
        fs::File::create(dir.join(&*pack.to_hex()))?.sync_all()?;
        dir.ancestors().take(3).try_for_each(sync_dir)
    }

    fn remove_local_marker(&self, pack: &Id) {
        if let Some(dir) = self.local_dir() {
            let _ = fs::remove_file(dir.join(&*pack.to_hex()));
            let _ = fs::remove_dir(dir);
        }
    }
}
