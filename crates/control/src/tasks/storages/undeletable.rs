//! Retries the deletion of objects that could not be deleted.

use crate::{App, services::storages::repositories};
use mainstay_drivers::storage::RepositoryRef;
use mainstay_model::{
    ClusterId, Error, ErrorKind, OptionalExtension, Result, StorageId, backup::StoredCopy,
    undeletable::UndeletableObject,
};
use mainstay_rpc::verbs::{DeleteOutcome, DeleteSnapshots, ListSnapshots, RemoveRepository};
use mainstay_store as store;
use std::collections::{BTreeMap, BTreeSet};

const AGAIN_SECONDS: i64 = 24 * 3600;

pub async fn all(app: &App) -> Result<()> {
    let due = store::undeletable_objects::tried_before(
        &mut *app.store.read().await?,
        app.now().plus_seconds(-AGAIN_SECONDS),
    )
    .await?;
    let mut places: BTreeMap<(StorageId, ClusterId), Vec<UndeletableObject>> = BTreeMap::new();
    for left in due {
        places.entry((left.storage.clone(), left.cluster.clone())).or_default().push(left);
    }
    for ((storage, cluster), left) in places {
        if let Err(e) = again(app, &storage, &cluster, left).await {
            tracing::warn!(
                inside = e.internal_detail,
                "deleted data in storage {storage} could not be removed, retrying later: {e}"
            );
        }
    }
    Ok(())
}

async fn again(
    app: &App,
    storage: &StorageId,
    cluster: &ClusterId,
    left: Vec<UndeletableObject>,
) -> Result<()> {
    let row = app.cluster(cluster).await?;
    let repository = repositories::repository(app, &row, storage).await?;
    let (whole, snapshots): (Vec<UndeletableObject>, Vec<UndeletableObject>) =
        left.into_iter().partition(|l| l.snapshot.is_none());
    let (alive, snapshots) = lives_again(app, snapshots).await?;
    let mut gone = alive;
    let mut staying = vec![];
    if !whole.is_empty() {
        let tried = app.agent.call(&RemoveRepository { repository: repository.clone() }).await;
        sort(tried, whole, &mut gone, &mut staying);
    }
    if !snapshots.is_empty() {
        let ids = snapshots.iter().filter_map(|l| l.snapshot.clone()).collect();
        let tried = app
            .agent
            .call(&DeleteSnapshots { repository: repository.clone(), snapshots: ids, prune: true })
            .await;
        let refused = matches!(&tried, Ok(DeleteOutcome { refusal: Some(_) }));
        let there = if refused { listed(app, repository).await? } else { BTreeSet::new() };
        let (there, vanished): (Vec<_>, Vec<_>) = snapshots
            .into_iter()
            .partition(|l| !refused || l.snapshot.as_ref().is_some_and(|s| there.contains(s)));
        gone.extend(vanished);
        sort(tried, there, &mut gone, &mut staying);
    }
    let mut tx = app.store.begin_write().await?;
    for left in &gone {
        store::undeletable_objects::remove(&mut tx, left).await?;
    }
    for (left, why) in staying {
        store::undeletable_objects::put(
            &mut tx,
            &UndeletableObject { tried_at: app.now(), why, ..left },
        )
        .await?;
    }
    store::commit(tx).await
}

/// Splits off the snapshots that were found in the storage and listed as backups again: they must
/// not be deleted.
async fn lives_again(
    app: &App,
    left: Vec<UndeletableObject>,
) -> Result<(Vec<UndeletableObject>, Vec<UndeletableObject>)> {
    let mut conn = app.store.read().await?;
    let mut alive = vec![];
    let mut rest = vec![];
    for one in left {
        let backup = match &one.backup {
            Some(id) => store::backups::get(&mut conn, id).await.optional()?,
            None => None,
        };
        let is_copy = |c: &StoredCopy| c.storage == one.storage && c.snapshot == one.snapshot;
        if backup.is_some_and(|b| b.copies.iter().any(is_copy)) {
            alive.push(one)
        } else {
            rest.push(one)
        }
    }
    Ok((alive, rest))
}

/// The storage's administrator may have deleted what Mainstay cannot.
async fn listed(app: &App, repository: RepositoryRef) -> Result<BTreeSet<String>> {
    Ok(app.agent.call(&ListSnapshots { repository }).await?.into_iter().map(|s| s.id).collect())
}

fn sort(
    tried: Result<DeleteOutcome, Error>,
    all: Vec<UndeletableObject>,
    gone: &mut Vec<UndeletableObject>,
    staying: &mut Vec<(UndeletableObject, String)>,
) {
    match tried {
        Ok(DeleteOutcome { refusal: None }) => gone.extend(all),
        Err(e) if e.kind == ErrorKind::NotFound => gone.extend(all),
        Ok(DeleteOutcome { refusal: Some(why) }) => {
            staying.extend(all.into_iter().map(|l| (l, why.clone())))
        }
        Err(e) => staying.extend(all.into_iter().map(|l| (l, e.message.clone()))),
    }
}
