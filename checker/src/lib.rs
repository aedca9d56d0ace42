//! The durability checker: writes to a cluster while faults happen, and judges what the cluster
//! kept.
//!
//! It uses no code of Mainstay, only the engines' client libraries. All clients run on one machine,
//! so one clock orders their writes.

mod database;
mod history;
mod judge;
mod load;

pub use database::{Engine, Login, NodeAddress};
pub use history::{Fault, NodeContents, RunHistory, Write, WriteOutcome};
pub use judge::{Promise, Report, RunVerdict, Violation, judge};
pub use load::{Load, read};
