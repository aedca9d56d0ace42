//! Learns from a cluster's backups which histories began after the backup of Mainstay's database,
//! and notices data that this database knew of and the storages no longer have.
//!
//! A history is like a timeline of PostgreSQL: whatever replaces the data begins a new one. A
//! lineage is the sequence of histories that led to some data, and a tip is a backup at the end of
//! one. A claim is the number with which a control plane leads; each backup records it.

use crate::{
    plan::{
        backups::{
            histories::{branch_tips, describe, lineage_of, provenance},
            restore_points::RestorePoint,
        },
        storages::location,
    },
    requests::restores::reconcile::findings::{Gaps, Shortfall},
    services::backups::{histories, offsite, own_history, wal_catalogue},
};
use mainstay_drivers::storage::DiscoveredBackup;
use mainstay_model::{ClusterId, Result, StorageId, Time, cluster::Cluster};
use mainstay_store::{self as store, Store};

/// Extends the cluster's lineage to the last history that the backups show. Histories of recoveries
/// that were only attempted, and of control planes that a user has decided against, do not count.
/// Backups of other histories are reported in `gaps`.
pub(super) async fn extend(
    database: &Store,
    cluster: &Cluster,
    discovered: &[&DiscoveredBackup],
    now: Time,
    gaps: &mut Gaps,
) -> Result<()> {
    let mut tx = database.begin_write().await?;
    let own = own_history::provenance(&mut tx).await?;
    let known_lineage = histories::lineage(&mut tx, &cluster.id).await?;
    let mut later = discovered.to_vec();
    later.retain(|backup| {
        let origin = provenance(&backup.facts);
        origin.lineage.live_number() > known_lineage.live_number()
            && origin.lineage.descends_from(&known_lineage)
            && !origin.is_attempt
            && !own.overrules(&origin.claim)
    });
    // Of competing histories, that of the control plane with the highest claim is the live one.
    let mut tips = branch_tips(&later);
    tips.sort_by_key(|tip| provenance(&tip.facts).claim.number);
    let live = tips.pop().map_or(&known_lineage, lineage_of);
    if *live != known_lineage {
        histories::set_recovered(&mut tx, &cluster.id, live.clone()).await?;
        wal_catalogue::end_chain(&mut tx, &cluster.id, now, "the data was replaced").await?;
    }
    for rival in tips {
        let sentence = format!(
            "backup {} from {} belongs to a competing history; `mainstay recover --cluster` \
             restores it with --backup",
            rival.backup, rival.created_at
        );
        gaps.shortfalls.push(Shortfall { cluster: cluster.id.clone(), at: None, sentence });
    }
    let foreign = discovered.iter().filter(|backup| !live.descends_from(lineage_of(backup)));
    if let Some(newest) = foreign.max_by_key(|backup| backup.created_at)
        && let Some(history) = lineage_of(newest).live()
    {
        gaps.note(format!(
            "backup {} of {} is not used: it has the data after {}, and Mainstay did not go on with \
             that history",
            newest.backup,
            cluster.name,
            describe(history)
        ));
    }
    store::commit(tx).await
}

/// Returns each cluster's newest off-site restore point by the database's records.
pub(super) async fn recorded_restore_points(
    database: &Store,
) -> Result<Vec<(ClusterId, RestorePoint)>> {
    let conn = &mut *database.read().await?;
    let rows = store::storages::all(conn).await?;
    let offsite: Vec<StorageId> =
        rows.into_iter().filter(location::is_offsite).map(|row| row.id).collect();
    let mut all = vec![];
    for cluster in store::clusters::all_alive(conn).await? {
        let point = offsite::load_inventory(conn, &cluster.id).await?.within(&offsite).newest();
        all.extend(point.map(|point| (cluster.id, point)));
    }
    Ok(all)
}

/// Adds a shortfall for each of these restore points that no longer exists. Call it when the
/// records have been corrected by the storages.
pub(super) async fn report_lost_restore_points(
    database: &Store,
    recorded_points: Vec<(ClusterId, RestorePoint)>,
    gaps: &mut Gaps,
) -> Result<()> {
    let conn = &mut *database.read().await?;
    for (cluster, recorded) in recorded_points {
        let newest_left = offsite::load_inventory(conn, &cluster).await?.newest();
        if newest_left.is_none_or(|newest_left| {
            (newest_left.history, newest_left.at) < (recorded.history, recorded.at)
        }) {
            let sentence = format!(
                "its data until {} was off-site, and the storages no longer have it",
                recorded.at
            );
            gaps.shortfalls.push(Shortfall { cluster, at: Some(recorded.at), sentence });
        }
    }
    Ok(())
}
