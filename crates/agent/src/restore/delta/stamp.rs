//! Tells whether a file was written after it was read, without reading it again.
//!
//! The kernel sets a file's change time (`ctime`) before each write, and no program can set it
//! back. A store to a memory map sets it only if the page is clean. A direct read writes dirty
//! pages back first, so it either sees such a store, or the store sets the time.

use mainstay_drivers::files;
use rustix::{
    io::Errno,
    time::{
        ClockId, Itimerspec, TimerfdClockId, TimerfdFlags, TimerfdTimerFlags, Timespec,
        clock_gettime, timerfd_create, timerfd_settime,
    },
};
use std::{
    io,
    os::{fd::OwnedFd, unix::fs::MetadataExt},
    path::Path,
};

/// Two writes can get the same time: the kernel's clock ticks coarsely, and ext4 with small inodes
/// has only seconds.
const BUFFERED_SETTLE_SECONDS: i64 = 2;
/// A direct write sets the time when it is queued, and a read can overtake it. The disk's scheduler
/// may hold it for 5 seconds, and a driver may repeat it several times, 30 seconds apart.
const DIRECT_SETTLE_SECONDS: i64 = 300;
/// A file that was written within this many seconds will probably be written again.
const RECENT_SECONDS: i64 = 300;
/// A time in the 23rd century, so the timer never expires.
const NEVER: Timespec = Timespec { tv_sec: 1 << 33, tv_nsec: 0 };

/// The metadata that changes with each write to a file.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Stamp {
    Missing,
    File { device: u64, inode: u64, size: u64, ctime: i64, ctime_nsec: i64 },
}

impl Stamp {
    /// Returns `None` for anything that a restore would not keep, such as a link.
    pub fn read(path: &Path) -> Option<Stamp> {
        match files::metadata(path) {
            Ok(metadata) if metadata.is_file() && metadata.nlink() == 1 => Some(Stamp::File {
                device: metadata.dev(),
                inode: metadata.ino(),
                size: metadata.len(),
                ctime: metadata.ctime(),
                ctime_nsec: metadata.ctime_nsec(),
            }),
            Err(e) if e.kind() == io::ErrorKind::NotFound => Some(Stamp::Missing),
            _ => None,
        }
    }

    /// Returns the file's stamp, but only if every write that a following read misses would change
    /// it. `now` is in seconds.
    pub fn before_reading(path: &Path, now: i64, has_buffered_writes: bool) -> Option<Stamp> {
        let settle =
            if has_buffered_writes { BUFFERED_SETTLE_SECONDS } else { DIRECT_SETTLE_SECONDS };
        Stamp::read(path).filter(|stamp| match stamp {
            Stamp::Missing => true,
            Stamp::File { ctime, .. } => now - ctime > settle && has_reliable_times(path),
        })
    }
}

/// Returns the seconds of the clock from which files get their times.
pub(super) fn now() -> i64 {
    clock_gettime(ClockId::Realtime).tv_sec
}

/// Whether the file system is ext4, XFS or Btrfs. Others may use another machine's clock, or set no
/// time for a store to a memory map.
pub(super) fn has_reliable_times(path: &Path) -> bool {
    let metadata = files::open(path).ok().and_then(|file| rustix::fs::fstatfs(file).ok());
    // These are the magic numbers of the three file systems, in that order.
    metadata.is_some_and(|metadata| matches!(metadata.f_type, 0xEF53 | 0x5846_5342 | 0x9123_683E))
}

/// Returns the size of the files below `directory` that were written recently.
pub(super) fn recently_written_bytes(directory: &Path, now: i64) -> u64 {
    let entries = files::read_dir(directory).into_iter().flatten().flatten();
    let size = |entry: files::DirEntry| match entry.metadata() {
        Ok(metadata) if metadata.is_dir() => recently_written_bytes(&entry.path(), now),
        Ok(metadata) if now.saturating_sub(metadata.mtime()) < RECENT_SECONDS => metadata.len(),
        _ => 0,
    };
    entries.map(size).sum()
}

/// Notices if the clock is set, after which a write could get the time of an earlier one. The
/// kernel cancels the timer then, even if the clock is set right again.
pub(super) struct ClockWatch(OwnedFd);

impl ClockWatch {
    pub fn start() -> io::Result<ClockWatch> {
        let flags = TimerfdFlags::NONBLOCK | TimerfdFlags::CLOEXEC;
        let timer = timerfd_create(TimerfdClockId::Realtime, flags)?;
        timerfd_settime(
            &timer,
            TimerfdTimerFlags::ABSTIME | TimerfdTimerFlags::CANCEL_ON_SET,
            &Itimerspec { it_interval: Timespec::default(), it_value: NEVER },
        )?;
        Ok(ClockWatch(timer))
    }

    /// Whether the clock was set. The kernel reports that only once.
    pub fn was_set(&self) -> bool {
        let mut expirations = [0_u8; 8];
        rustix::io::read(&self.0, &mut expirations[..]) != Err(Errno::AGAIN)
    }
}

#[cfg(test)]
#[allow(clippy::disallowed_methods, reason = "tests own their files")]
mod tests {
    use super::*;
    use mainstay_drivers::direct_reader::DirectReader;
    use mainstay_testkit::{skipped, until};
    use std::{
        fs::{self, File},
        io::{Read, Write},
        os::unix::fs::FileExt,
        path::PathBuf,
        process::{Command, Stdio},
    };

    fn file() -> Option<(tempfile::TempDir, PathBuf)> {
        // The usual temporary directory is often in memory.
        let dir = tempfile::tempdir_in("/var/tmp").unwrap();
        let path = dir.path().join("file");
        fs::write(&path, [0; 4096]).unwrap();
        if !has_reliable_times(&path) {
            skipped("the temporary directory is not on ext4, XFS or Btrfs");
            return None;
        }
        Some((dir, path))
    }

    #[test]
    fn a_time_that_the_next_write_could_get_is_not_trusted() {
        let Some((dir, path)) = file() else { return };
        let changed = fs::metadata(&path).unwrap().ctime();
        // A negative age is what a clock that was set back gives.
        for (age, is_buffered, is_trusted) in [
            (-3600, true, false),
            (2, true, false),
            (3, true, true),
            (300, false, false),
            (301, false, true),
        ] {
            let stamp = Stamp::before_reading(&path, changed + age, is_buffered);
            assert_eq!(stamp.is_some(), is_trusted, "{age}");
        }
        assert_eq!(recently_written_bytes(dir.path(), changed + 10), 4096);
        assert_eq!(recently_written_bytes(dir.path(), changed + 3600), 0);
        fs::hard_link(&path, dir.path().join("twin")).unwrap();
        assert_eq!(Stamp::read(&path), None);
        assert_eq!(Stamp::read(&dir.path().join("gone/file")), Some(Stamp::Missing));
        assert!(!ClockWatch::start().unwrap().was_set());
    }

    #[test]
    fn each_kind_of_write_is_noticed() {
        // This program stores each byte of its input into a map of the file, and echoes it.
        const MAPPER: &str = "
import mmap, os, sys
page = mmap.mmap(os.open(sys.argv[1], os.O_RDWR), 0)
while byte := os.read(0, 1):
    page[0] = byte[0]
    os.write(1, byte)
";
        let Some((_dir, path)) = file() else { return };
        let settled = || {
            until("the file's time is in the past", || {
                let metadata = fs::metadata(&path).unwrap();
                clock_gettime(ClockId::RealtimeCoarse).tv_sec > metadata.ctime()
            });
            Stamp::read(&path)
        };
        let mut command = Command::new("python3");
        command.args(["-c", MAPPER]).arg(&path).stdin(Stdio::piped()).stdout(Stdio::piped());
        let mut mapper = command.spawn().unwrap();
        let mut store = |byte: u8| {
            mapper.stdin.as_mut().unwrap().write_all(&[byte]).unwrap();
            mapper.stdout.as_mut().unwrap().read_exact(&mut [0]).unwrap();
        };
        store(1);
        let before = settled();
        store(2);
        assert_eq!(DirectReader::open(&path).unwrap().read(0..1).unwrap(), [2]);
        store(3);
        assert_ne!(Stamp::read(&path), before, "a store to a map");
        // Waiting closes the program's input.
        mapper.wait().unwrap();

        let before = settled();
        let file = File::options().write(true).open(&path).unwrap();
        let modified = file.metadata().unwrap().modified().unwrap();
        file.write_all_at(b"x", 0).unwrap();
        file.set_modified(modified).unwrap();
        assert_ne!(Stamp::read(&path), before, "a write that keeps size and mtime");
    }
}
