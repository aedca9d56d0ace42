//! Announces the deletion of backups, and stores the warnings of retention.
//!
//! To *announce* a deletion is to mark a backup or a copy as being deleted. Its data stays for
//! [`GRACE_SECONDS`], during which the deletion can be cancelled.

use crate::{
    App,
    plan::backups::retention::{self, Clock},
    requests::backups::retention::{
        catalogue::{Catalogue, GRACE_SECONDS},
        copies,
    },
};
use mainstay_model::{
    ClusterId, Result, StorageId,
    backup::{BackupStatus, PendingDeletion},
};
use mainstay_store::{self as store, retention::Notes};
use std::collections::{BTreeMap, BTreeSet};

/// How many deletions were announced for a cluster.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct AnnouncedCounts {
    pub backups: usize,
    /// Single copies of backups that stay.
    pub copies: usize,
    /// Set if nothing was announced because a user has to confirm so many deletions.
    pub to_confirm: Option<retention::DeletionLimit>,
    /// The same for copies.
    pub copies_to_confirm: Option<(StorageId, retention::DeletionLimit)>,
}

/// Problems with storages that affect retention.
#[derive(Debug, Clone, Default)]
pub(crate) struct StorageProblems {
    /// The storages whose content differs from the list of backups, by cluster.
    pub suspended: BTreeMap<ClusterId, BTreeMap<StorageId, String>>,
    pub unresponsive: BTreeSet<StorageId>,
}

/// Announces what the retention plan deletes. The transaction makes the plan again, so that a
/// backup that was just pinned or is being restored stays. `confirmed` means that a user has
/// allowed more deletions than the limit.
pub(crate) async fn announce_deletions(
    app: &App,
    cluster: &ClusterId,
    problems: &StorageProblems,
    clock: Clock,
    confirmed: bool,
) -> Result<AnnouncedCounts> {
    let mut tx = app.store.begin_write().await?;
    let mut catalogue = Catalogue::load(&mut tx, cluster, app.now()).await?;
    catalogue.note_suspended_storages(&problems.suspended);
    catalogue.note_unresponsive_storages(problems.unresponsive.iter().cloned());
    if !catalogue.allows_deletions() {
        return Ok(AnnouncedCounts::default());
    }
    let to_delete = match catalogue.backups_to_delete(clock, confirmed) {
        Ok(to_delete) => to_delete,
        Err(limit) => {
            return Ok(AnnouncedCounts { to_confirm: Some(limit), ..AnnouncedCounts::default() });
        }
    };
    let (copies, copies_to_confirm) =
        copies::announce_copy_deletions(&mut tx, &catalogue, clock, confirmed).await?;
    // A group backup is deleted as a whole, so the list can have backups of other clusters.
    let own_count = to_delete.iter().filter(|(b, _)| &b.cluster == cluster).count();
    for (mut backup, reason) in to_delete {
        let until = clock.now.plus_seconds(GRACE_SECONDS);
        backup.deleting = Some(PendingDeletion { until, reason, previous_status: backup.status });
        backup.status = BackupStatus::Deleting;
        store::backups::update(&mut tx, &backup).await?;
    }
    store::commit(tx).await?;
    Ok(AnnouncedCounts { backups: own_count, copies, to_confirm: None, copies_to_confirm })
}

/// Replaces the retention warnings of a cluster.
pub(crate) async fn save_warnings(
    app: &App,
    cluster: &ClusterId,
    warnings: Vec<String>,
) -> Result<()> {
    let mut tx = app.store.begin_write().await?;
    store::retention::put_notes(&mut tx, cluster, &Notes { at: app.now(), warnings }).await?;
    store::commit(tx).await
}
