//! Automatic failover between hosts. The agent runs [`mainstay_coordination::Lead`] for each of its
//! nodes, and routes its endpoints by the leader keys in etcd. None of that needs the control
//! plane.

pub mod etcd;
mod etcd_package;
pub mod routes;
pub mod runner;
pub mod state;
pub mod urgent;
pub mod verbs;
pub mod watch;
pub mod work;
