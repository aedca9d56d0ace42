//! Code shared by all engines.
#![cfg_attr(test, allow(clippy::disallowed_methods, reason = "tests own their files"))]

pub mod at_start;
mod directories;
mod discovery;
pub mod dump_file;
pub mod host_files;
pub mod migrating;
pub mod netns;
mod nodes;
mod parameters;
mod queries;
pub mod row_clauses;
pub mod staged;
pub mod summed;
pub mod tables;
mod tools;
pub mod users;
pub mod written;

pub use {directories::*, discovery::*, nodes::*, parameters::*, queries::*, tools::*};
