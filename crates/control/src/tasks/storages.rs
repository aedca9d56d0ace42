//! Background tasks for backup storages.

pub mod check_storages;
pub mod compare_storages;
pub mod prune;
pub mod scrub;
pub mod undeletable;
