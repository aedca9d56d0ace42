//! Operating system resources: files, sockets, threads and processes.

pub(crate) mod descriptors;
pub(crate) mod files;
pub(crate) mod freeze;
pub(crate) mod listening;
pub(crate) mod port_holder;
pub(crate) mod process;
pub(crate) mod registry;
pub(crate) mod sockets;
pub(crate) mod threads;
