//! Incremental backups: finds the files that are certainly unchanged since an earlier backup, and
//! need not be read.
//!
//! A file is unchanged if it has the same size and modification time as then, and that time
//! precedes the start of the earlier backup by more than the timestamp granularity, so that any
//! later write would have changed it. Its checksum is reused from the earlier manifest, and its
//! content from the storage.
//!
//! A backup stores a file in fixed-size *pieces*. If the server can list the changed blocks of a
//! relation ([`ChangedBlocks`]), only the pieces that contain them are read. All other files are
//! read in full.

use super::{
    BackupStart, MANIFEST,
    changed_blocks::{BlockLayout, ChangedBlocks, LsnRange},
    directory_identity, manifest,
    pieces::{FileChecksum, ManifestEntry, PIECES, PieceChecksums, PieceIndex},
    walk::{WalkEntry, modified},
};
use crate::connect::Session;
use mainstay_drivers::{engine::Node, storage::BaseBackup};
use mainstay_model::{Time, backup::IncrementalState};
use std::{collections::HashMap, path::Path, sync::Arc};

/// Two changes that are closer together than this may have the same modification time.
const MTIME_GRANULARITY_SECONDS: i64 = 2;
/// A chain of this length ends with a full backup, whatever the modification times say, so that
/// silent corruption on the disk is found eventually.
const MAX_CHAIN_LENGTH: u32 = IncrementalState::LONGEST_CHAIN;

/// The backup on which an incremental one builds.
pub(super) struct PreviousBackup {
    pub stored: Arc<BaseBackup>,
    pub state: IncrementalState,
    /// The entries of its manifest, by path.
    entries: HashMap<String, ManifestEntry>,
    pieces: PieceIndex,
    /// The blocks that changed since then. With `None`, each changed file is read in full.
    changed: Option<ChangedBlocks>,
}

/// A file of which only some pieces are read.
pub(super) struct PartialFile {
    /// The numbers of the pieces to read, counted from the start of the file.
    pub numbers: Vec<u64>,
    pub piece_bytes: u64,
    pub old_checksums: PieceChecksums,
}

impl PreviousBackup {
    /// Returns the previous backup if it can be the base of this one, or else the reason why not.
    pub fn if_usable(
        node: &Node,
        stored: Arc<BaseBackup>,
        backup_start: &BackupStart,
        identity: &str,
        now: Time,
    ) -> Result<PreviousBackup, &'static str> {
        let backup_metadata = &stored.base.facts;
        let state = backup_metadata.incremental.clone().ok_or("it does not say how it was made")?;
        let start = backup_metadata.start.as_ref().map_or(u64::MAX, |position| position.bytes);
        let obstacles = [
            (backup_metadata.history != backup_start.system, "it is from another database system"),
            (
                state.identity != identity,
                "the data directory, its timeline or its format is different",
            ),
            (
                !directory_identity::is_recorded(node, identity, &state.token),
                "this node has no record of it",
            ),
            (state.generation + 1 >= MAX_CHAIN_LENGTH, "every few backups, all data is read again"),
            (state.began_at > now, "the clock was set back"),
            // A replica's backup starts at its last restartpoint, so both may have the same start
            // LSN.
            (start > backup_start.start, "it started after this one"),
        ];
        if let Some((_, reason)) = obstacles.into_iter().find(|(applies, _)| *applies) {
            return Err(reason);
        }
        let list =
            stored.base.manifests.get(Path::new(MANIFEST)).ok_or("its list of files is missing")?;
        let entries = manifest::parse(list).ok_or("its list of files is not readable")?;
        let pieces = stored
            .base
            .manifests
            .get(Path::new(PIECES))
            .and_then(|list| PieceIndex::parse(list))
            .unwrap_or_default();
        let with_pieces = |entry: ManifestEntry| {
            (
                entry.path.clone(),
                ManifestEntry { pieces: pieces.files.get(&entry.path).cloned(), ..entry },
            )
        };
        let entries = entries.into_iter().map(with_pieces).collect();
        Ok(PreviousBackup { stored, state, entries, pieces, changed: None })
    }

    /// Asks the server which blocks have changed. That helps only if every storage has the other
    /// blocks.
    pub async fn load_changed_blocks(&mut self, session: &Session, backup_start: &BackupStart) {
        let from = self.stored.base.facts.start.as_ref().map(|position| position.bytes);
        let (Some(from), Some(piece), true) =
            (from, backup_start.piece_bytes, self.stored.is_in_all_storages)
        else {
            return;
        };
        if self.pieces.piece_bytes != piece || !piece.is_multiple_of(backup_start.block_bytes) {
            return;
        }
        let layout = BlockLayout {
            block_bytes: backup_start.block_bytes,
            segment_blocks: backup_start.segment_blocks,
            piece_blocks: piece / backup_start.block_bytes,
        };
        let lsn_range = LsnRange { timeline: backup_start.timeline, from, to: backup_start.start };
        match ChangedBlocks::between(session, lsn_range, layout).await {
            Ok(changed) => self.changed = changed,
            Err(e) => tracing::warn!("changed tables are read completely: {e}"),
        }
        if self.changed.is_none() {
            tracing::info!(
                "changed tables are read completely: the server has no WAL summaries since the previous backup"
            );
        }
    }

    /// Returns the pieces of a file that must be read, unless those are more than nine tenths of
    /// it. `None` means that the whole file is read, which is also so if the changes or the old
    /// checksums are unknown.
    pub fn changed_pieces(&self, file: &WalkEntry) -> Option<PartialFile> {
        let changed = self.changed.as_ref()?;
        let size = file.metadata.len();
        let stored_file = self.stored.base.files.get(&Path::new("data").join(&file.path))?;
        let old_checksums = self.entries.get(file.path.to_str()?)?.pieces.clone()?;
        let piece = self.pieces.piece_bytes;
        if stored_file.chunk_size != Some(piece)
            || old_checksums.size != stored_file.size
            || old_checksums.sums.len() as u64 != stored_file.size.div_ceil(piece)
        {
            return None;
        }
        let numbers: Vec<u64> =
            changed.pieces_to_read(&file.path, size, stored_file.size)?.into_iter().collect();
        (numbers.len() as u64 * 10 <= size.div_ceil(piece) * 9).then_some(PartialFile {
            numbers,
            piece_bytes: piece,
            old_checksums,
        })
    }

    /// Returns the previous manifest entry of a file that is unchanged.
    pub fn unchanged_entry(&self, file: &WalkEntry) -> Option<&ManifestEntry> {
        let stored_file = self.stored.base.files.get(&Path::new("data").join(&file.path))?;
        let size = file.metadata.len();
        let mtime = modified(&file.metadata);
        let is_older_than_backup =
            mtime < self.state.began_at.plus_seconds(-MTIME_GRANULARITY_SECONDS);
        let entry = self.entries.get(file.path.to_str()?)?;
        (is_older_than_backup
            && stored_file.size == size
            && stored_file.mtime == mtime
            && entry.size == size
            && entry.sum != FileChecksum::default())
        .then_some(entry)
    }
}
