//! The backends that store a repository's objects. [`Objects`] is the only interface between the
//! repository format and a backend, so a new kind of backend only has to implement it.
//!
//! The contract is small because objects are written once, under the hash of their content, and
//! never changed. A write is durable and never replaces an object, and a backend needs neither
//! append nor rename.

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

/// One stored object as a listing shows it.
#[derive(Debug, Clone, Copy)]
pub struct Object {
    pub id: Id,
    pub size: u64,
    pub modified: SystemTime,
}

/// The files by which restic and Mainstay tell each other who is at work on a repository.
pub const LOCKS: &str = "locks";
/// A file for each pack that was found damaged, under the pack's name. restic ignores them.
pub const DAMAGED: &str = "damaged";

/// Small files in [`LOCKS`] and [`DAMAGED`], for which the library has no [`FileType`].
pub trait SideFiles: Send + Sync + 'static {
    fn list_in(&self, dir: &str) -> Result<Vec<Object>>;
    fn read_in(&self, dir: &str, id: &Id) -> Result<Bytes>;
    fn write_in(&self, dir: &str, id: &Id, content: Bytes) -> Result<()>;
    /// Absent is done.
    fn remove_in(&self, dir: &str, id: &Id) -> Result<()>;
}

/// What a repository sets aside on a disk, so that a full one still takes a key, a lock or a
/// smaller index.
const RESERVE_BYTES: usize = 256 << 10;
const RESERVE_NAME: &str = "reserve";
/// With less room than this nothing is set aside.
const MIN_FREE_FOR_RESERVE: u64 = 64 << 20;

/// Bytes that no file system makes smaller.
fn reserve_content() -> Bytes {
    let mut content = vec![0; RESERVE_BYTES];
    rand::rng().fill_bytes(&mut content);
    content.into()
}

pub trait Objects: SideFiles {
    /// The place as `restic -r` takes it.
    fn location(&self) -> String;
    /// A single object as a person finds it.
    fn name(&self, kind: FileType, id: &Id) -> String;
    /// Makes the empty layout. Done already is done.
    fn create(&self) -> Result<()>;
    fn list(&self, kind: FileType) -> Result<Vec<Object>>;
    fn read(&self, kind: FileType, id: &Id) -> Result<Bytes>;
    /// Exactly `length` bytes from `offset`; fewer are an integrity error.
    fn read_at(&self, kind: FileType, id: &Id, offset: u64, length: usize) -> Result<Bytes>;
    /// At most `length` bytes from `offset`: fewer where the object ends.
    fn read_up_to(&self, kind: FileType, id: &Id, offset: u64, length: usize) -> Result<Bytes> {
        self.read_at(kind, id, offset, length)
    }
    /// Returns when the object is durable under its name. An object that is there already must be
    /// the same one. On an error nothing of it is left.
    fn write(&self, kind: FileType, id: &Id, content: &[Bytes]) -> Result<()>;
    /// Absent is done.
    fn remove(&self, kind: FileType, id: &Id) -> Result<()>;
    /// Removes them in any order, with few requests where the place can. After an error some may be
    /// gone.
    fn remove_all(&self, kind: FileType, ids: &[Id]) -> Result<()> {
        ids.iter().try_for_each(|id| self.remove(kind, id))
    }
    /// Removes what interrupted writes left behind and is older than `age`.
    fn sweep(&self, age: Duration) -> Result<()>;
    /// Removes everything. What is interrupted never looks like a repository. Absent is done.
    fn destroy(&self) -> Result<()>;
    /// What time it is there, where objects can be locked for a while; `None` where they cannot.
    fn object_lock_time(&self) -> Result<Option<Timestamp>> {
        Ok(None)
    }
    /// Prevents the deletion of the object before `until`. A longer lock stays.
    fn lock(&self, kind: FileType, id: &Id, until: Timestamp) -> Result<()> {
        let _ = (kind, id, until);
        Ok(())
    }
    /// Bytes that may still be written there; `None` where the place does not say.
    fn free_bytes(&self) -> Result<Option<u64>> {
        Ok(None)
    }
    /// Sets a little room aside where the place is a disk with room enough. Done already is done.
    fn create_reserve(&self) -> Result<()> {
        Ok(())
    }
    /// Gives that room back; `false` where there was none.
    fn release_reserve(&self) -> Result<bool> {
        Ok(false)
    }
    /// Makes the next read of the object come from the disk, and not from this host's memory.
    fn drop_cached(&self, kind: FileType, id: &Id) {
        let _ = (kind, id);
    }
    /// Bytes that went to and from the storage so far.
    fn transferred_bytes(&self) -> u64 {
        0
    }
    /// Whether each request takes a while to come and go, so that few large ones are better than
    /// many small ones.
    fn is_remote(&self) -> bool {
        false
    }
    /// Whether a deleted object may leave a marker, which slows listings down.
    fn may_keep_versions(&self) -> bool {
        false
    }
    /// Whether it shows the objects of an earlier time.
    fn is_past_view(&self) -> bool {
        false
    }
    /// What a person needs to get in with restic.
    fn manual_access(&self) -> ManualAccess {
        ManualAccess::default()
    }
}

/// For a person at a shell, before `restic` and behind it. Never a secret.
#[derive(Debug, Default)]
pub struct ManualAccess {
    pub before: Vec<String>,
    /// Begins with a space where it is not empty.
    pub options: String,
}

/// What became of a write.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum PutOutcome {
    Written,
    /// Something has that name already.
    AlreadyExists,
}

/// Where restic keeps an object, below the repository.
fn object_path(kind: FileType, id: &Id) -> String {
    let hex = id.to_hex();
    match kind {
        FileType::Config => "config".into(),
        FileType::Pack => format!("data/{}/{}", &hex[..2], &*hex),
        other => format!("{}/{}", other.dirname(), &*hex),
    }
}

/// A word as a person can paste it into a shell.
pub fn shell_quote(word: &str) -> String {
    let is_plain = |c: char| c.is_ascii_alphanumeric() || "/._-+:@%,=".contains(c);
    match !word.is_empty() && word.chars().all(is_plain) {
        true => word.to_owned(),
        false => format!("'{}'", word.replace('\'', r"'\''")),
    }
}
