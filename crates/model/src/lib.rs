//! The nouns of Mainstay: plain data, no I/O, no async, time always an argument.
//!
//! Everything here is serialisable, and what a user can see keeps the field names of the REST
//! contract. Words mean what `docs/reference/glossary.md` says they mean.

pub mod alert;
pub mod allow_list;
pub mod amount;
pub mod assertion;
pub mod audit;
pub mod backup;
pub mod browse;
pub mod build;
pub mod cluster;
pub mod console;
pub mod contents;
pub mod credentials;
pub mod db_user;
pub mod drill;
pub mod engine;
pub mod error;
mod error_code;
pub mod fleet;
pub mod group;
pub mod health;
pub mod host;
pub mod ids;
pub mod leader;
pub mod left_behind;
pub mod limits;
pub mod locale;
pub mod log;
pub mod metrics;
pub mod migration;
pub mod moment;
pub mod name;
pub mod node;
pub mod node_limit;
pub mod notice;
pub mod pooling;
pub mod project;
pub mod provider;
pub mod reading;
pub mod restore;
pub mod retention;
pub mod role;
pub mod route;
pub mod schedule;
pub mod secret;
pub mod server_log;
pub mod shard;
pub mod size_plan;
pub mod text;
pub mod threshold;
pub mod time;
pub mod timing;
pub mod user;
pub mod workload;

pub use allow_list::AllowEntry;
pub use audit::{AuditEntry, AuditResult};
pub use error::{Error, Kind, OptionalExtension, Result};
pub use error_code::ErrorCode;
pub use ids::*;
pub use name::{ClusterName, Name};
pub use project::Project;
pub use role::Role;
pub use secret::{Seal, Secret};
pub use time::Time;
