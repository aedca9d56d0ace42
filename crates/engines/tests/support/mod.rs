//! Code shared by the tests that run an engine's real server without an agent.
#![allow(clippy::disallowed_methods, reason = "tests own their files and processes")]
#![allow(dead_code, reason = "each test program uses only a part")]

pub mod fixture;
pub mod runtime;
