//! Records damaged packs durably. Each has a marker in the repository, so that a later process and
//! another installation know of it. A disk that fails is often read-only or full; then the marker
//! is kept on this host until the storage takes it.

use super::{checked_read::damaged_error, crypto::hash, repo::Repo, table::IndexBlob};
use crate::backends::{
    DAMAGED_DIR,
    local::{make_dir, sync_dir},
};
use bytes::Bytes;
use mainstay_model::{ActionKind, Error, Result};
use rustic_core::{FileType, Id};
use std::{collections::HashSet, fs, path::PathBuf};

const MARKER: &[u8] = b"Mainstay found the pack with this name damaged.\n";

impl Repo {
    /// Reads the markers, uploads the local ones, and returns all packs that are known to be
    /// damaged.
    pub fn load_damage(&self) -> Result<HashSet<Id>> {
        let stored = self.objects.list_in(DAMAGED_DIR)?.into_iter().map(|marker| marker.id);
        let local = self.local_markers();
        for pack in &local {
            if self.objects.write_in(DAMAGED_DIR, pack, Bytes::from_static(MARKER)).is_ok() {
                self.remove_local_marker(pack);
            }
        }
        let mut damage = self.state.damage.lock();
        for pack in stored.chain(local) {
            if !damage.cleared_packs.contains(&pack) {
                damage.record_damaged(pack);
            }
        }
        Ok(damage.damaged_packs.clone())
    }

    /// Marks the pack as damaged. No new backup reuses it, and no snapshot that needs it counts as
    /// good.
    pub fn mark_damaged(&self, pack: &Id) {
        {
            let mut damage = self.state.damage.lock();
            damage.cleared_packs.remove(pack);
            damage.read_at.remove(pack);
            if !damage.record_damaged(*pack) {
                return;
            }
        }
        let name = self.objects.name(FileType::Pack, pack);
        tracing::warn!("{name} is damaged");
        if self.objects.write_in(DAMAGED_DIR, pack, Bytes::from_static(MARKER)).is_err()
            && let Err(e) = self.write_local_marker(pack)
        {
            let repair = ActionKind::RepairStorage.action();
            tracing::error!(
                "that {name} is damaged could not be recorded; run {repair} after a restart: {e}"
            );
        }
    }

    /// Removes the marker of a pack that was repaired or deleted.
    pub fn clear_damage(&self, pack: &Id) {
        {
            let mut damage = self.state.damage.lock();
            damage.damaged_packs.remove(pack);
            damage.cleared_packs.insert(*pack);
        }
        self.remove_local_marker(pack);
        if let Err(e) = self.objects.remove_in(DAMAGED_DIR, pack) {
            tracing::warn!("the marker of a pack that is no longer damaged stays: {e}");
        }
    }

    /// Marks the pack as damaged, and returns the error for it.
    pub fn report_damage(&self, pack: &Id, reason: &str) -> Error {
        self.mark_damaged(pack);
        damaged_error(&self.objects.name(FileType::Pack, pack), reason)
    }

    /// Decrypts and verifies a blob into `plain`, which must have its size. A failure marks the
    /// pack as damaged.
    pub fn open_blob(
        &self,
        pack: &Id,
        blob: &IndexBlob,
        sealed: &[u8],
        plain: &mut [u8],
    ) -> Result<()> {
        self.cipher
            .open_blob(sealed, blob.uncompressed_length.is_some(), &blob.id, plain)
            .map_err(|e| self.report_damage(pack, &e.message))
    }

    /// Returns the directory on this host for this repository's markers, if there is a state
    /// directory.
    fn local_dir(&self) -> Option<PathBuf> {
        // A view of the bucket at an earlier time has its own markers: an old version of an
        // overwritten pack may be good.
        let view = if self.objects.is_past_view() { "-past" } else { "" };
        let name =
            format!("{}{view}", hex::encode(&hash(self.objects.location().as_bytes())[..16]));
        Some(self.state_dir.as_ref()?.join(DAMAGED_DIR).join(name))
    }

    fn local_markers(&self) -> Vec<Id> {
        let entries = self.local_dir().and_then(|dir| fs::read_dir(dir).ok());
        entries
            .into_iter()
            .flatten()
            .flatten()
            .filter_map(|entry| entry.file_name().to_str()?.parse().ok())
            .collect()
    }

    fn write_local_marker(&self, pack: &Id) -> Result<()> {
        let dir =
            self.local_dir().ok_or_else(|| Error::internal("there is no directory for it"))?;
        make_dir(&dir)?;
        fs::File::create(dir.join(&*pack.to_hex()))?.sync_all()?;
        // Sync this directory, `damaged` and the state directory, as the first two may be new.
        dir.ancestors().take(3).try_for_each(sync_dir)
    }

    fn remove_local_marker(&self, pack: &Id) {
        if let Some(dir) = self.local_dir() {
            let _ = fs::remove_file(dir.join(&*pack.to_hex()));
            let _ = fs::remove_dir(dir);
        }
    }
}
