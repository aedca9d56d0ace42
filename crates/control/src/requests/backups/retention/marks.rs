//! Announces the deletion of backups.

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
pub struct MarkedCounts {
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
    pub silent: BTreeSet<StorageId>,
}

/// Announces what the plan deletes. The transaction makes the plan again, so that a backup that was
/// just pinned or is being restored stays.
pub(crate) async fn mark(
    app: &App,
    cluster: &ClusterId,
    problems: &StorageProblems,
    clock: Clock,
    confirmed: bool,
) -> Result<MarkedCounts> {
    let mut tx = app.store.begin_write().await?;
    let mut catalogue = Catalogue::load(&mut tx, cluster, app.now()).await?;
    catalogue.suspend(&problems.suspended);
    catalogue.silence(problems.silent.iter().cloned());
    if !catalogue.is_settled() {
        return Ok(MarkedCounts::default());
    }
    let to_delete = match catalogue.going(clock, confirmed) {
        Ok(to_delete) => to_delete,
        Err(limit) => {
            return Ok(MarkedCounts { to_confirm: Some(limit), ..MarkedCounts::default() });
        }
    };
    let (copies, copies_to_confirm) = copies::mark(&mut tx, &catalogue, clock, confirmed).await?;
    let own_count = to_delete.iter().filter(|(b, _)| &b.cluster == cluster).count();
    for (mut backup, reason) in to_delete {
        let until = clock.now.plus_seconds(GRACE_SECONDS);
        backup.deleting = Some(PendingDeletion { until, reason, previous_status: backup.status });
        backup.status = BackupStatus::Deleting;
        store::backups::update(&mut tx, &backup).await?;
    }
    store::commit(tx).await?;
    Ok(MarkedCounts { backups: own_count, copies, to_confirm: None, copies_to_confirm })
}

/// Replaces the retention warnings of a cluster.
pub(crate) async fn note(app: &App, cluster: &ClusterId, warnings: Vec<String>) -> Result<()> {
    let mut tx = app.store.begin_write().await?;
    store::retention::put_notes(&mut tx, cluster, &Notes { at: app.now(), warnings }).await?;
    store::commit(tx).await
}
