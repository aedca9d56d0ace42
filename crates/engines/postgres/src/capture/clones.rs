//! Clones a running server with reflinks. It is a base backup whose files are not read: the WAL
//! between `pg_backup_start` and `pg_backup_stop` makes the clones consistent. The caller verifies
//! the clone against an earlier backup, the *reference*, in the fixed-size *pieces* of its files.

use super::{
    BackupStart,
    changed_blocks::ChangedBlocks,
    clone_changes, directory_identity,
    ledger::Ledger,
    pages,
    pieces::{FileChecksum, ManifestEntry},
    source::require_no_tablespaces,
    trailer::{self, BackupTrailer, ScanResult},
    walk::{Walk, modified},
};
use crate::{
    Postgres,
    connect::connect_admin,
    restored_files::{RereadFiles, finish, prepare},
    survey::DatabaseSurvey,
};
use async_trait::async_trait;
use mainstay_drivers::{
    Result,
    clones::{ClonedData, LiveClones, PageLayout},
    engine::Node,
    files,
    progress::Progress,
    storage::{SnapshotEntry, SnapshotEntryKind, SnapshotSink, SourceEntryKind},
};
use mainstay_model::{
    ActionKind, Error, ErrorCode,
    backup::{BackupMetadata, Check},
};
use std::{
    io::{self, Read},
    ops::RangeInclusive,
    path::{Path, PathBuf},
    sync::Arc,
};

/// The tree of a backup that has the files of the data directory.
const DATA_TREE: &str = "data";

#[async_trait]
impl LiveClones for Postgres {
    fn can_verify_with(&self, reference: &BackupMetadata) -> bool {
        let state = reference.incremental.as_ref();
        state.is_some_and(|state| directory_identity::has_checksums(&state.identity))
    }

    /// Reflinks the data directory into `sink` during a base backup, and adds the files that end
    /// the backup. It also finds the pieces that changed since `reference`, so that the others can
    /// be verified against that backup.
    async fn clone_files(
        &self,
        source: &Node,
        reference: &BackupMetadata,
        sink: Arc<dyn SnapshotSink>,
        progress: &Progress,
    ) -> Result<ClonedData> {
        let session = connect_admin(source).await?;
        require_no_tablespaces(&session).await?;
        let before = DatabaseSurvey::take(source, &session).await?;
        let backup_start = BackupStart::begin(source, &session).await?;
        if backup_start.checksums != "on" {
            let message = format!(
                "the page checksums of {} were turned off since its last backup; back the cluster up, and copy it again",
                source.plan.name
            );
            return Err(Error::failed(ErrorCode::NotVerified, message));
        }
        let cloning = {
            let data = source.paths.data.clone();
            let sink = sink.clone();
            let progress = progress.clone();
            tokio::task::spawn_blocking(move || reflink_all(&data, sink.as_ref(), &progress))
        };
        let files = cloning.await.map_err(Error::internal)??;
        let entries = files.iter().filter_map(manifest_entry).collect();
        let scanned = ScanResult { entries, damaged: vec![] };
        let backup_trailer =
            BackupTrailer::stop_and_collect(source, &session, &backup_start, scanned, None).await?;
        let backup_metadata = backup_trailer.to_metadata(source, &backup_start, &before);
        let writing =
            tokio::task::spawn_blocking(move || write_trailer(backup_trailer, sink.as_ref()));
        writing.await.map_err(Error::internal)??;
        let stop = *replayed_wal(&backup_metadata).end();
        let changed =
            clone_changes::since_backup(source, &session, reference, &backup_start, stop).await?;
        let changed_pieces =
            files.iter().filter_map(|entry| piece_bitmap(changed.as_ref()?, entry)).collect();
        trailer::require_wal_retained(&session, &backup_start.slot).await?;
        let layout = PageLayout {
            page_bytes: backup_start.block_bytes,
            pages_per_file: backup_start.segment_blocks,
        };
        Ok(ClonedData { facts: backup_metadata, files, pages: layout, changed_pieces })
    }

    async fn prepare_clone(
        &self,
        node: &Node,
        backup_metadata: &BackupMetadata,
    ) -> Result<Vec<Check>> {
        let mut checks = prepare(node, backup_metadata, RereadFiles::No).await?;
        // A passed check is dropped, as it would claim that the files' checksums were verified.
        checks.retain(|check| !check.ok);
        Ok(checks)
    }

    async fn finish_clone(&self, node: &Node) -> Result<()> {
        finish(node, RereadFiles::No).await
    }

    fn find_damaged_page(
        &self,
        cloned: &ClonedData,
        path: &Path,
        offset: u64,
        bytes: &[u8],
    ) -> Option<u64> {
        let replayed = replayed_wal(&cloned.facts);
        first_damaged_offset(cloned.pages, &replayed, pages::segment_number(path)?, offset, bytes)
    }

    fn is_unchanged(&self, cloned: &ClonedData, path: &Path, offset: u64, bytes: &[u8]) -> bool {
        let Some(changed) = cloned.changed_pieces.get(path) else { return false };
        let replayed = replayed_wal(&cloned.facts);
        clone_changes::is_unchanged(changed, &replayed, cloned.pages.page_bytes, offset, bytes)
    }
}

/// Returns the range of WAL that makes the clone consistent. It is empty if the metadata has no
/// positions.
fn replayed_wal(backup_metadata: &BackupMetadata) -> RangeInclusive<u64> {
    let start = backup_metadata.start.as_ref().map_or(u64::MAX, |start| start.bytes);
    let stop = backup_metadata.stop.as_ref().map_or(0, |stop| stop.bytes);
    start..=stop
}

/// Returns the entry of a file in [`ClonedData::changed_pieces`]. `None` if all of it may have
/// changed.
fn piece_bitmap(changed: &ChangedBlocks, entry: &SnapshotEntry) -> Option<(PathBuf, Vec<u64>)> {
    let SnapshotEntryKind::File { size } = entry.kind else { return None };
    let path = entry.path.strip_prefix(DATA_TREE).ok()?;
    // The earlier size does not matter, as only the chunks that the backup has are compared.
    let pieces = changed.pieces_to_read(path, size, size)?;
    Some((path.to_owned(), clone_changes::bitmap(pieces, size)))
}

/// Returns the offset of the first damaged page. A page whose LSN is within `replayed` may be torn,
/// as the WAL has its full image.
fn first_damaged_offset(
    layout: PageLayout,
    replayed: &RangeInclusive<u64>,
    segment: u32,
    offset: u64,
    bytes: &[u8],
) -> Option<u64> {
    let first_block = u64::from(segment) * layout.pages_per_file;
    let offsets = (offset..).step_by(layout.page_bytes as usize);
    offsets.zip(bytes.chunks(layout.page_bytes as usize)).find_map(|(page_offset, page)| {
        let number = (first_block + page_offset / layout.page_bytes) as u32;
        let is_sound = page.len() as u64 == layout.page_bytes
            && (pages::is_intact(page, number) || replayed.contains(&pages::page_lsn(page)));
        (!is_sound).then_some(page_offset)
    })
}

/// Clones every file of the data directory, and returns the files.
fn reflink_all(
    data: &Path,
    sink: &dyn SnapshotSink,
    progress: &Progress,
) -> Result<Vec<SnapshotEntry>> {
    let mut cloned = vec![];
    for walk_entry in Walk::new(data)? {
        if progress.is_cancelled() {
            return Err(Error::failed(ErrorCode::Cancelled, "the copy was cancelled"));
        }
        let walk_entry = walk_entry?;
        let entry = SnapshotEntry {
            path: Path::new(DATA_TREE).join(&walk_entry.path),
            mode: 0o700,
            mtime: modified(&walk_entry.metadata),
            kind: SnapshotEntryKind::Dir,
        };
        if walk_entry.metadata.is_dir() {
            sink.create_dir(&entry)?;
            continue;
        }
        let full_path = data.join(&walk_entry.path);
        let original = match files::open(&full_path) {
            Err(e) if e.kind() == io::ErrorKind::NotFound && walk_entry.may_vanish() => continue,
            opened => opened.map_err(|e| Error::from(e).context(full_path.display()))?,
        };
        let kind = SnapshotEntryKind::File { size: walk_entry.metadata.len() };
        let entry = SnapshotEntry { mode: 0o600, kind, ..entry };
        let mut out = sink.create_file(&entry)?;
        let Some(clone) = out.reflink_from(&original)? else {
            let latest = ActionKind::OptionCopyLatest.action();
            let message = format!(
                "the copy cannot share the disk blocks of {}; back the cluster up, and copy it \
                 without {}",
                full_path.display(),
                latest.command
            );
            return Err(Error::failed(ErrorCode::NotShared, message).with_action(latest));
        };
        out.finish()?;
        // The file may have changed between the listing and the reflink.
        let size = clone.metadata()?.len();
        let mtime = modified(&original.metadata()?);
        progress.add(size);
        cloned.push(SnapshotEntry { mtime, kind: SnapshotEntryKind::File { size }, ..entry });
    }
    Ok(cloned)
}

/// Returns a file's manifest entry with a dummy checksum. The format needs one, but
/// `pg_verifybackup` skips it, and the manifest is deleted after that.
fn manifest_entry(entry: &SnapshotEntry) -> Option<ManifestEntry> {
    let SnapshotEntryKind::File { size } = entry.kind else { return None };
    Some(ManifestEntry {
        path: entry.path.strip_prefix(DATA_TREE).ok()?.to_string_lossy().into_owned(),
        size,
        modified: entry.mtime.micros() / 1_000_000,
        sum: FileChecksum::crc32c(0),
        pieces: None,
    })
}

/// Writes the backup label, the manifest, the control file and the WAL.
fn write_trailer(mut backup_trailer: BackupTrailer, sink: &dyn SnapshotSink) -> Result<()> {
    let ledger = Arc::new(Ledger::default());
    while let Some(next) = backup_trailer.next(&ledger)? {
        // The sink creates the directories of its files.
        let SourceEntryKind::File { size, open, .. } = next.kind else { continue };
        let kind = SnapshotEntryKind::File { size: size.unwrap_or(0) };
        let entry = SnapshotEntry { path: next.path, mode: next.mode, mtime: next.mtime, kind };
        if !sink.wants(&entry) {
            continue;
        }
        let mut bytes = vec![];
        open()?.read_to_end(&mut bytes)?;
        let mut out = sink.create_file(&entry)?;
        out.write(&bytes)?;
        out.finish()?;
    }
    ledger
        .failure()
        .map_or(Ok(()), |reason| Err(Error::failed(ErrorCode::CaptureIncomplete, reason)))
}

#[cfg(test)]
mod tests {
    use super::*;

    const PAGE: usize = 8192;
    const LAYOUT: PageLayout = PageLayout { page_bytes: PAGE as u64, pages_per_file: 1000 };

    fn page(number: u32, lsn: u32) -> Vec<u8> {
        let mut page = vec![7; PAGE];
        page[..4].fill(0);
        page[4..8].copy_from_slice(&lsn.to_le_bytes());
        let sum = mainstay_checksums::page(&page, number);
        page[8..10].copy_from_slice(&sum.to_le_bytes());
        page
    }

    #[test]
    fn a_wrong_page_is_damaged_unless_the_wal_replaces_it() {
        let offset = 128 * PAGE as u64;
        let second = Some(offset + PAGE as u64);
        for (lsn, damaged) in [(99, second), (100, None), (200, None), (201, second)] {
            let mut bytes = [page(2128, 1), page(2129, lsn)].concat();
            assert_eq!(first_damaged_offset(LAYOUT, &(100..=200), 2, offset, &bytes), None);
            bytes[PAGE + 500] ^= 1;
            assert_eq!(first_damaged_offset(LAYOUT, &(100..=200), 2, offset, &bytes), damaged);
        }
        let cut = &page(2128, 1)[..PAGE / 2];
        assert_eq!(first_damaged_offset(LAYOUT, &(100..=200), 2, offset, cut), Some(offset));
    }
}
