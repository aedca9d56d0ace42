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

const RETRY_SECONDS: i64 = 24 * 3600;

pub async fn all(app: &App) -> Result<()> {
    let due = store::undeletable_objects::tried_before(
        &mut *app.store.read().await?,
        app.now().plus_seconds(-RETRY_SECONDS),
    )
    .await?;
    let mut by_repository: BTreeMap<(StorageId, ClusterId), Vec<UndeletableObject>> =
        BTreeMap::new();
    for object in due {
        by_repository
            .entry((object.storage.clone(), object.cluster.clone()))
            .or_default()
            .push(object);
    }
    for ((storage, cluster), objects) in by_repository {
        if let Err(e) = retry_deletion(app, &storage, &cluster, objects).await {
            tracing::warn!(
                inside = e.internal_detail,
                "deleted data in storage {storage} could not be removed, retrying later: {e}"
            );
        }
    }
    Ok(())
}

/// Tries again to delete the objects of one repository. The records of those that are gone or in
/// use again are removed, and the others get the new reason and time.
async fn retry_deletion(
    app: &App,
    storage: &StorageId,
    cluster: &ClusterId,
    objects: Vec<UndeletableObject>,
) -> Result<()> {
    let row = app.cluster(cluster).await?;
    let repository = repositories::repository(app, &row, storage).await?;
    let (whole_repositories, snapshots): (Vec<UndeletableObject>, Vec<UndeletableObject>) =
        objects.into_iter().partition(|object| object.snapshot.is_none());
    let (in_use, snapshots) = split_off_relisted(app, snapshots).await?;
    let mut gone = in_use;
    let mut staying = vec![];
    if !whole_repositories.is_empty() {
        let deletion = app.agent.call(&RemoveRepository { repository: repository.clone() }).await;
        sort_by_outcome(deletion, whole_repositories, &mut gone, &mut staying);
    }
    if !snapshots.is_empty() {
        let ids = snapshots.iter().filter_map(|object| object.snapshot.clone()).collect();
        let deletion = app
            .agent
            .call(&DeleteSnapshots { repository: repository.clone(), snapshots: ids, prune: true })
            .await;
        // After a refusal, some of the snapshots may be gone all the same.
        let is_refused = matches!(&deletion, Ok(DeleteOutcome { refusal: Some(_) }));
        let existing =
            if is_refused { existing_snapshots(app, repository).await? } else { BTreeSet::new() };
        let (existing, vanished): (Vec<_>, Vec<_>) = snapshots.into_iter().partition(|object| {
            !is_refused || object.snapshot.as_ref().is_some_and(|s| existing.contains(s))
        });
        gone.extend(vanished);
        sort_by_outcome(deletion, existing, &mut gone, &mut staying);
    }
    let mut tx = app.store.begin_write().await?;
    for object in &gone {
        store::undeletable_objects::remove(&mut tx, object).await?;
    }
    for (object, why) in staying {
        store::undeletable_objects::put(
            &mut tx,
            &UndeletableObject { tried_at: app.now(), why, ..object },
        )
        .await?;
    }
    store::commit(tx).await
}

/// Splits off the snapshots that were found in the storage and listed as backups again: they must
/// not be deleted.
async fn split_off_relisted(
    app: &App,
    objects: Vec<UndeletableObject>,
) -> Result<(Vec<UndeletableObject>, Vec<UndeletableObject>)> {
    let mut conn = app.store.read().await?;
    let mut in_use = vec![];
    let mut rest = vec![];
    for object in objects {
        let backup = match &object.backup {
            Some(id) => store::backups::get(&mut conn, id).await.optional()?,
            None => None,
        };
        let is_copy = |c: &StoredCopy| c.storage == object.storage && c.snapshot == object.snapshot;
        if backup.is_some_and(|b| b.copies.iter().any(is_copy)) {
            in_use.push(object)
        } else {
            rest.push(object)
        }
    }
    Ok((in_use, rest))
}

/// Lists the snapshots that exist, as the storage's administrator may have deleted those that
/// Mainstay cannot.
async fn existing_snapshots(app: &App, repository: RepositoryRef) -> Result<BTreeSet<String>> {
    Ok(app.agent.call(&ListSnapshots { repository }).await?.into_iter().map(|s| s.id).collect())
}

/// Adds the objects to `gone` or to `staying`, by the result of their deletion.
fn sort_by_outcome(
    deletion: Result<DeleteOutcome, Error>,
    objects: Vec<UndeletableObject>,
    gone: &mut Vec<UndeletableObject>,
    staying: &mut Vec<(UndeletableObject, String)>,
) {
    match deletion {
        Ok(DeleteOutcome { refusal: None }) => gone.extend(objects),
        Err(e) if e.kind == ErrorKind::NotFound => gone.extend(objects),
        Ok(DeleteOutcome { refusal: Some(why) }) => {
            staying.extend(objects.into_iter().map(|object| (object, why.clone())))
        }
        Err(e) => staying.extend(objects.into_iter().map(|object| (object, e.message.clone()))),
    }
}
