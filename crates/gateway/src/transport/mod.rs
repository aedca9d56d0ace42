//! Connections to clients and to nodes, on this host or on another.

pub(crate) mod backend;
pub(crate) mod gates;
pub(crate) mod login_watch;
mod meters;
pub(crate) mod tls;
pub(crate) mod tunnels;
