//! A journal on the local disk of the multipart uploads in progress. Each entry is written before
//! its upload begins.
//!
//! A process that is killed during an upload leaves parts that are billed although no object
//! listing shows them. A retry encrypts the data anew, so the parts cannot be reused. The next
//! process finds the entry, aborts the upload, and checks that it is gone. The entry has the
//! object's key and not the upload's id, because the process could be killed between receiving the
//! id and recording it.

use crate::backends::local::{io_error, make_dir, sync_dir};
use mainstay_model::{Result, StorageId};
use sha2::{Digest, Sha256};
use std::{
    fs::{self, File},
    io::Write,
    path::{Path, PathBuf},
    sync::Arc,
};

/// The journals of all storages for one process.
#[derive(Debug, Clone)]
pub struct MultipartJournals {
    dir: PathBuf,
    /// A random ID that distinguishes this process's entries from those of earlier processes.
    process_id: Arc<str>,
}

impl MultipartJournals {
    /// Only one process at a time may use `dir`.
    pub fn new(dir: PathBuf) -> Self {
        MultipartJournals { dir, process_id: format!("{:016x}", rand::random::<u64>()).into() }
    }

    pub fn for_storage(&self, storage: &StorageId) -> MultipartJournal {
        MultipartJournal {
            dir: self.dir.join(storage.as_str()),
            process_id: self.process_id.clone(),
        }
    }
}

/// The journal of one storage.
#[derive(Debug)]
pub struct MultipartJournal {
    dir: PathBuf,
    process_id: Arc<str>,
}

/// Replaces the process ID in the name of an entry whose upload was not confirmed to be gone, so
/// that the entry looks like one of another process.
const INTERRUPTED_PREFIX: &str = "left";

impl MultipartJournal {
    /// Records an upload of `key`. The upload must not begin unless this has succeeded.
    pub fn record(&self, key: &str) -> Result<JournalEntry> {
        make_dir(&self.dir)?;
        let path = self.dir.join(format!(
            "{}-{}",
            self.process_id,
            hex::encode(&Sha256::digest(key)[..16])
        ));
        let write = || {
            let mut file = File::create(&path)?;
            file.write_all(key.as_bytes())?;
            file.sync_all()
        };
        write().map_err(|e| io_error("recording an upload in", &path, e))?;
        sync_dir(&self.dir)?;
        Ok(JournalEntry { path })
    }

    /// Returns the entries of earlier processes and those marked as interrupted, each with its
    /// object's key.
    pub fn interrupted(&self) -> Vec<(JournalEntry, String)> {
        let Ok(entries) = fs::read_dir(&self.dir) else { return vec![] };
        let is_own = |path: &Path| {
            path.file_name().is_some_and(|n| n.to_string_lossy().starts_with(&*self.process_id))
        };
        let paths = entries.flatten().map(|e| e.path()).filter(|path| !is_own(path));
        paths
            .filter_map(|path| Some((path.clone(), fs::read_to_string(&path).ok()?)))
            .map(|(path, key)| (JournalEntry { path }, key))
            .collect()
    }
}

/// The journal's entry for one upload.
#[derive(Debug)]
pub struct JournalEntry {
    path: PathBuf,
}

impl JournalEntry {
    /// Deletes the entry, once no unfinished upload is left on the server.
    pub fn remove(self) {
        let _ = fs::remove_file(&self.path);
    }

    /// Keeps the entry for the next cleanup, because parts may be left on the server.
    pub fn mark_interrupted(self) {
        let name =
            self.path.file_name().map(|n| n.to_string_lossy().into_owned()).unwrap_or_default();
        let key_hash = name.split_once('-').map_or("", |(_, key_hash)| key_hash);
        let _ = fs::rename(
            &self.path,
            self.path.with_file_name(format!("{INTERRUPTED_PREFIX}-{key_hash}")),
        );
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_another_process_was_in_the_middle_of_is_found_and_ones_own_is_not() {
        let dir = tempfile::tempdir().unwrap();
        let storage = StorageId::new();
        let open = || MultipartJournals::new(dir.path().join("uploads")).for_storage(&storage);
        let first = open();
        assert!(first.interrupted().is_empty());
        let a = first.record("p/a").unwrap();
        let b = first.record("p/b").unwrap();
        let c = first.record("p/c").unwrap();
        assert!(first.interrupted().is_empty(), "they are under way");
        a.remove();
        b.mark_interrupted();
        let keys = |journal: &MultipartJournal| {
            journal.interrupted().into_iter().map(|(_, key)| key).collect::<Vec<_>>()
        };
        assert_eq!(keys(&first), ["p/b"]);
        drop(c);
        let second = open();
        let mut all = keys(&second);
        all.sort();
        assert_eq!(all, ["p/b", "p/c"]);
        second.interrupted().into_iter().for_each(|(entry, _)| entry.remove());
        assert!(second.interrupted().is_empty());
        assert!(open().interrupted().is_empty());
        assert!(
            MultipartJournals::new(dir.path().join("uploads"))
                .for_storage(&StorageId::new())
                .interrupted()
                .is_empty(),
            "of another storage"
        );
    }
}
