//! A process tracked by a pidfd. The kernel reports its exit at once, and a signal can never reach
//! another process that reused the pid.

use super::{error_context::ErrorContext, procs, record::ProcessId};
use mainstay_model::{Error, ErrorCode, Result};
use rustix::{
    event::{PollFd, PollFlags, Timespec, poll},
    io::Errno,
    process::{
        Pid, PidfdFlags, Signal, WaitId, WaitIdOptions, pidfd_open, pidfd_send_signal, waitid,
    },
};
use std::{
    fmt,
    os::fd::{AsFd, OwnedFd},
    sync::OnceLock,
};
use tokio::io::{Interest, unix::AsyncFd};

pub(crate) struct TrackedProcess {
    pub main: ProcessId,
    fd: AsyncFd<OwnedFd>,
    exit: OnceLock<Exit>,
    /// The host's number of OOM kills when the tracking began.
    oom_kills: u64,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Exit {
    Code(i32),
    Signal {
        number: i32,
        /// The kernel killed a process for lack of memory while this one ran.
        oom: bool,
    },
    /// The process was not Mainstay's child, so its parent got the status.
    Unknown,
}

impl fmt::Display for Exit {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Exit::Code(code) => write!(f, "exited with code {code}"),
            Exit::Signal { number: 9, oom: true } => {
                f.write_str("was killed (signal 9), probably by the kernel because the host ran out of memory (OOM)")
            }
            Exit::Signal { number, .. } => write!(f, "was terminated by signal {number}"),
            Exit::Unknown => f.write_str("exited; its exit code is unknown"),
        }
    }
}

/// Opens a pidfd of exactly this process. Returns `None` if it is gone or its pid was reused. The
/// start time is compared after the pidfd was opened, which avoids a race.
pub(crate) fn open(main: &ProcessId) -> Result<Option<OwnedFd>> {
    let Some(pid) = Pid::from_raw(main.pid) else { return Ok(None) };
    let fd = match pidfd_open(pid, PidfdFlags::empty()) {
        Ok(fd) => fd,
        // The last two mean that the ID now belongs to a thread; which one depends on the kernel.
        Err(Errno::SRCH | Errno::INVAL | Errno::NOENT) => return Ok(None),
        Err(Errno::NOSYS) => {
            return Err(Error::failed(
                ErrorCode::OldKernel,
                "this kernel has no pidfd_open; Mainstay needs Linux 5.3 or later",
            ));
        }
        Err(e) => return Err(e).with_context(|| format!("could not watch process {}", main.pid)),
    };
    let same = procs::stat(main.pid).is_some_and(|stat| procs::is_same_process(&stat, main));
    Ok(same.then_some(fd))
}

/// Kills the process, unless its pid was reused.
pub(crate) fn kill(main: &ProcessId) {
    if let Ok(Some(fd)) = open(main) {
        let _ = pidfd_send_signal(fd, Signal::KILL); // The caller checks whether it is gone.
    }
}

impl TrackedProcess {
    /// Tracks the process, which may be a zombie. Returns `None` as [`open`] does. Must be called
    /// within a Tokio runtime.
    pub fn new(main: &ProcessId) -> Result<Option<TrackedProcess>> {
        let Some(fd) = open(main)? else { return Ok(None) };
        #[allow(
            deprecated,
            reason = "its successor is unsafe for types whose descriptor may change; an OwnedFd's cannot"
        )]
        let fd = AsyncFd::with_interest(fd, Interest::READABLE)
            .with_context(|| format!("could not watch process {}", main.pid))?;
        Ok(Some(TrackedProcess {
            main: main.clone(),
            fd,
            exit: OnceLock::new(),
            oom_kills: procs::oom_kills(),
        }))
    }

    pub fn has_exited(&self) -> bool {
        let mut fds = [PollFd::new(self.fd.get_ref(), PollFlags::IN)];
        self.exit.get().is_some()
            || matches!(poll(&mut fds, Some(&Timespec::default())), Ok(n) if n > 0)
    }

    pub async fn wait_for_exit(&self) {
        while !self.has_exited() {
            match self.fd.readable().await {
                Ok(mut guard) if !self.has_exited() => guard.clear_ready(),
                Ok(_) => return,
                // This happens only while the Tokio runtime shuts down.
                Err(_) => std::future::pending().await,
            }
        }
    }

    /// Sends the signal. It is not an error if the process has exited.
    pub fn signal(&self, signal: Signal) -> Result<()> {
        match pidfd_send_signal(self.fd.get_ref(), signal) {
            Ok(()) | Err(Errno::SRCH) => Ok(()),
            Err(e) => Err(e).with_context(|| format!("could not signal process {}", self.main.pid)),
        }
    }

    /// Returns how the process exited, and reaps it if it is Mainstay's child. Call this only after
    /// the exit.
    pub fn reap(&self) -> Exit {
        *self.exit.get_or_init(|| {
            let status = waitid(
                WaitId::PidFd(self.fd.as_fd()),
                WaitIdOptions::EXITED | WaitIdOptions::NOHANG,
            );
            let Ok(Some(status)) = status else { return Exit::Unknown };
            match (status.exit_status(), status.terminating_signal()) {
                (Some(code), _) => Exit::Code(code),
                (_, Some(number)) => {
                    Exit::Signal { number, oom: procs::oom_kills() > self.oom_kills }
                }
                _ => Exit::Unknown,
            }
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_pid_that_a_thread_has_now_is_gone() {
        let look = || {
            open(&ProcessId::from_stat(
                &procs::stat(rustix::thread::gettid().as_raw_nonzero().get()).unwrap(),
            ))
            .unwrap()
        };
        assert!(std::thread::spawn(look).join().unwrap().is_none());
    }
}
