//! Databases that still run although their data directory was deleted or replaced. Clients would
//! reach these instead of newly started databases, so the user has to stop them first.

use super::runtime::instances;
use mainstay_cli::output::note;
use mainstay_model::{Error, ErrorCode, Result};
use mainstay_runtimes::Orphan;
use std::path::Path;

pub fn find(data_dir: &Path) -> Vec<Orphan> {
    mainstay_runtimes::orphans(data_dir, &instances(data_dir))
}

/// Must run before anything is started or restored in the data directory. A gateway without
/// databases is just stopped.
pub(crate) async fn refuse(data_dir: &Path) -> Result<()> {
    let found = find(data_dir);
    if found.iter().all(|o| !is_engine(o)) {
        return stop(found).await;
    }
    let why = format!(
        "the data directory {dir} was deleted or replaced, but its databases are still running, and clients still use them: {}. Copy data \
         that you need from them, as it is lost when they stop; then run `mainstay down --engines --data-dir {dir}`",
        list(&found),
        dir = data_dir.display(),
    );
    Err(Error::conflict(ErrorCode::DatabasesStillRunning, why))
}

pub(crate) async fn stop(found: Vec<Orphan>) -> Result<()> {
    if found.is_empty() {
        return Ok(());
    }
    let names = list(&found);
    // The gateway last, as for other databases.
    let (engines, others): (Vec<_>, Vec<_>) = found.into_iter().partition(is_engine);
    for some in [engines, others] {
        futures::future::try_join_all(
            some.into_iter().map(|orphan| async move { orphan.end().await }),
        )
        .await?;
    }
    note(format!("stopped processes of a data directory that was deleted or replaced: {names}"));
    Ok(())
}

fn is_engine(orphan: &Orphan) -> bool {
    !mainstay_agent::is_gateway(&orphan.id) && !["finish", "etcd"].contains(&orphan.id.0.as_str())
}

fn list(found: &[Orphan]) -> String {
    let names: Vec<_> =
        found.iter().map(|o| format!("{} (process {})", o.program, o.pid)).collect();
    names.join(", ")
}
