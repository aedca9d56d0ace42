//! Records the changes of clusters, searches the WAL archive for them, and stops replays at them.

use crate::{
    App,
    plan::backups::changes::{self as plan, PartPeriod},
    services::storages::repositories,
};
use futures::{StreamExt, stream};
use mainstay_drivers::changes::ReplayStop;
use mainstay_model::{
    ClusterId, Result, StorageId, Time,
    change::{Change, ChangeFilter, StoredChange},
    cluster::Cluster,
};
use mainstay_operations::Tx;
use mainstay_rpc::verbs::SearchChanges;
use mainstay_store as store;
use std::{collections::BTreeMap, time::Duration};
use tokio::time::Instant;

/// After this time, a search returns what it has found, and a cursor.
const SEARCH_TIME: Duration = Duration::from_secs(5);
const CONCURRENT_PARTS: usize = 4;

/// Stores the changes that are not known yet.
pub(crate) async fn record(
    tx: &mut Tx,
    cluster: &ClusterId,
    chain: &str,
    changes: impl IntoIterator<Item = Change>,
) -> Result<()> {
    for change in changes {
        store::data_changes::add(tx, &plan::identify(cluster, chain, change)).await?;
    }
    Ok(())
}

/// Returns the stored changes for which `until` is the last moment before them.
pub(crate) async fn just_after(app: &App, until: Time) -> Result<Vec<StoredChange>> {
    let at = Time(until.micros().saturating_add(1));
    store::data_changes::committed_at(&mut *app.store.read().await?, at).await
}

pub(crate) fn stop_at(change: &Change, is_inclusive: bool) -> ReplayStop {
    ReplayStop { position: change.position, transaction: change.transaction.clone(), is_inclusive }
}

/// One page of a search.
#[derive(Default)]
pub struct Found {
    /// The changes, newest first.
    pub changes: Vec<StoredChange>,
    /// The time up to which the search has to go on.
    pub rest_until: Option<Time>,
    /// The periods whose parts could not be read.
    pub unread: Vec<(Time, Time)>,
}

/// Searches all changes of the `parts`, which are ordered newest first.
pub async fn search(
    app: &App,
    cluster: &Cluster,
    parts: &[PartPeriod<'_>],
    filter: &ChangeFilter,
    limit: usize,
) -> Result<Found> {
    let deadline = Instant::now() + SEARCH_TIME;
    let parts = Vec::from_iter(parts.iter().filter(|part| part.overlaps(filter)));
    let searches = Vec::from_iter(parts.iter().map(|period| {
        search_part(app, cluster, &period.part.storage, &period.part.snapshot, filter, limit + 1)
    }));
    let mut results = stream::iter(searches).buffered(CONCURRENT_PARTS).enumerate();
    let mut newest = BTreeMap::new();
    let mut found = Found::default();
    while let Some((index, result)) = results.next().await {
        let PartPeriod { part, from } = parts[index];
        match result {
            Ok(changes) => newest.extend(
                changes.into_iter().map(|c| (c.at, plan::identify(&cluster.id, &part.chain_id, c))),
            ),
            Err(e) => {
                tracing::warn!("a part of the WAL archive of {} was not read: {e}", cluster.name);
                found.unread.push((*from, part.until));
            }
        }
        // No other part has a change after this time.
        let bound = parts.get(index + 1).map(|next| next.latest()).filter(|at| *at < filter.until);
        let is_enough = |bound: &Time| {
            newest.range(Time(bound.micros() + 1)..).count() > limit || Instant::now() > deadline
        };
        if let Some(bound) = bound.filter(is_enough) {
            newest.retain(|at, _| *at > bound);
            found.rest_until = Some(bound);
            break;
        }
    }
    let mut newest = newest.into_values().rev();
    let mut tx = app.store.begin_write().await?;
    for change in newest.by_ref().take(limit) {
        store::data_changes::add(&mut tx, &change).await?;
        found.changes.extend(store::data_changes::find(&mut tx, &change.id).await?);
    }
    store::commit(tx).await?;
    found.rest_until = newest.next().map(|next| next.change.at).or(found.rest_until);
    Ok(found)
}

async fn search_part(
    app: &App,
    cluster: &Cluster,
    storage: &StorageId,
    snapshot: &str,
    filter: &ChangeFilter,
    limit: usize,
) -> Result<Vec<Change>> {
    let repository = repositories::repository(app, cluster, storage).await?;
    let verb =
        SearchChanges { repository, snapshot: snapshot.into(), filter: filter.clone(), limit };
    app.agent.call(&verb).await
}
