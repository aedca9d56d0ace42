//! Opens the runtime that starts and finds the processes of a data directory.

use mainstay_drivers::runtime::Runtime;
use mainstay_model::{Error, Result};
use std::{
    path::{Path, PathBuf},
    sync::Arc,
};

/// The runtime of a data directory, also for `down`.
pub fn open_runtime(data_dir: &Path) -> Result<Arc<dyn Runtime>> {
    open_runtime_in(&instances(data_dir))
}

/// The records of the processes of a data directory.
pub fn instances(data_dir: &Path) -> PathBuf {
    data_dir.join("agent/instances")
}

/// One that keeps its records in this directory.
pub(super) fn open_runtime_in(records: &Path) -> Result<Arc<dyn Runtime>> {
    let driver = mainstay_runtimes::all()
        .into_iter()
        .next()
        .ok_or_else(|| Error::internal("no runtime is built in"))?;
    Ok(Arc::new(mainstay_runtimes::TracedRuntime::new((driver.open)(records.into())?)))
}
