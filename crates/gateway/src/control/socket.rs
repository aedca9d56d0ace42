//! The control socket and its lock, and who may connect to it.

use crate::system::{files::create_private_parent, process::own_pid};
use mainstay_model::{Error, ErrorCode, Result};
use rustix::fs::{FlockOperation, flock};
use std::{
    fs::{self, File, OpenOptions, Permissions},
    io::{self, ErrorKind},
    os::{
        fd::OwnedFd,
        unix::fs::{FileExt, OpenOptionsExt, PermissionsExt},
    },
    path::{Path, PathBuf},
    time::Duration,
};
use tokio::{
    net::{UnixListener, UnixStream},
    time::sleep,
};

/// The control socket and its lock file. The lock ensures that only one gateway runs: a socket file
/// alone does not show whether its owner is dead or still starting.
pub(crate) struct Control {
    pub(super) socket: Socket,
    pub(super) lock: File,
}

pub(super) struct Socket {
    pub(super) listener: UnixListener,
    pub(super) path: PathBuf,
    /// Whether dropping it removes the file. During a hand-over, two processes have the socket.
    pub(super) owns_file: bool,
}

impl Control {
    pub(crate) async fn bind(path: &Path) -> Result<Self> {
        create_private_parent(path)?;
        let lock = acquire_lock(path)?;
        if UnixStream::connect(path).await.is_ok() {
            return Err(already_running(path, "another process"));
        }
        Ok(Control { socket: Socket::bind(path)?, lock })
    }

    /// Takes the socket and the lock of the serving gateway.
    pub(super) fn inherit(path: &Path, listener: OwnedFd, lock: OwnedFd) -> Result<Self> {
        let listener = UnixListener::from_std(listener.into())?;
        Ok(Control {
            socket: Socket { listener, path: path.into(), owns_file: false },
            lock: lock.into(),
        })
    }

    /// Makes this process the owner of an inherited socket.
    pub(super) fn claim(&mut self) {
        self.socket.owns_file = true;
        if let Err(e) = write_pid(&self.lock) {
            tracing::warn!(
                "the lock of {} still names the former gateway: {e}",
                self.socket.path.display()
            );
        }
    }
}

impl Socket {
    pub(super) fn bind(path: &Path) -> Result<Self> {
        match fs::remove_file(path) {
            Err(e) if e.kind() != ErrorKind::NotFound => return Err(unusable(path, e)),
            _ => {}
        }
        let listener = UnixListener::bind(path).map_err(|e| unusable(path, e))?;
        // Until the mode is set, the check of each caller's credentials keeps other users out.
        fs::set_permissions(path, Permissions::from_mode(0o600)).map_err(|e| unusable(path, e))?;
        Ok(Socket { listener, path: path.into(), owns_file: true })
    }

    /// Waits for the next caller that runs as root or as this process's user.
    pub(super) async fn accept(&self) -> UnixStream {
        loop {
            match self.listener.accept().await {
                Ok((caller, _)) if is_trusted(&caller) => return caller,
                Ok(_) => tracing::warn!(
                    "a process of another user tried to use the control socket and was rejected"
                ),
                Err(e) => {
                    tracing::warn!("the control socket cannot accept connections: {e}");
                    sleep(Duration::from_millis(50)).await;
                }
            }
        }
    }
}

impl Drop for Socket {
    fn drop(&mut self) {
        if self.owns_file {
            let _ = fs::remove_file(&self.path);
        }
    }
}

/// Returns the pid of the gateway that serves at this control socket, or that served there last.
pub fn serving_pid(socket: &Path) -> Option<i32> {
    fs::read_to_string(lock_path(socket)).ok()?.trim().parse().ok()
}

fn lock_path(socket: &Path) -> PathBuf {
    let mut name = socket.as_os_str().to_owned();
    name.push(".lock");
    name.into()
}

fn acquire_lock(path: &Path) -> Result<File> {
    let name = lock_path(path);
    let open = OpenOptions::new()
        .read(true)
        .write(true)
        .create(true)
        .truncate(false)
        .mode(0o600)
        .open(&name);
    let lock = open.map_err(|e| unusable(&name, e))?;
    if flock(&lock, FlockOperation::NonBlockingLockExclusive).is_err() {
        let holder =
            serving_pid(path).map_or("another process".into(), |pid| format!("process {pid}"));
        return Err(already_running(path, &holder));
    }
    write_pid(&lock).map_err(|e| unusable(&name, e))?;
    Ok(lock)
}

fn write_pid(lock: &File) -> io::Result<()> {
    let line = format!("{}\n", own_pid());
    lock.write_all_at(line.as_bytes(), 0)?;
    lock.set_len(line.len() as u64)
}

fn already_running(path: &Path, holder: &str) -> Error {
    Error::conflict(
        ErrorCode::GatewayRunning,
        format!("{holder} is already running as the gateway at {}; stop it first", path.display()),
    )
}

fn unusable(path: &Path, e: io::Error) -> Error {
    Error::from(e)
        .context(format!("{} cannot be used for the gateway's control socket", path.display()))
}

fn is_trusted(caller: &UnixStream) -> bool {
    let own_uid = rustix::process::geteuid().as_raw();
    caller.peer_cred().is_ok_and(|c| c.uid() == 0 || c.uid() == own_uid)
}
