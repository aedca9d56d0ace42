//! Runtimes run engines. Each is a driver that implements the contract in
//! `mainstay_drivers::runtime`. The function `all` lists them, and the conformance tests run on
//! each one in that list.

pub mod browser;
pub mod layers;
pub mod process;

pub use layers::trace::TracedRuntime;
pub use process::{
    Options, ProcessRuntime,
    orphans::{Orphan, orphans},
};

use mainstay_drivers::{Result, runtime::Runtime};
use std::{path::PathBuf, sync::Arc};

/// A runtime's name and constructor.
pub struct Driver {
    /// The same as [`Runtime::name`].
    pub name: &'static str,
    /// Opens the runtime on the directory of its records. Must be called within a Tokio runtime.
    pub open: fn(PathBuf) -> Result<Arc<dyn Runtime>>,
}

/// Lists all runtimes. Add a new runtime here.
pub fn all() -> Vec<Driver> {
    vec![Driver {
        name: "process",
        open: |state_dir| Ok(ProcessRuntime::new(state_dir, Options::default())?),
    }]
}
