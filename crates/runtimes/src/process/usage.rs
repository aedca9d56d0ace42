//! The resource usage of an instance, summed over all its processes.
//!
//! Memory is the private pages of every process plus the largest shared size of any one.
//! PostgreSQL's backends all map the same buffers, so a plain sum would count them many times. The
//! exact figure (PSS) makes the kernel walk every page table, which is too costly to do often.

use super::{
    family::Family,
    procs,
    stall::{Activity, WorkKind},
};
use mainstay_drivers::runtime::ResourceUsage;
use procfs::{
    FromRead,
    process::{Io, Stat, StatM},
};

pub(crate) fn measure(families: &[Family]) -> ResourceUsage {
    let members: Vec<_> = families.iter().flat_map(Family::direct_members).collect();
    let memory: Vec<StatM> = members
        .iter()
        .filter_map(|stat| StatM::from_file(format!("/proc/{}/statm", stat.pid)).ok())
        .collect();
    let private: u64 = memory.iter().map(|m| m.resident.saturating_sub(m.shared)).sum();
    let io: Vec<_> = members.iter().map(disk_bytes).collect();
    let shared = memory.iter().map(|m| m.shared).max().unwrap_or(0);
    ResourceUsage {
        cpu_seconds: members.iter().map(cpu_ticks).sum::<u64>() as f64
            / procfs::ticks_per_second().max(1) as f64,
        memory_bytes: (private + shared) * procfs::page_size(),
        open_files: members.iter().map(open_files).sum(),
        disk_read_bytes: io.iter().map(|io| io.map(|(read, _)| read)).sum(),
        disk_written_bytes: io.iter().map(|io| io.map(|(_, written)| written)).sum(),
    }
}

/// Samples the counters that show whether the family makes progress.
pub(crate) fn sample_activity(family: &Family, work: WorkKind) -> Activity {
    let members = family.direct_members();
    let bytes: Option<u64> =
        members.iter().map(|stat| disk_bytes(stat).map(|(read, written)| read + written)).sum();
    let time: u64 = if work == WorkKind::Any || bytes.is_none() {
        members.iter().map(cpu_ticks).sum()
    } else {
        0
    };
    Activity {
        counter: bytes.unwrap_or(0) + time,
        waits_for_disk: members.iter().any(|stat| stat.state == 'D'),
    }
}

/// Returns the bytes read from and written to disk, including those of reaped children. Returns
/// `None` if access is denied, and zeros for a process that has exited meanwhile.
fn disk_bytes(stat: &Stat) -> Option<(u64, u64)> {
    match Io::from_file(format!("/proc/{}/io", stat.pid)) {
        Ok(io) => Some((io.read_bytes, io.write_bytes.saturating_sub(io.cancelled_write_bytes))),
        Err(_) if procs::stat(stat.pid).is_none_or(|stat| !procs::is_alive(&stat)) => Some((0, 0)),
        Err(_) => None,
    }
}

/// Returns the processor time, including that of reaped children, so that the sum never falls when
/// a backend exits.
fn cpu_ticks(stat: &Stat) -> u64 {
    stat.utime + stat.stime + stat.cutime.unsigned_abs() + stat.cstime.unsigned_abs()
}

/// Returns `None` if access is denied, and zero for a process that has exited meanwhile.
fn open_files(stat: &Stat) -> Option<u64> {
    match std::fs::read_dir(format!("/proc/{}/fd", stat.pid)) {
        Ok(entries) => Some(entries.count() as u64),
        Err(_) if procs::stat(stat.pid).is_none_or(|stat| !procs::is_alive(&stat)) => Some(0),
        Err(_) => None,
    }
}
