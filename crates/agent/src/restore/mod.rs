//! Restores: next to the current data, with checks, then the switch.

pub mod beside;
pub mod browse;
pub mod checks;
mod delta;
pub mod extract;
pub mod markers;
mod partial;
mod parts;
pub mod recovery;
pub mod script;
pub mod sinks;
pub mod swap;
pub mod upgrade;
