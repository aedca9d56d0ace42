//! Who is at work on a repository, told to restic and by restic in lock files of its format. (`lock.rs` is about
//! objects that nobody may remove.)
//!
//! Who writes a backup holds an ordinary lock, who removes data an exclusive one, and neither begins while
//! the other's is there. Without this a `restic prune` would remove the packs of a backup that is being made, for
//! no snapshot names them yet. A lock counts as long as its owner is alive: it is written anew every few
//! minutes, and one of half an hour ago is nobody's, nor is one of a process of this host that is gone.
//!
//! Mainstay's own locks carry who wrote them, so that what a killed process left is known at once. They name
//! no process of this host: restic would send it a signal to see whether it lives.

use super::{
    Repo, Site, guard,
    seal::{Seal, name_of},
};
use crate::place::{LOCKS, Object, Objects};
use jiff::{SignedDuration, Timestamp};
use mainstay_drivers::storage::refuses_deletion;
use mainstay_model::{Error, ErrorCode, Kind, Result, error::shown};
use rustic_core::Id;
use serde::{Deserialize, Serialize};
use std::{
    fs, io,
    path::Path,
    sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError, atomic::Ordering},
    thread::{self, JoinHandle},
    time::Duration,
};

/// Another process uses the repository.
pub const LOCKED: ErrorCode = ErrorCode::RepositoryInUse;
/// How long a lock counts, by restic's rules.
const STALE: SignedDuration = SignedDuration::from_mins(30);
/// How often one is written anew, as restic does.
const REFRESH: Duration = Duration::from_secs(5 * 60);
/// A lock file this old is not even read.
const ANCIENT: Duration = Duration::from_secs(24 * 3600);

/// Which Mainstay holds a lock.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Owner {
    /// The same after a restart. One process at a time has it.
    installation: String,
    process: String,
}

impl Default for Owner {
    /// Of a process that leaves nothing for a later one to know.
    fn default() -> Self {
        let one = || format!("{:032x}", rand::random::<u128>());
        Owner { installation: one(), process: one() }
    }
}

impl Owner {
    /// The one that uses `dir`, which no other process does.
    pub fn of(dir: &Path) -> Owner {
        let (path, new) = (dir.join("owner"), Owner::default());
        let known = fs::read_to_string(&path).ok().filter(|text| text.len() == new.installation.len());
        let written = || -> io::Result<String> {
            fs::create_dir_all(dir)?;
            fs::write(&path, &new.installation)?;
            Ok(new.installation.clone())
        };
        let installation = known.or_else(|| written().ok()).unwrap_or_else(|| new.installation.clone());
        Owner { installation, ..new }
    }
}

/// The file, with restic's names.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct LockFile {
    time: Timestamp,
    exclusive: bool,
    hostname: String,
    username: String,
    pid: i64,
    #[serde(default)]
    uid: u32,
    #[serde(default)]
    gid: u32,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    mainstay: Option<Owner>,
}

/// What a lock is to us.
#[derive(Debug, PartialEq, Eq)]
enum Standing {
    /// Of this process, which has its own order inside.
    Mine,
    /// From an earlier process of ours, so it can be deleted.
    Left,
    /// From a process that is gone.
    Stale,
    Holds,
}

fn host() -> String {
    rustix::system::uname().nodename().to_string_lossy().into_owned()
}

impl LockFile {
    fn new(owner: &Owner, exclusive: bool) -> Self {
        LockFile {
            time: Timestamp::now(),
            exclusive,
            hostname: format!("{} (Mainstay)", host()),
            username: "mainstay".into(),
            pid: i64::from(std::process::id()),
            uid: rustix::process::getuid().as_raw(),
            gid: rustix::process::getgid().as_raw(),
            mainstay: Some(owner.clone()),
        }
    }

    fn standing(&self, me: &Owner, host: &str, now: Timestamp, lives: impl Fn(i64) -> bool) -> Standing {
        match &self.mainstay {
            Some(owner) if owner.process == me.process => return Standing::Mine,
            Some(owner) if owner.installation == me.installation => return Standing::Left,
            _ => {}
        }
        let here = self.hostname.trim_end_matches(" (Mainstay)") == host;
        match now.duration_since(self.time) > STALE || here && !lives(self.pid) {
            true => Standing::Stale,
            false => Standing::Holds,
        }
    }

    fn whose(&self) -> String {
        let program = if self.mainstay.is_some() { "another Mainstay" } else { "restic" };
        format!("{program} ({} on {}, process {}, since {:.0})", shown(&self.username), shown(&self.hostname), self.pid, self.time)
    }
}

fn lives(pid: i64) -> bool {
    Path::new(&format!("/proc/{pid}")).exists()
}

/// Who keeps a lock of this kind from being taken.
fn in_the_way(repo: &Repo, exclusive: bool) -> Result<Option<String>> {
    let (host, now) = (host(), Timestamp::now());
    let known = guard(&repo.site.lock_files).clone();
    let listed = repo.objects.list_in(LOCKS)?;
    guard(&repo.site.lock_files).retain(|id, _| !known.contains_key(id) || listed.iter().any(|object| object.id == *id));
    for object in listed {
        if object.modified.elapsed().is_ok_and(|age| age > ANCIENT) {
            continue;
        }
        let Some(file) = read(repo, &object)? else { continue };
        match file.standing(&repo.owner, &host, now, lives) {
            Standing::Left => drop(repo.objects.remove_in(LOCKS, &object.id)),
            Standing::Holds if exclusive || file.exclusive => return Ok(Some(file.whose())),
            _ => {}
        }
    }
    Ok(None)
}

/// `None` if the lock file is gone, or if it cannot be read and is no longer refreshed.
fn read(repo: &Repo, object: &Object) -> Result<Option<LockFile>> {
    if let Some(known) = guard(&repo.site.lock_files).get(&object.id) {
        return Ok(Some(known.clone()));
    }
    let bytes = match repo.objects.read_in(LOCKS, &object.id) {
        Ok(bytes) => bytes,
        Err(e) if e.is_transient() => return Err(e),
        Err(e) => {
            let there = repo.objects.list_in(LOCKS)?.iter().any(|o| o.id == object.id);
            return if there { Err(e) } else { Ok(None) };
        }
    };
    let plain = repo.seal.open_object(&bytes).ok();
    let file: Option<LockFile> = plain.and_then(|plain| serde_json::from_slice(&plain).ok());
    guard(&repo.site.lock_files).extend(file.clone().map(|file| (object.id, file)));
    if file.is_none() {
        tracing::warn!("a lock file of the repository at {} is not readable and is ignored", repo.objects.location());
    }
    Ok(file)
}

pub fn locked(repo: &Repo, by: &str) -> Error {
    let location = repo.objects.location();
    let way_out = "wait until it has finished; if it no longer runs, run `restic unlock` there";
    Error::unavailable(LOCKED, format!("the repository at {location} is in use by {by}; {way_out}"))
}

/// A lock that is held, and kept alive, until it is dropped.
pub struct Lock {
    shared: Arc<Shared>,
    keeper: Option<JoinHandle<()>>,
}

struct Shared {
    objects: Arc<dyn Objects>,
    seal: Seal,
    owner: Owner,
    site: Arc<Site>,
    exclusive: bool,
    state: Mutex<State>,
    over: Condvar,
}

#[derive(Default)]
struct State {
    id: Option<Id>,
    written: Timestamp,
    /// Whether the lock was too old for some time, so that other processes may have ignored it.
    lapsed: bool,
    over: bool,
}

impl Lock {
    /// Calls `wait` with the owner of the other lock, as long as there is one.
    pub fn take(repo: &Repo, exclusive: bool, mut wait: impl FnMut(&str) -> Result<()>) -> Result<Lock> {
        loop {
            let lock = Lock::write(repo, exclusive)?;
            // Two that came at the same moment see each other here.
            let mut other = in_the_way(repo, exclusive)?;
            if other.is_none() {
                return Ok(lock);
            }
            drop(lock);
            while let Some(by) = other {
                wait(&by)?;
                other = in_the_way(repo, exclusive)?;
            }
        }
    }

    fn write(repo: &Repo, exclusive: bool) -> Result<Lock> {
        let (objects, seal, owner, site) = (repo.objects.clone(), repo.seal.clone(), repo.owner.clone(), repo.site.clone());
        let state = Mutex::new(State { written: Timestamp::now(), ..State::default() });
        let shared = Arc::new(Shared { objects, seal, owner, site, exclusive, state, over: Condvar::new() });
        if repo.site.keeps_locks.load(Ordering::Relaxed) {
            return Ok(Lock { shared, keeper: None });
        }
        // The reserve is for who makes room, not for who takes it.
        let written = if exclusive { repo.with_reserve(|| shared.renew()) } else { shared.renew() };
        match written {
            // If there is no space for a lock file, other processes cannot write either.
            Err(e) if e.kind == Kind::NoSpace && exclusive => return Ok(Lock { shared, keeper: None }),
            done => done?,
        }
        let kept = shared.clone();
        let keeper = thread::Builder::new().name("restic lock".into()).spawn(move || kept.keep());
        let keeper = keeper.inspect_err(|_| shared.remove())?;
        Ok(Lock { shared, keeper: Some(keeper) })
    }

    /// Whether other processes may have ignored the lock: this process was stopped for a while, or the storage did not
    /// accept the refresh.
    pub fn has_lapsed(&self) -> bool {
        let state = self.shared.state();
        state.lapsed || is_old(state.written)
    }
}

fn is_old(written: Timestamp) -> bool {
    Timestamp::now().duration_since(written) > STALE - SignedDuration::from_mins(1)
}

impl Shared {
    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// The new one is there before the old one goes.
    fn renew(&self) -> Result<()> {
        let file = LockFile::new(&self.owner, self.exclusive);
        let sealed = self.seal.close_object(&serde_json::to_vec(&file).map_err(Error::internal)?)?;
        let id = name_of(&sealed);
        self.objects.write_in(LOCKS, &id, sealed.into())?;
        guard(&self.site.lock_files).insert(id, file.clone());
        let old = {
            let mut state = self.state();
            state.lapsed |= state.id.is_some() && is_old(state.written);
            state.written = file.time;
            state.id.replace(id)
        };
        old.map_or(Ok(()), |old| self.objects.remove_in(LOCKS, &old))
    }

    /// Until the end.
    fn keep(&self) {
        let mut state = self.state();
        while !state.over {
            let (next, waited) = self.over.wait_timeout(state, REFRESH).unwrap_or_else(PoisonError::into_inner);
            state = next;
            if !waited.timed_out() || state.over {
                continue;
            }
            drop(state);
            if let Err(e) = self.renew() {
                tracing::warn!("the lock of a repository could not be refreshed: {e}");
            }
            state = self.state();
        }
        drop(state);
        self.remove();
    }

    fn remove(&self) {
        let Some(id) = self.state().id.take() else { return };
        if let Err(e) = self.objects.remove_in(LOCKS, &id) {
            tracing::info!("a lock of a repository could not be removed and will expire: {e}");
            // Where nothing can be removed each backup would leave one more.
            self.site.keeps_locks.fetch_or(refuses_deletion(&e), Ordering::Relaxed);
        }
    }
}

impl Drop for Lock {
    fn drop(&mut self) {
        self.shared.state().over = true;
        self.shared.over.notify_all();
        if let Some(keeper) = self.keeper.take() {
            let _ = keeper.join();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn file(mainstay: Option<Owner>, host: &str, minutes: i64) -> LockFile {
        let time = Timestamp::now() - SignedDuration::from_mins(minutes);
        LockFile { time, hostname: host.into(), mainstay, ..LockFile::new(&Owner::default(), false) }
    }

    #[test]
    fn a_lock_counts_as_long_as_its_owner_is_alive() {
        let me = Owner::default();
        let is = |file: LockFile, alive: bool| file.standing(&me, "here", Timestamp::now(), |_| alive);
        assert_eq!(is(file(None, "there", 29), false), Standing::Holds, "of another host only the time tells");
        assert_eq!(is(file(None, "there", 31), true), Standing::Stale);
        assert_eq!(is(file(None, "here", 1), true), Standing::Holds);
        assert_eq!(is(file(None, "here", 1), false), Standing::Stale);
        assert_eq!(is(file(Some(Owner::default()), "here (Mainstay)", 1), true), Standing::Holds);
        assert_eq!(is(file(Some(Owner::default()), "here (Mainstay)", 1), false), Standing::Stale);
        assert_eq!(is(file(Some(me.clone()), "here (Mainstay)", 1), true), Standing::Mine);
        let earlier = Owner { process: "another".into(), ..me.clone() };
        assert_eq!(is(file(Some(earlier), "elsewhere", 1), true), Standing::Left);
    }

    #[test]
    fn an_installation_is_known_again() {
        let dir = tempfile::tempdir().unwrap();
        let (one, two) = (Owner::of(&dir.path().join("uploads")), Owner::of(&dir.path().join("uploads")));
        assert!(one.installation == two.installation && one.process != two.process);
        assert_ne!(Owner::of(dir.path()).installation, one.installation);
    }

    /// As restic 0.14 writes it.
    #[test]
    fn restics_files_are_read() {
        let text = r#"{"time":"2026-12-18T18:49:50.123456789+01:00","exclusive":true,"hostname":"vm","username":"root","pid":4711}"#;
        let file: LockFile = serde_json::from_str(text).unwrap();
        assert!(file.exclusive && file.mainstay.is_none());
        assert!(file.whose().starts_with("restic (root on vm, process 4711, since 2026-12-18T17:49:50"), "{}", file.whose());
    }
}
