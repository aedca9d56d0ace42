//! Code shared by all engines.
#![cfg_attr(test, allow(clippy::disallowed_methods, reason = "tests own their files"))]

pub mod analysis;
pub mod checksummed_source;
mod directories;
mod discovery;
pub mod dump_file;
pub mod host_files;
pub mod imported_sequences;
pub mod migrating;
pub mod netns;
mod nodes;
mod parameters;
mod queries;
pub mod restore_checksums;
pub mod row_clauses;
pub mod script;
pub mod sessions;
pub mod source_tls;
pub mod staged;
pub mod start_parameters;
pub mod tables;
mod tools;
pub mod undo;
pub mod users;

pub use {directories::*, discovery::*, nodes::*, parameters::*, queries::*, tools::*};
