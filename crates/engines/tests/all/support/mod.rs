//! Code shared by the tests that run an engine's real server without an agent.

pub mod fixture;
pub mod runtime;
