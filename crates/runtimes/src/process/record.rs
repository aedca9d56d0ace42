//! The records by which instances are found again after a restart: one small file each, written
//! atomically and synced before the action that it describes.
//!
//! The *mark* is a label that an instance's processes inherit. It finds them if no pid is recorded.

use super::{
    error_context::ErrorContext,
    family::Family,
    files,
    mark::{self, ProcessMark},
    procs,
};
use mainstay_drivers::runtime::{InstanceId, InstanceSpec};
use mainstay_model::{Error, ErrorCode, ErrorKind, Result, Time, error::sanitize, node::Crash};
use procfs::process::Stat;
use serde::{Deserialize, Serialize};
use std::{fs, io, path::PathBuf};

/// Identifies a process by its pid and start time, because pids are reused.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct ProcessId {
    pub pid: i32,
    /// Field 22 of `/proc/<pid>/stat`: the clock ticks since boot.
    pub start_ticks: u64,
    pub started_at: Time,
}

impl ProcessId {
    pub fn from_stat(stat: &Stat) -> Self {
        ProcessId { pid: stat.pid, start_ticks: stat.starttime, started_at: procs::now() }
    }
}

/// The lifecycle state of an instance.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "phase", rename_all = "snake_case")]
pub(crate) enum Phase {
    /// This is saved before the start. A process with the mark may exist, but its pid is not known
    /// yet.
    Starting,
    Running,
    /// The instance was asked to stop, so it is not restarted when it exits.
    Stopping,
    /// The instance has crashed and will be restarted.
    Restarting {
        detail: String,
    },
    Crashed {
        detail: String,
    },
    Stopped,
}

#[derive(Clone, Serialize, Deserialize)]
pub(crate) struct Record {
    pub id: InstanceId,
    pub spec: InstanceSpec,
    /// A random value for each start. Together with the ID it forms the mark.
    pub nonce: String,
    pub boot_id: String,
    /// The main process of this start. It may have exited.
    pub main: Option<ProcessId>,
    /// How often in a row the instance was restarted after a crash.
    pub restarted: u32,
    /// How often the instance has exited unexpectedly.
    #[serde(default)]
    pub crashes: u32,
    /// The last unexpected exit, even if it was before a restart of Mainstay.
    #[serde(default)]
    pub crash: Option<Crash>,
    #[serde(flatten)]
    pub phase: Phase,
}

impl Record {
    /// The record that is saved before a start: it has a fresh mark, and no process yet.
    pub fn intent(id: &InstanceId, spec: InstanceSpec, boot_id: &str, restarted: u32) -> Self {
        let id = id.clone();
        let boot_id = boot_id.into();
        Record {
            id,
            spec,
            nonce: mark::nonce(),
            boot_id,
            main: None,
            restarted,
            crashes: 0,
            crash: None,
            phase: Phase::Starting,
        }
    }

    /// Records an unexpected exit, with the current time.
    pub fn record_crash(&mut self, detail: &str) {
        self.crashes += 1;
        self.crash =
            Some(Crash { at: procs::now(), detail: detail.into(), is_noticed_late: false });
    }

    /// Records an unexpected exit at an unknown time before this runtime was opened.
    pub fn record_earlier_crash(&mut self, detail: &str) {
        self.record_crash(detail);
        self.crash.iter_mut().for_each(|crash| crash.is_noticed_late = true);
    }

    pub fn mark(&self) -> ProcessMark {
        ProcessMark::instance(&self.id, &self.nonce)
    }

    pub fn family(&self) -> Family {
        Family { mark: self.mark(), main: self.main.clone() }
    }
}

/// Returns the true phase of a record that was just loaded. `exit` describes how its process ended,
/// and is `None` if the process is alive.
pub(crate) fn reconcile_phase(phase: Phase, exit: Option<&str>) -> Phase {
    match (phase, exit) {
        (Phase::Starting | Phase::Running, None) => Phase::Running,
        (Phase::Stopping, None) => Phase::Stopping,
        (Phase::Starting | Phase::Stopping, Some(_)) => Phase::Stopped,
        (Phase::Running, Some(detail)) => Phase::Crashed { detail: detail.into() },
        (Phase::Restarting { detail }, _) => Phase::Crashed { detail },
        (settled @ (Phase::Crashed { .. } | Phase::Stopped), _) => settled,
    }
}

/// The directory of records.
#[derive(Debug, Clone)]
pub(crate) struct Records {
    dir: PathBuf,
}

impl Records {
    pub fn new(dir: PathBuf) -> Self {
        Records { dir }
    }

    pub fn dir(&self) -> &std::path::Path {
        &self.dir
    }

    /// Reads a record. An unreadable one is an error and does not count as missing, because its
    /// process may be running.
    pub fn load(&self, id: &InstanceId) -> Result<Option<Record>> {
        let path = self.path(id);
        let bytes = match fs::read(&path) {
            Ok(bytes) => bytes,
            Err(e) if e.kind() == io::ErrorKind::NotFound => return Ok(None),
            Err(e) => return Err(e).with_context(|| format!("could not read {}", path.display())),
        };
        let unreadable = |e: serde_json::Error| {
            let message = format!(
                "the record of {id} in {} is damaged; make sure that no process of it is running, delete the file and start it again",
                path.display()
            );
            Error::new(ErrorKind::Integrity, ErrorCode::DamagedRecord, message)
                .with_internal_detail(e)
        };
        serde_json::from_slice(&bytes).map(Some).map_err(unreadable)
    }

    pub fn save(&self, record: &Record) -> Result<()> {
        let bytes = serde_json::to_vec_pretty(record).map_err(Error::internal)?;
        files::write(&self.path(&record.id), &bytes, 0o600, None)
    }

    pub fn forget(&self, id: &InstanceId) -> Result<()> {
        files::remove(&self.path(id))
    }

    pub fn ids(&self) -> Result<Vec<InstanceId>> {
        let entries = fs::read_dir(&self.dir)
            .with_context(|| format!("could not read {}", self.dir.display()))?;
        let names = entries.flatten().filter_map(|e| e.file_name().into_string().ok());
        let ids = names.filter_map(|n| n.strip_suffix(".json").map(|id| InstanceId(id.into())));
        Ok(ids.filter(|id| validate_id(id).is_ok()).collect())
    }

    fn path(&self, id: &InstanceId) -> PathBuf {
        self.dir.join(format!("{id}.json"))
    }
}

/// Checks that the ID is safe as a file name.
pub(crate) fn validate_id(id: &InstanceId) -> Result<()> {
    let is_allowed = |b: u8| b.is_ascii_alphanumeric() || matches!(b, b'_' | b'-' | b'.');
    let is_valid =
        (1..=100).contains(&id.0.len()) && id.0.bytes().all(is_allowed) && !id.0.starts_with('.');
    let invalid = || {
        Error::invalid(
            "id",
            format!(
                "\"{}\" is not a valid instance id; use letters, digits, _ - and . only, at most 100",
                sanitize(&id.0)
            ),
        )
    };
    is_valid.then_some(()).ok_or_else(invalid)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_id_leaves_the_directory() {
        for bad in ["", ".", "..", "../x", "a/b", ".hidden", "a\0", "ä", &"x".repeat(101)] {
            assert!(validate_id(&InstanceId(bad.into())).is_err(), "{bad:?}");
        }
        assert!(validate_id(&InstanceId("nd_00000000000000000000000000.check".into())).is_ok());
    }

    #[test]
    fn every_phase_settles_after_a_restart_of_ours() {
        let crashed = |d: &str| Phase::Crashed { detail: d.into() };
        assert_eq!(reconcile_phase(Phase::Starting, None), Phase::Running);
        assert_eq!(reconcile_phase(Phase::Running, None), Phase::Running);
        assert_eq!(reconcile_phase(Phase::Stopping, None), Phase::Stopping);
        assert_eq!(reconcile_phase(Phase::Starting, Some("x")), Phase::Stopped);
        assert_eq!(reconcile_phase(Phase::Stopping, Some("x")), Phase::Stopped);
        assert_eq!(reconcile_phase(Phase::Running, Some("x")), crashed("x"));
        assert_eq!(
            reconcile_phase(Phase::Restarting { detail: "y".into() }, Some("x")),
            crashed("y")
        );
        assert_eq!(reconcile_phase(crashed("z"), Some("x")), crashed("z"));
        assert_eq!(reconcile_phase(Phase::Stopped, Some("x")), Phase::Stopped);
    }
}
