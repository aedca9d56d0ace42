//! The stream of files that an engine hands to a storage for a backup.

use crate::{Result, chunks::ChunkIndex};
use mainstay_model::{Time, backup::BackupMetadata};
use serde::{Deserialize, Serialize};
use std::{
    fs::File,
    io::{self, Read},
    ops::Range,
    path::{Path, PathBuf},
    sync::Arc,
};

/// A file, directory or symlink to back up. Paths are relative and come in path order (`a`, `a/b`,
/// `b`), directories before their contents.
pub struct SourceEntry {
    /// The entry's relative path in the snapshot.
    pub path: PathBuf,
    /// The Unix permission bits.
    pub mode: u32,
    /// The modification time to record in the snapshot.
    pub mtime: Time,
    /// Whether the entry is a directory, a symlink, or a file with its content.
    pub kind: SourceEntryKind,
}

/// The type of an entry to back up: a directory, a symlink, or a file with its content.
pub enum SourceEntryKind {
    Dir,
    Symlink {
        target: PathBuf,
    },
    File {
        /// The file's size in bytes; `None` for a stream of unknown length.
        size: Option<u64>,
        /// If set, a file that is gone when opened is skipped instead of failing the backup. Only
        /// for files whose absence WAL replay repairs.
        may_vanish: bool,
        /// Opens the file's content for reading.
        open: FileOpener,
        /// Which bytes are unchanged, and so are taken from the base backup.
        reuse: BaseReuse,
    },
}

impl SourceEntryKind {
    /// Describes a file that must exist, and is read whole.
    pub fn whole_file(size: Option<u64>, open: FileOpener) -> SourceEntryKind {
        SourceEntryKind::File { size, may_vanish: false, open, reuse: BaseReuse::Nothing }
    }
}

/// Which bytes of a file the storage reuses from the base backup (see `BaseSnapshot`), because they
/// are unchanged. If every storage has the base (`BaseBackup::is_in_all_storages`), the reader
/// yields only the other bytes, in order. Otherwise it yields the whole file, and the agent passes
/// to each storage what that storage lacks.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum BaseReuse {
    /// Reuses nothing from the base backup: the whole file is read.
    #[default]
    Nothing,
    /// Reuses the whole file from the base backup, as it is unchanged.
    Whole,
    /// Reuses all but these changed ranges; only if every storage has the base. The ranges are
    /// sorted and disjoint, and each begins and ends at a chunk boundary (`BaseFile::chunk_size`)
    /// or at the end of the file.
    Except(Vec<Range<u64>>),
}

impl BaseReuse {
    /// How many bytes of a file of `size` bytes are reused from the base of an incremental backup.
    pub fn reused_bytes(&self, size: u64) -> u64 {
        match self {
            BaseReuse::Nothing => 0,
            BaseReuse::Whole => size,
            BaseReuse::Except(changed) => {
                size.saturating_sub(changed.iter().map(|r| r.end - r.start).sum())
            }
        }
    }
}

/// Opens the content of a file entry.
pub type FileOpener = Box<dyn FnOnce() -> io::Result<Box<dyn Read + Send>> + Send>;

/// Stores plain files as reflinks, instantly and without reading them. A storage offers it to a
/// source.
pub trait Reflinker: Send + Sync {
    /// Clones the just-opened `file` as the entry `path`, truncated or zero-padded to `size` bytes.
    /// Returns the file to read from then on: the clone, so that what is read equals what is
    /// stored. If cloning fails, it returns `file` itself; that failure concerns only this storage.
    fn reflink(&self, path: &Path, file: File, size: u64) -> File;
}

/// The input of a backup. Synchronous: it runs on the storage's own threads.
///
/// The storage counts the bytes of every reader, and records every error of `next` and of every
/// reader: one error fails the backup, even if the underlying library ignores it.
pub trait SnapshotSource: Send {
    /// The next entry, or `None` at the end. May block until earlier files were read and dropped.
    fn next(&mut self) -> Option<Result<SourceEntry>>;
    /// Returns the backup's metadata. Called once, after the last entry was read to its end. Waits
    /// for child processes and checks footers; an error fails the backup.
    fn finish(&mut self) -> Result<BackupMetadata>;
    /// Bytes expected, where known, for the progress bar.
    fn expected_bytes(&self) -> Option<u64>;
    /// Lets the source store files as copy-on-write clones. Called before the first entry is taken.
    /// A source that reads plain files passes each through `reflinker` when opening it. Other
    /// sources ignore it, and are read and stored as usual.
    fn offer_reflinker(&mut self, reflinker: Arc<dyn Reflinker>) {
        drop(reflinker);
    }
    /// In an incremental backup, the target storage's ID of the snapshot from which unchanged bytes
    /// are reused (see [`BaseReuse`]). `None` if nothing is reused.
    fn base_snapshot(&self) -> Option<&str> {
        None
    }
    /// Offers source-side deduplication against the repository's chunk index. A storage that has
    /// `ChunkerParams` calls this before it takes an entry. If the source returns `true`, its
    /// readers yield [chunks](crate::chunks) in place of plain content.
    fn offer_chunk_index(&mut self, _index: Arc<dyn ChunkIndex>) -> bool {
        false
    }
}
