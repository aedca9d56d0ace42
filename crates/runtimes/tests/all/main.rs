//! Tests of the runtimes with real processes.

mod common;
mod conformance;
mod engines;
mod limits;
mod process;
