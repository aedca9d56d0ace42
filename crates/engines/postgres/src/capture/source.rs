//! Begins a backup, and yields its entries in order.

use super::{
    BackupStart, bytes,
    changed_blocks::Relation,
    directory_identity,
    incremental::{PartialFile, PreviousBackup},
    ledger::Ledger,
    now,
    pages::{self, Pages},
    pieces::{ManifestEntry, Sum},
    readers::{ChangedFileReader, FullFileReader, stretches},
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

/// With a `gate` the backup is ended in the server, which is what decides its point, only there.
pub(crate) async fn capture(
    node: &Node,
    known: Option<Arc<BaseBackup>>,
    gate: Option<Arc<dyn CaptureGate>>,
    progress: &Progress,
) -> Result<Box<dyn SnapshotSource>> {
    let began_at = now();
    let session = connect_admin(node).await?;
    refuse_tablespaces(&session).await?;
    let before = DatabaseSurvey::take(node, &session).await?;
    let expected = bytes(&session).await?;
    progress.set_total(expected);
    let begun = BackupStart::now(node, &session).await?;
    let identity = directory_identity::identity(&node.paths.data, &begun);
    let mut earlier = known.and_then(|known| fitting(node, known, &begun, identity.as_deref()?));
    if let Some(earlier) = &mut earlier {
        earlier.ask(&session, &begun).await;
    }
    let captured = identity.map(|identity| IncrementalState {
        began_at,
        identity,
        token: format!("{:032x}", rand::random::<u128>()),
        base: earlier.as_ref().map(|e| e.known.backup.clone()),
        generation: earlier.as_ref().map_or(0, |e| e.captured.generation + 1),
        kept_bytes: 0,
    });
    let walk = Walk::new(&node.paths.data)?;
    Ok(Box::new(Capture {
        handle: Handle::current(),
        node: node.clone(),
        gate,
        progress: progress.clone(),
        session,
        begun,
        before,
        expected,
        earlier,
        captured,
        state: State::Top(walk),
        ledger: Arc::new(Ledger::default()),
        keeper: None,
    }))
}

/// Whatever does not fit costs a full read, and the log says why.
fn fitting(
    node: &Node,
    known: Arc<BaseBackup>,
    begun: &BackupStart,
    identity: &str,
) -> Option<PreviousBackup> {
    let backup = known.backup.clone();
    match PreviousBackup::fitting(node, known, begun, identity, now()) {
        Ok(earlier) => Some(earlier),
        Err(why) => {
            tracing::info!(node = node.plan.name, backup = %backup, "a full backup is made instead of an incremental one: {why}");
            None
        }
    }
}

/// Their files lie outside the data directory, and a restore beside the live data would write over
/// them.
pub(super) async fn refuse_tablespaces(session: &Session) -> Result<()> {
    const OWN: &str = "SELECT string_agg(spcname, ', ') FROM pg_tablespace WHERE spcname NOT IN ('pg_default', 'pg_global')";
    let found: Option<String> =
        session.query_one_scalar(OWN, &[]).await.map_err(sql("looking for tablespaces"))?;
    match found {
        None => Ok(()),
        Some(names) => Err(Error::failed(
            ErrorCode::Tablespaces,
            format!(
                "tablespace {names} is outside the data directory and cannot be backed up; move its tables to pg_default and drop it"
            ),
        )),
    }
}

enum State {
    /// Before the entry `data` itself.
    Top(Walk),
    Data(Walk),
    Late(BackupTrailer),
}

struct Capture {
    handle: Handle,
    node: Node,
    gate: Option<Arc<dyn CaptureGate>>,
    progress: Progress,
    session: Session,
    begun: BackupStart,
    before: DatabaseSurvey,
    expected: u64,
    earlier: Option<PreviousBackup>,
    captured: Option<IncrementalState>,
    state: State,
    ledger: Arc<Ledger>,
    keeper: Option<Arc<dyn Reflinker>>,
}

impl SnapshotSource for Capture {
    fn next(&mut self) -> Option<Result<SourceEntry>> {
        let entry = self.advance();
        if let Err(e) = &entry {
            // Whoever goes on after an error must not get a good end.
            self.ledger.fail(&e.message);
        }
        entry.transpose()
    }

    fn finish(&mut self) -> Result<BackupMetadata> {
        self.healthy()?;
        let State::Late(late) = &self.state else {
            return Err(Error::internal("a backup was finished before its entries were taken"));
        };
        if late.remaining() > 0 || !self.ledger.idle_within(Duration::ZERO) {
            return Err(Error::internal("a backup was finished before its entries were read"));
        }
        self.handle.block_on(trailer::still_held(&self.session, &self.begun.slot))?;
        let mut facts = late.facts(&self.node, &self.begun, &self.before);
        facts.incremental = self
            .captured
            .clone()
            .map(|c| IncrementalState { kept_bytes: self.ledger.kept_bytes(), ..c });
        if let Some(captured) = &facts.incremental
            && let Err(e) = self.handle.block_on(directory_identity::remember(
                &self.node,
                &captured.identity,
                &captured.token,
            ))
        {
            tracing::warn!(
                node = self.node.plan.name,
                "the next backup will be a full one, because this one could not be recorded: {e}"
            );
        }
        Ok(facts)
    }

    fn expected_bytes(&self) -> Option<u64> {
        Some(self.expected)
    }

    fn offer_reflinker(&mut self, keeper: Arc<dyn Reflinker>) {
        self.keeper = Some(keeper);
    }
}

impl Capture {
    fn advance(&mut self) -> Result<Option<SourceEntry>> {
        self.healthy()?;
        loop {
            match std::mem::replace(&mut self.state, State::Late(BackupTrailer::default())) {
                State::Top(walk) => {
                    self.state = State::Data(walk);
                    return Ok(Some(dir_entry("data".into(), 0o700, now())));
                }
                State::Data(mut walk) => match walk.next() {
                    Some(found) => {
                        self.state = State::Data(walk);
                        return self.entry(found?).map(Some);
                    }
                    None => self.state = State::Late(self.conclude()?),
                },
                State::Late(mut late) => {
                    let entry = late.next(&self.ledger);
                    self.state = State::Late(late);
                    return entry;
                }
            }
        }
    }

    /// What has failed so far, so that a long read does not go on for nothing.
    fn healthy(&self) -> Result<()> {
        if let Some(failure) = self.ledger.failure() {
            let code = if self.ledger.is_of_the_earlier() {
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
            let sentence = format!(
                "{} closed the connection of the backup; it was stopped or it crashed",
                self.node.plan.name
            );
            return Err(Error::unavailable(ErrorCode::EngineLost, sentence));
        }
        Ok(())
    }

    fn entry(&self, found: WalkEntry) -> Result<SourceEntry> {
        let mode = found.metadata.mode() & 0o7777;
        let mtime = modified(&found.metadata);
        let path = Path::new("data").join(&found.path);
        if found.metadata.is_dir() {
            return Ok(dir_entry(path, mode, mtime));
        }
        let may_vanish = found.may_vanish();
        let same = self
            .earlier
            .as_ref()
            .and_then(|e| Some((e.same(&found)?.clone(), e.known.is_in_all_storages)));
        if let Some((line, true)) = same {
            let size = Some(line.size);
            self.ledger.kept(line);
            let open: FileOpener = Box::new(|| Ok(Box::new(io::empty())));
            return Ok(SourceEntry {
                path,
                mode,
                mtime,
                kind: SourceEntryKind::File { size, may_vanish, open, reuse: BaseReuse::Whole },
            });
        }
        if let Some(part) = self.earlier.as_ref().and_then(|e| e.part(&found)) {
            return Ok(self.in_part(found, part, mode, mtime));
        }
        // Read for those that lack it. That the others have the same is seen then, too.
        let reuse = if same.is_some() { BaseReuse::Whole } else { BaseReuse::Nothing };
        let (size, open) = self.opener(&path, found, same.map(|(line, _)| line))?;
        Ok(SourceEntry {
            path,
            mode,
            mtime,
            kind: SourceEntryKind::File { size: Some(size), may_vanish, open, reuse },
        })
    }

    /// A relation of which only the changed pieces are read.
    fn in_part(&self, found: WalkEntry, part: PartialFile, mode: u32, mtime: Time) -> SourceEntry {
        let size = found.metadata.len();
        let changed = stretches(part.numbers.iter().copied(), part.piece, found.metadata.len());
        let reuse = BaseReuse::Except(changed);
        self.ledger.spared(reuse.reused_bytes(size));
        let full = self.node.paths.data.join(&found.path);
        let path = found.path.to_string_lossy().into_owned();
        let ticket = self.ledger.ticket(&path);
        let pages = self.pages(&found.path);
        let line = ManifestEntry {
            path,
            size,
            modified: found.metadata.mtime(),
            sum: Sum::default(),
            pieces: None,
        };
        let open = move || match files::open(&full) {
            Ok(file) => Ok(Box::new(
                ChangedFileReader::new(file, line, part.old, part.piece, part.numbers, ticket)
                    .judging(pages),
            ) as Box<dyn io::Read + Send>),
            Err(e) if e.kind() == io::ErrorKind::NotFound => {
                ticket.vanished();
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
        SourceEntry { path: Path::new("data").join(&found.path), mode, mtime, kind }
    }

    /// Relations are opened when their turn comes. The few files that are replaced as a whole are
    /// opened now, so that size and content are of the same file.
    fn opener(
        &self,
        entry: &Path,
        found: WalkEntry,
        same: Option<ManifestEntry>,
    ) -> Result<(u64, FileOpener)> {
        let keeper = self.keeper.clone();
        let entry = entry.to_owned();
        let kept = move |file, size| match keeper {
            Some(keeper) => keeper.reflink(&entry, file, size),
            None => file,
        };
        let full = self.node.paths.data.join(&found.path);
        let ticket = self.ledger.ticket(&found.path.to_string_lossy());
        let wanted = same.map(|line| line.sum);
        let piece = self
            .begun
            .piece
            .filter(|piece| found.metadata.len() > *piece && Relation::of(&found.path).is_some());
        if !found.may_vanish() {
            let file = files::open(&full).map_err(|e| Error::from(e).context(full.display()))?;
            let metadata = file.metadata()?;
            let file = kept(file, metadata.len());
            let reader = FullFileReader::new(
                file,
                &found.path,
                metadata.len(),
                metadata.mtime(),
                false,
                ticket,
            )
            .wanting(wanted);
            return Ok((metadata.len(), Box::new(move || Ok(Box::new(reader)))));
        }
        let size = found.metadata.len();
        let mtime = found.metadata.mtime();
        let pages = self.pages(&found.path);
        let open = move || match files::open(&full) {
            Ok(file) => {
                let reader =
                    FullFileReader::new(kept(file, size), &found.path, size, mtime, true, ticket)
                        .wanting(wanted)
                        .in_pieces(piece);
                Ok(Box::new(reader.judging(pages)) as Box<dyn io::Read + Send>)
            }
            Err(e) if e.kind() == io::ErrorKind::NotFound => {
                ticket.vanished();
                Err(e)
            }
            Err(e) => Err(e),
        };
        Ok((size, Box::new(open)))
    }

    /// How the pages of a file are judged; `None` where they bear no checksums.
    fn pages(&self, path: &Path) -> Option<Pages> {
        let begun = &self.begun;
        let segment = pages::segment(path).filter(|_| self.begun.checksums == "on")?;
        let size = usize::try_from(begun.block_bytes).ok().filter(|size| size.is_power_of_two())?;
        let first = u32::try_from(begun.segment_blocks).unwrap_or(u32::MAX).wrapping_mul(segment);
        Some(Pages {
            ledger: self.ledger.clone(),
            path: path.to_string_lossy().into_owned(),
            size,
            first,
            start: begun.start,
        })
    }

    /// All of `data` was handed out: wait until it was read, then end the backup in the server.
    fn conclude(&self) -> Result<BackupTrailer> {
        while !self.ledger.idle_within(Duration::from_millis(200)) {
            self.healthy()?;
        }
        self.healthy()?;
        if let Some(gate) = &self.gate {
            gate.wait_until_open()?;
        }
        let read =
            ScanResult { lines: self.ledger.take_lines(), damaged: self.ledger.take_damaged() };
        self.handle.block_on(BackupTrailer::gather(
            &self.node,
            &self.session,
            &self.begun,
            read,
            self.gate.as_deref(),
        ))
    }
}
