//! The backends that store a repository's objects. [`Objects`] is the only interface between the
//! repository format and a backend, so a new kind of backend only has to implement it.
//!
//! The contract is small because objects are written once, under the hash of their content, and
//! never changed. A write is durable and never replaces an object, and a backend needs neither
//! append nor rename.
//!
//! Objects have restic's kinds ([`FileType`]): the config, key files, snapshot files, index files,
//! and packs, which hold the data.

pub mod check;
mod last_progress;
pub mod local;
mod outgoing;
pub mod read_only;
pub mod s3;
pub mod sftp;

use bytes::Bytes;
use jiff::Timestamp;
use mainstay_model::Result;
use rand::Rng;
use rustic_core::{FileType, Id};
use std::time::{Duration, SystemTime};

pub use local::LocalObjects;
pub use s3::S3;
pub use sftp::Sftp;

/// One stored object, as a listing shows it.
#[derive(Debug, Clone, Copy)]
pub struct Object {
    pub id: Id,
    pub size: u64,
    pub modified: SystemTime,
}

/// The directory of restic's lock files.
pub const LOCKS_DIR: &str = "locks";
/// The directory with one marker file for each damaged pack, named after the pack. restic ignores
/// it.
pub const DAMAGED_DIR: &str = "damaged";

/// Access to the small files in [`LOCKS_DIR`] and [`DAMAGED_DIR`], for which `rustic_core` has no
/// [`FileType`].
pub trait SideFiles: Send + Sync + 'static {
    fn list_in(&self, dir: &str) -> Result<Vec<Object>>;
    fn read_in(&self, dir: &str, id: &Id) -> Result<Bytes>;
    fn write_in(&self, dir: &str, id: &Id, content: Bytes) -> Result<()>;
    /// Deletes the file, if it exists.
    fn remove_in(&self, dir: &str, id: &Id) -> Result<()>;
}

/// The size of the reserve file. Deleting it makes room on a full disk for a key, a lock or a
/// smaller index.
const RESERVE_BYTES: usize = 256 << 10;
const RESERVE_NAME: &str = "reserve";
/// With less free space than this, no reserve file is written.
const MIN_FREE_FOR_RESERVE: u64 = 64 << 20;

/// Returns random bytes, which no file system can compress.
fn reserve_content() -> Bytes {
    let mut content = vec![0; RESERVE_BYTES];
    rand::rng().fill_bytes(&mut content);
    content.into()
}

/// The objects of one restic repository in a backend. All methods block.
pub trait Objects: SideFiles {
    /// The repository's location, as `restic -r` takes it.
    fn location(&self) -> String;
    /// The path or URL of one object, for messages.
    fn name(&self, kind: FileType, id: &Id) -> String;
    /// Creates the empty layout, unless it exists.
    fn create(&self) -> Result<()>;
    fn list(&self, kind: FileType) -> Result<Vec<Object>>;
    fn read(&self, kind: FileType, id: &Id) -> Result<Bytes>;
    /// Reads exactly `length` bytes from `offset`. A shorter object is an integrity error.
    fn read_at(&self, kind: FileType, id: &Id, offset: u64, length: usize) -> Result<Bytes>;
    /// Reads at most `length` bytes from `offset`, or fewer if the object ends earlier.
    fn read_up_to(&self, kind: FileType, id: &Id, offset: u64, length: usize) -> Result<Bytes> {
        self.read_at(kind, id, offset, length)
    }
    /// Writes the object durably. An existing object must have the same content. After an error,
    /// nothing of the new object is left.
    fn write(&self, kind: FileType, id: &Id, content: &[Bytes]) -> Result<()>;
    /// Deletes the object, if it exists.
    fn remove(&self, kind: FileType, id: &Id) -> Result<()>;
    /// Deletes the objects in any order, in batches if the backend has them. After an error, some
    /// of them may be deleted.
    fn remove_all(&self, kind: FileType, ids: &[Id]) -> Result<()> {
        ids.iter().try_for_each(|id| self.remove(kind, id))
    }
    /// Deletes the remains of interrupted writes that are older than `age`.
    fn sweep(&self, age: Duration) -> Result<()>;
    /// Deletes the whole repository, if it exists. An interrupted deletion leaves nothing that
    /// looks like a repository.
    fn destroy(&self) -> Result<()>;
    /// Returns the server's time if it supports object lock, and otherwise `None`.
    fn object_lock_time(&self) -> Result<Option<Timestamp>> {
        Ok(None)
    }
    /// Prevents the deletion of the object before `until`. A longer lock stays. Call
    /// [`Objects::object_lock_time`] first. A backend without object lock does nothing.
    fn lock(&self, kind: FileType, id: &Id, until: Timestamp) -> Result<()> {
        let _ = (kind, id, until);
        Ok(())
    }
    /// Returns when the object's lock ends or has ended, and `None` if it never had one.
    fn lock_end(&self, kind: FileType, id: &Id) -> Result<Option<Timestamp>> {
        let _ = (kind, id);
        Ok(None)
    }
    /// Returns the free space; `None` if the backend does not report it.
    fn free_bytes(&self) -> Result<Option<u64>> {
        Ok(None)
    }
    /// Writes the reserve file if it is missing and the backend is a disk with enough free space.
    fn create_reserve(&self) -> Result<()> {
        Ok(())
    }
    /// Deletes the reserve file. Returns `false` if there was none.
    fn release_reserve(&self) -> Result<bool> {
        Ok(false)
    }
    /// Drops the object from this host's page cache, so that the next read comes from the disk.
    fn drop_cached(&self, kind: FileType, id: &Id) {
        let _ = (kind, id);
    }
    /// The number of bytes transferred to and from the storage so far.
    fn transferred_bytes(&self) -> u64 {
        0
    }
    /// Whether each request costs a network round trip, so that few large requests are better than
    /// many small ones.
    fn is_remote(&self) -> bool {
        false
    }
    /// Whether a deletion may leave a delete marker, which slows listings down.
    fn may_keep_versions(&self) -> bool {
        false
    }
    /// Whether the backend shows the objects as of an earlier time.
    fn is_past_view(&self) -> bool {
        false
    }
    /// Returns what a person needs to open the repository with restic.
    fn manual_access(&self) -> ManualAccess {
        ManualAccess::default()
    }
}

/// The shell commands and options that restic needs for a backend. They never contain a secret.
#[derive(Debug, Default)]
pub struct ManualAccess {
    /// The commands to run before `restic`.
    pub before: Vec<String>,
    /// The options for `restic`, with a leading space unless there are none.
    pub options: String,
}

/// The result of a write that never overwrites.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum PutOutcome {
    Written,
    /// An object with this name exists. Its content was not compared.
    AlreadyExists,
}

/// Returns an object's path relative to the repository, in restic's layout.
fn object_path(kind: FileType, id: &Id) -> String {
    let hex = id.to_hex();
    match kind {
        FileType::Config => "config".into(),
        FileType::Pack => format!("data/{}/{}", &hex[..2], &*hex),
        other => format!("{}/{}", other.dirname(), &*hex),
    }
}
