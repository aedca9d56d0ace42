//! Backups and their storages, restores, and disaster recovery.

mod archive_cost;
mod background_tasks;
mod backup_copies;
mod cluster_copies;
mod control_plane_kit;
mod damage;
mod deduplication;
mod deleted_backups;
mod delta;
mod good_backups;
pub mod groups;
mod machine_loss;
mod object_lock;
mod offsite_recovery;
mod outages;
pub mod pitr;
mod proxies;
pub mod recover;
mod repair;
mod replays;
mod restore_tests;
mod schedules;
mod snapshots;
mod writeback;
