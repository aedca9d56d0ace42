//! Connections to clients and to nodes, on this host or on another.

pub(crate) mod backend;
pub(crate) mod gates;
mod meters;
pub(crate) mod tls;
pub(crate) mod tunnels;
