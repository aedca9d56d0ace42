//! The format of restic's lock files, and whether a lock is still active.

use jiff::{SignedDuration, Timestamp};
use mainstay_model::error::sanitize;
use serde::{Deserialize, Serialize};
use std::{fs, io, path::Path};

/// A lock that was not refreshed for this long is stale, by restic's rules.
pub const STALE_AFTER: SignedDuration = SignedDuration::from_mins(30);

/// Identifies the Mainstay that holds a lock.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Owner {
    /// A random ID that stays the same after a restart. Each host has its own, and only one process
    /// at a time uses it.
    installation: String,
    /// A random ID that is new at each start.
    process: String,
    /// `None` in a process that does not lead, and in the locks of releases before 0.5.0.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub rank: Option<Rank>,
}

/// The place of a control plane among those that lead one installation, one after the other.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Rank {
    /// The same on all standbys, and after a recovery. Only ranks of one family are compared.
    pub family: String,
    /// A fencing token. It rises when a control plane replaces another one, as in a recovery.
    pub claim: i64,
    /// The term of the leader's lease. It rises when another of the standbys begins to lead.
    pub term: i64,
}

impl Default for Owner {
    /// Returns a random owner, whose locks a later process cannot recognise.
    fn default() -> Self {
        let random_id = || format!("{:032x}", rand::random::<u128>());
        Owner { installation: random_id(), process: random_id(), rank: None }
    }
}

impl Owner {
    /// Loads the installation's ID from `dir`, or stores a new one. No other process may use `dir`.
    pub fn load(dir: &Path) -> Owner {
        let path = dir.join("owner");
        let new = Owner::default();
        let stored =
            fs::read_to_string(&path).ok().filter(|text| text.len() == new.installation.len());
        let store = || -> io::Result<String> {
            fs::create_dir_all(dir)?;
            fs::write(&path, &new.installation)?;
            Ok(new.installation.clone())
        };
        let installation =
            stored.or_else(|| store().ok()).unwrap_or_else(|| new.installation.clone());
        Owner { installation, ..new }
    }
}

/// The content of a lock file, with restic's field names.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct LockFile {
    pub time: Timestamp,
    pub exclusive: bool,
    hostname: String,
    username: String,
    pid: i64,
    #[serde(default)]
    uid: u32,
    #[serde(default)]
    gid: u32,
    /// Mainstay's addition to the format; `None` in a lock of restic.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    mainstay: Option<Owner>,
}

/// The status of a lock, as this process sees it.
#[derive(Debug, PartialEq, Eq)]
pub enum LockStatus {
    /// The lock of this process, which orders its own work in memory.
    Mine,
    /// The lock of an earlier process of this host, or of the leader of an earlier term, which has
    /// stepped down before this term began. It can be deleted.
    Leftover,
    /// The lock of a control plane with a lower claim, which may run until it sees the higher one.
    Replaced,
    /// The lock of a process that has ended.
    Stale,
    Active,
}

pub fn host_name() -> String {
    rustix::system::uname().nodename().to_string_lossy().into_owned()
}

impl LockFile {
    pub fn new(owner: &Owner, exclusive: bool) -> Self {
        LockFile {
            time: Timestamp::now(),
            exclusive,
            hostname: format!("{} (Mainstay)", host_name()),
            username: "mainstay".into(),
            pid: i64::from(std::process::id()),
            uid: rustix::process::getuid().as_raw(),
            gid: rustix::process::getgid().as_raw(),
            mainstay: Some(owner.clone()),
        }
    }

    /// Classifies the lock for the process `owner` on `host`. `is_alive` says whether a process ID
    /// exists on that host.
    pub fn status(
        &self,
        owner: &Owner,
        host: &str,
        now: Timestamp,
        is_alive: impl Fn(i64) -> bool,
    ) -> LockStatus {
        match &self.mainstay {
            Some(holder) if holder.process == owner.process => return LockStatus::Mine,
            Some(holder) if holder.installation == owner.installation => {
                return LockStatus::Leftover;
            }
            _ => {}
        }
        let is_local = self.hostname.trim_end_matches(" (Mainstay)") == host;
        let is_stale =
            now.duration_since(self.time) > STALE_AFTER || is_local && !is_alive(self.pid);
        let held_by = self.mainstay.as_ref().and_then(|holder| holder.rank.as_ref());
        match held_by.zip(owner.rank.as_ref()).filter(|(other, own)| other.family == own.family) {
            Some((other, own)) if other.claim == own.claim && other.term < own.term => {
                LockStatus::Leftover
            }
            _ if is_stale => LockStatus::Stale,
            Some((other, own)) if other.claim < own.claim => LockStatus::Replaced,
            _ => LockStatus::Active,
        }
    }

    pub fn describe_owner(&self) -> String {
        let program = if self.mainstay.is_some() { "another Mainstay" } else { "restic" };
        format!(
            "{program} ({} on {}, process {}, since {:.0})",
            sanitize(&self.username),
            sanitize(&self.hostname),
            self.pid,
            self.time
        )
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn file(mainstay: Option<Owner>, host: &str, minutes: i64) -> LockFile {
        let time = Timestamp::now() - SignedDuration::from_mins(minutes);
        LockFile {
            time,
            hostname: host.into(),
            mainstay,
            ..LockFile::new(&Owner::default(), false)
        }
    }

    #[test]
    fn a_lock_counts_as_long_as_its_owner_is_alive() {
        let owner = Owner::default();
        let status_of = |file: LockFile, is_alive: bool| {
            file.status(&owner, "here", Timestamp::now(), |_| is_alive)
        };
        assert_eq!(
            status_of(file(None, "there", 29), false),
            LockStatus::Active,
            "of another host only the time tells"
        );
        assert_eq!(status_of(file(None, "there", 31), true), LockStatus::Stale);
        assert_eq!(status_of(file(None, "here", 1), true), LockStatus::Active);
        assert_eq!(status_of(file(None, "here", 1), false), LockStatus::Stale);
        assert_eq!(
            status_of(file(Some(Owner::default()), "here (Mainstay)", 1), true),
            LockStatus::Active
        );
        assert_eq!(
            status_of(file(Some(Owner::default()), "here (Mainstay)", 1), false),
            LockStatus::Stale
        );
        assert_eq!(
            status_of(file(Some(owner.clone()), "here (Mainstay)", 1), true),
            LockStatus::Mine
        );
        let earlier = Owner { process: "another".into(), ..owner.clone() };
        assert_eq!(status_of(file(Some(earlier), "elsewhere", 1), true), LockStatus::Leftover);
    }

    #[test]
    fn only_the_locks_of_earlier_leaders_of_this_installation_are_removed() {
        let ranked = |family: &str, claim, term| Owner {
            rank: Some(Rank { family: family.into(), claim, term }),
            ..Owner::default()
        };
        let owner = ranked("ours", 5, 7);
        for (holder, expected) in [
            (ranked("ours", 5, 6), LockStatus::Leftover),
            (ranked("ours", 4, 9), LockStatus::Replaced),
            (ranked("ours", 5, 7), LockStatus::Active),
            (ranked("ours", 5, 8), LockStatus::Active),
            (ranked("ours", 6, 0), LockStatus::Active),
            (ranked("other", 5, 6), LockStatus::Active),
            (Owner::default(), LockStatus::Active),
        ] {
            let lock = file(Some(holder), "there", 1);
            assert_eq!(
                lock.status(&owner, "here", Timestamp::now(), |_| true),
                expected,
                "{lock:?}"
            );
        }
    }

    #[test]
    fn an_installation_is_known_again() {
        let dir = tempfile::tempdir().unwrap();
        let first = Owner::load(&dir.path().join("uploads"));
        let second = Owner::load(&dir.path().join("uploads"));
        assert!(first.installation == second.installation);
        assert!(first.process != second.process);
        assert_ne!(Owner::load(dir.path()).installation, first.installation);
    }

    /// The sample is from restic 0.14.
    #[test]
    fn restics_files_are_read() {
        let text = r#"{"time":"2026-12-18T18:49:50.123456789+01:00","exclusive":true,"hostname":"vm","username":"root","pid":4711}"#;
        let file: LockFile = serde_json::from_str(text).unwrap();
        assert!(file.exclusive);
        assert!(file.mainstay.is_none());
        assert!(
            file.describe_owner()
                .starts_with("restic (root on vm, process 4711, since 2026-12-18T17:49:50"),
            "{}",
            file.describe_owner()
        );
    }
}
