//! Repository locks in restic's format, so that Mainstay and restic respect each other's work.
//!
//! A backup holds a shared lock, removing data needs an exclusive one, and neither starts while the
//! other exists. Otherwise a `restic prune` would delete the packs of a running backup, which no
//! snapshot references yet. The owner refreshes its lock every few minutes. A lock is stale after
//! half an hour, or if its process ran on this host and is gone.
//!
//! Mainstay's locks name their owner, so that those of a killed process, or of a control plane
//! that no longer leads, are recognised at once. Their host name has a suffix, so that restic does
//! not take the pid for a local one and send it a signal to see whether it is alive.
//!
//! A control plane that replaces another one, as after a disaster recovery, writes a higher *claim*
//! (a fencing token) to each storage. The old one stops when it sees that claim. It may still be
//! writing until then, so its locks are deleted only after a grace period.

use super::{
    crypto::{Cipher, object_id},
    lock_file::{LockFile, LockStatus, Owner, STALE_AFTER, host_name},
    repo::Repo,
    repo_state::RepoState,
};
use crate::backends::{LOCKS_DIR, Object, Objects};
use jiff::{SignedDuration, Timestamp};
use mainstay_drivers::storage::refuses_deletion;
use mainstay_model::{Error, ErrorCode, ErrorKind, Result};
use parking_lot::{Condvar, Mutex};
use rustic_core::Id;
use std::{
    path::Path,
    sync::{Arc, atomic::Ordering},
    thread::{self, JoinHandle},
    time::{Duration, Instant},
};

/// The error code for a repository that another process has locked.
pub const LOCKED: ErrorCode = ErrorCode::RepositoryInUse;
/// How often a lock is refreshed, as in restic.
const REFRESH_INTERVAL: Duration = Duration::from_secs(5 * 60);
/// How long a replaced control plane may need to see its successor's claim and stop. A busy one
/// checks for claims at least every 75 seconds.
const REPLACED_GRACE: Duration = Duration::from_secs(3 * 60);
/// A lock file this old is not even read.
const IGNORE_AFTER: Duration = Duration::from_secs(24 * 3600);

fn is_alive(pid: i64) -> bool {
    Path::new(&format!("/proc/{pid}")).exists()
}

/// Returns the holder of a lock that conflicts with a new lock of this kind. Deletes the locks of
/// this installation's earlier processes and leaders.
fn find_conflict(repo: &Repo, exclusive: bool) -> Result<Option<String>> {
    let host = host_name();
    let now = Timestamp::now();
    let cached = repo.state.lock_files.lock().clone();
    let listed = repo.objects.list_in(LOCKS_DIR)?;
    // Drop the cached files that are gone. One that was cached during the listing stays.
    repo.state
        .lock_files
        .lock()
        .retain(|id, _| !cached.contains_key(id) || listed.iter().any(|object| object.id == *id));
    for object in listed {
        if object.modified.elapsed().is_ok_and(|age| age > IGNORE_AFTER) {
            continue;
        }
        let Some(file) = read_lock_file(repo, &object)? else { continue };
        // The grace period starts when a lock of a replaced control plane is first seen.
        let has_replaced_stopped = || {
            repo.state.replaced_lock_seen_at.get_or_init(Instant::now).elapsed() >= REPLACED_GRACE
        };
        let remove = || drop(repo.objects.remove_in(LOCKS_DIR, &object.id));
        match file.status(&repo.owner, &host, now, is_alive) {
            LockStatus::Leftover => remove(),
            LockStatus::Replaced if has_replaced_stopped() => remove(),
            LockStatus::Active | LockStatus::Replaced if exclusive || file.exclusive => {
                return Ok(Some(file.describe_owner()));
            }
            _ => {}
        }
    }
    Ok(None)
}

/// Returns `None` if the lock file is gone, or if it cannot be decrypted or parsed.
fn read_lock_file(repo: &Repo, object: &Object) -> Result<Option<LockFile>> {
    if let Some(cached) = repo.state.lock_files.lock().get(&object.id) {
        return Ok(Some(cached.clone()));
    }
    let bytes = match repo.objects.read_in(LOCKS_DIR, &object.id) {
        Ok(bytes) => bytes,
        Err(e) if e.is_transient() => return Err(e),
        Err(e) => {
            let exists =
                repo.objects.list_in(LOCKS_DIR)?.iter().any(|listed| listed.id == object.id);
            return if exists { Err(e) } else { Ok(None) };
        }
    };
    let plain = repo.cipher.open_object(&bytes).ok();
    let file: Option<LockFile> = plain.and_then(|plain| serde_json::from_slice(&plain).ok());
    repo.state.lock_files.lock().extend(file.clone().map(|file| (object.id, file)));
    if file.is_none() {
        tracing::warn!(
            "a lock file of the repository at {} is not readable and is ignored",
            repo.objects.location()
        );
    }
    Ok(file)
}

pub fn locked_error(repo: &Repo, holder: &str) -> Error {
    let location = repo.objects.location();
    let advice = "wait until it has finished; if it no longer runs, run `restic unlock` there";
    Error::unavailable(
        LOCKED,
        format!("the repository at {location} is in use by {holder}; {advice}"),
    )
}

/// A repository lock, which is refreshed until it is dropped.
pub struct Lock {
    shared: Arc<LockShared>,
    refresher: Option<JoinHandle<()>>,
}

struct LockShared {
    objects: Arc<dyn Objects>,
    cipher: Cipher,
    owner: Owner,
    repo_state: Arc<RepoState>,
    exclusive: bool,
    state: Mutex<State>,
    released: Condvar,
}

#[derive(Default)]
struct State {
    /// The current lock file, if one was written.
    id: Option<Id>,
    written_at: Timestamp,
    /// Whether the lock was too old for some time, so that other processes may have ignored it.
    has_lapsed: bool,
    is_released: bool,
}

impl Lock {
    /// Takes a shared lock. While an exclusive one exists, it calls `wait` with that lock's holder.
    pub fn take_shared(repo: &Repo, wait: impl FnMut(&str) -> Result<()>) -> Result<Lock> {
        Lock::take(repo, false, wait)
    }

    /// Takes an exclusive lock, or fails at once if another process holds any lock.
    pub fn try_exclusive(repo: &Repo) -> Result<Lock> {
        Lock::take(repo, true, |holder| Err(locked_error(repo, holder)))
    }

    /// Takes the lock. While another lock conflicts, it calls `wait` with that lock's holder.
    fn take(
        repo: &Repo,
        exclusive: bool,
        mut wait: impl FnMut(&str) -> Result<()>,
    ) -> Result<Lock> {
        loop {
            let lock = Lock::write(repo, exclusive)?;
            // Two processes that locked at the same moment see each other here.
            let mut conflict = find_conflict(repo, exclusive)?;
            if conflict.is_none() {
                return Ok(lock);
            }
            drop(lock);
            while let Some(holder) = conflict {
                wait(&holder)?;
                conflict = find_conflict(repo, exclusive)?;
            }
        }
    }

    /// Writes the lock file, and starts the thread that refreshes it. The lock has no file if the
    /// storage refuses to delete lock files, or if it is exclusive and the disk is full.
    fn write(repo: &Repo, exclusive: bool) -> Result<Lock> {
        let objects = repo.objects.clone();
        let cipher = repo.cipher.clone();
        let owner = repo.owner.clone();
        let repo_state = repo.state.clone();
        let state = Mutex::new(State { written_at: Timestamp::now(), ..State::default() });
        let shared = Arc::new(LockShared {
            objects,
            cipher,
            owner,
            repo_state,
            exclusive,
            state,
            released: Condvar::new(),
        });
        if repo.state.cannot_remove_locks.load(Ordering::Relaxed) {
            return Ok(Lock { shared, refresher: None });
        }
        // The reserve is for work that frees space, not for backups.
        let written =
            if exclusive { repo.retry_without_reserve(|| shared.renew()) } else { shared.renew() };
        match written {
            // If there is no space for a lock file, other processes cannot write either.
            Err(e) if e.kind == ErrorKind::NoSpace && exclusive => {
                return Ok(Lock { shared, refresher: None });
            }
            result => result?,
        }
        let thread_shared = shared.clone();
        let refresher = thread::Builder::new()
            .name("restic lock".into())
            .spawn(move || thread_shared.refresh_until_released());
        let refresher = refresher.inspect_err(|_| shared.remove())?;
        Ok(Lock { shared, refresher: Some(refresher) })
    }

    /// Whether other processes may have ignored the lock: this process was stopped for a while, or
    /// the storage did not accept the refresh.
    pub fn has_lapsed(&self) -> bool {
        let state = self.shared.state.lock();
        state.has_lapsed || is_nearly_stale(state.written_at)
    }

    /// Like [`Lock::has_lapsed`], and also asks the storage whether the lock's file is gone. A
    /// later leader removes it while this process is suspended.
    pub fn is_lost(&self) -> Result<bool> {
        Ok(self.shared.is_removed()? || self.has_lapsed())
    }

    /// Whether the lock has a file that other processes see.
    pub fn is_written(&self) -> bool {
        self.refresher.is_some()
    }
}

fn is_nearly_stale(written_at: Timestamp) -> bool {
    Timestamp::now().duration_since(written_at) > STALE_AFTER - SignedDuration::from_mins(1)
}

impl LockShared {
    /// Whether another process has deleted the lock's file.
    fn is_removed(&self) -> Result<bool> {
        let Some(id) = self.state.lock().id else { return Ok(false) };
        match self.objects.read_in(LOCKS_DIR, &id) {
            Ok(_) => Ok(false),
            Err(e) if e.is_transient() => Err(e),
            // A refresh may have replaced the file meanwhile.
            Err(_) => Ok(self.state.lock().id == Some(id)),
        }
    }

    /// Writes a new lock file, and then deletes the old one.
    fn renew(&self) -> Result<()> {
        if self.exclusive && self.is_removed()? {
            self.state.lock().has_lapsed = true;
        }
        let file = LockFile::new(&self.owner, self.exclusive);
        let sealed =
            self.cipher.seal_object(&serde_json::to_vec(&file).map_err(Error::internal)?)?;
        let id = object_id(&sealed);
        self.objects.write_in(LOCKS_DIR, &id, sealed.into())?;
        self.repo_state.lock_files.lock().insert(id, file.clone());
        let old = {
            let mut state = self.state.lock();
            state.has_lapsed |= state.id.is_some() && is_nearly_stale(state.written_at);
            state.written_at = file.time;
            state.id.replace(id)
        };
        old.map_or(Ok(()), |old| self.objects.remove_in(LOCKS_DIR, &old))
    }

    /// Refreshes the lock until it is released, and then deletes its file.
    fn refresh_until_released(&self) {
        let mut state = self.state.lock();
        while !state.is_released {
            let waited = self.released.wait_for(&mut state, REFRESH_INTERVAL);
            if !waited.timed_out() || state.is_released {
                continue;
            }
            drop(state);
            if let Err(e) = self.renew() {
                tracing::warn!("the lock of a repository could not be refreshed: {e}");
            }
            state = self.state.lock();
        }
        drop(state);
        self.remove();
    }

    fn remove(&self) {
        let Some(id) = self.state.lock().id.take() else { return };
        if let Err(e) = self.objects.remove_in(LOCKS_DIR, &id) {
            tracing::info!("a lock of a repository could not be removed and will expire: {e}");
            // If the storage refuses deletions, each backup would leave another lock file.
            self.repo_state.cannot_remove_locks.fetch_or(refuses_deletion(&e), Ordering::Relaxed);
        }
    }
}

impl Drop for Lock {
    fn drop(&mut self) {
        self.shared.state.lock().is_released = true;
        self.shared.released.notify_all();
        if let Some(refresher) = self.refresher.take() {
            let _ = refresher.join();
        }
    }
}
