//! The decisions of the control plane as pure functions, without async, clock or I/O. The time is
//! an argument.

pub mod backups;
pub mod clusters;
pub mod hosts;
pub mod monitoring;
pub mod nodes;
pub mod restores;
pub mod storages;
