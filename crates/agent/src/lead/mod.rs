//! Automatic failover between hosts. For each of its nodes the agent runs [`mainstay_coordination::Lead`], and it leads its
//! endpoints by what etcd says. None of that needs the control plane.

pub mod etcd;
mod etcd_package;
pub mod routes;
pub mod runner;
pub mod state;
pub mod urgent;
pub mod verbs;
pub mod watch;
pub mod work;
