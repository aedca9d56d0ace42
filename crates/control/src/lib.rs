//! The control plane: it makes the decisions and stores the state.
//!
//! Each layer uses only those before it:
//!
//! 1. `plan`: pure decisions, in a crate of their own.
//! 2. `app`: the store, the clients of agents, and what is kept in memory.
//! 3. `services/`: what operations, requests and tasks share.
//! 4. `ops/`: durable operations, one in each file.
//! 5. `requests/`: what the API calls, with one file for each kind of object.
//! 6. `tasks/`: the background tasks.
//!
//! No code here touches the files of a managed database. The agent does that, and is called over
//! RPC.

pub mod app;
pub mod ops;
pub mod requests;
pub mod services;
mod start;
pub mod tasks;

pub use app::{Actor, App, AppDependencies, ControlOptions};
pub use mainstay_plan as plan;
