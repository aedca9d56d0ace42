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

/// Created if necessary. Engine users can pass through the top directory, but only Mainstay's user
/// can list it.
pub fn prepare(path: &Path) -> Result<PathBuf> {
    let absolute = std::path::absolute(path)?;
    let mut builder = std::fs::DirBuilder::new();
    let made = builder
        .recursive(true)
        .mode(0o755)
        .create(&absolute)
        .and_then(|()| set_mode(&absolute, 0o711));
    made.map_err(|e| {
        Error::failed(
            ErrorCode::DataDir,
            format!("cannot create or open the data directory {}: {e}", absolute.display()),
        )
    })?;
    Ok(absolute.canonicalize()?)
}

/// The path without links, also if the directory does not exist any more.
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

/// A directory that only Mainstay's user can enter.
pub fn private(path: &Path) -> Result<()> {
    Ok(std::fs::DirBuilder::new().recursive(true).mode(0o700).create(path)?)
}

fn set_mode(path: &Path, mode: u32) -> std::io::Result<()> {
    std::fs::set_permissions(path, std::fs::Permissions::from_mode(mode))
}

/// Held for as long as the process lives; the kernel gives it back however the process ends.
pub struct Lock(File);

pub fn lock_path(data_dir: &Path) -> PathBuf {
    data_dir.join("lock")
}

/// Written behind the pid of a process that holds the lock only until somebody else wants it.
const MEANWHILE: &str = "meanwhile";
/// How long such a process may take to leave.
const LEAVES_WITHIN: Duration = Duration::from_secs(20);
/// Somebody who asks who holds the lock is in its way for an instant.
const LOOKS_WITHIN: Duration = Duration::from_secs(1);
const LOOK_EVERY: Duration = Duration::from_millis(20);
/// How often it is checked that the data directory is still there.
const LOST_EVERY: Duration = Duration::from_secs(1);

impl Lock {
    pub fn take(data_dir: &Path) -> Result<Lock> {
        let begun = Instant::now();
        let mut asked = false;
        loop {
            if let Some(lock) = Lock::try_take(data_dir, "")? {
                return Ok(lock);
            }
            let held = held_by(data_dir);
            let patience = match &held {
                Some(held) if held.meanwhile => {
                    if !std::mem::replace(&mut asked, true) {
                        held.ask_to_leave();
                    }
                    LEAVES_WITHIN
                }
                Some(_) => Duration::ZERO,
                None => LOOKS_WITHIN,
            };
            if begun.elapsed() >= patience {
                let by =
                    held.map_or("another process".into(), |held| format!("process {}", held.pid));
                let why = format!(
                    "the data directory {} is in use by {by}; stop that process with `mainstay down`, or use another --data-dir",
                    data_dir.display()
                );
                return Err(Error::conflict(ErrorCode::DataDirLocked, why));
            }
            std::thread::sleep(LOOK_EVERY);
        }
    }

    /// Ends when the data directory was deleted or replaced: another process may have locked the
    /// new one.
    pub fn lost(&self, data_dir: &Path) -> impl Future<Output = Error> + use<> {
        let inode = |m: &Metadata| (m.dev(), m.ino());
        let ours = self.0.metadata().ok().map(|m| inode(&m));
        let path = lock_path(data_dir);
        let why = format!(
            "the data directory {} was deleted or replaced, so Mainstay stops. Its databases keep running until they are stopped: copy \
             data that you need from them now",
            data_dir.display()
        );
        async move {
            loop {
                tokio::time::sleep(LOST_EVERY).await;
                match std::fs::metadata(&path) {
                    Ok(there) if ours.is_none_or(|ours| ours == inode(&there)) => {}
                    Err(e) if e.kind() != io::ErrorKind::NotFound => {}
                    _ => return Error::failed(ErrorCode::DataDirLost, why),
                }
            }
        }
    }

    /// Until somebody wants it who stays; `None` where one is there.
    pub fn take_meanwhile(data_dir: &Path) -> Result<Option<Lock>> {
        Lock::try_take(data_dir, MEANWHILE)
    }

    fn try_take(data_dir: &Path, how: &str) -> Result<Option<Lock>> {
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
        write!(file, "{}", format!("{} {how}", std::process::id()).trim_end())?;
        file.sync_all()?;
        Ok(Some(Lock(file)))
    }
}

struct LockOwner {
    pid: i32,
    meanwhile: bool,
}

impl LockOwner {
    fn ask_to_leave(&self) {
        if let Some(pid) = Pid::from_raw(self.pid) {
            // Who is gone by now has left.
            let _ = kill_process(pid, Signal::TERM);
        }
    }
}

/// The pid that holds the lock, if one does.
pub fn holder(data_dir: &Path) -> Option<i32> {
    held_by(data_dir).map(|held| held.pid)
}

fn held_by(data_dir: &Path) -> Option<LockOwner> {
    let mut file = File::open(lock_path(data_dir)).ok()?;
    if flock(&file, FlockOperation::NonBlockingLockShared).is_ok() {
        return None;
    }
    let mut text = String::new();
    file.read_to_string(&mut text).ok()?;
    let mut words = text.split_whitespace();
    let pid = words.next()?.parse().ok().filter(|p| *p > 1)?;
    Some(LockOwner { pid, meanwhile: words.next() == Some(MEANWHILE) })
}

/// The key that encrypts secrets: 32 random bytes that only Mainstay's user can read. If it is
/// missing or damaged next to an existing store, that is an error: without it the secrets are lost,
/// and a new key would hide that.
pub fn sealer(data_dir: &Path) -> Result<Sealer> {
    let path = data_dir.join("key");
    match std::fs::read(&path) {
        Ok(bytes) => {
            let mode = std::fs::metadata(&path)?.mode() & 0o777;
            if mode & 0o077 != 0 {
                let why = format!(
                    "other users can read {} (mode {mode:o}); to fix this: chmod 600 {}",
                    path.display(),
                    path.display()
                );
                return Err(Error::failed(ErrorCode::KeyExposed, why));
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
    if data_dir.join("mainstay.db").exists() || data_dir.join(mainstay_agent::STANDBY).exists() {
        let why = format!(
            "{} is missing; without this key, the stored secrets cannot be read; restore the file from your backup",
            path.display()
        );
        return Err(Error::failed(ErrorCode::KeyMissing, why));
    }
    let sealer = Sealer::generate()?;
    write_secret(path, sealer.reveal_key())?;
    Ok(sealer)
}

/// Short, private to this installation's user, and empty after a reboot.
pub fn sockets_root() -> Result<PathBuf> {
    if rustix::process::geteuid().is_root() {
        return Ok("/run/mainstay".into());
    }
    match std::env::var_os("XDG_RUNTIME_DIR").map(PathBuf::from).filter(|p| p.is_absolute()) {
        Some(dir) => Ok(dir.join("mainstay")),
        None => {
            Ok(std::env::temp_dir()
                .join(format!("mainstay-{}", rustix::process::geteuid().as_raw())))
        }
    }
}

/// A Unix socket's path fits in 107 bytes: where the one in the data directory does not, a short
/// one below the sockets' root takes its place.
pub fn socket(data_dir: &Path, name: &str) -> Result<PathBuf> {
    let wanted = data_dir.join("agent").join(name);
    if wanted.as_os_str().len() <= 90 {
        return Ok(wanted);
    }
    use std::hash::{DefaultHasher, Hash, Hasher};
    let mut h = DefaultHasher::new();
    data_dir.hash(&mut h);
    let dir = sockets_root()?.join(format!("{:016x}", h.finish()));
    std::fs::DirBuilder::new().recursive(true).mode(0o711).create(&dir)?;
    set_mode(&dir, 0o711)?;
    Ok(dir.join(name))
}

/// Where the storage `local` of a data directory lies.
pub fn local_storage(data_dir: &Path) -> PathBuf {
    data_dir.join("storages/local")
}

pub fn token_path(data_dir: &Path) -> PathBuf {
    data_dir.join("admin.token")
}

pub fn gateway_socket(data_dir: &Path) -> Result<PathBuf> {
    // A folder of its own: the gateway makes it 0700.
    let wanted = data_dir.join("agent/gateway/control.sock");
    if wanted.as_os_str().len() <= 90 {
        Ok(wanted)
    } else {
        Ok(socket(data_dir, "x")?.with_file_name("gateway").join("control.sock"))
    }
}

/// The agent starts before Mainstay's own database is open, and has to know at once.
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
        assert_eq!(holder(&dir), Some(std::process::id() as i32));
        let e = Lock::take(&dir).err().unwrap();
        assert!(e.kind == ErrorKind::Conflict, "{e}");
        assert!(e.message.contains(&std::process::id().to_string()), "{e}");
        drop(lock);
        assert_eq!(holder(&dir), None);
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
        assert_eq!(mainstay_cli::data_dir::STANDBY, mainstay_agent::STANDBY);
    }

    #[test]
    fn long_paths_get_a_short_socket() {
        let long = PathBuf::from(format!("/{}", "d".repeat(120)));
        assert!(socket(&long, "agent.sock").unwrap().as_os_str().len() <= 90);
    }
}
