//! The control socket, through which the agent sets routes, and through which a new gateway
//! replaces this one.

pub(crate) mod client;
pub(crate) mod draining;
pub(crate) mod hand_over;
pub(crate) mod protocol;
pub(crate) mod server;
pub(crate) mod socket;
