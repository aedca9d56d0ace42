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

/// One way of running engines.
pub struct Driver {
    /// As in [`Runtime::name`].
    pub name: &'static str,
    /// Opens it on a directory that holds its records. Needs a Tokio runtime around it.
    pub open: fn(PathBuf) -> Result<Arc<dyn Runtime>>,
}

/// The list. A new runtime is one file and one line here.
pub fn all() -> Vec<Driver> {
    vec![Driver {
        name: "process",
        open: |state_dir| Ok(ProcessRuntime::new(state_dir, Options::default())?),
    }]
}
