//! Opens the runtime that starts and finds the processes of a data directory.

use mainstay_drivers::runtime::Runtime;
use mainstay_model::{Error, Result};
use std::{
    path::{Path, PathBuf},
    sync::Arc,
};

/// Opens the runtime of a data directory.
pub fn open_runtime(data_dir: &Path) -> Result<Arc<dyn Runtime>> {
    open_runtime_in(&instances_dir(data_dir))
}

/// Returns the directory with the records of a data directory's processes.
pub fn instances_dir(data_dir: &Path) -> PathBuf {
    data_dir.join("agent/instances")
}

/// Opens a runtime that keeps its records in this directory.
pub(super) fn open_runtime_in(records: &Path) -> Result<Arc<dyn Runtime>> {
    let driver = mainstay_runtimes::all()
        .into_iter()
        .next()
        .ok_or_else(|| Error::internal("no runtime is built in"))?;
    Ok(Arc::new(mainstay_runtimes::TracedRuntime::new((driver.open)(records.into())?)))
}
