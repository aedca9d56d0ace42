//! Decisions about backup storages.

pub mod comparison;
pub mod deletions;
pub mod drift;
pub mod health;
pub mod location;
pub mod read_budget;
pub mod regions;
pub mod scrub;
pub mod traffic;
pub mod write_queue;
