//! Begins a backup, and yields its entries in order.
//!
//! The entries are those of the data directory (`data/`), followed by the *trailer* (`late/`): the
//! files that exist only at the end of the backup. The *ledger* records which files were read, with
//! their checksums. A *piece* is the fixed-size part in which a file is stored.

use super::{
    BackupStart,
    changed_blocks::Relation,
    data_size, directory_identity,
    incremental::{PartialFile, PreviousBackup},
    ledger::Ledger,
    now,
    pages::{self, PageChecker},
    pieces::{FileChecksum, ManifestEntry},
    readers::{ChangedFileReader, FullFileReader, byte_ranges},
    trailer::{self, BackupTrailer, ScanResult},
    walk::{Walk, WalkEntry, dir_entry, modified},
};
use crate::{
    connect::{Session, connect_admin, sql},
    survey::DatabaseSurvey,
};
use mainstay_drivers::{
    Result,
    engine::Node,
    files,
    gate::CaptureGate,
    progress::Progress,
    storage::{
        BaseBackup, BaseReuse, FileOpener, Reflinker, SnapshotSource, SourceEntry, SourceEntryKind,
    },
};
use mainstay_model::{
    Error, ErrorCode, Time,
    backup::{BackupMetadata, IncrementalState},
};
use std::{io, os::unix::fs::MetadataExt, path::Path, sync::Arc, time::Duration};
use tokio::runtime::Handle;

/// Starts a backup. With a `gate`, `pg_backup_stop`, which fixes the backup's point in time, waits
/// until the gate opens.
pub(crate) async fn capture(
    node: &Node,
    base: Option<Arc<BaseBackup>>,
    gate: Option<Arc<dyn CaptureGate>>,
    progress: &Progress,
) -> Result<Box<dyn SnapshotSource>> {
    let began_at = now();
    let session = connect_admin(node).await?;
    require_no_tablespaces(&session).await?;
    let survey_before = DatabaseSurvey::take(node, &session).await?;
    let expected_bytes = data_size(&session).await?;
    progress.set_total(expected_bytes);
    let backup_start = BackupStart::begin(node, &session).await?;
    let identity = directory_identity::identity(&node.paths.data, &backup_start);
    let mut previous =
        base.and_then(|base| usable_base(node, base, &backup_start, identity.as_deref()?));
    if let Some(previous) = &mut previous {
        previous.load_changed_blocks(&session, &backup_start).await;
    }
    let incremental = identity.map(|identity| IncrementalState {
        began_at,
        identity,
        token: format!("{:032x}", rand::random::<u128>()),
        base: previous.as_ref().map(|previous| previous.stored.backup.clone()),
        generation: previous.as_ref().map_or(0, |previous| previous.state.generation + 1),
        kept_bytes: 0,
    });
    let walk = Walk::new(&node.paths.data)?;
    Ok(Box::new(Capture {
        handle: Handle::current(),
        node: node.clone(),
        gate,
        progress: progress.clone(),
        session,
        backup_start,
        survey_before,
        expected_bytes,
        previous,
        incremental,
        state: State::Root(walk),
        ledger: Arc::new(Ledger::default()),
        reflinker: None,
    }))
}

/// Returns the previous backup if this one can build on it. Otherwise it logs why a full backup is
/// made.
fn usable_base(
    node: &Node,
    base: Arc<BaseBackup>,
    backup_start: &BackupStart,
    identity: &str,
) -> Option<PreviousBackup> {
    let backup = base.backup.clone();
    match PreviousBackup::if_usable(node, base, backup_start, identity, now()) {
        Ok(previous) => Some(previous),
        Err(reason) => {
            tracing::info!(node = node.plan.name, backup = %backup, "a full backup is made instead of an incremental one: {reason}");
            None
        }
    }
}

/// Refuses tablespaces. Their files are outside the data directory, and a restore beside the live
/// data would overwrite them.
pub(super) async fn require_no_tablespaces(session: &Session) -> Result<()> {
    const TABLESPACES: &str = "SELECT string_agg(spcname, ', ') FROM pg_tablespace WHERE spcname NOT IN ('pg_default', 'pg_global')";
    let tablespaces: Option<String> =
        session.query_one_scalar(TABLESPACES, &[]).await.map_err(sql("looking for tablespaces"))?;
    match tablespaces {
        None => Ok(()),
        Some(names) => Err(Error::failed(
            ErrorCode::Tablespaces,
            format!(
                "tablespace {names} is outside the data directory and cannot be backed up; move its tables to pg_default and drop it"
            ),
        )),
    }
}

/// The part of the backup from which the next entry comes.
enum State {
    /// The entry for the directory `data` itself comes next.
    Root(Walk),
    Data(Walk),
    Trailer(BackupTrailer),
}

/// A running backup, which yields its entries one by one.
struct Capture {
    handle: Handle,
    node: Node,
    gate: Option<Arc<dyn CaptureGate>>,
    progress: Progress,
    session: Session,
    backup_start: BackupStart,
    /// The survey of the databases from before the backup, which is compared with one from its end.
    survey_before: DatabaseSurvey,
    expected_bytes: u64,
    /// The backup on which this one builds. `None` for a full backup.
    previous: Option<PreviousBackup>,
    /// What a later backup needs to build on this one. `None` if the directory has no identity.
    incremental: Option<IncrementalState>,
    state: State,
    ledger: Arc<Ledger>,
    reflinker: Option<Arc<dyn Reflinker>>,
}

impl SnapshotSource for Capture {
    fn next(&mut self) -> Option<Result<SourceEntry>> {
        let entry = self.advance();
        if let Err(e) = &entry {
            // A caller that continues after an error must not be able to finish the backup.
            self.ledger.fail(&e.message);
        }
        entry.transpose()
    }

    fn finish(&mut self) -> Result<BackupMetadata> {
        self.require_healthy()?;
        let State::Trailer(backup_trailer) = &self.state else {
            return Err(Error::internal("a backup was finished before its entries were taken"));
        };
        if backup_trailer.remaining() > 0 || !self.ledger.wait_until_idle(Duration::ZERO) {
            return Err(Error::internal("a backup was finished before its entries were read"));
        }
        self.handle
            .block_on(trailer::require_wal_retained(&self.session, &self.backup_start.slot))?;
        let mut backup_metadata =
            backup_trailer.to_metadata(&self.node, &self.backup_start, &self.survey_before);
        backup_metadata.incremental = self
            .incremental
            .clone()
            .map(|state| IncrementalState { kept_bytes: self.ledger.reused_bytes(), ..state });
        if let Some(state) = &backup_metadata.incremental
            && let Err(e) = self.handle.block_on(directory_identity::record(
                &self.node,
                &state.identity,
                &state.token,
            ))
        {
            tracing::warn!(
                node = self.node.plan.name,
                "the next backup will be a full one, because this one could not be recorded: {e}"
            );
        }
        Ok(backup_metadata)
    }

    fn expected_bytes(&self) -> Option<u64> {
        Some(self.expected_bytes)
    }

    fn offer_reflinker(&mut self, reflinker: Arc<dyn Reflinker>) {
        self.reflinker = Some(reflinker);
    }
}

impl Capture {
    /// Returns the next entry, or `None` after the last. Between the data and the trailer, it ends
    /// the backup in the server.
    fn advance(&mut self) -> Result<Option<SourceEntry>> {
        self.require_healthy()?;
        loop {
            // The empty trailer is a placeholder, which stays only after an error.
            match std::mem::replace(&mut self.state, State::Trailer(BackupTrailer::default())) {
                State::Root(walk) => {
                    self.state = State::Data(walk);
                    return Ok(Some(dir_entry("data".into(), 0o700, now())));
                }
                State::Data(mut walk) => match walk.next() {
                    Some(walk_entry) => {
                        self.state = State::Data(walk);
                        return self.source_entry(walk_entry?).map(Some);
                    }
                    None => self.state = State::Trailer(self.end_backup()?),
                },
                State::Trailer(mut backup_trailer) => {
                    let entry = backup_trailer.next(&self.ledger);
                    self.state = State::Trailer(backup_trailer);
                    return entry;
                }
            }
        }
    }

    /// Returns the first failure so far, so that a long backup does not continue in vain.
    fn require_healthy(&self) -> Result<()> {
        if let Some(failure) = self.ledger.failure() {
            let code = if self.ledger.differs_from_base() {
                ErrorCode::BaseDiffers
            } else {
                ErrorCode::CaptureIncomplete
            };
            return Err(Error::failed(code, failure));
        }
        if self.progress.is_cancelled() {
            return Err(Error::failed(
                ErrorCode::Cancelled,
                format!("the backup of {} was cancelled", self.node.plan.name),
            ));
        }
        if self.session.is_closed() {
            let message = format!(
                "{} closed the connection of the backup; it was stopped or it crashed",
                self.node.plan.name
            );
            return Err(Error::unavailable(ErrorCode::EngineLost, message));
        }
        Ok(())
    }

    /// Returns the backup's entry for a directory or file. An unchanged file that all storages have
    /// is not read, a relation file with few changes is read in part, and any other file is read in
    /// full.
    fn source_entry(&self, walk_entry: WalkEntry) -> Result<SourceEntry> {
        let mode = walk_entry.metadata.mode() & 0o7777;
        let mtime = modified(&walk_entry.metadata);
        let path = Path::new("data").join(&walk_entry.path);
        if walk_entry.metadata.is_dir() {
            return Ok(dir_entry(path, mode, mtime));
        }
        let may_vanish = walk_entry.may_vanish();
        // This is the previous manifest entry of an unchanged file, and whether all storages have
        // it.
        let unchanged = self.previous.as_ref().and_then(|previous| {
            Some((
                previous.unchanged_entry(&walk_entry)?.clone(),
                previous.stored.is_in_all_storages,
            ))
        });
        if let Some((manifest_entry, true)) = unchanged {
            let size = Some(manifest_entry.size);
            self.ledger.add_reused_file(manifest_entry);
            let open: FileOpener = Box::new(|| Ok(Box::new(io::empty())));
            return Ok(SourceEntry {
                path,
                mode,
                mtime,
                kind: SourceEntryKind::File { size, may_vanish, open, reuse: BaseReuse::Whole },
            });
        }
        if let Some(partial) =
            self.previous.as_ref().and_then(|previous| previous.changed_pieces(&walk_entry))
        {
            return Ok(self.partial_entry(walk_entry, partial, mode, mtime));
        }
        // An unchanged file is read for the storages that lack it, which also verifies the copy in
        // the others.
        let reuse = if unchanged.is_some() { BaseReuse::Whole } else { BaseReuse::Nothing };
        let (size, open) = self.size_and_opener(
            &path,
            walk_entry,
            unchanged.map(|(manifest_entry, _)| manifest_entry),
        )?;
        Ok(SourceEntry {
            path,
            mode,
            mtime,
            kind: SourceEntryKind::File { size: Some(size), may_vanish, open, reuse },
        })
    }

    /// Returns the entry for a relation file of which only the changed pieces are read.
    fn partial_entry(
        &self,
        walk_entry: WalkEntry,
        partial: PartialFile,
        mode: u32,
        mtime: Time,
    ) -> SourceEntry {
        let size = walk_entry.metadata.len();
        let changed = byte_ranges(
            partial.numbers.iter().copied(),
            partial.piece_bytes,
            walk_entry.metadata.len(),
        );
        let reuse = BaseReuse::Except(changed);
        self.ledger.add_reused_bytes(reuse.reused_bytes(size));
        let full_path = self.node.paths.data.join(&walk_entry.path);
        let path = walk_entry.path.to_string_lossy().into_owned();
        let ticket = self.ledger.ticket(&path);
        let checker = self.page_checker(&walk_entry.path);
        let manifest_entry = ManifestEntry {
            path,
            size,
            modified: walk_entry.metadata.mtime(),
            sum: FileChecksum::default(),
            pieces: None,
        };
        let open = move || match files::open(&full_path) {
            Ok(file) => Ok(Box::new(
                ChangedFileReader::new(
                    file,
                    manifest_entry,
                    partial.old_checksums,
                    partial.piece_bytes,
                    partial.numbers,
                    ticket,
                )
                .with_page_checker(checker),
            ) as Box<dyn io::Read + Send>),
            Err(e) if e.kind() == io::ErrorKind::NotFound => {
                ticket.mark_vanished();
                Err(e)
            }
            Err(e) => Err(e),
        };
        let kind = SourceEntryKind::File {
            size: Some(size),
            may_vanish: true,
            open: Box::new(open),
            reuse,
        };
        SourceEntry { path: Path::new("data").join(&walk_entry.path), mode, mtime, kind }
    }

    /// Returns the size of a file and its opener. A relation file is opened when it is read. The
    /// few files that the server replaces as a whole are opened now, so that size and content
    /// belong to the same file. With `unchanged`, the backup fails unless the file has the checksum
    /// of that entry. Only a file that may vanish may also shrink while it is read, which is the
    /// boolean argument of `FullFileReader::new`.
    fn size_and_opener(
        &self,
        backup_path: &Path,
        walk_entry: WalkEntry,
        unchanged: Option<ManifestEntry>,
    ) -> Result<(u64, FileOpener)> {
        let reflinker = self.reflinker.clone();
        let backup_path = backup_path.to_owned();
        let reflinked = move |file, size| match reflinker {
            Some(reflinker) => reflinker.reflink(&backup_path, file, size),
            None => file,
        };
        let full_path = self.node.paths.data.join(&walk_entry.path);
        let ticket = self.ledger.ticket(&walk_entry.path.to_string_lossy());
        let expected = unchanged.map(|manifest_entry| manifest_entry.sum);
        let piece_bytes = self.backup_start.piece_bytes.filter(|piece_bytes| {
            walk_entry.metadata.len() > *piece_bytes
                && Relation::from_path(&walk_entry.path).is_some()
        });
        if !walk_entry.may_vanish() {
            let file =
                files::open(&full_path).map_err(|e| Error::from(e).context(full_path.display()))?;
            let metadata = file.metadata()?;
            let file = reflinked(file, metadata.len());
            let reader = FullFileReader::new(
                file,
                &walk_entry.path,
                metadata.len(),
                metadata.mtime(),
                false,
                ticket,
            )
            .with_expected_checksum(expected);
            return Ok((metadata.len(), Box::new(move || Ok(Box::new(reader)))));
        }
        let size = walk_entry.metadata.len();
        let mtime = walk_entry.metadata.mtime();
        let checker = self.page_checker(&walk_entry.path);
        let open = move || match files::open(&full_path) {
            Ok(file) => {
                let reader = FullFileReader::new(
                    reflinked(file, size),
                    &walk_entry.path,
                    size,
                    mtime,
                    true,
                    ticket,
                )
                .with_expected_checksum(expected)
                .with_piece_checksums(piece_bytes);
                Ok(Box::new(reader.with_page_checker(checker)) as Box<dyn io::Read + Send>)
            }
            Err(e) if e.kind() == io::ErrorKind::NotFound => {
                ticket.mark_vanished();
                Err(e)
            }
            Err(e) => Err(e),
        };
        Ok((size, Box::new(open)))
    }

    /// Returns the checker for a file's pages, or `None` if they have no checksums.
    fn page_checker(&self, path: &Path) -> Option<PageChecker> {
        let backup_start = &self.backup_start;
        if backup_start.checksums != "on" {
            return None;
        }
        let segment = pages::segment_number(path)?;
        let page_bytes = usize::try_from(backup_start.block_bytes)
            .ok()
            .filter(|page_bytes| page_bytes.is_power_of_two())?;
        let first_block =
            u32::try_from(backup_start.segment_blocks).unwrap_or(u32::MAX).wrapping_mul(segment);
        Some(PageChecker {
            ledger: self.ledger.clone(),
            path: path.to_string_lossy().into_owned(),
            page_bytes,
            first_block,
            start_lsn: backup_start.start,
        })
    }

    /// Waits until all files of `data` were read, and then ends the backup in the server.
    fn end_backup(&self) -> Result<BackupTrailer> {
        while !self.ledger.wait_until_idle(Duration::from_millis(200)) {
            self.require_healthy()?;
        }
        self.require_healthy()?;
        if let Some(gate) = &self.gate {
            gate.wait_until_open()?;
        }
        let scanned =
            ScanResult { entries: self.ledger.take_entries(), damaged: self.ledger.take_damaged() };
        self.handle.block_on(BackupTrailer::stop_and_collect(
            &self.node,
            &self.session,
            &self.backup_start,
            scanned,
            self.gate.as_deref(),
        ))
    }
}
