//! The product from outside: the binary, real engines, `psql`, `redis-cli` and `restic`.
//!
//! Every test has a Mainstay of its own with its own data directory and address block, so that they
//! run side by side; what a test started is gone when it ends, however it ends.
//!
//! Each folder but `basics` and `support` is an area of `make test-full`. `tests/tiers.toml` lists
//! the tests that run elsewhere.
#![allow(clippy::disallowed_methods, reason = "tests play the part of a person at a terminal")]

mod basics;
mod builds;
mod engines;
mod faults;
mod hosts;
mod sql;
mod storage;
mod support;
mod web;
