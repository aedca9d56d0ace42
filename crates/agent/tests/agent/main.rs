//! Tests the agent through its socket, as the control plane calls it. It runs among fakes, and
//! tests can kill and restart it.

mod etcd;
mod group;
mod guards;
mod host;
mod life;
mod looks;
mod loops;
mod restore;
mod tuning;
