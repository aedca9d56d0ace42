//! The command line from outside: help, usage, exit codes, and that it never panics when nobody
//! reads. What needs engines is in the end-to-end suite.
#![allow(clippy::disallowed_methods, reason = "tests play the part of a person at a terminal")]

mod confirmations;
mod exit_codes;
mod latest_backup;
mod local_server;
mod support;
mod usage;
mod verbs;
