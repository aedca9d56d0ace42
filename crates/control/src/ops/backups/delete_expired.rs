//! Delete the backups that retention announced, unless a user cancelled it: from every storage
//! first, from the list last. Only backups in Mainstay's list are deleted, never what a storage
//! happens to contain.
//!
//! Also deletes single copies that expire before their backup does. Such a backup keeps another
//! good copy.

use crate::{
    App,
    ops::backups::{back_up::update_status_from_copies, delete_snapshots},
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
    /// The backups that retention proposes. The first step checks each again, and fills `taken`.
    pub backups: Vec<BackupId>,
    /// Single copies of backups that stay.
    #[serde(default)]
    pub copies: Vec<(BackupId, StorageId)>,
    /// The backups that were selected, with their announcement for an undo.
    #[serde(default)]
    pub taken: Vec<(BackupId, PendingDeletion)>,
    /// The single copies that were selected, each with the end of its grace period for an undo.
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

/// The reason why the last steps have no undo.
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
        state: &mut State,
    ) -> Result<()> {
        delete_selected(cx, state).await
    }

    async fn db(
        &self,
        step: Db,
        cx: &StepContext<App>,
        tx: &mut Tx,
        state: &mut State,
    ) -> Result<()> {
        match step {
            Db::Take => select_backups(cx, tx, state).await,
            Db::Forget => delete_rows(cx, tx, state).await,
        }
    }

    async fn undo_db(
        &self,
        UndoDb::Take: UndoDb,
        _cx: &StepContext<App>,
        tx: &mut Tx,
        state: &mut State,
    ) -> Result<()> {
        undo_selection(tx, state).await
    }

    fn output(&self, state: &State) -> impl Serialize {
        let backups = state.taken.iter().map(|(id, _)| id.clone()).collect();
        let copies = state
            .copies_taken
            .iter()
            .map(|(id, storage, _)| (id.clone(), storage.clone()))
            .collect();
        output::BackupsExpired { backups, copies, stays: state.stays.clone() }
    }
}

/// Selects the backups to delete. From here on a user can no longer cancel it; those cancelled
/// before are left alone.
async fn select_backups(cx: &StepContext<App>, tx: &mut Tx, state: &mut State) -> Result<()> {
    state.taken.clear();
    for id in &state.backups {
        let Some(mut backup) = store::backups::get(tx, id).await.optional()? else { continue };
        let is_unlocked = !backup.pinned && backup.locked_until(cx.app.now()).is_none();
        let is_due = is_unlocked && backup.status == BackupStatus::Deleting;
        let Some(deleting) = backup.deleting.take().filter(|d| is_due && d.until <= cx.app.now())
        else {
            continue;
        };
        store::backups::update(tx, &backup).await?;
        state.taken.push((backup.id, deleting));
    }
    select_copies(cx, tx, state).await
}

/// Selects single copies to delete: only if another good copy stays, and the backup is neither in
/// use nor pinned.
async fn select_copies(cx: &StepContext<App>, tx: &mut Tx, state: &mut State) -> Result<()> {
    state.copies_taken.clear();
    let now = cx.app.now();
    let in_use = store::restores::backups_in_use(tx).await?;
    for (id, storage) in &state.copies {
        let Some(mut backup) = store::backups::get(tx, id).await.optional()? else { continue };
        let is_being_read = in_use.contains(id)
            || backup.copies.iter().any(|copy| copy.status == BackupStatus::Running);
        let is_other_good_copy = |copy: &StoredCopy| {
            copy.storage != *storage && copy.is_good() && copy.kind != REFLINK_KIND
        };
        if is_being_read
            || backup.pinned
            || !backup.is_good()
            || !backup.copies.iter().any(is_other_good_copy)
        {
            continue;
        }
        let is_unlocked =
            |copy: &StoredCopy| copy.lock.as_ref().and_then(|l| l.until).is_none_or(|t| t <= now);
        let Some(copy) =
            backup.copies.iter_mut().find(|copy| copy.storage == *storage && is_unlocked(copy))
        else {
            continue;
        };
        // Without `deleting_until`, a user can no longer cancel the deletion.
        let Some(until) = copy.deleting_until.take_if(|t| *t <= now) else { continue };
        state.copies_taken.push((backup.id.clone(), storage.clone(), until));
        store::backups::update(tx, &backup).await?;
    }
    Ok(())
}

/// Puts the announcements back, so that a user can cancel these deletions again.
async fn undo_selection(tx: &mut Tx, state: &State) -> Result<()> {
    for (id, deleting) in &state.taken {
        if let Some(mut backup) = store::backups::get(tx, id).await.optional()? {
            backup.deleting = Some(deleting.clone());
            store::backups::update(tx, &backup).await?;
        }
    }
    for (id, storage, until) in &state.copies_taken {
        let Some(mut backup) = store::backups::get(tx, id).await.optional()? else { continue };
        for copy in backup
            .copies
            .iter_mut()
            .filter(|copy| copy.storage == *storage && copy.status == BackupStatus::Deleting)
        {
            copy.deleting_until = Some(*until);
        }
        store::backups::update(tx, &backup).await?;
    }
    Ok(())
}

async fn delete_selected(cx: &StepContext<App>, state: &mut State) -> Result<()> {
    let mut whole_backups = vec![];
    for (id, _) in &state.taken {
        whole_backups.push(backups::get(&cx.app, id).await?);
    }
    let mut single_copies = vec![];
    for (id, storage, _) in &state.copies_taken {
        // A user may have deleted the backup since, with all its copies.
        single_copies
            .extend(backups::get(&cx.app, id).await.optional()?.map(|backup| (backup, storage)));
    }
    let copies_of_whole =
        whole_backups.iter().flat_map(|b| b.copies.iter().map(move |copy| (b, copy)));
    let selected_copies = single_copies.iter().flat_map(|(b, storage)| {
        b.copies.iter().filter(move |copy| copy.storage == **storage).map(move |copy| (b, copy))
    });
    let copies: Vec<_> = copies_of_whole.chain(selected_copies).collect();
    delete_snapshots::delete_copies(cx, &copies, &mut state.stays).await
}

async fn delete_rows(cx: &StepContext<App>, tx: &mut Tx, state: &State) -> Result<()> {
    for (id, _) in &state.taken {
        if let Some(backup) = store::backups::get(tx, id).await.optional()? {
            undeletable::forget_backup(tx, &backup, &state.stays, cx.app.now()).await?;
        }
    }
    for (id, storage, _) in &state.copies_taken {
        let Some(mut backup) = store::backups::get(tx, id).await.optional()? else { continue };
        undeletable::forget_copy(tx, &mut backup, storage, &state.stays, cx.app.now()).await?;
        update_status_from_copies(&mut backup);
        backups::update(tx, &backup).await?;
    }
    Ok(())
}
