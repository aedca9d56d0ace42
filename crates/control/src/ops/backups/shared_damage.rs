//! Finds the other backups and WAL of a cluster in a storage that are affected by damaged data, or
//! are good again after its repair.

use crate::{
    App,
    app::call_agent,
    services::backups::damage::{Scrub, SnapshotFilter, SnapshotHealth},
};
use mainstay_drivers::storage::ScrubDepth;
use mainstay_model::{Error, ErrorCode, ErrorKind, Result, StorageId, backup::Backup};
use mainstay_operations::StepContext;

/// Returns the snapshots that counted as good, but use the damaged data that was just found in a
/// storage. The storage already knows what is damaged, so only the structure of each snapshot is
/// read.
pub(crate) async fn find_newly_damaged(
    cx: &StepContext<App>,
    backup: &Backup,
    storage: &StorageId,
) -> Result<Vec<SnapshotHealth>> {
    check(
        cx,
        backup,
        Scrub::new(&cx.app, &backup.cluster, storage, SnapshotFilter::Good, ScrubDepth::Structure)
            .await?,
    )
    .await
}

/// Returns the damaged snapshots that are good again after a copy in the storage was repaired.
pub(crate) async fn find_repaired(
    cx: &StepContext<App>,
    backup: &Backup,
    storage: &StorageId,
) -> Result<Vec<SnapshotHealth>> {
    check(
        cx,
        backup,
        Scrub::new(
            &cx.app,
            &backup.cluster,
            storage,
            SnapshotFilter::Damaged,
            ScrubDepth::DataNotRecentlyRead,
        )
        .await?,
    )
    .await
}

/// Runs the scrub, and returns the snapshots whose health has changed, except those of `backup`
/// itself. The scrub is skipped if it would read no other snapshot.
async fn check(
    cx: &StepContext<App>,
    backup: &Backup,
    scrub: Scrub,
) -> Result<Vec<SnapshotHealth>> {
    if scrub.before.iter().all(|snapshot| snapshot.backup == backup.id) {
        return Ok(vec![]);
    }
    match call_agent(cx, scrub.verb.clone()).await {
        Ok(scrubbed) => Ok(scrub
            .changes(&scrubbed, cx.app.now())
            .into_iter()
            .filter(|snapshot| snapshot.backup != backup.id)
            .collect()),
        Err(e) if e.code == ErrorCode::Cancelled => Err(e),
        // The storage could not be checked, so all snapshots keep their recorded state.
        Err(e) => {
            tracing::warn!(
                "could not find out which other backups of {} use the same data: {e}",
                backup.cluster_name
            );
            Ok(vec![])
        }
    }
}

/// Whether the error means that the copy is damaged or gone, not just that it cannot be read right
/// now.
pub(crate) fn means_damage(e: &Error) -> bool {
    matches!(e.kind, ErrorKind::Integrity | ErrorKind::NotFound)
}
