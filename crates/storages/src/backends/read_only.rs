//! Read-only access to repositories to which another Mainstay may still be writing, as during a
//! rehearsal of disaster recovery.
//!
//! The other Mainstay replaces the newest part of a WAL archive every few seconds. So a
//! repository's snapshot files are cached in memory when they are first listed. A cached snapshot
//! stays readable after its file is deleted, because a prune keeps unused data for 23 hours.

use super::{ManualAccess, Object, Objects, SideFiles};
use bytes::Bytes;
use mainstay_model::{Error, ErrorCode, ErrorKind, Result};
use parking_lot::Mutex;
use rustic_core::{FileType, Id};
use std::{
    collections::{HashMap, HashSet},
    sync::Arc,
    time::Duration,
};

/// The most times that the snapshots are listed, if one of them is deleted before it was read.
const MAX_LISTINGS: usize = 10;

type Snapshots = HashMap<Id, (Object, Bytes)>;

/// The cached snapshot files, by the repository's location. Clones share the cache.
#[derive(Debug, Clone, Default)]
pub struct ReadOnly(Arc<Mutex<HashMap<String, Arc<Snapshots>>>>);

impl ReadOnly {
    pub(crate) fn wrap(&self, inner: Arc<dyn Objects>) -> Arc<dyn Objects> {
        Arc::new(ReadOnlyObjects { inner, cache: self.clone() })
    }
}

struct ReadOnlyObjects {
    inner: Arc<dyn Objects>,
    cache: ReadOnly,
}

pub(crate) fn read_only_error() -> Error {
    Error::new(ErrorKind::Forbidden, ErrorCode::StorageReadOnly, "a rehearsal writes to no storage")
}

/// Reads the listed files. S3 reports a deleted file as damage, so a file counts as unreadable only
/// if the next listing still has it.
fn read_snapshots(
    mut list: impl FnMut() -> Result<Vec<Object>>,
    read: impl Fn(&Id) -> Result<Bytes>,
) -> Result<Snapshots> {
    let mut snapshots = Snapshots::new();
    let mut failed = HashSet::new();
    for _ in 0..MAX_LISTINGS {
        let listed = list()?;
        for object in &listed {
            if snapshots.contains_key(&object.id) {
                continue;
            }
            match read(&object.id) {
                Ok(bytes) => _ = snapshots.insert(object.id, (*object, bytes)),
                Err(e) if e.is_transient() || !failed.insert(object.id) => return Err(e),
                Err(_) => {}
            }
        }
        if listed.iter().all(|object| snapshots.contains_key(&object.id)) {
            break;
        }
    }
    Ok(snapshots)
}

impl ReadOnlyObjects {
    /// Returns the snapshot files as they were at the first call.
    fn snapshots(&self) -> Result<Arc<Snapshots>> {
        let location = self.inner.location();
        if let Some(cached) = self.cache.0.lock().get(&location) {
            return Ok(cached.clone());
        }
        let snapshots = read_snapshots(
            || self.inner.list(FileType::Snapshot),
            |id| self.inner.read(FileType::Snapshot, id),
        )?;
        Ok(self.cache.0.lock().entry(location).or_insert(Arc::new(snapshots)).clone())
    }
}

impl SideFiles for ReadOnlyObjects {
    fn list_in(&self, dir: &str) -> Result<Vec<Object>> {
        self.inner.list_in(dir)
    }
    fn read_in(&self, dir: &str, id: &Id) -> Result<Bytes> {
        self.inner.read_in(dir, id)
    }
    fn write_in(&self, _: &str, _: &Id, _: Bytes) -> Result<()> {
        Err(read_only_error())
    }
    fn remove_in(&self, _: &str, _: &Id) -> Result<()> {
        Err(read_only_error())
    }
}

impl Objects for ReadOnlyObjects {
    fn location(&self) -> String {
        self.inner.location()
    }
    fn name(&self, kind: FileType, id: &Id) -> String {
        self.inner.name(kind, id)
    }
    fn list(&self, kind: FileType) -> Result<Vec<Object>> {
        match kind {
            FileType::Snapshot => {
                Ok(self.snapshots()?.values().map(|(object, _)| *object).collect())
            }
            _ => self.inner.list(kind),
        }
    }
    fn read(&self, kind: FileType, id: &Id) -> Result<Bytes> {
        let cached = if kind == FileType::Snapshot {
            self.snapshots()?.get(id).map(|(_, bytes)| bytes.clone())
        } else {
            None
        };
        cached.map_or_else(|| self.inner.read(kind, id), Ok)
    }
    fn read_at(&self, kind: FileType, id: &Id, offset: u64, length: usize) -> Result<Bytes> {
        self.inner.read_at(kind, id, offset, length)
    }
    fn read_up_to(&self, kind: FileType, id: &Id, offset: u64, length: usize) -> Result<Bytes> {
        self.inner.read_up_to(kind, id, offset, length)
    }
    fn transferred_bytes(&self) -> u64 {
        self.inner.transferred_bytes()
    }
    fn may_keep_versions(&self) -> bool {
        self.inner.may_keep_versions()
    }
    fn is_remote(&self) -> bool {
        self.inner.is_remote()
    }
    fn is_past_view(&self) -> bool {
        self.inner.is_past_view()
    }
    fn manual_access(&self) -> ManualAccess {
        self.inner.manual_access()
    }
    fn create(&self) -> Result<()> {
        Err(read_only_error())
    }
    fn write(&self, _: FileType, _: &Id, _: &[Bytes]) -> Result<()> {
        Err(read_only_error())
    }
    fn remove(&self, _: FileType, _: &Id) -> Result<()> {
        Err(read_only_error())
    }
    fn sweep(&self, _: Duration) -> Result<()> {
        Err(read_only_error())
    }
    fn destroy(&self) -> Result<()> {
        Err(read_only_error())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::time::SystemTime;

    #[test]
    fn a_file_that_is_replaced_meanwhile_is_no_damage() {
        let [old, new] = [1, 2].map(|byte| Id::new([byte; 32]));
        let read = |id: &Id| match *id == old {
            true => Err(Error::integrity("the object is missing")),
            false => Ok(Bytes::new()),
        };
        for (listings, expected) in [([old, new], Some(vec![new])), ([old, old], None)] {
            let object = |id| vec![Object { id, size: 0, modified: SystemTime::UNIX_EPOCH }];
            let mut listings = listings.map(object).into_iter();
            let found = read_snapshots(|| Ok(listings.next().unwrap()), read);
            assert_eq!(found.ok().map(|found| Vec::from_iter(found.into_keys())), expected);
        }
    }
}
