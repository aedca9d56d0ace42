//! Recovers Mainstay and its clusters on this machine. It starts servers, and no server uses it.

pub mod all;
pub mod command;
pub mod control_plane;
pub mod engines;
mod new_machine;
pub mod rehearsal;
mod staging;
pub mod storages;
