//! Backup capture and the restore steps of the fake engine.

use super::{
    FakeEngine, RECOVERY, Style, accounts_of,
    cold::COLD,
    database::{log_length, position_of, read_db, read_log},
};
use crate::Faults;
use async_trait::async_trait;
use mainstay_drivers::{
    Result,
    delta::DeltaMethod,
    engine::{Backups, ColdBackups, Exposure, IncrementalBackups, Node, WriteBarrier},
    gate::CaptureGate,
    progress::Progress,
    storage::{BaseBackup, BaseReuse, SnapshotSource, SourceEntry, SourceEntryKind},
};
use mainstay_model::{
    Error, Time,
    backup::{BackupMetadata, Check, IncrementalState},
    node::NodeRole,
};
use std::{
    io,
    path::{Path, PathBuf},
    sync::Arc,
};

/// A file with the number of rows. It is captured last, to check that a backup is complete.
const MARK: &str = "mark";
const LOG: &str = "data/log";

/// How the captured rows relate to those of the base backup.
#[derive(Clone, Copy, PartialEq, Eq)]
enum BaseRows {
    /// There is no usable base, or the rows have changed.
    NotReused,
    /// The rows are unchanged, but some storage lacks the base, so they are still read.
    InSomeStorages,
    /// The rows are unchanged and all storages have the base, so they are not read.
    InAllStorages,
}

/// A snapshot source whose files were all read at one moment.
pub(super) struct Captured {
    faults: Faults,
    /// The path and the content of each remaining entry. A directory has no content.
    entries: std::vec::IntoIter<(&'static str, Option<Vec<u8>>)>,
    base_rows: BaseRows,
    facts: BackupMetadata,
    at: Time,
    bytes: u64,
}

/// A reader that fails at its end, like a disk that breaks during a backup.
struct FailingReader(io::Cursor<Vec<u8>>);

impl io::Read for FailingReader {
    fn read(&mut self, into: &mut [u8]) -> io::Result<usize> {
        match self.0.read(into)? {
            0 => Err(io::Error::other("the disk went bad")),
            n => Ok(n),
        }
    }
}

impl SnapshotSource for Captured {
    fn next(&mut self) -> Option<Result<SourceEntry>> {
        let (path, content) = self.entries.next()?;
        if let Err(e) = self.faults.before_blocking("source.next") {
            return Some(Err(e));
        }
        let should_fail = self.faults.is_on("source.fails");
        let kind = match content {
            None => SourceEntryKind::Dir,
            Some(bytes) if path == LOG && self.base_rows != BaseRows::NotReused => {
                let is_in_all_storages = self.base_rows == BaseRows::InAllStorages;
                let read = if is_in_all_storages { vec![] } else { bytes.clone() };
                let open = Box::new(move || {
                    Ok(Box::new(io::Cursor::new(read)) as Box<dyn io::Read + Send>)
                });
                SourceEntryKind::File {
                    size: Some(bytes.len() as u64),
                    may_vanish: false,
                    open,
                    reuse: BaseReuse::Whole,
                }
            }
            Some(bytes) => SourceEntryKind::File {
                size: Some(bytes.len() as u64),
                may_vanish: false,
                open: Box::new(move || {
                    let bytes = io::Cursor::new(bytes);
                    Ok(if should_fail {
                        Box::new(FailingReader(bytes)) as Box<dyn io::Read + Send>
                    } else {
                        Box::new(bytes)
                    })
                }),
                reuse: BaseReuse::Nothing,
            },
        };
        Some(Ok(SourceEntry { path: path.into(), mode: 0o700, mtime: self.at, kind }))
    }
    fn finish(&mut self) -> Result<BackupMetadata> {
        self.faults.before_blocking("source.finish")?;
        Ok(self.facts.clone())
    }
    fn expected_bytes(&self) -> Option<u64> {
        Some(self.bytes)
    }
}

impl FakeEngine {
    /// Captures the node's current data.
    pub(super) fn capture_now(&self, node: &Node) -> Result<Captured> {
        let _guard = self.files_lock.lock();
        self.replicate()?;
        let db = read_db(&node.paths.data)?;
        let rows = read_log(&node.paths.data);
        let position = position_of(&db, rows.len());
        let facts = BackupMetadata {
            engine: self.name().into(),
            engine_version: node.installed.version.clone(),
            history: db.history.clone(),
            slots: node.plan.shard.as_ref().map(|_| db.hash_slots.clone()),
            start: Some(position.clone()),
            stop: Some(position),
            exact: [("rows".to_string(), rows.len() as u64)].into(),
            names: db.name.iter().map(|n| ("database".to_string(), n.clone())).collect(),
            node: node.plan.name.clone(),
            incremental: Some(IncrementalState {
                began_at: crate::now(),
                identity: db.history.clone(),
                token: String::new(),
                base: None,
                generation: 0,
                kept_bytes: 0,
            }),
            stopped_at: Some(crate::now()),
            role: Some(if db.upstream.is_some() { NodeRole::Replica } else { NodeRole::Primary }),
            ..BackupMetadata::default()
        };
        let log = std::fs::read(node.paths.data.join("log"))?;
        let mut entries = vec![
            ("data", None),
            ("data/db.json", Some(serde_json::to_vec(&db).map_err(Error::internal)?)),
            (LOG, Some(log.clone())),
            ("late", None),
            ("late/mark", Some(rows.len().to_string().into_bytes())),
        ];
        if let Ok(tables) = std::fs::read(node.paths.data.join("tables")) {
            // A test has put this file there, for backups of some size.
            entries.insert(3, ("data/tables", Some(tables)));
        }
        let faults = self.faults.clone();
        let bytes = log.len() as u64;
        Ok(Captured {
            faults,
            entries: entries.into_iter(),
            base_rows: BaseRows::NotReused,
            facts,
            at: crate::now(),
            bytes,
        })
    }
}

#[async_trait]
impl IncrementalBackups for FakeEngine {
    fn manifest_paths(&self) -> &'static [&'static str] {
        &["late/mark"]
    }

    /// Reuses the rows of the base backup if the position has not changed.
    async fn capture_incremental(
        &self,
        node: &Node,
        base_backup: Arc<BaseBackup>,
        gate: Option<Arc<dyn CaptureGate>>,
        progress: &Progress,
    ) -> Result<Box<dyn SnapshotSource>> {
        if let Some(gate) = gate {
            return self.capture_at_gate(node, gate, progress).await;
        }
        self.faults.before("engine.capture").await?;
        progress.start_phase("reading");
        let mut captured = self.capture_now(node)?;
        let before = &base_backup.base.facts;
        let is_unchanged = before.start == captured.facts.start
            && before.exact == captured.facts.exact
            && before.history == captured.facts.history;
        let has_log = base_backup
            .base
            .files
            .get(Path::new(LOG))
            .is_some_and(|file| file.size == captured.bytes);
        if is_unchanged
            && has_log
            && base_backup.base.manifests.len() == self.manifest_paths().len()
        {
            captured.base_rows = if base_backup.is_in_all_storages {
                BaseRows::InAllStorages
            } else {
                BaseRows::InSomeStorages
            };
            captured.facts.incremental = captured.facts.incremental.map(|state| IncrementalState {
                base: Some(base_backup.backup.clone()),
                kept_bytes: captured.bytes,
                ..state
            });
        }
        Ok(Box::new(captured))
    }
}

#[async_trait]
impl Backups for FakeEngine {
    async fn capture(&self, node: &Node, progress: &Progress) -> Result<Box<dyn SnapshotSource>> {
        self.faults.before("engine.capture").await?;
        progress.start_phase("reading");
        Ok(Box::new(self.capture_now(node)?))
    }

    async fn prepare_restore(&self, node: &Node, _: &BackupMetadata) -> Result<Vec<Check>> {
        self.faults.before("engine.prepare").await?;
        assert_eq!(
            node.exposure,
            Exposure::Isolated,
            "a restore is prepared for an isolated start only"
        );
        let mark = std::fs::read_to_string(node.paths.data.join(MARK))?;
        let rows = log_length(&node.paths.data);
        std::fs::write(node.paths.data.join(RECOVERY), "")?;
        self.faults.after("engine.prepare")?;
        Ok(vec![Check::new(
            "file_list",
            mark == rows.to_string(),
            format!("{rows} of {mark} rows"),
        )])
    }

    /// Turns the restored database into a primary on a new timeline, with the node's own accounts,
    /// and compares its number of rows with the backup's.
    async fn check_restore(&self, node: &Node, facts: &BackupMetadata) -> Result<Vec<Check>> {
        self.faults.before("engine.check").await?;
        let server = self.server_on(&node.paths.data).ok_or_else(|| {
            Error::unavailable("connect".into(), "the isolated server does not answer")
        })?;
        let rows = log_length(&server.data) as u64;
        self.change(&server.data, |db| {
            db.upstream = None;
            db.timeline += 1;
            db.slots.clear();
            db.hash_slots = Default::default();
            db.accounts = accounts_of(node);
            db.name = node.plan.accounts.user.database.clone();
        })?;
        self.faults.after("engine.check")?;
        let Some(wanted) = facts.exact.get("rows").copied() else { return Ok(vec![]) };
        let equal = rows == wanted && !self.faults.is_on("engine.check_finds_loss");
        Ok(vec![Check::new("row_counts", equal, format!("{rows} rows, {wanted} were captured"))])
    }

    async fn finish_restore(&self, node: &Node) -> Result<()> {
        self.faults.before("engine.settle").await?;
        if self.server_on(&node.paths.data).is_some() {
            return Err(Error::conflict("running".into(), "the isolated server still runs"));
        }
        for name in [RECOVERY, MARK] {
            let _ = std::fs::remove_file(node.paths.data.join(name));
        }
        self.faults.after("engine.settle")
    }

    fn cold_backups(&self) -> Option<&dyn ColdBackups> {
        if self.faults.is_on(COLD) { Some(self) } else { None }
    }

    fn delta_method(&self) -> Option<DeltaMethod> {
        Some(DeltaMethod::Compare)
    }

    fn download_file(&self) -> Option<&'static str> {
        (self.style == Style::Pausing).then_some("data/log")
    }

    /// The files of both captured directories, `data` and `late`, go into the data directory.
    fn restored_path(&self, captured: &Path) -> Option<PathBuf> {
        let inside =
            captured.strip_prefix("data").or_else(|_| captured.strip_prefix("late")).ok()?;
        (inside != Path::new("")).then(|| inside.to_owned())
    }

    fn manual_steps(&self, version: &str) -> Vec<String> {
        vec![format!("{} {version} --data RESTORED", self.name())]
    }
}
