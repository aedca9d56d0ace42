//! Operations on backup storages.

pub mod rekey_storage;
pub mod repair_storage;
pub mod undelete_storage;
