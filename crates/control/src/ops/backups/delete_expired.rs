//! Delete the backups that retention announced, unless a user cancelled it: from every storage
//! first, from the list last. Only backups in Mainstay's list are deleted, never what a storage
//! happens to contain.
//!
//! Also deletes single copies that expire before their backup does. Such a backup keeps another
//! good copy.

use crate::{
    App,
    ops::backups::{back_up::settle, delete_snapshots},
    services::{
        backups,
        storages::undeletable::{self, Refusals},
    },
};
use mainstay_drivers::storage::REFLINK_KIND;
use mainstay_model::{
    BackupId, ClusterId, OptionalExtension, Result, StorageId, Time,
    backup::{BackupStatus, PendingDeletion, StoredCopy},
    output,
};
use mainstay_operations::{Operation, StepContext, Tx, Wording, steps};
use mainstay_store as store;
use serde::{Deserialize, Serialize};

#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct State {
    pub cluster: ClusterId,
    pub backups: Vec<BackupId>,
    /// Single copies of backups that stay.
    #[serde(default)]
    pub copies: Vec<(BackupId, StorageId)>,
    /// The backups that were selected, with their announcement for an undo.
    #[serde(default)]
    pub taken: Vec<(BackupId, PendingDeletion)>,
    #[serde(default)]
    pub copies_taken: Vec<(BackupId, StorageId, Time)>,
    /// Storages that refused the deletion, and why.
    #[serde(default)]
    pub stays: Refusals,
}

impl State {
    pub fn of(cluster: &ClusterId) -> State {
        State {
            cluster: cluster.clone(),
            backups: vec![],
            copies: vec![],
            taken: vec![],
            copies_taken: vec![],
            stays: Refusals::new(),
        }
    }
}

const FORWARD: &str = "past the point of no return";

steps! {
    Take = db("take", "Select the backups to delete permanently", undo),
    Remove = effect("remove", "Delete them from every storage and free the space", no_undo(FORWARD)).no_return(),
    Forget = db("forget", "Remove the backups from the list", no_undo(FORWARD)),
}

pub struct ExpireBackups;

impl Operation for ExpireBackups {
    type AppState = App;
    type State = State;
    type Steps = Steps;
    const KIND: &'static str = "expire_backups";
    const WORDING: Wording =
        Wording::new("Remove expired backups", "could not delete the expired backups of {}")
            .named("delete expired backups");

    async fn effect(
        &self,
        Effect::Remove: Effect,
        cx: &StepContext<App>,
        s: &mut State,
    ) -> Result<()> {
        delete_selected(cx, s).await
    }

    async fn db(&self, step: Db, cx: &StepContext<App>, tx: &mut Tx, s: &mut State) -> Result<()> {
        match step {
            Db::Take => select_backups(cx, tx, s).await,
            Db::Forget => delete_rows(cx, tx, s).await,
        }
    }

    async fn undo_db(
        &self,
        UndoDb::Take: UndoDb,
        _cx: &StepContext<App>,
        tx: &mut Tx,
        s: &mut State,
    ) -> Result<()> {
        undo_selection(tx, s).await
    }

    fn output(&self, s: &State) -> impl Serialize {
        let backups = s.taken.iter().map(|(id, _)| id.clone()).collect();
        let copies =
            s.copies_taken.iter().map(|(id, storage, _)| (id.clone(), storage.clone())).collect();
        output::BackupsExpired { backups, copies, stays: s.stays.clone() }
    }
}

/// Selects the backups to delete. From here on a user can no longer cancel it; those cancelled
/// before are left alone.
async fn select_backups(cx: &StepContext<App>, tx: &mut Tx, s: &mut State) -> Result<()> {
    s.taken.clear();
    for id in &s.backups {
        let Some(mut backup) = store::backups::get(tx, id).await.optional()? else { continue };
        let is_unlocked = !backup.pinned && backup.locked_until(cx.app.now()).is_none();
        let is_due = is_unlocked && backup.status == BackupStatus::Deleting;
        let Some(deleting) = backup.deleting.take().filter(|d| is_due && d.until <= cx.app.now())
        else {
            continue;
        };
        store::backups::update(tx, &backup).await?;
        s.taken.push((backup.id, deleting));
    }
    select_copies(cx, tx, s).await
}

/// Selects single copies to delete: only if another good copy stays, and the backup is neither in
/// use nor pinned.
async fn select_copies(cx: &StepContext<App>, tx: &mut Tx, s: &mut State) -> Result<()> {
    s.copies_taken.clear();
    let now = cx.app.now();
    let in_use = store::restores::in_use(tx).await?;
    for (id, storage) in &s.copies {
        let Some(mut backup) = store::backups::get(tx, id).await.optional()? else { continue };
        let is_being_read =
            in_use.contains(id) || backup.copies.iter().any(|c| c.status == BackupStatus::Running);
        let is_other_good_copy =
            |c: &StoredCopy| c.storage != *storage && c.is_good() && c.kind != REFLINK_KIND;
        if is_being_read
            || backup.pinned
            || !backup.is_good()
            || !backup.copies.iter().any(is_other_good_copy)
        {
            continue;
        }
        let is_unlocked =
            |c: &StoredCopy| c.lock.as_ref().and_then(|l| l.until).is_none_or(|t| t <= now);
        let Some(copy) = backup.copies.iter_mut().find(|c| c.storage == *storage && is_unlocked(c))
        else {
            continue;
        };
        let Some(until) = copy.deleting_until.take_if(|t| *t <= now) else { continue };
        s.copies_taken.push((backup.id.clone(), storage.clone(), until));
        store::backups::update(tx, &backup).await?;
    }
    Ok(())
}

async fn undo_selection(tx: &mut Tx, s: &State) -> Result<()> {
    for (id, deleting) in &s.taken {
        if let Some(mut backup) = store::backups::get(tx, id).await.optional()? {
            backup.deleting = Some(deleting.clone());
            store::backups::update(tx, &backup).await?;
        }
    }
    for (id, storage, until) in &s.copies_taken {
        let Some(mut backup) = store::backups::get(tx, id).await.optional()? else { continue };
        for copy in backup
            .copies
            .iter_mut()
            .filter(|c| c.storage == *storage && c.status == BackupStatus::Deleting)
        {
            copy.deleting_until = Some(*until);
        }
        store::backups::update(tx, &backup).await?;
    }
    Ok(())
}

async fn delete_selected(cx: &StepContext<App>, s: &mut State) -> Result<()> {
    let mut whole_backups = vec![];
    for (id, _) in &s.taken {
        whole_backups.push(backups::get(&cx.app, id).await?);
    }
    let mut single_copies = vec![];
    for (id, storage, _) in &s.copies_taken {
        // A user may have deleted the backup since, with all its copies.
        single_copies
            .extend(backups::get(&cx.app, id).await.optional()?.map(|backup| (backup, storage)));
    }
    let copies_of_whole = whole_backups.iter().flat_map(|b| b.copies.iter().map(move |c| (b, c)));
    let selected_copies = single_copies.iter().flat_map(|(b, storage)| {
        b.copies.iter().filter(move |c| c.storage == **storage).map(move |c| (b, c))
    });
    let copies: Vec<_> = copies_of_whole.chain(selected_copies).collect();
    delete_snapshots::delete_copies(cx, &copies, &mut s.stays).await
}

async fn delete_rows(cx: &StepContext<App>, tx: &mut Tx, s: &State) -> Result<()> {
    for (id, _) in &s.taken {
        if let Some(backup) = store::backups::get(tx, id).await.optional()? {
            undeletable::forget(tx, &backup, &s.stays, cx.app.now()).await?;
        }
    }
    for (id, storage, _) in &s.copies_taken {
        let Some(mut backup) = store::backups::get(tx, id).await.optional()? else { continue };
        undeletable::forget_copy(tx, &mut backup, storage, &s.stays, cx.app.now()).await?;
        settle(&mut backup);
        backups::update(tx, &backup).await?;
    }
    Ok(())
}
