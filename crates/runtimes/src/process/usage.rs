//! The resource usage of an instance, summed over all its processes.
//!
//! Memory is the private pages of every process plus the largest shared size of any one.
//! PostgreSQL's backends all map the same buffers, so a plain sum would count them many times. The
//! exact figure (PSS) makes the kernel walk every page table, which is too costly to do often.

use super::{
    family::Family,
    procs,
    stall::{Moves, WorkKind},
};
use mainstay_drivers::runtime::ResourceUsage;
use procfs::{
    FromRead,
    process::{Io, Stat, StatM},
};

pub(crate) fn of(families: &[Family]) -> ResourceUsage {
    let members: Vec<_> = families.iter().flat_map(Family::near).collect();
    let memory: Vec<StatM> = members
        .iter()
        .filter_map(|p| StatM::from_file(format!("/proc/{}/statm", p.pid)).ok())
        .collect();
    let private: u64 = memory.iter().map(|m| m.resident.saturating_sub(m.shared)).sum();
    let io: Vec<_> = members.iter().map(disk).collect();
    let shared = memory.iter().map(|m| m.shared).max().unwrap_or(0);
    ResourceUsage {
        cpu_seconds: members.iter().map(ticks).sum::<u64>() as f64
            / procfs::ticks_per_second().max(1) as f64,
        memory_bytes: (private + shared) * procfs::page_size(),
        open_files: members.iter().map(open_files).sum(),
        disk_read_bytes: io.iter().map(|io| io.map(|(read, _)| read)).sum(),
        disk_written_bytes: io.iter().map(|io| io.map(|(_, written)| written)).sum(),
    }
}

/// Whether it works, from look to look.
pub(crate) fn moves(family: &Family, work: WorkKind) -> Moves {
    let members = family.near();
    let bytes: Option<u64> =
        members.iter().map(|p| disk(p).map(|(read, written)| read + written)).sum();
    let time: u64 =
        if work == WorkKind::Any || bytes.is_none() { members.iter().map(ticks).sum() } else { 0 };
    Moves {
        done: bytes.unwrap_or(0) + time,
        waits_for_disk: members.iter().any(|p| p.state == 'D'),
    }
}

/// What came from the disk and what went to it, with the figures of children that were waited for,
/// which the kernel adds to their parent's. `None` where nobody may look; a member that ended
/// meanwhile did neither.
fn disk(p: &Stat) -> Option<(u64, u64)> {
    match Io::from_file(format!("/proc/{}/io", p.pid)) {
        Ok(io) => Some((io.read_bytes, io.write_bytes.saturating_sub(io.cancelled_write_bytes))),
        Err(_) if procs::look(p.pid).is_none_or(|p| !procs::lives(&p)) => Some((0, 0)),
        Err(_) => None,
    }
}

/// With the time of children that ended and were waited for, so that the sum never falls when a
/// backend ends.
fn ticks(p: &Stat) -> u64 {
    p.utime + p.stime + p.cutime.unsigned_abs() + p.cstime.unsigned_abs()
}

/// `None` where we may not look; a member that ended meanwhile has none.
fn open_files(p: &Stat) -> Option<u64> {
    match std::fs::read_dir(format!("/proc/{}/fd", p.pid)) {
        Ok(entries) => Some(entries.count() as u64),
        Err(_) if procs::look(p.pid).is_none_or(|p| !procs::lives(&p)) => Some(0),
        Err(_) => None,
    }
}
