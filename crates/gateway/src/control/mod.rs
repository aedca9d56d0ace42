//! The control socket, through which the agent sets routes.

pub(crate) mod client;
mod protocol;
pub(crate) mod server;
