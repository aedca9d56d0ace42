//! Background tasks for restores and recovery.

pub mod delete_replaced_data;
pub mod recovery_keys;
