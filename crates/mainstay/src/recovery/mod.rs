//! Recovers Mainstay and its clusters on this machine. This module uses `server`, and `server` does
//! not use it.

pub mod all;
pub mod command;
pub mod control_plane;
pub mod engines;
mod new_machine;
pub mod rehearsal;
pub mod rescue;
mod staging;
pub mod storages;
