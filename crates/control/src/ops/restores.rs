//! Operations on restores and recovery.

pub mod change_source;
mod clones;
pub(crate) mod delta;
pub mod delta_ahead;
pub mod extract;
pub mod found_settings;
pub mod fresh_backup;
pub mod group_barrier;
pub mod missing_rows;
pub mod open_backup;
mod partial;
pub mod recover_cluster;
pub(crate) mod replace_steps;
pub mod replicas;
pub mod restore_delta;
pub mod restore_group;
pub mod restore_in_place;
pub mod restore_new;
pub(crate) mod revisions;
pub mod set_recovery_keys;
pub mod undelete_cluster;
pub mod undo_change;
pub mod undo_drop;
pub mod undo_restore;
