//! What a backup reads, as an engine hands it to a storage.

use crate::{Result, chunks::ChunkIndex};
use mainstay_model::{Time, backup::Facts};
use serde::{Deserialize, Serialize};
use std::{
    fs::File,
    io::{self, Read},
    ops::Range,
    path::{Path, PathBuf},
    sync::Arc,
};

/// One entry of a source, paths relative and in path order (`a`, `a/b`, `b`), directories before
/// what they hold.
pub struct Entry {
    pub path: PathBuf,
    pub mode: u32,
    pub mtime: Time,
    pub kind: EntryKind,
}

pub enum EntryKind {
    Dir,
    Symlink {
        target: PathBuf,
    },
    File {
        /// `None` for streams.
        size: Option<u64>,
        /// A file that is gone when opened is left out instead of failing the backup. Only for files
        /// whose absence the engine's log repairs.
        may_vanish: bool,
        open: Opener,
        keep: Keep,
    },
}

/// What of a file the storage takes over from the base (see `Base`), where the file is the same.
/// Where every storage holds the base (`Known::everywhere`) the reader gives the rest, in order; else
/// it gives the whole file, and whoever hands it on sees to it that each storage gets what it lacks.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum Keep {
    #[default]
    Nothing,
    Whole,
    /// All but these stretches of bytes, where every storage holds the base: in order, apart from each
    /// other, each beginning and ending at the end of a piece (`Held::piece`) or of the file.
    Except(Vec<Range<u64>>),
}

impl Keep {
    /// Bytes of a file of `size` that come from the base.
    pub fn bytes(&self, size: u64) -> u64 {
        match self {
            Keep::Nothing => 0,
            Keep::Whole => size,
            Keep::Except(changed) => size.saturating_sub(changed.iter().map(|r| r.end - r.start).sum()),
        }
    }
}

pub type Opener = Box<dyn FnOnce() -> io::Result<Box<dyn Read + Send>> + Send>;

/// A storage that can keep a plain file by sharing its blocks, at once and without reading it.
pub trait Keeper: Send + Sync {
    /// Keeps `file`, which was opened just now, as the entry `path` with `size` bytes (cut, or filled
    /// with zeros). Gives back what is to be read from then on: what was kept, so that what is read and
    /// what is stored are the same; or `file` itself where it could not be kept, which is the storage's
    /// own matter and fails nobody else.
    fn keep(&self, path: &Path, file: File, size: u64) -> File;
}

/// What a backup reads. Synchronous: it runs on the storage's own threads.
///
/// The storage counts the bytes of every reader and remembers every error of `next` and of every
/// reader: one error fails the backup, whatever the library underneath makes of it.
pub trait Source: Send {
    /// The next entry, or `None` at the end. May block until earlier files were read and dropped.
    fn next(&mut self) -> Option<Result<Entry>>;
    /// Called once after the last entry was read to its end. Children are waited for, footers
    /// checked; an error fails the backup.
    fn finish(&mut self) -> Result<Facts>;
    /// Bytes expected, where known, for the progress bar.
    fn expected_bytes(&self) -> Option<u64>;
    /// Said before the first entry is taken. A source that reads plain files passes each of them
    /// through the keeper when it opens it; one that does not is read and stored as ever.
    fn offer(&mut self, keeper: Arc<dyn Keeper>) {
        drop(keeper);
    }
    /// The snapshot, in the storage this is put into, that [`Keep`] speaks of.
    fn base(&self) -> Option<&str> {
        None
    }
    /// A storage with a `ChunkRule` calls this before it takes an entry. After `true`, readers yield [chunks](crate::chunks).
    fn deduplicate(&mut self, _index: Arc<dyn ChunkIndex>) -> bool {
        false
    }
}
