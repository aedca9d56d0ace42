//! What is shared about restores and recovery.

pub mod db_users;
pub mod recovery_keys;
pub(crate) mod replaced_data;
