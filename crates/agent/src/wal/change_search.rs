//! Searches the changes that a part of the WAL archive has stored, without fetching its WAL.

use crate::{
    agent::{Agent, CallContext},
    backup::copies::with_stall_timeout,
    host::files::blocking,
    wal::change_index::{CHANGES_FILE, decode},
};
use mainstay_drivers::storage::{FileSink, SnapshotEntry, SnapshotEntryKind, SnapshotSink};
use mainstay_model::{Result, change::Change};
use mainstay_rpc::verbs::SearchChanges;
use parking_lot::Mutex;
use std::{collections::BTreeMap, io, path::Path, sync::Arc};

impl Agent {
    pub(crate) async fn search_changes(
        &self,
        verb: SearchChanges,
        context: &CallContext,
    ) -> Result<Vec<Change>> {
        let storage = self.open_repository(&verb.repository).await?;
        let sink = ChangesFile::default();
        let mut skipped = storage.entries(&verb.snapshot).await?;
        skipped.retain(|e| matches!(e.kind, SnapshotEntryKind::File { .. }) && !sink.wants(e));
        let skipped = skipped.into_iter().map(|entry| entry.path).collect();
        let progress = &context.progress;
        let fetch = storage.get_except(&verb.snapshot, skipped, Arc::new(sink.clone()), progress);
        with_stall_timeout(progress, fetch).await?;
        let content = std::mem::take(&mut *sink.0.lock());
        if content.is_empty() {
            return Ok(vec![]);
        }
        blocking(move || {
            let mut newest = BTreeMap::new();
            for change in decode(&content[..])? {
                let change = change?;
                if verb.filter.matches(&change) {
                    newest.insert(change.at, change);
                }
                if newest.len() > verb.limit {
                    newest.pop_first();
                }
            }
            Ok(newest.into_values().collect())
        })
        .await
    }
}

/// Keeps the [`CHANGES_FILE`] of a snapshot in memory, and skips all others.
#[derive(Clone, Default)]
struct ChangesFile(Arc<Mutex<Vec<u8>>>);

impl SnapshotSink for ChangesFile {
    fn wants(&self, entry: &SnapshotEntry) -> bool {
        entry.path == Path::new(CHANGES_FILE)
    }

    fn create_dir(&self, _: &SnapshotEntry) -> io::Result<()> {
        Ok(())
    }

    fn create_symlink(&self, _: &SnapshotEntry, _: &Path) -> io::Result<()> {
        Ok(())
    }

    fn create_file(&self, entry: &SnapshotEntry) -> io::Result<Box<dyn FileSink>> {
        Ok(Box::new(if self.wants(entry) { self.clone() } else { ChangesFile::default() }))
    }
}

impl FileSink for ChangesFile {
    fn write(&mut self, bytes: &[u8]) -> io::Result<()> {
        self.0.lock().extend_from_slice(bytes);
        Ok(())
    }

    fn finish(self: Box<Self>) -> io::Result<()> {
        Ok(())
    }
}
