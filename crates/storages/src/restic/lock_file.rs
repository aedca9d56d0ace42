//! The content of one of restic's lock files, and whether it still counts.

use jiff::{SignedDuration, Timestamp};
use mainstay_model::error::sanitize;
use serde::{Deserialize, Serialize};
use std::{fs, io, path::Path};

/// How long a lock counts, by restic's rules.
pub const STALE: SignedDuration = SignedDuration::from_mins(30);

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
        let path = dir.join("owner");
        let new = Owner::default();
        let known =
            fs::read_to_string(&path).ok().filter(|text| text.len() == new.installation.len());
        let written = || -> io::Result<String> {
            fs::create_dir_all(dir)?;
            fs::write(&path, &new.installation)?;
            Ok(new.installation.clone())
        };
        let installation =
            known.or_else(|| written().ok()).unwrap_or_else(|| new.installation.clone());
        Owner { installation, ..new }
    }
}

/// The file, with restic's names.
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
    #[serde(default, skip_serializing_if = "Option::is_none")]
    mainstay: Option<Owner>,
}

/// What a lock is to us.
#[derive(Debug, PartialEq, Eq)]
pub enum LockStatus {
    /// Of this process, which has its own order inside.
    Mine,
    /// From an earlier process of ours, so it can be deleted.
    Left,
    /// From a process that is gone.
    Stale,
    Holds,
}

pub fn host() -> String {
    rustix::system::uname().nodename().to_string_lossy().into_owned()
}

impl LockFile {
    pub fn new(owner: &Owner, exclusive: bool) -> Self {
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

    pub fn standing(
        &self,
        me: &Owner,
        host: &str,
        now: Timestamp,
        lives: impl Fn(i64) -> bool,
    ) -> LockStatus {
        match &self.mainstay {
            Some(owner) if owner.process == me.process => return LockStatus::Mine,
            Some(owner) if owner.installation == me.installation => return LockStatus::Left,
            _ => {}
        }
        let here = self.hostname.trim_end_matches(" (Mainstay)") == host;
        match now.duration_since(self.time) > STALE || here && !lives(self.pid) {
            true => LockStatus::Stale,
            false => LockStatus::Holds,
        }
    }

    pub fn whose(&self) -> String {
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
        let me = Owner::default();
        let is =
            |file: LockFile, alive: bool| file.standing(&me, "here", Timestamp::now(), |_| alive);
        assert_eq!(
            is(file(None, "there", 29), false),
            LockStatus::Holds,
            "of another host only the time tells"
        );
        assert_eq!(is(file(None, "there", 31), true), LockStatus::Stale);
        assert_eq!(is(file(None, "here", 1), true), LockStatus::Holds);
        assert_eq!(is(file(None, "here", 1), false), LockStatus::Stale);
        assert_eq!(is(file(Some(Owner::default()), "here (Mainstay)", 1), true), LockStatus::Holds);
        assert_eq!(
            is(file(Some(Owner::default()), "here (Mainstay)", 1), false),
            LockStatus::Stale
        );
        assert_eq!(is(file(Some(me.clone()), "here (Mainstay)", 1), true), LockStatus::Mine);
        let earlier = Owner { process: "another".into(), ..me.clone() };
        assert_eq!(is(file(Some(earlier), "elsewhere", 1), true), LockStatus::Left);
    }

    #[test]
    fn an_installation_is_known_again() {
        let dir = tempfile::tempdir().unwrap();
        let one = Owner::of(&dir.path().join("uploads"));
        let two = Owner::of(&dir.path().join("uploads"));
        assert!(one.installation == two.installation);
        assert!(one.process != two.process);
        assert_ne!(Owner::of(dir.path()).installation, one.installation);
    }

    /// As restic 0.14 writes it.
    #[test]
    fn restics_files_are_read() {
        let text = r#"{"time":"2026-12-18T18:49:50.123456789+01:00","exclusive":true,"hostname":"vm","username":"root","pid":4711}"#;
        let file: LockFile = serde_json::from_str(text).unwrap();
        assert!(file.exclusive);
        assert!(file.mainstay.is_none());
        assert!(
            file.whose().starts_with("restic (root on vm, process 4711, since 2026-12-18T17:49:50"),
            "{}",
            file.whose()
        );
    }
}
