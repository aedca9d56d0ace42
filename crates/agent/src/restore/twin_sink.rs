//! Writes one download to the directory of a restore, and to that of its twin if it has one.

use crate::restore::sinks::DirectorySink;
use mainstay_drivers::storage::{FileSink, SnapshotEntry, SnapshotSink};
use mainstay_model::{Error, ErrorCode, Result};
use std::{io, path::Path};

pub(super) struct TwinSink(pub Vec<DirectorySink>);

impl TwinSink {
    /// Fails if an entry was refused as unsafe.
    pub fn check(&self) -> Result<()> {
        let refusal = self.0.iter().find_map(DirectorySink::refusal);
        refusal.map_or(Ok(()), |entry| {
            Err(Error::invalid("snapshot", entry).with_code(ErrorCode::UnsafeArchive))
        })
    }
}

impl SnapshotSink for TwinSink {
    fn wants(&self, entry: &SnapshotEntry) -> bool {
        self.0.iter().all(|sink| sink.wants(entry))
    }

    fn create_dir(&self, entry: &SnapshotEntry) -> io::Result<()> {
        self.0.iter().try_for_each(|sink| sink.create_dir(entry))
    }

    fn create_symlink(&self, entry: &SnapshotEntry, target: &Path) -> io::Result<()> {
        self.0.iter().try_for_each(|sink| sink.create_symlink(entry, target))
    }

    fn create_file(&self, entry: &SnapshotEntry) -> io::Result<Box<dyn FileSink>> {
        if let [sink] = &self.0[..] {
            return sink.create_file(entry);
        }
        let files = self.0.iter().map(|sink| sink.create_file(entry));
        Ok(Box::new(TwinFile(files.collect::<io::Result<_>>()?)))
    }
}

struct TwinFile(Vec<Box<dyn FileSink>>);

impl FileSink for TwinFile {
    fn write(&mut self, bytes: &[u8]) -> io::Result<()> {
        self.0.iter_mut().try_for_each(|file| file.write(bytes))
    }

    fn finish(self: Box<Self>) -> io::Result<()> {
        self.0.into_iter().try_for_each(|file| file.finish())
    }
}
