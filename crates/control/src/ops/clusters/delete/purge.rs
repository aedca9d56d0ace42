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
        s: &mut State,
    ) -> Result<()> {
        delete_snapshots::delete_repositories(cx, &s.cluster, &mut s.stays).await
    }

    async fn db(&self, step: Db, cx: &StepContext<App>, tx: &mut Tx, s: &mut State) -> Result<()> {
        match step {
            Db::Take => take_from_bin(cx, tx, s).await,
            Db::Forget => forget(cx, tx, s).await,
        }
    }

    async fn undo_db(
        &self,
        UndoDb::Take: UndoDb,
        _cx: &StepContext<App>,
        tx: &mut Tx,
        s: &mut State,
    ) -> Result<()> {
        let mut cluster = store::clusters::get(tx, &s.cluster).await?;
        cluster.bin.clone_from(&s.bin);
        store::clusters::update(tx, &cluster).await
    }

    fn output(&self, s: &State) -> impl Serialize {
        output::ClusterPurged { cluster: s.cluster.clone(), stays: s.stays.clone() }
    }
}

async fn take_from_bin(cx: &StepContext<App>, tx: &mut Tx, s: &mut State) -> Result<()> {
    let mut cluster = store::clusters::get(tx, &s.cluster).await?;
    let is_expired = |b: &RecycleBinEntry| b.until.is_some_and(|t| t <= cx.app.now());
    let pinned = store::backups::of_cluster(tx, &s.cluster).await?.iter().any(|b| b.pinned);
    if s.due_only && pinned {
        return Err(Error::conflict(
            ErrorCode::BackupPinned,
            format!("a backup of the deleted cluster {} is pinned", cluster.name),
        ));
    }
    if cluster.deleted_at.is_none() || s.due_only && !cluster.bin.as_ref().is_some_and(is_expired) {
        return Err(not_in_bin(cluster.name.as_str()));
    }
    backups::require_none_in_use(tx, &s.cluster).await?;
    s.bin = cluster.bin.take();
    store::clusters::update(tx, &cluster).await
}

pub(crate) fn not_in_bin(cluster: &str) -> Error {
    let list = ActionKind::ShowRecycleBin.action().short();
    let why = format!("cluster {cluster} is not in the recycle bin; {list} lists deleted clusters");
    Error::conflict(ErrorCode::NotInBin, why).with_action(list)
}

async fn forget(cx: &StepContext<App>, tx: &mut Tx, s: &State) -> Result<()> {
    for backup in store::backups::of_cluster(tx, &s.cluster).await? {
        store::backups::delete(tx, &backup.id).await?;
    }
    forget_backup_settings(tx, &s.cluster).await?;
    store::secrets::delete_owner(tx, s.cluster.as_str()).await?;
    addresses::release(tx, &s.cluster, &[], &["rw", "ro"]).await?;
    let mut cluster = store::clusters::get(tx, &s.cluster).await?;
    if !undeletable::forget_all(tx, &s.cluster, cluster.name.as_str(), &s.stays, cx.app.now())
        .await?
    {
        store::secrets::delete_owner(tx, &repositories::keys_owner(&s.cluster)).await?;
    }
    cluster.phase_reason = Some("its backups were deleted too".into());
    store::clusters::update(tx, &cluster).await
}
