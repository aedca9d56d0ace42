//! Inspects a node: sessions, top queries, data and logs. These calls need no generation.

mod limits;
mod log_search;
mod logs;
mod query_analysis;
mod query_history;
pub mod samplers;
mod verbs;
