//! An append-only buffer that spills to an unnamed temporary file when it grows large.

use mainstay_model::{Error, Result};
use std::{
    fs::File,
    os::unix::fs::FileExt,
    path::{Path, PathBuf},
};

const MAX_MEMORY_BYTES: usize = 8 << 20;
/// The free space that the file leaves to the databases on the same disk.
const MIN_FREE_BYTES: u64 = 1 << 30;

pub struct Spool {
    /// The directory for the file. `None` if all further bytes stay in memory, as on a nearly full
    /// disk.
    dir: Option<PathBuf>,
    file: Option<File>,
    file_bytes: u64,
    /// The bytes after those in the file.
    tail: Vec<u8>,
}

impl Spool {
    pub fn new(dir: Option<&Path>) -> Spool {
        Spool { dir: dir.map(Path::to_owned), file: None, file_bytes: 0, tail: vec![] }
    }

    pub fn len(&self) -> u64 {
        self.file_bytes + self.tail.len() as u64
    }

    /// Appends `bytes`. If the file cannot be written, they and all later bytes stay in memory.
    pub fn push(&mut self, bytes: &[u8]) {
        self.tail.extend_from_slice(bytes);
        if self.tail.len() < MAX_MEMORY_BYTES {
            return;
        }
        if let Some(dir) = self.dir.take() {
            match self.flush(&dir) {
                Ok(()) => self.dir = Some(dir),
                Err(e) => tracing::warn!(
                    "the repository's index stays in memory, as it cannot be written to {}: {e}",
                    dir.display()
                ),
            }
        }
    }

    fn flush(&mut self, dir: &Path) -> std::io::Result<()> {
        let disk = rustix::fs::statvfs(dir)?;
        if disk.f_bavail * disk.f_frsize < MIN_FREE_BYTES {
            return Err(std::io::Error::other("less than 1 GiB is free there"));
        }
        let file = match &mut self.file {
            Some(file) => file,
            none => none.insert(tempfile::tempfile_in(dir)?),
        };
        file.write_all_at(&self.tail, self.file_bytes)?;
        self.file_bytes += self.tail.len() as u64;
        self.tail.clear();
        Ok(())
    }

    /// Fills `buffer` with the bytes from `offset`, which must all have been pushed.
    pub fn read(&self, offset: u64, buffer: &mut [u8]) -> Result<()> {
        let in_file = self.file_bytes.saturating_sub(offset).min(buffer.len() as u64);
        let (from_file, from_tail) = buffer.split_at_mut(in_file as usize);
        if let Some(file) = &self.file
            && !from_file.is_empty()
        {
            file.read_exact_at(from_file, offset)
                .map_err(|e| Error::from(e).context("reading a temporary file"))?;
        }
        let tail_offset = offset.saturating_sub(self.file_bytes) as usize;
        from_tail.copy_from_slice(&self.tail[tail_offset..tail_offset + from_tail.len()]);
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn bytes_come_back_from_the_file_from_memory_and_from_both() {
        let dir = tempfile::tempdir().unwrap();
        let all = (0..=250u8).collect::<Vec<_>>().repeat(MAX_MEMORY_BYTES / 100);
        for (dir, has_file) in [(dir.path().to_owned(), true), (dir.path().join("missing"), false)]
        {
            let mut spool = Spool::new(Some(&dir));
            all.chunks(1 << 20).for_each(|bytes| spool.push(bytes));
            assert_eq!(
                (spool.len(), spool.tail.len() < MAX_MEMORY_BYTES),
                (all.len() as u64, has_file)
            );
            for offset in [
                0,
                MAX_MEMORY_BYTES - 50,
                2 * MAX_MEMORY_BYTES - 50,
                2 * MAX_MEMORY_BYTES,
                all.len() - 100,
            ] {
                let mut read = [0; 100];
                spool.read(offset as u64, &mut read).unwrap();
                assert_eq!(read, all[offset..offset + 100], "at {offset}");
            }
        }
    }

    #[test]
    fn a_disk_with_little_room_is_left_to_the_databases() {
        let Some(disk) = mainstay_testkit::Disk::mount("ext4", 64) else { return };
        let mut spool = Spool::new(Some(&disk.path()));
        spool.push(&vec![7; MAX_MEMORY_BYTES]);
        assert_eq!((spool.file_bytes, spool.len()), (0, MAX_MEMORY_BYTES as u64));
    }
}
