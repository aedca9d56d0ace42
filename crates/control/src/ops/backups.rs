//! Operations on backups: creation, verification, retention and point-in-time recovery.

pub mod back_up;
pub mod back_up_group;
pub mod back_up_with_stop;
pub mod child_backup;
pub mod copy_backup;
pub mod delete_backup;
pub mod delete_expired;
pub(crate) mod delete_snapshots;
pub mod first_backup;
pub mod last_wal;
pub mod restore_test;
pub mod set_pitr;
pub mod shared_damage;
pub mod source_node;
pub mod verify;
