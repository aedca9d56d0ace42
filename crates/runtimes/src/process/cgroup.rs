//! Limits of memory and processor time, by cgroup v2. An instance that has a group is put into it at every start.
//!
//! The groups are not below the service's own: systemd before 254 cannot start a service again whose group has limited children.

use super::doing::Doing;
use mainstay_drivers::runtime::{InstanceId, Limits};
use mainstay_model::{Error, ErrorCode, Result};
use std::{
    fs,
    path::{Path, PathBuf},
};

const ROOT: &str = "/sys/fs/cgroup";
const PERIOD_MICROS: u64 = 100_000;

fn group(id: &InstanceId) -> PathBuf {
    Path::new(ROOT).join("mainstay").join(&id.0)
}

fn put(dir: &Path, file: &str, value: impl ToString) -> Result<()> {
    let (path, value) = (dir.join(file), value.to_string());
    fs::write(&path, &value).doing(|| format!("could not write {value} to {}", path.display()))
}

/// Memory that the processes have already is not counted until they start again.
pub(super) fn limit(id: &InstanceId, limits: Limits, pids: impl FnOnce() -> Vec<i32>) -> Result<()> {
    let has = fs::read_to_string(Path::new(ROOT).join("cgroup.controllers")).unwrap_or_default();
    if !["cpu", "memory"].iter().all(|wanted| has.split_whitespace().any(|controller| controller == *wanted)) {
        return Err(Error::conflict(ErrorCode::NoCgroups, "this host has no cgroup v2 with the controllers cpu and memory"));
    }
    if !rustix::process::geteuid().is_root() {
        return Err(Error::conflict(ErrorCode::NoCgroups, "Mainstay does not run as root on this host"));
    }
    let group = group(id);
    fs::create_dir_all(&group).doing(|| format!("could not create {}", group.display()))?;
    for parent in [Path::new(ROOT), &Path::new(ROOT).join("mainstay")] {
        put(parent, "cgroup.subtree_control", "+cpu +memory")?;
    }
    let or_max = |amount: u64| if amount == u64::MAX { "max".into() } else { amount.to_string() };
    put(&group, "memory.max", or_max(limits.memory_bytes))?;
    put(&group, "cpu.max", format!("{} {PERIOD_MICROS}", or_max(limits.cpus.saturating_mul(PERIOD_MICROS))))?;
    let inside = fs::read_to_string(group.join("cgroup.procs")).unwrap_or_default();
    for pid in pids().into_iter().filter(|pid| !inside.lines().any(|line| line == pid.to_string())) {
        match put(&group, "cgroup.procs", pid) {
            Err(e) if super::procs::look(pid).is_some() => return Err(e),
            _ => {}
        }
    }
    Ok(())
}

/// A failure shows at the next [`limit`].
pub(super) fn enter(id: &InstanceId, pid: i32) {
    if group(id).is_dir() {
        let _ = put(&group(id), "cgroup.procs", pid);
    }
}

/// Most instances have none.
pub(super) fn remove(id: &InstanceId) {
    let _ = fs::remove_dir(group(id));
}
