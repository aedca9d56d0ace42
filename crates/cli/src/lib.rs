//! The command line: the definitions of all arguments, and the commands that need only the REST
//! API. It does not depend on the server, so the two are compiled side by side.
//!
//! An `async fn` is compiled in the crate that awaits it. The functions that the binary awaits
//! therefore return boxed futures, except for the few generic methods of [`session::Session`].

mod advice;
pub mod args;
pub mod catalogue;
pub mod commands;
mod context;
pub mod data_dir;
mod entry;
pub mod exit;
mod flags;
mod follow;
pub mod input;
mod logins;
pub mod output;
pub mod progress;
mod project_hint;
pub mod service_marker;
pub mod session;
mod subject;

pub use context::is_server_named;
pub use entry::{parse_args, report, run};
