//! Undoes one change in a running cluster. Its rows are saved once, from the data restored just
//! before and just after it. Showing, counting and undoing them then needs no further restore.

use crate::{
    agent::{Agent, CallContext},
    host::files::blocking,
    node::{
        heartbeat::{cancellable_with_heartbeat, with_heartbeat},
        volumes::Label,
    },
    restore::disk_watch::RestorePurpose,
};
use mainstay_drivers::{
    changes::{ChangeLog, KEPT_FILE, SAMPLE_FILE, UndoSpec},
    engine::NodePlan,
    files,
};
use mainstay_model::{Error, ErrorCode, Result, change::UndoCounts};
use mainstay_rpc::verbs::{
    ChangedRowPage, CheckUndo, CommitUndo, Done, EndUndo, HasChangedRows, ReadChangedRows,
    SaveChangedRows, UndoChange,
};
use std::{
    collections::BTreeMap,
    io::{BufRead, BufReader, Seek, SeekFrom},
    path::{Path, PathBuf},
    time::Duration,
};

/// The directories of saved rows are next to a node's data, and begin with this.
const DIR_PREFIX: &str = "changed-rows-";
const KEEP_FOR: Duration = Duration::from_secs(3600);
const MAX_PAGE_BYTES: u64 = 1 << 20;

fn dir_name(id: &str) -> Result<String> {
    Ok(Label::parse(&format!("{DIR_PREFIX}{id}"))?.as_str().into())
}

fn transaction_key(target: &NodePlan, spec: &UndoSpec) -> String {
    format!("{} {}", target.id, spec.stage)
}

fn not_saved_error() -> Error {
    Error::conflict(ErrorCode::NotRestored, "the rows of the change were not read, or have expired")
        .with_hint("count the undo first")
}

impl Agent {
    fn change_log(&self, engine: &str) -> Result<&dyn ChangeLog> {
        let unsupported =
            || Error::conflict(ErrorCode::CannotUndo, "this engine undoes no changes");
        self.wal_archiver(engine)?.changes().ok_or_else(unsupported)
    }

    /// Returns the directory with the saved rows of a change, if there is one.
    fn saved_rows(&self, target: &NodePlan, id: &str) -> Result<Option<PathBuf>> {
        let dir = self.volumes.verified_root(target)?.path().join(dir_name(id)?);
        Ok(files::is_dir(&dir).then_some(dir))
    }

    pub(crate) async fn check_undo(&self, verb: CheckUndo, _: &CallContext) -> Result<Done> {
        let target = self.running_node(&verb.target).await?;
        self.change_log(&verb.target.engine)?.check_undo(&target, &verb.spec).await?;
        Ok(Done {})
    }

    pub(crate) async fn has_changed_rows(
        &self,
        verb: HasChangedRows,
        _: &CallContext,
    ) -> Result<bool> {
        Ok(self.saved_rows(&verb.target, &verb.id)?.is_some())
    }

    pub(crate) async fn save_changed_rows(
        &self,
        verb: SaveChangedRows,
        context: &CallContext,
    ) -> Result<Done> {
        let progress = &context.progress;
        let name = dir_name(&verb.id)?;
        let _lock = self.locks.acquire(name.clone(), progress).await?;
        if self.saved_rows(&verb.target, &verb.id)?.is_some() {
            return Ok(Done {});
        }
        let label = Label::parse(&verb.restores[0].label)?;
        let root = self.volumes.verified_root(&verb.target)?;
        let unfinished = format!("{name}.new");
        root.discard(&unfinished)?;
        root.ensure_dir(&unfinished, None)?;
        let dir = root.path().join(&unfinished);
        // The instances end when their nodes are removed.
        if let Err(e) = Box::pin(self.compare_instances(&verb, &label, &dir, context)).await {
            blocking(move || root.discard(&unfinished)).await?;
            return Err(e);
        }
        root.rename(&unfinished, &name)?;
        tokio::spawn(async move {
            tokio::time::sleep(KEEP_FOR).await;
            if let Err(e) = blocking(move || root.discard(&name)).await {
                tracing::warn!("the saved rows of a change stay until the next start: {e}");
            }
        });
        Ok(Done {})
    }

    async fn compare_instances(
        &self,
        verb: &SaveChangedRows,
        label: &Label,
        dir: &Path,
        context: &CallContext,
    ) -> Result<()> {
        const ACTION: &str = "comparing the data before and after the change";
        let progress = &context.progress;
        let [before, after] = self.start_change_states(verb, label, context).await?;
        progress.start_phase(ACTION);
        let log = self.change_log(&verb.target.engine)?;
        let save = log.save_rows(&before, &after, &verb.change, dir, progress);
        let work = Box::pin(cancellable_with_heartbeat(progress, ACTION, save));
        self.watch_disk(&verb.target.id, RestorePurpose::Additional, progress, work).await
    }

    /// Deletes the saved rows that an earlier run of the agent has left.
    pub(crate) fn remove_changed_rows(&self) {
        for record in self.registry.all() {
            let Ok(Some(root)) = self.volumes.root(&record.plan.id) else { continue };
            for entry in files::read_dir(root.path()).into_iter().flatten().flatten() {
                let name = entry.file_name().to_string_lossy().into_owned();
                if name.starts_with(DIR_PREFIX)
                    && let Err(e) = root.discard(&name)
                {
                    tracing::warn!("the saved rows of a change were not removed: {e}");
                }
            }
        }
    }

    pub(crate) async fn read_changed_rows(
        &self,
        verb: ReadChangedRows,
        _: &CallContext,
    ) -> Result<ChangedRowPage> {
        let dir = self.saved_rows(&verb.target, &verb.id)?;
        let path = dir.map(|dir| dir.join(if verb.kept { KEPT_FILE } else { SAMPLE_FILE }));
        let path = path.filter(|path| files::is_file(path)).ok_or_else(not_saved_error)?;
        blocking(move || read_page(&path, verb.offset, verb.limit)).await
    }

    pub(crate) async fn undo_change(
        &self,
        verb: UndoChange,
        context: &CallContext,
    ) -> Result<UndoCounts> {
        const ACTION: &str = "comparing the rows with the live ones";
        let progress = &context.progress;
        let _lock = self.locks.acquire(dir_name(&verb.id)?, progress).await?;
        let dir = self.saved_rows(&verb.target, &verb.id)?.ok_or_else(not_saved_error)?;
        let log = self.change_log(&verb.target.engine)?;
        let target = self.running_node(&verb.target).await?;
        if verb.count_only {
            let count = log.count_undo(&target, &verb.spec, &dir, progress);
            return cancellable_with_heartbeat(progress, ACTION, count).await;
        }
        let key = transaction_key(&verb.target, &verb.spec);
        // A repeated call would otherwise wait for the locks of its own earlier transaction.
        drop(self.transactions.take(&key));
        let undo = log.undo(&target, &verb.spec, &dir, progress);
        let work = Box::pin(cancellable_with_heartbeat(progress, ACTION, undo));
        let (counts, transaction) =
            self.watch_disk(&verb.target.id, RestorePurpose::Additional, progress, work).await?;
        self.transactions.keep(key, transaction);
        Ok(counts)
    }

    pub(crate) async fn commit_undo(
        &self,
        verb: CommitUndo,
        context: &CallContext,
    ) -> Result<Option<BTreeMap<String, u64>>> {
        let Some(transaction) = self.transactions.take(&transaction_key(&verb.target, &verb.spec))
        else {
            return Ok(None);
        };
        let _lock = self.locks.acquire(dir_name(&verb.id)?, &context.progress).await?;
        let Some(dir) = self.saved_rows(&verb.target, &verb.id)? else { return Ok(None) };
        let kept_file = dir.join(KEPT_FILE);
        let mut offset = Some(files::metadata(&kept_file).map_or(0, |file| file.len()));
        with_heartbeat(&context.progress, "committing", transaction.commit()).await?;
        let mut kept = BTreeMap::new();
        while let Some(start) = offset.filter(|_| files::is_file(&kept_file)) {
            let page = read_page(&kept_file, start, usize::MAX)?;
            page.rows.into_iter().for_each(|row| *kept.entry(row.table).or_default() += 1);
            offset = page.next;
        }
        Ok(Some(kept))
    }

    pub(crate) async fn end_undo(&self, verb: EndUndo, context: &CallContext) -> Result<Done> {
        drop(self.transactions.take(&transaction_key(&verb.target, &verb.spec)));
        let target = self.running_node(&verb.target).await?;
        let clean_up = self.change_log(&verb.target.engine)?.clean_up(&target, &verb.spec);
        with_heartbeat(&context.progress, "cleaning up", clean_up).await?;
        Ok(Done {})
    }
}

fn read_page(path: &Path, offset: u64, limit: usize) -> Result<ChangedRowPage> {
    let mut file = BufReader::new(files::open(path)?);
    let mut end = file.seek(SeekFrom::Start(offset))?;
    let mut rows = vec![];
    let mut line = vec![];
    while !file.fill_buf()?.is_empty() {
        if rows.len() >= limit || end - offset >= MAX_PAGE_BYTES {
            return Ok(ChangedRowPage { rows, next: Some(end) });
        }
        line.clear();
        end += file.read_until(b'\n', &mut line)? as u64;
        let outdated = |_| {
            Error::malformed("the cursor is not of this list of rows; start again without a cursor")
                .with_code(ErrorCode::InvalidCursor)
        };
        rows.push(serde_json::from_slice(&line).map_err(outdated)?);
    }
    Ok(ChangedRowPage { rows, next: None })
}
