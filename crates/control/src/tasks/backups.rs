//! Background tasks for backups: creation, verification, retention and point-in-time recovery.

pub mod archive_wal;
pub mod catch_up;
pub mod damage;
pub mod expire;
pub mod object_lock;
pub mod offsite;
pub mod overdue;
pub(crate) mod recovery_locks;
pub mod restore_tests;
pub mod retry_copies;
pub mod schedule;
pub mod self_backup;
pub mod store_builds;
pub mod store_test_results;
