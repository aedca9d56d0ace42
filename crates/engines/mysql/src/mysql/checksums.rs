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
pub(super) const CHECKSUM_LIST: &str = "mainstay-files";

/// Collects the checksums of files that several threads read.
#[derive(Default)]
pub(super) struct Checksums {
    state: Mutex<State>,
    changed: Condvar,
}

#[derive(Default)]
struct State {
    /// The number of files that have not been read to their end.
    unread: usize,
    lines: Vec<String>,
    failure: Option<String>,
}

impl Checksums {
    /// Registers a file. The backup fails unless it is read to its end.
    pub fn register(self: &Arc<Self>, path: &Path) -> ChecksumTicket {
        self.state.lock().unread += 1;
        ChecksumTicket {
            checksums: self.clone(),
            path: path.to_string_lossy().into_owned(),
            is_done: false,
        }
    }

    /// Whether all files were read. Waits up to 200 ms for that.
    pub fn is_complete(&self) -> Result<bool> {
        let mut state = self.state.lock();
        let waiting = |state: &mut State| state.unread > 0 && state.failure.is_none();
        self.changed.wait_while_for(&mut state, waiting, Duration::from_millis(200));
        match &state.failure {
            Some(reason) => Err(Error::failed(ErrorCode::CaptureIncomplete, reason)),
            None => Ok(state.unread == 0),
        }
    }

    /// Returns a line for each file, and a last line with their number.
    pub fn list(&self) -> String {
        let lines = self.state.lock().lines.clone();
        lines.iter().fold(String::new(), |text, line| text + line + "\n")
            + &format!("{} files\n", lines.len())
    }
}

/// A registered file. Dropping it before its checksum is recorded fails the backup.
pub(super) struct ChecksumTicket {
    checksums: Arc<Checksums>,
    path: String,
    is_done: bool,
}

impl ChecksumTicket {
    fn record(&mut self, size: u64, checksum: u32) {
        let mut state = self.checksums.state.lock();
        state.lines.push(list_line(checksum, size, &self.path));
        state.unread -= 1;
        self.is_done = true;
        self.checksums.changed.notify_all();
    }
}

impl Drop for ChecksumTicket {
    fn drop(&mut self) {
        if !self.is_done {
            let mut state = self.checksums.state.lock();
            state.failure.get_or_insert_with(|| format!("{} was not read to its end", self.path));
            self.checksums.changed.notify_all();
        }
    }
}

fn list_line(checksum: u32, size: u64, path: &str) -> String {
    format!("{checksum:08x} {size} {path}")
}

/// Reads the first `size` bytes of a file, and computes their checksum.
pub(super) struct Crc32Reader {
    file: io::Take<File>,
    size: u64,
    checksum: u32,
    ticket: ChecksumTicket,
}

impl Crc32Reader {
    pub fn new(file: File, size: u64, ticket: ChecksumTicket) -> Crc32Reader {
        let mut reader = Crc32Reader { file: file.take(size), size, checksum: 0, ticket };
        reader.record_at_end();
        reader
    }

    fn record_at_end(&mut self) {
        if self.file.limit() == 0 && !self.ticket.is_done {
            self.ticket.record(self.size, self.checksum);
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
        self.checksum = crc32c::crc32c_append(self.checksum, &buf[..read]);
        self.record_at_end();
        Ok(read)
    }
}

/// Checks that each listed file is below `data` with its size and checksum. A file that is not in
/// `written` is read from disk.
pub(super) fn verify_files(data: &Path, written: &WrittenFiles) -> Result<Check> {
    // A list that cannot be read counts as incomplete. Its last line must have the number of files.
    let list = files::read_to_string(data.join(CHECKSUM_LIST)).unwrap_or_default();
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
            .map_or_else(|| checksum_file(&data.join(path)), |file| Ok((file.crc32c, file.size)))
        {
            Ok((checksum, size)) if list_line(checksum, size, path) == **listed => {}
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

fn checksum_file(path: &Path) -> io::Result<(u32, u64)> {
    let mut file = files::open(path)?;
    let mut buffer = vec![0; 1 << 20];
    let mut checksum = 0;
    let mut size = 0;
    loop {
        let read = file.read(&mut buffer)?;
        if read == 0 {
            return Ok((checksum, size));
        }
        checksum = crc32c::crc32c_append(checksum, &buffer[..read]);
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
        let checksums = Arc::new(Checksums::default());
        for (name, content) in [("b.ibd", "pages"), ("a b", ""), ("binlog", "events and more")] {
            std::fs::write(data.join(name), content).unwrap();
            let size = content.len().min(6) as u64;
            let mut read = vec![];
            Crc32Reader::new(
                File::open(data.join(name)).unwrap(),
                size,
                checksums.register(Path::new(name)),
            )
            .read_to_end(&mut read)
            .unwrap();
            std::fs::write(data.join(name), &read).unwrap();
        }
        assert_eq!(checksums.is_complete(), Ok(true));
        std::fs::write(data.join(CHECKSUM_LIST), checksums.list()).unwrap();
        assert_eq!(
            verify_files(data, &WrittenFiles::default()).unwrap().detail,
            "3 files are as listed in the backup"
        );
        for damage in ["", "pageS", "pages "] {
            std::fs::write(data.join("b.ibd"), damage).unwrap();
            assert!(verify_files(data, &WrittenFiles::default()).is_err(), "{damage}");
        }
        std::fs::write(data.join("b.ibd"), "pages").unwrap();
        assert!(verify_files(data, &WrittenFiles::default()).is_ok());
        std::fs::write(data.join(CHECKSUM_LIST), checksums.list().replace("3 files\n", ""))
            .unwrap();
        assert!(verify_files(data, &WrittenFiles::default()).is_err());
    }

    #[test]
    fn a_file_that_is_not_read_to_its_end_is_told() {
        let checksums = Arc::new(Checksums::default());
        drop(checksums.register(Path::new("a")));
        assert!(checksums.is_complete().unwrap_err().message.starts_with("a was not read"));
    }
}
