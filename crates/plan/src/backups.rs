//! Decisions about backups: creation, verification, retention and point-in-time recovery.

pub mod base_backup;
pub mod changes;
pub mod count_forecast;
pub mod damage;
pub mod histories;
pub mod offsite;
pub mod overdue;
pub mod pitr;
pub mod preflight;
pub mod recoverability;
pub mod replay;
pub mod restore_points;
pub mod retention;
pub mod schedule;
pub mod suspicious;
pub mod test_schedule;
