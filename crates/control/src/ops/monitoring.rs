//! Notifications about operations.

pub mod notices;
