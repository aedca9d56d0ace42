//! Databases that still run although their data directory was deleted or replaced. Clients would
//! reach these instead of newly started databases, so the user has to stop them first.

use super::runtime::instances_dir;
use mainstay_cli::output::note;
use mainstay_model::{Error, ErrorCode, Result};
use mainstay_runtimes::Orphan;
use std::path::Path;

pub fn find(data_dir: &Path) -> Vec<Orphan> {
    mainstay_runtimes::orphans(data_dir, &instances_dir(data_dir))
}

/// Fails if orphaned databases run. Call it before anything is started or restored in the data
/// directory. A gateway without databases is just stopped.
pub(crate) async fn refuse(data_dir: &Path) -> Result<()> {
    let orphans = find(data_dir);
    if orphans.iter().all(|orphan| !is_engine(orphan)) {
        return stop(orphans).await;
    }
    let message = format!(
        "the data directory {dir} was deleted or replaced, but its databases are still running, and clients still use them: {}. Copy data \
         that you need from them, as it is lost when they stop; then run `mainstay down --engines --data-dir {dir}`",
        describe(&orphans),
        dir = data_dir.display(),
    );
    Err(Error::conflict(ErrorCode::DatabasesStillRunning, message))
}

pub(crate) async fn stop(orphans: Vec<Orphan>) -> Result<()> {
    if orphans.is_empty() {
        return Ok(());
    }
    let names = describe(&orphans);
    // The gateway stops last, as in `mainstay down`.
    let (engines, others): (Vec<_>, Vec<_>) = orphans.into_iter().partition(is_engine);
    for group in [engines, others] {
        futures::future::try_join_all(
            group.into_iter().map(|orphan| async move { orphan.end().await }),
        )
        .await?;
    }
    note(format!("stopped processes of a data directory that was deleted or replaced: {names}"));
    Ok(())
}

/// Whether the process is a database, and not one of Mainstay's own: a gateway, `mainstay finish`
/// or etcd.
fn is_engine(orphan: &Orphan) -> bool {
    !mainstay_agent::is_gateway(&orphan.id) && !["finish", "etcd"].contains(&orphan.id.0.as_str())
}

fn describe(orphans: &[Orphan]) -> String {
    let names: Vec<_> = orphans
        .iter()
        .map(|orphan| format!("{} (process {})", orphan.program, orphan.pid))
        .collect();
    names.join(", ")
}
