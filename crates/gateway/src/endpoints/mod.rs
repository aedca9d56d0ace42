//! The addresses on which the gateway listens for clients.

mod endpoint;
pub(crate) mod hub;
mod listeners;
