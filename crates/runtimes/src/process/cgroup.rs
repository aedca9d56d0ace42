//! Limits of memory and processor time, by cgroup v2. An instance that has a group is put into it
//! at every start.
//!
//! The groups are not below the service's own: systemd before 254 cannot start a service again
//! whose group has limited children.

use super::error_context::ErrorContext;
use mainstay_drivers::runtime::{InstanceId, ResourceLimits};
use mainstay_model::{Error, ErrorCode, Result};
use serde::{Deserialize, Serialize};
use std::{
    fs,
    os::unix::fs::MetadataExt,
    path::{Path, PathBuf},
};

const ROOT: &str = "/sys/fs/cgroup";
const PERIOD_MICROS: u64 = 100_000;

fn group(id: &InstanceId) -> PathBuf {
    Path::new(ROOT).join("mainstay").join(&id.0)
}

fn put(dir: &Path, file: &str, value: impl ToString) -> Result<()> {
    let path = dir.join(file);
    let value = value.to_string();
    fs::write(&path, &value).doing(|| format!("could not write {value} to {}", path.display()))
}

/// An error if there can be no limits on this host.
pub(super) fn require() -> Result<()> {
    let has = fs::read_to_string(Path::new(ROOT).join("cgroup.controllers")).unwrap_or_default();
    if !["cpu", "memory"]
        .iter()
        .all(|wanted| has.split_whitespace().any(|controller| controller == *wanted))
    {
        return Err(Error::conflict(
            ErrorCode::NoCgroups,
            "this host has no cgroup v2 with the controllers cpu and memory",
        ));
    }
    if !rustix::process::geteuid().is_root() {
        return Err(Error::conflict(
            ErrorCode::NoCgroups,
            "Mainstay does not run as root on this host",
        ));
    }
    Ok(())
}

/// Memory that the processes have already is not counted until they start again.
pub(super) fn limit(
    id: &InstanceId,
    limits: ResourceLimits,
    pids: impl FnOnce() -> Vec<i32>,
) -> Result<()> {
    require()?;
    let group = group(id);
    fs::create_dir_all(&group).doing(|| format!("could not create {}", group.display()))?;
    for parent in [Path::new(ROOT), &Path::new(ROOT).join("mainstay")] {
        put(parent, "cgroup.subtree_control", "+cpu +memory")?;
    }
    let or_max = |amount: u64| if amount == u64::MAX { "max".into() } else { amount.to_string() };
    put(&group, "memory.max", or_max(limits.memory_bytes))?;
    // A kernel that does not account for swap has no such file.
    if group.join("memory.swap.max").exists() {
        put(&group, "memory.swap.max", if limits.memory_bytes == u64::MAX { "max" } else { "0" })?;
    }
    put(
        &group,
        "cpu.max",
        format!("{} {PERIOD_MICROS}", or_max(limits.cpus.saturating_mul(PERIOD_MICROS))),
    )?;
    let inside = fs::read_to_string(group.join("cgroup.procs")).unwrap_or_default();
    for pid in pids().into_iter().filter(|pid| !inside.lines().any(|line| line == pid.to_string()))
    {
        match put(&group, "cgroup.procs", pid) {
            Err(e) if super::procs::look(pid).is_some() => return Err(e),
            _ => {}
        }
    }
    Ok(())
}

pub(super) fn contains(id: &InstanceId, pid: i32) -> bool {
    let inside = fs::read_to_string(group(id).join("cgroup.procs")).unwrap_or_default();
    inside.lines().any(|line| line.parse() == Ok(pid))
}

/// The counters of a group since it was created.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub(super) struct MemoryEvents {
    /// Tells the group from an earlier one with the same name.
    pub group: String,
    /// How often the group was at its limit and no memory could be freed.
    pub limit_reached: u64,
    /// Processes that were killed for that reason, or because the host ran out of memory.
    pub kills: u64,
}

/// `None` if the instance has no group.
pub(super) fn memory_events(id: &InstanceId) -> Option<MemoryEvents> {
    let text = fs::read_to_string(group(id).join("memory.events")).ok()?;
    let counter =
        |name: &str| text.lines().find_map(|line| line.strip_prefix(name)?.parse::<u64>().ok());
    let group = format!("{} {}", super::procs::boot_id().ok()?, group(id).metadata().ok()?.ino());
    Some(MemoryEvents { group, limit_reached: counter("oom ")?, kills: counter("oom_kill ")? })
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
