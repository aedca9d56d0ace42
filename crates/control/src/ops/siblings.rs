//! Backups of a cluster share data in a storage. If some of it is damaged, all backups that use it are damaged; if a
//! repair stores it again, all of them are good again.

use crate::{
    App,
    app::act,
    ops::back_up::{DEPTH, settle},
    state::{backups, repositories},
};
use mainstay_drivers::storage::Depth;
use mainstay_model::{
    BackupId, Error, ErrorCode, Kind, OptionalExtension, Result, StorageId, Time,
    backup::{Backup, BackupStatus, Check, Copy},
};
use mainstay_operations::{Cx, Tx};
use mainstay_rpc::verbs::VerifySnapshot;
use mainstay_store as store;
use serde::{Deserialize, Serialize};

/// The new state of another backup's copy.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct Found {
    backup: BackupId,
    storage: StorageId,
    snapshot: String,
    at: Time,
    /// `None` if the copy is good again.
    damage: Option<String>,
}

/// Call this after damaged data was found in a storage. Returns the copies there that were good and use it. The storage
/// already knows what is damaged, so only the structure of each copy is read.
pub(crate) async fn damaged(cx: &Cx<App>, of: &Backup, storage: &StorageId) -> Result<Vec<Found>> {
    let found = check_copies(cx, of, storage, Depth::Structure, |copy| copy.is_good()).await?;
    Ok(found.into_iter().filter(|f| f.damage.is_some()).collect())
}

/// Call this after a damaged copy was repaired. Returns the copies there that were damaged and are good again.
pub(crate) async fn mended(cx: &Cx<App>, of: &Backup, storage: &StorageId) -> Result<Vec<Found>> {
    debug_assert_eq!(DEPTH, Depth::Data, "a copy is good when its data was read");
    let found = check_copies(cx, of, storage, Depth::Unread, |copy| copy.status == BackupStatus::Failed).await?;
    Ok(found.into_iter().filter(|f| f.damage.is_none()).collect())
}

async fn check_copies(cx: &Cx<App>, of: &Backup, storage: &StorageId, depth: Depth, which: impl Fn(&Copy) -> bool) -> Result<Vec<Found>> {
    let others = store::backups::of_cluster(&mut *cx.world.store.read().await?, &of.cluster).await?;
    let mut found = vec![];
    for other in others.iter().filter(|b| b.id != of.id) {
        let copy = other.copies.iter().find(|c| &c.storage == storage && which(c));
        let Some(snapshot) = copy.and_then(|c| c.snapshot.clone()) else { continue };
        let repository = repositories::repository_of(&cx.world, other, storage).await?;
        let damage = match act(cx, VerifySnapshot { repository, snapshot: snapshot.clone(), depth }).await {
            Ok(_) => None,
            Err(e) if condemns(&e) => Some(e.message),
            Err(e) if e.code == ErrorCode::Cancelled => return Err(e),
            // The storage did not answer the question, so the copy keeps its state.
            Err(e) => {
                tracing::warn!("could not find out whether backup {} uses the damaged data: {e}", other.id);
                continue;
            }
        };
        found.push(Found { backup: other.id.clone(), storage: storage.clone(), snapshot, at: cx.world.now(), damage });
    }
    Ok(found)
}

/// Copies that were deleted or made again in the meantime are left alone.
pub(crate) async fn record(tx: &mut Tx, found: &[Found]) -> Result<()> {
    for one in found {
        let Some(mut backup) = store::backups::get(tx, &one.backup).await.optional()? else { continue };
        let same = |c: &&mut Copy| c.storage == one.storage && c.snapshot.as_ref() == Some(&one.snapshot) && !c.is_let_go();
        let Some(copy) = backup.copies.iter_mut().find(same) else { continue };
        let (status, verified_at) = match &one.damage {
            Some(_) => (BackupStatus::Failed, None),
            None => (BackupStatus::Completed, Some(one.at)),
        };
        (copy.status, copy.verified_at, copy.error) = (status, verified_at, one.damage.clone());
        let detail = match &one.damage {
            Some(why) => format!("{}: it uses data that is damaged in this storage: {why}", copy.storage_name),
            None => format!("{}: the data it uses was damaged and is good again", copy.storage_name),
        };
        let of_it = format!("{}: ", copy.storage_name);
        backup.checks.retain(|c| c.name != "verify" || !c.detail.starts_with(&of_it));
        backup.checks.push(Check::new("verify", one.damage.is_none(), detail));
        settle(&mut backup);
        backups::update(tx, &backup).await?;
    }
    Ok(())
}

/// Whether the error means that the copy is damaged or gone, not just that it cannot be read right now.
pub(crate) fn condemns(e: &Error) -> bool {
    matches!(e.kind, Kind::Integrity | Kind::NotFound)
}
