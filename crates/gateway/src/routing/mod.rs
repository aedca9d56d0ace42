//! The active route of each cluster, and the state that the cluster's sessions share.

pub(crate) mod cluster;
pub(crate) mod connection_log;
pub(crate) mod gauge;
mod logins;
pub(crate) mod pause;
pub(crate) mod policy;
pub(crate) mod state_file;
