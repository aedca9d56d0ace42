//! Another gateway's process, and the program that a process runs.

use rustix::{
    event::{PollFd, PollFlags, Timespec, poll},
    io::Errno,
    process::{Pid, PidfdFlags, Signal, pidfd_open, pidfd_send_signal},
};
use serde::{Deserialize, Serialize};
use std::{io, os::fd::OwnedFd, os::unix::fs::MetadataExt, path::Path, time::Duration};
use tokio::time::{Instant, sleep};

const POLL_INTERVAL: Duration = Duration::from_millis(2);

/// Identifies a program's file. An install replaces the file, while a running process keeps the old
/// inode.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct ProgramId {
    device: u64,
    inode: u64,
}

impl ProgramId {
    /// Returns `None` if there is no such file.
    pub fn at(path: &Path) -> Option<ProgramId> {
        std::fs::metadata(path).ok().map(|file| ProgramId { device: file.dev(), inode: file.ino() })
    }

    pub fn own() -> Option<ProgramId> {
        ProgramId::at(Path::new("/proc/self/exe"))
    }
}

/// A process that is signalled through its pidfd, so that a signal never reaches a later process
/// with the same pid.
pub(crate) struct Process {
    pub(crate) pid: i32,
    pub(crate) pidfd: OwnedFd,
}

pub(crate) fn own_pid() -> i32 {
    std::process::id().cast_signed()
}

impl Process {
    pub(crate) fn open(pid: i32) -> io::Result<Process> {
        let target = Pid::from_raw(pid).ok_or(io::ErrorKind::InvalidInput)?;
        Ok(Process { pid, pidfd: pidfd_open(target, PidfdFlags::empty())? })
    }

    pub(crate) fn has_ended(&self) -> bool {
        let mut files = [PollFd::new(&self.pidfd, PollFlags::IN)];
        matches!(poll(&mut files, Some(&Timespec::default())), Ok(1..))
    }

    /// Sends the signal, and waits at most `limit` for the exit. This process never signals itself.
    pub(crate) async fn end(&self, signal: Signal, limit: Duration) -> io::Result<()> {
        if self.pid == own_pid() {
            return Ok(());
        }
        match pidfd_send_signal(&self.pidfd, signal) {
            Ok(()) | Err(Errno::SRCH) => {}
            Err(e) => return Err(e.into()),
        }
        let deadline = Instant::now() + limit;
        while !self.has_ended() && Instant::now() < deadline {
            sleep(POLL_INTERVAL).await;
        }
        Ok(())
    }
}
