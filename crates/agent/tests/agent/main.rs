//! Tests the agent through its socket, as the control plane calls it. It runs among fakes, and
//! tests can kill and restart it.

mod etcd;
mod fault_injection;
mod group;
mod guards;
mod host;
mod lifecycle;
mod probes;
mod restart_settings;
mod restore;
