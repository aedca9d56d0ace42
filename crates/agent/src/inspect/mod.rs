//! What a node does, has and has logged. Nothing here needs a generation.

mod limits;
mod log_search;
mod logs;
mod query_history;
pub mod samplers;
mod verbs;
