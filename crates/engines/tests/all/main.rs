//! Tests of the engines with their real servers, without an agent.
#![allow(clippy::disallowed_methods, reason = "tests own their files and processes")]

mod conformance;
mod console;
mod postgres;
mod redis_family;
mod support;
