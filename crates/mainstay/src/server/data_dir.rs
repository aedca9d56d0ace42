//! The data directory: its lock, the key that encrypts secrets, and the paths of its sockets.

pub use mainstay_cli::data_dir::{default_path, write_secret};
use mainstay_model::{Error, ErrorCode, Result};
use mainstay_store::Sealer;
use rustix::{
    fs::{FlockOperation, flock},
    process::{Pid, Signal, kill_process},
};
use std::{
    fs::{File, Metadata, OpenOptions},
    io::{self, Read, Write},
    os::unix::fs::{DirBuilderExt, MetadataExt, OpenOptionsExt, PermissionsExt},
    path::{Path, PathBuf},
    time::{Duration, Instant},
};

/// Creates the directory if necessary, and returns its canonical path. Engine users can pass
/// through it, but only Mainstay's user can list it.
pub fn prepare(path: &Path) -> Result<PathBuf> {
    let absolute = std::path::absolute(path)?;
    let mut builder = std::fs::DirBuilder::new();
    let created = builder
        .recursive(true)
        .mode(0o755)
        .create(&absolute)
        .and_then(|()| set_mode(&absolute, 0o711));
    created.map_err(|e| {
        Error::failed(
            ErrorCode::DataDir,
            format!("cannot create or open the data directory {}: {e}", absolute.display()),
        )
    })?;
    Ok(absolute.canonicalize()?)
}

/// Returns the path without symbolic links, even if the directory no longer exists.
pub fn resolve(path: &Path) -> Result<PathBuf> {
    let absolute = std::path::absolute(path)?;
    if let Ok(real) = absolute.canonicalize() {
        return Ok(real);
    }
    match (absolute.parent(), absolute.file_name()) {
        (Some(parent), Some(name)) => Ok(resolve(parent)?.join(name)),
        _ => Ok(absolute),
    }
}

/// Creates a directory that only Mainstay's user can enter.
pub fn create_private(path: &Path) -> Result<()> {
    Ok(std::fs::DirBuilder::new().recursive(true).mode(0o700).create(path)?)
}

fn set_mode(path: &Path, mode: u32) -> std::io::Result<()> {
    std::fs::set_permissions(path, std::fs::Permissions::from_mode(mode))
}

/// What SQLite adds to the name of a database for each of its files.
pub const SQLITE_SUFFIXES: [&str; 3] = ["-wal", "-shm", ""];

/// The exclusive lock on a data directory. The kernel releases it however the process ends.
pub struct Lock(File);

pub fn lock_path(data_dir: &Path) -> PathBuf {
    data_dir.join("lock")
}

/// The word after the pid in the lock file that marks a temporary holder, which exits as soon as
/// another process wants the lock.
const TEMPORARY: &str = "meanwhile";
/// How long such a temporary holder may take to exit.
const EXIT_TIMEOUT: Duration = Duration::from_secs(20);
/// How long to retry if there is no holder. A process that checks for one blocks the lock for an
/// instant.
const CONTENTION_TIMEOUT: Duration = Duration::from_secs(1);
const RETRY_INTERVAL: Duration = Duration::from_millis(20);
/// How often to check that the data directory still exists.
const LOSS_CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// The longest path of a socket in the data directory. The kernel's limit is 107 bytes.
const MAX_SOCKET_PATH_BYTES: usize = 90;

impl Lock {
    /// Takes the lock. A temporary holder is asked to exit first.
    pub fn take(data_dir: &Path) -> Result<Lock> {
        let started = Instant::now();
        let mut has_signalled = false;
        loop {
            if let Some(lock) = Lock::try_take(data_dir, "")? {
                return Ok(lock);
            }
            let owner = lock_owner(data_dir);
            let timeout = match &owner {
                Some(owner) if owner.is_temporary => {
                    if !has_signalled {
                        has_signalled = true;
                        owner.terminate();
                    }
                    EXIT_TIMEOUT
                }
                Some(_) => Duration::ZERO,
                None => CONTENTION_TIMEOUT,
            };
            if started.elapsed() >= timeout {
                let holder = owner
                    .map_or("another process".into(), |owner| format!("process {}", owner.pid));
                let message = format!(
                    "the data directory {} is in use by {holder}; stop that process with `mainstay down`, or use another --data-dir",
                    data_dir.display()
                );
                return Err(Error::conflict(ErrorCode::DataDirLocked, message));
            }
            std::thread::sleep(RETRY_INTERVAL);
        }
    }

    /// Resolves when the data directory was deleted or replaced, as another process may have locked
    /// the new one.
    pub fn lost(&self, data_dir: &Path) -> impl Future<Output = Error> + use<> {
        let inode = |metadata: &Metadata| (metadata.dev(), metadata.ino());
        let locked = self.0.metadata().ok().map(|metadata| inode(&metadata));
        let path = lock_path(data_dir);
        let message = format!(
            "the data directory {} was deleted or replaced, so Mainstay stops. Its databases keep running until they are stopped: copy \
             data that you need from them now",
            data_dir.display()
        );
        async move {
            loop {
                tokio::time::sleep(LOSS_CHECK_INTERVAL).await;
                match std::fs::metadata(&path) {
                    Ok(current) if locked.is_none_or(|locked| locked == inode(&current)) => {}
                    Err(e) if e.kind() != io::ErrorKind::NotFound => {}
                    _ => return Error::failed(ErrorCode::DataDirLost, message),
                }
            }
        }
    }

    /// Takes the lock until another process wants it. Returns `None` if it is held already.
    pub fn take_temporarily(data_dir: &Path) -> Result<Option<Lock>> {
        Lock::try_take(data_dir, TEMPORARY)
    }

    /// Takes the lock if it is free, and writes the pid and `mode`, which is empty or
    /// [`TEMPORARY`].
    fn try_take(data_dir: &Path, mode: &str) -> Result<Option<Lock>> {
        let mut file = OpenOptions::new()
            .read(true)
            .write(true)
            .create(true)
            .truncate(false)
            .mode(0o600)
            .open(lock_path(data_dir))?;
        if flock(&file, FlockOperation::NonBlockingLockExclusive).is_err() {
            return Ok(None);
        }
        file.set_len(0)?;
        write!(file, "{}", format!("{} {mode}", std::process::id()).trim_end())?;
        file.sync_all()?;
        Ok(Some(Lock(file)))
    }
}

struct LockOwner {
    pid: i32,
    is_temporary: bool,
}

impl LockOwner {
    fn terminate(&self) {
        if let Some(pid) = Pid::from_raw(self.pid) {
            // The process may have exited already.
            let _ = kill_process(pid, Signal::TERM);
        }
    }
}

/// Returns the pid of the process that holds the lock, if any.
pub fn lock_holder(data_dir: &Path) -> Option<i32> {
    lock_owner(data_dir).map(|owner| owner.pid)
}

/// Whether a process holds the lock that would not give it up to [`Lock::take`].
pub fn is_in_use(data_dir: &Path) -> bool {
    lock_owner(data_dir).is_some_and(|owner| !owner.is_temporary)
}

fn lock_owner(data_dir: &Path) -> Option<LockOwner> {
    let mut file = File::open(lock_path(data_dir)).ok()?;
    if flock(&file, FlockOperation::NonBlockingLockShared).is_ok() {
        return None;
    }
    let mut text = String::new();
    file.read_to_string(&mut text).ok()?;
    let mut words = text.split_whitespace();
    let pid = words.next()?.parse().ok().filter(|pid| *pid > 1)?;
    Some(LockOwner { pid, is_temporary: words.next() == Some(TEMPORARY) })
}

/// Loads or creates the key that encrypts secrets: 32 random bytes that only Mainstay's user can
/// read. A missing or damaged key next to an existing store is an error, because the secrets are
/// lost without it and a new key would hide that.
pub fn sealer(data_dir: &Path) -> Result<Sealer> {
    let path = data_dir.join("key");
    match std::fs::read(&path) {
        Ok(bytes) => {
            let mode = std::fs::metadata(&path)?.mode() & 0o777;
            if mode & 0o077 != 0 {
                let message = format!(
                    "other users can read {} (mode {mode:o}); to fix this: chmod 600 {}",
                    path.display(),
                    path.display()
                );
                return Err(Error::failed(ErrorCode::KeyExposed, message));
            }
            let key: [u8; 32] = bytes.try_into().map_err(|_| {
                Error::failed(
                    ErrorCode::KeyDamaged,
                    format!(
                        "{} is damaged: a key has 32 bytes; restore the file from your backup",
                        path.display()
                    ),
                )
            })?;
            Ok(Sealer::from_key(key))
        }
        Err(e) if e.kind() == io::ErrorKind::NotFound => new_key(data_dir, &path),
        Err(e) => Err(e.into()),
    }
}

fn new_key(data_dir: &Path, path: &Path) -> Result<Sealer> {
    if data_dir.join("mainstay.db").exists() || data_dir.join(mainstay_agent::STANDBY_FILE).exists()
    {
        let message = format!(
            "{} is missing; without this key, the stored secrets cannot be read; restore the file from your backup",
            path.display()
        );
        return Err(Error::failed(ErrorCode::KeyMissing, message));
    }
    let sealer = Sealer::generate()?;
    write_secret(path, sealer.reveal_key())?;
    Ok(sealer)
}

/// Returns the directory for sockets. Its path is short, it is private to this user, and it is
/// empty after a reboot.
pub fn sockets_root() -> Result<PathBuf> {
    if rustix::process::geteuid().is_root() {
        return Ok("/run/mainstay".into());
    }
    match std::env::var_os("XDG_RUNTIME_DIR").map(PathBuf::from).filter(|dir| dir.is_absolute()) {
        Some(dir) => Ok(dir.join("mainstay")),
        None => {
            Ok(std::env::temp_dir()
                .join(format!("mainstay-{}", rustix::process::geteuid().as_raw())))
        }
    }
}

/// Returns the path of a socket. A Unix socket's path must fit in 107 bytes, so one below
/// [`sockets_root`] is used if the data directory's path is too long.
pub fn socket(data_dir: &Path, name: &str) -> Result<PathBuf> {
    let preferred = data_dir.join("agent").join(name);
    if preferred.as_os_str().len() <= MAX_SOCKET_PATH_BYTES {
        return Ok(preferred);
    }
    use std::hash::{DefaultHasher, Hash, Hasher};
    let mut hasher = DefaultHasher::new();
    data_dir.hash(&mut hasher);
    let dir = sockets_root()?.join(format!("{:016x}", hasher.finish()));
    std::fs::DirBuilder::new().recursive(true).mode(0o711).create(&dir)?;
    set_mode(&dir, 0o711)?;
    Ok(dir.join(name))
}

/// Returns the directory of the storage `local`.
pub fn local_storage(data_dir: &Path) -> PathBuf {
    data_dir.join("storages/local")
}

pub fn token_path(data_dir: &Path) -> PathBuf {
    data_dir.join("admin.token")
}

pub fn gateway_socket(data_dir: &Path) -> Result<PathBuf> {
    // The socket needs its own directory, because the gateway sets its mode to 0700.
    let preferred = data_dir.join("agent/gateway/control.sock");
    if preferred.as_os_str().len() <= MAX_SOCKET_PATH_BYTES {
        Ok(preferred)
    } else {
        // The name `x` is a placeholder: only the directory that `socket` chooses is used.
        Ok(socket(data_dir, "x")?.with_file_name("gateway").join("control.sock"))
    }
}

/// The file that says that this control plane was replaced. The agent needs to know that before
/// Mainstay's database is open.
pub(super) fn replaced_marker(data_dir: &Path) -> PathBuf {
    data_dir.join("agent/replaced")
}

pub(super) fn is_marked_replaced(data_dir: &Path) -> bool {
    replaced_marker(data_dir).exists()
}

#[cfg(test)]
mod tests {
    use super::*;
    use mainstay_model::ErrorKind;

    fn scratch(name: &str) -> PathBuf {
        let dir =
            std::env::temp_dir().join(format!("mainstay-data-dir-{name}-{}", std::process::id()));
        let _ = std::fs::remove_dir_all(&dir);
        prepare(&dir).unwrap()
    }

    #[test]
    fn a_lock_is_taken_once_and_names_its_holder() {
        let dir = scratch("lock");
        let lock = Lock::take(&dir).unwrap();
        assert_eq!(lock_holder(&dir), Some(std::process::id() as i32));
        let e = Lock::take(&dir).err().unwrap();
        assert!(e.kind == ErrorKind::Conflict, "{e}");
        assert!(e.message.contains(&std::process::id().to_string()), "{e}");
        drop(lock);
        assert_eq!(lock_holder(&dir), None);
        std::fs::remove_dir_all(dir).unwrap();
    }

    #[tokio::test]
    async fn who_holds_a_replaced_directory_is_told() {
        let dir = scratch("replaced");
        let lock = Lock::take(&dir).unwrap();
        let lost = lock.lost(&dir);
        std::fs::remove_dir_all(&dir).unwrap();
        let _new = Lock::take(&prepare(&dir).unwrap()).unwrap();
        assert_eq!(lost.await.code, "data_dir_lost");
        std::fs::remove_dir_all(&dir).unwrap();
        assert_eq!(resolve(&dir.join("a/b")).unwrap(), dir.join("a/b"));
    }

    #[test]
    fn a_key_is_kept_and_a_bad_one_refused() {
        let dir = scratch("key");
        let first = *sealer(&dir).unwrap().reveal_key();
        assert_eq!(*sealer(&dir).unwrap().reveal_key(), first);
        set_mode(&dir.join("key"), 0o644).unwrap();
        assert_eq!(sealer(&dir).err().unwrap().code, "key_exposed");
        set_mode(&dir.join("key"), 0o600).unwrap();
        std::fs::write(dir.join("key"), b"short").unwrap();
        assert_eq!(sealer(&dir).err().unwrap().code, "key_damaged");
        std::fs::remove_file(dir.join("key")).unwrap();
        std::fs::write(dir.join("mainstay.db"), b"").unwrap();
        assert_eq!(sealer(&dir).err().unwrap().code, "key_missing");
        std::fs::remove_dir_all(dir).unwrap();
    }

    #[test]
    fn the_command_line_knows_the_file_of_a_standby() {
        assert_eq!(mainstay_cli::data_dir::STANDBY, mainstay_agent::STANDBY_FILE);
    }

    #[test]
    fn long_paths_get_a_short_socket() {
        let long = PathBuf::from(format!("/{}", "d".repeat(120)));
        assert!(socket(&long, "agent.sock").unwrap().as_os_str().len() <= 90);
    }
}
