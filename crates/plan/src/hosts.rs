//! Decisions about hosts: their machines, disks and engine builds.

pub mod build_updates;
pub mod builds;
pub mod claims;
pub mod destruction;
pub mod disk_use;
pub mod high_availability;
pub mod machines;
pub mod placement;
pub mod spread;
pub mod tunnels;
