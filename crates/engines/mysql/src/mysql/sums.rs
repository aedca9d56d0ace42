//! The list of a backup's files with their checksums. It is built while the files are read, stored
//! as the last file, and used to verify them after a restore.

use mainstay_drivers::{Result, files};
use mainstay_engine_support::restore_checksums::WrittenFiles;
use mainstay_model::{Error, ErrorCode, backup::Check};
use parking_lot::{Condvar, Mutex};
use std::{
    fs::File,
    io::{self, Read},
    path::Path,
    sync::Arc,
    time::Duration,
};

/// The name of the list. No database's directory has this name, because the server encodes `-` in
/// file names.
pub(super) const LIST: &str = "mainstay-files";

/// Collects the checksums of files that several threads read.
#[derive(Default)]
pub(super) struct Sums {
    state: Mutex<State>,
    changed: Condvar,
}

#[derive(Default)]
struct State {
    /// The number of files that have not been read to their end.
    open: usize,
    lines: Vec<String>,
    failure: Option<String>,
}

impl Sums {
    /// Registers a file. The backup fails unless it is read to its end.
    pub fn register(self: &Arc<Self>, path: &Path) -> ChecksumTicket {
        self.state.lock().open += 1;
        ChecksumTicket {
            sums: self.clone(),
            path: path.to_string_lossy().into_owned(),
            is_done: false,
        }
    }

    /// Whether all files were read. Waits up to 200 ms for that.
    pub fn is_complete(&self) -> Result<bool> {
        let mut state = self.state.lock();
        let waiting = |state: &mut State| state.open > 0 && state.failure.is_none();
        self.changed.wait_while_for(&mut state, waiting, Duration::from_millis(200));
        match &state.failure {
            Some(why) => Err(Error::failed(ErrorCode::CaptureIncomplete, why)),
            None => Ok(state.open == 0),
        }
    }

    /// Returns a line for each file, and a last line with their number.
    pub fn list(&self) -> String {
        let lines = self.state.lock().lines.clone();
        lines.iter().fold(String::new(), |all, line| all + line + "\n")
            + &format!("{} files\n", lines.len())
    }
}

/// A registered file. Dropping it before its checksum is recorded fails the backup.
pub(super) struct ChecksumTicket {
    sums: Arc<Sums>,
    path: String,
    is_done: bool,
}

impl ChecksumTicket {
    fn done(&mut self, size: u64, sum: u32) {
        let mut state = self.sums.state.lock();
        state.lines.push(line(sum, size, &self.path));
        state.open -= 1;
        self.is_done = true;
        self.sums.changed.notify_all();
    }
}

impl Drop for ChecksumTicket {
    fn drop(&mut self) {
        if !self.is_done {
            let mut state = self.sums.state.lock();
            state.failure.get_or_insert_with(|| format!("{} was not read to its end", self.path));
            self.sums.changed.notify_all();
        }
    }
}

fn line(sum: u32, size: u64, path: &str) -> String {
    format!("{sum:08x} {size} {path}")
}

/// Reads the first `size` bytes of a file, and computes their checksum.
pub(super) struct Crc32Reader {
    file: io::Take<File>,
    size: u64,
    sum: u32,
    ticket: ChecksumTicket,
}

impl Crc32Reader {
    pub fn new(file: File, size: u64, ticket: ChecksumTicket) -> Crc32Reader {
        let mut reader = Crc32Reader { file: file.take(size), size, sum: 0, ticket };
        reader.end_if_read();
        reader
    }

    fn end_if_read(&mut self) {
        if self.file.limit() == 0 && !self.ticket.is_done {
            self.ticket.done(self.size, self.sum);
        }
    }
}

impl Read for Crc32Reader {
    fn read(&mut self, buf: &mut [u8]) -> io::Result<usize> {
        let read = self.file.read(buf)?;
        if read == 0 && !buf.is_empty() && self.file.limit() > 0 {
            return Err(io::Error::new(
                io::ErrorKind::UnexpectedEof,
                format!("{} is shorter than it was", self.ticket.path),
            ));
        }
        self.sum = crc32c::crc32c_append(self.sum, &buf[..read]);
        self.end_if_read();
        Ok(read)
    }
}

/// Checks that each listed file is below `data` with its size and checksum. A file that is not in
/// `written` is read from disk.
pub(super) fn compare(data: &Path, written: &WrittenFiles) -> Result<Check> {
    let list = files::read_to_string(data.join(LIST)).unwrap_or_default();
    let lines: Vec<&str> = list.lines().collect();
    let Some((last, files)) =
        lines.split_last().filter(|(last, files)| **last == format!("{} files", files.len()))
    else {
        return Err(Error::integrity(format!(
            "{} has no complete list of its files, so the backup is not complete",
            data.display()
        )));
    };
    for listed in files {
        let path = listed.splitn(3, ' ').nth(2).unwrap_or_default();
        match written
            .get(Path::new(path))
            .map_or_else(|| sum_of(&data.join(path)), |file| Ok((file.crc32c, file.size)))
        {
            Ok((sum, size)) if line(sum, size, path) == **listed => {}
            Err(e) if e.kind() != io::ErrorKind::NotFound => {
                return Err(Error::from(e).context(format!("reading {path}")));
            }
            _ => {
                return Err(Error::integrity(format!(
                    "{path} is missing or not as it was when it was backed up"
                )));
            }
        }
    }
    Ok(Check::new("file_list", true, format!("{last} are as listed in the backup")))
}

fn sum_of(path: &Path) -> io::Result<(u32, u64)> {
    let mut file = files::open(path)?;
    let mut piece = vec![0; 1 << 20];
    let mut sum = 0;
    let mut size = 0;
    loop {
        let read = file.read(&mut piece)?;
        if read == 0 {
            return Ok((sum, size));
        }
        sum = crc32c::crc32c_append(sum, &piece[..read]);
        size += read as u64;
    }
}

#[cfg(test)]
#[allow(clippy::disallowed_methods, reason = "tests own their files")]
mod tests {
    use super::*;

    #[test]
    fn a_list_tells_what_became_of_files() {
        let dir = tempfile::tempdir().unwrap();
        let data = dir.path();
        let sums = Arc::new(Sums::default());
        for (name, content) in [("b.ibd", "pages"), ("a b", ""), ("binlog", "events and more")] {
            std::fs::write(data.join(name), content).unwrap();
            let size = content.len().min(6) as u64;
            let mut read = vec![];
            Crc32Reader::new(
                File::open(data.join(name)).unwrap(),
                size,
                sums.register(Path::new(name)),
            )
            .read_to_end(&mut read)
            .unwrap();
            std::fs::write(data.join(name), &read).unwrap();
        }
        assert_eq!(sums.is_complete(), Ok(true));
        std::fs::write(data.join(LIST), sums.list()).unwrap();
        assert_eq!(
            compare(data, &WrittenFiles::default()).unwrap().detail,
            "3 files are as listed in the backup"
        );
        for damage in ["", "pageS", "pages "] {
            std::fs::write(data.join("b.ibd"), damage).unwrap();
            assert!(compare(data, &WrittenFiles::default()).is_err(), "{damage}");
        }
        std::fs::write(data.join("b.ibd"), "pages").unwrap();
        assert!(compare(data, &WrittenFiles::default()).is_ok());
        std::fs::write(data.join(LIST), sums.list().replace("3 files\n", "")).unwrap();
        assert!(compare(data, &WrittenFiles::default()).is_err());
    }

    #[test]
    fn a_file_that_is_not_read_to_its_end_is_told() {
        let sums = Arc::new(Sums::default());
        drop(sums.register(Path::new("a")));
        assert!(sums.is_complete().unwrap_err().message.starts_with("a was not read"));
    }
}
