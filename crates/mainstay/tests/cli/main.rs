//! Black-box tests of the command line: help, usage, exit codes, and that a closed output pipe
//! causes no panic. Tests that need engines are in the end-to-end suite.
#![allow(clippy::disallowed_methods, reason = "tests play the part of a person at a terminal")]

mod confirmations;
mod exit_codes;
mod later_server;
mod latest_backup;
mod local_server;
mod output;
mod support;
mod usage;
mod verbs;
