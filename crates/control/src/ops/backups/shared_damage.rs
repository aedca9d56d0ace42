//! Finds the other backups and WAL of a cluster in a storage that are affected by damaged data, or
//! are good again after its repair.

use crate::{
    App,
    app::act,
    state::backups::damage::{Found, Scrub, Which},
};
use mainstay_drivers::storage::Depth;
use mainstay_model::{Error, ErrorCode, Kind, Result, StorageId, backup::Backup};
use mainstay_operations::Cx;

/// Call this after damaged data was found in a storage. Returns what was good there and uses it.
/// The storage already knows what is damaged, so only the structure of each snapshot is read.
pub(crate) async fn damaged(cx: &Cx<App>, of: &Backup, storage: &StorageId) -> Result<Vec<Found>> {
    check(cx, of, Scrub::new(&cx.world, &of.cluster, storage, Which::Good, Depth::Structure).await?)
        .await
}

/// Call this after a damaged copy was repaired. Returns what was damaged there and is good again.
pub(crate) async fn mended(cx: &Cx<App>, of: &Backup, storage: &StorageId) -> Result<Vec<Found>> {
    check(cx, of, Scrub::new(&cx.world, &of.cluster, storage, Which::Damaged, Depth::Unread).await?)
        .await
}

async fn check(cx: &Cx<App>, of: &Backup, scrub: Scrub) -> Result<Vec<Found>> {
    if scrub.before.iter().all(|one| one.backup == of.id) {
        return Ok(vec![]);
    }
    match act(cx, scrub.verb.clone()).await {
        Ok(scrubbed) => Ok(scrub
            .changes(&scrubbed, cx.world.now())
            .into_iter()
            .filter(|one| one.backup != of.id)
            .collect()),
        Err(e) if e.code == ErrorCode::Cancelled => Err(e),
        // The storage did not answer the question, so everything keeps its state.
        Err(e) => {
            tracing::warn!(
                "could not find out which other backups of {} use the same data: {e}",
                of.cluster_name
            );
            Ok(vec![])
        }
    }
}

/// Whether the error means that the copy is damaged or gone, not just that it cannot be read right
/// now.
pub(crate) fn condemns(e: &Error) -> bool {
    matches!(e.kind, Kind::Integrity | Kind::NotFound)
}
