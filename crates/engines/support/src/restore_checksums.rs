//! Computes the checksums of restored files while they are written.

use mainstay_drivers::storage::FileSink;
use parking_lot::Mutex;
use std::{
    collections::HashMap,
    fs::File,
    io,
    path::{Path, PathBuf},
    sync::Arc,
};

#[derive(Debug, Default, Clone, Copy, PartialEq, Eq)]
pub struct FileSum {
    pub crc32c: u32,
    pub size: u64,
}

/// The checksums of the files that a restore has written, by path.
#[derive(Default, Clone)]
pub struct WrittenFiles(Arc<Mutex<HashMap<PathBuf, FileSum>>>);

impl WrittenFiles {
    /// Wraps a sink so that the checksum of the written bytes is recorded for `path`.
    pub fn watch(&self, path: &Path, out: Box<dyn FileSink>) -> Box<dyn FileSink> {
        Box::new(ChecksumSink {
            out,
            path: path.to_owned(),
            sum: Some(FileSum::default()),
            files: self.clone(),
        })
    }

    /// Returns `None` unless all bytes of the file passed through the sink. Those of a reflink do
    /// not.
    pub fn get(&self, path: &Path) -> Option<FileSum> {
        self.0.lock().get(path).copied()
    }
}

struct ChecksumSink {
    out: Box<dyn FileSink>,
    path: PathBuf,
    /// `None` after a reflink, whose bytes do not pass through this sink.
    sum: Option<FileSum>,
    files: WrittenFiles,
}

impl FileSink for ChecksumSink {
    fn write(&mut self, bytes: &[u8]) -> io::Result<()> {
        self.sum = self.sum.map(|sum| FileSum {
            crc32c: crc32c::crc32c_append(sum.crc32c, bytes),
            size: sum.size + bytes.len() as u64,
        });
        self.out.write(bytes)
    }

    fn reflink_from(&mut self, file: &File) -> io::Result<Option<File>> {
        let reflinked = self.out.reflink_from(file)?;
        if reflinked.is_some() {
            self.sum = None;
        }
        Ok(reflinked)
    }

    fn finish(self: Box<Self>) -> io::Result<()> {
        let ChecksumSink { out, path, sum, files } = *self;
        out.finish()?;
        files.0.lock().extend(sum.map(|sum| (path, sum)));
        Ok(())
    }
}
