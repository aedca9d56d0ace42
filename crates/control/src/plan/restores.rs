//! Decisions about restores and recovery.

pub mod db_users;
pub mod restore;
