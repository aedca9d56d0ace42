//! Delete a cluster in the recycle bin permanently, with all its backups. Its row stays, so that
//! old audit entries still show its name.

use crate::{
    App,
    ops::{
        backups::delete_snapshots,
        clusters::{addresses, delete::forget_backup_settings},
    },
    services::{
        backups,
        storages::{
            repositories,
            undeletable::{self, Refusals},
        },
    },
};
use mainstay_model::{
    ActionKind, ClusterId, Error, ErrorCode, Result, cluster::RecycleBinEntry, output,
};
use mainstay_operations::{Operation, StepContext, Tx, Wording, steps};
use mainstay_store as store;
use serde::{Deserialize, Serialize};

#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct State {
    pub cluster: ClusterId,
    /// Whether the cluster is purged only if its time in the recycle bin has ended.
    pub due_only: bool,
    /// The cluster's entry in the recycle bin, for an undo.
    #[serde(default)]
    pub bin: Option<RecycleBinEntry>,
    /// Storages that refused the deletion, and why.
    #[serde(default)]
    pub stays: Refusals,
}

const FORWARD: &str = "past the point of no return";

steps! {
    Take = db("take", "Remove the cluster from the recycle bin", undo),
    RemoveBackups = effect("remove_backups", "Delete its backups from every storage", no_undo(FORWARD)).no_return(),
    Forget = db("forget", "Remove its backups, schedules and keys from Mainstay", no_undo(FORWARD)),
}

pub struct PurgeCluster;

impl Operation for PurgeCluster {
    type AppState = App;
    type State = State;
    type Steps = Steps;
    const KIND: &'static str = "purge_cluster";
    const WORDING: Wording = Wording::new("Delete permanently", "could not delete {} permanently")
        .named("delete cluster permanently");

    async fn effect(
        &self,
        Effect::RemoveBackups: Effect,
        cx: &StepContext<App>,
        state: &mut State,
    ) -> Result<()> {
        delete_snapshots::delete_repositories(cx, &state.cluster, &mut state.stays).await
    }

    async fn db(
        &self,
        step: Db,
        cx: &StepContext<App>,
        tx: &mut Tx,
        state: &mut State,
    ) -> Result<()> {
        match step {
            Db::Take => take_from_bin(cx, tx, state).await,
            Db::Forget => forget(cx, tx, state).await,
        }
    }

    async fn undo_db(
        &self,
        UndoDb::Take: UndoDb,
        _cx: &StepContext<App>,
        tx: &mut Tx,
        state: &mut State,
    ) -> Result<()> {
        let mut cluster = store::clusters::get(tx, &state.cluster).await?;
        cluster.bin.clone_from(&state.bin);
        store::clusters::update(tx, &cluster).await
    }

    fn output(&self, state: &State) -> impl Serialize {
        output::ClusterPurged { cluster: state.cluster.clone(), stays: state.stays.clone() }
    }
}

/// Moves the cluster's entry in the recycle bin into `state`. Fails if the cluster is not deleted
/// or a backup is in use, and with `due_only` also if a backup is pinned or the entry has not
/// expired.
async fn take_from_bin(cx: &StepContext<App>, tx: &mut Tx, state: &mut State) -> Result<()> {
    let mut cluster = store::clusters::get(tx, &state.cluster).await?;
    let is_expired = |entry: &RecycleBinEntry| entry.until.is_some_and(|t| t <= cx.app.now());
    let pinned =
        store::backups::of_cluster(tx, &state.cluster).await?.iter().any(|backup| backup.pinned);
    if state.due_only && pinned {
        return Err(Error::conflict(
            ErrorCode::BackupPinned,
            format!("a backup of the deleted cluster {} is pinned", cluster.name),
        ));
    }
    if cluster.deleted_at.is_none()
        || state.due_only && !cluster.bin.as_ref().is_some_and(is_expired)
    {
        return Err(not_in_bin(cluster.name.as_str()));
    }
    backups::require_none_in_use(tx, &state.cluster).await?;
    state.bin = cluster.bin.take();
    store::clusters::update(tx, &cluster).await
}

pub(crate) fn not_in_bin(cluster: &str) -> Error {
    let list = ActionKind::ShowRecycleBin.action().short();
    let message =
        format!("cluster {cluster} is not in the recycle bin; {list} lists deleted clusters");
    Error::conflict(ErrorCode::NotInBin, message).with_action(list)
}

/// Removes the cluster's backups, backup settings, secrets and addresses from the store.
async fn forget(cx: &StepContext<App>, tx: &mut Tx, state: &State) -> Result<()> {
    for backup in store::backups::of_cluster(tx, &state.cluster).await? {
        store::backups::delete(tx, &backup.id).await?;
    }
    forget_backup_settings(tx, &state.cluster).await?;
    store::secrets::delete_owner(tx, state.cluster.as_str()).await?;
    addresses::release(tx, &state.cluster, &[], &["rw", "ro"]).await?;
    let mut cluster = store::clusters::get(tx, &state.cluster).await?;
    // The keys are kept while a repository that they open still exists.
    let has_repositories_left = undeletable::replace_with_repositories(
        tx,
        &state.cluster,
        cluster.name.as_str(),
        &state.stays,
        cx.app.now(),
    )
    .await?;
    if !has_repositories_left {
        store::secrets::delete_owner(tx, &repositories::keys_owner(&state.cluster)).await?;
    }
    cluster.phase_reason = Some("its backups were deleted too".into());
    store::clusters::update(tx, &cluster).await
}
