//! Reads the last lines of log files, and rotates them.
//!
//! An engine keeps its log open while it runs, so the file cannot be rotated by renaming. Its end
//! is copied to another file, and the log is truncated. Lines written between these two steps are
//! lost; in return, there is no pipe that could block the engine's output.

use super::{
    error_context::{ErrorContext, blocking},
    files,
    instances::Supervisor,
    owner::Owner,
};
use mainstay_model::Result;
use rustix::fs::{self as rfs, AtFlags, OFlags};
use std::{
    ffi::{OsStr, OsString},
    fs::File,
    io::{self, Read, Seek, SeekFrom},
    os::fd::{AsFd, OwnedFd},
    os::unix::fs::FileExt,
    path::Path,
    sync::Weak,
};

/// However long the lines are, no more than this is read.
const MAX_READ_BYTES: u64 = 1 << 20;
const BLOCK_BYTES: u64 = 64 << 10;

/// Returns the last lines. If the log is too short, the rest comes from the last rotated file.
pub(crate) fn tail(path: &Path, lines: usize) -> Result<Vec<String>> {
    let (dir, name) = files::open_parent(path)?;
    let read = |name: &OsStr, lines: usize| match files::open_regular(&dir, name, OFlags::RDONLY)? {
        Some(file) => last_lines(&file, lines),
        None => Ok(vec![]),
    };
    let read_both = || {
        let newer = read(name, lines)?;
        let mut all = read(&rotated_name(name, 1), lines - newer.len())?;
        all.extend(newer);
        io::Result::Ok(all)
    };
    read_both().with_context(|| format!("could not read the log file {}", path.display()))
}

/// Reads backwards, block by block, until it has enough lines.
fn last_lines(file: &File, lines: usize) -> io::Result<Vec<String>> {
    if lines == 0 {
        return Ok(vec![]);
    }
    let end = file.metadata()?.len();
    let mut offset = end;
    let mut bytes = Vec::new();
    let has_enough_lines = |bytes: &[u8]| bytes.iter().filter(|b| **b == b'\n').count() > lines;
    while offset > 0 && end - offset < MAX_READ_BYTES && !has_enough_lines(&bytes) {
        let length = BLOCK_BYTES.min(offset);
        offset -= length;
        let mut block = vec![0; length as usize];
        let read = read_at(file, &mut block, offset)?;
        block.truncate(read);
        block.append(&mut bytes);
        bytes = block;
    }
    let text = String::from_utf8_lossy(&bytes);
    let mut all: Vec<String> = text.lines().map(str::to_owned).collect();
    Ok(all.split_off(all.len().saturating_sub(lines)))
}

/// Fills `block`, and returns fewer bytes if the file was truncated meanwhile.
fn read_at(file: &File, block: &mut [u8], offset: u64) -> io::Result<usize> {
    let mut filled = 0;
    while filled < block.len() {
        match file.read_at(&mut block[filled..], offset + filled as u64)? {
            0 => break,
            n => filled += n,
        }
    }
    Ok(filled)
}

fn rotated_name(name: &OsStr, age: u32) -> OsString {
    let mut rotated = name.to_owned();
    rotated.push(format!(".{age}"));
    rotated
}

/// Rotates the logs of all known instances until the runtime is dropped.
pub(crate) async fn rotate_periodically(supervisor: Weak<Supervisor>) {
    loop {
        let Some(options) = supervisor.upgrade().map(|supervisor| supervisor.options.clone())
        else {
            return;
        };
        tokio::time::sleep(options.rotate_every).await;
        let Some(logs) = supervisor.upgrade().map(|supervisor| supervisor.log_files()) else {
            return;
        };
        for (path, owner) in logs {
            let rotated = blocking(move || rotate(&path, options.log_bytes, owner.as_ref())).await;
            if let Err(e) = rotated {
                tracing::warn!("a log file cannot be rotated and keeps growing: {e}");
            }
        }
    }
}

/// Rotates a log that is larger than `limit` bytes. Two old files of that size are kept.
pub(crate) fn rotate(path: &Path, limit: u64, owner: Option<&Owner>) -> Result<()> {
    let (dir, name) = files::open_parent(path)?;
    let work = || {
        let Some(log) = files::open_regular(&dir, name, OFlags::RDWR)? else { return Ok(()) };
        if log.metadata()?.len() <= limit {
            Ok(())
        } else {
            copy_and_truncate(&dir, name, &log, limit, owner)
        }
    };
    work().with_context(|| format!("could not rotate {}", path.display()))
}

fn copy_and_truncate(
    dir: &OwnedFd,
    name: &OsStr,
    log: &File,
    limit: u64,
    owner: Option<&Owner>,
) -> io::Result<()> {
    let temporary = files::temporary_name(name);
    let copied = copy_tail(dir, &temporary, log, limit, owner);
    if copied.is_err() {
        let _ = rfs::unlinkat(dir, &temporary, AtFlags::empty()); // Report the first error.
        return copied;
    }
    match rfs::renameat(dir, rotated_name(name, 1), dir, rotated_name(name, 2)) {
        Ok(()) | Err(rustix::io::Errno::NOENT) => {}
        Err(e) => return Err(e.into()),
    }
    rfs::renameat(dir, &temporary, dir, rotated_name(name, 1))?;
    log.set_len(0)
}

fn copy_tail(
    dir: &OwnedFd,
    temporary: &OsStr,
    mut log: &File,
    limit: u64,
    owner: Option<&Owner>,
) -> io::Result<()> {
    let mut copy = files::create(dir, temporary)?;
    let length = log.metadata()?.len();
    log.seek(SeekFrom::Start(length.saturating_sub(limit)))?;
    // Copy at most twice the limit, because the log may grow faster than it is copied.
    io::copy(&mut log.take(limit.saturating_mul(2)), &mut copy)?;
    files::set_owner_and_mode(copy.as_fd(), 0o600, owner)
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::{fs, io::Write};

    #[test]
    fn the_last_lines_come_in_order_and_reach_into_the_older_file() {
        let dir = tempfile::tempdir().expect("dir");
        let log = dir.path().join("x.log");
        assert!(tail(&log, 5).expect("absent").is_empty());
        fs::write(&log, "d\ne\nf").expect("write");
        fs::write(dir.path().join("x.log.1"), "a\nb\nc\n").expect("write");
        assert_eq!(tail(&log, 2).expect("tail"), ["e", "f"]);
        assert_eq!(tail(&log, 5).expect("tail"), ["b", "c", "d", "e", "f"]);
        assert_eq!(tail(&log, 50).expect("tail").len(), 6);
        assert!(tail(&log, 0).expect("tail").is_empty());
    }

    #[test]
    fn a_huge_line_is_bounded_and_broken_text_is_shown() {
        let dir = tempfile::tempdir().expect("dir");
        let log = dir.path().join("x.log");
        fs::write(&log, vec![0xff; 3 << 20]).expect("write");
        let lines = tail(&log, 10).expect("tail");
        assert!(lines.iter().map(|l| l.chars().count() as u64).sum::<u64>() <= MAX_READ_BYTES);
        let many: String = (0..100_000).map(|i| format!("line {i}\n")).collect();
        fs::write(&log, many).expect("write");
        let lines = tail(&log, 20_000).expect("tail");
        assert_eq!(
            (lines.len(), lines[0].as_str(), lines[19_999].as_str()),
            (20_000, "line 80000", "line 99999")
        );
    }

    #[test]
    fn a_grown_log_is_moved_aside_under_its_writer() {
        let dir = tempfile::tempdir().expect("dir");
        let log = dir.path().join("x.log");
        let mut writer = files::append(&log, None).expect("open");
        for round in 0..4 {
            writer.write_all(format!("{round}").repeat(150).as_bytes()).expect("write");
            rotate(&log, 100, None).expect("rotate");
            assert_eq!(fs::metadata(&log).expect("log").len(), 0);
        }
        writer.write_all(b"now").expect("write");
        rotate(&log, 100, None).expect("rotate");
        let read = |name: &str| fs::read_to_string(dir.path().join(name)).expect("read");
        assert_eq!(
            (read("x.log"), read("x.log.1"), read("x.log.2")),
            ("now".into(), "3".repeat(100), "2".repeat(100))
        );
        assert_eq!(fs::read_dir(dir.path()).expect("dir").count(), 3);
    }
}
