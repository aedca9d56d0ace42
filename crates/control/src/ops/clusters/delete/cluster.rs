//! Delete a cluster: disconnect its clients, make and verify a final backup, then remove the
//! endpoint, the nodes and the rows.
//!
//! If the final backup fails, nothing is deleted and clients can connect again. Earlier backups
//! stay, and the cluster goes to the recycle bin, unless the user chose to delete them too.

use crate::{
    App,
    ops::{
        backups::delete_snapshots,
        clusters::{
            addresses,
            delete::{final_backup, forget_backup_settings},
        },
        nodes::node_steps,
    },
    services::{
        backups::{self, wal_catalogue},
        clusters::{
            preconditions,
            routes::{self, RoutingMode},
            topology,
        },
        nodes::destroy,
        storages::{
            repositories,
            undeletable::{self, Refusals},
        },
    },
};
use mainstay_model::{
    ActionKind, ClusterId, Error, ErrorCode, NodeId, Result,
    cluster::{ClusterStatus, DesiredState, RecycleBinEntry},
    output,
    wal::WalArchiveState,
};
use mainstay_operations::{Operation, OperationOutcome, StepContext, Tx, Wording, steps};
use mainstay_store as store;
use serde::{Deserialize, Serialize};

#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct State {
    pub cluster: ClusterId,
    pub final_backup: bool,
    /// Whether the backups from before the final one stay.
    pub keep_backups: bool,
    /// How many days the cluster stays in the recycle bin. By default as long as its final backup,
    /// or for ever without one.
    #[serde(default)]
    pub bin_days: Option<i64>,
    pub wanted_before: Option<DesiredState>,
    pub nodes: Vec<NodeId>,
    pub backup: Option<mainstay_model::BackupId>,
    /// Storages that refused the deletion, and why.
    #[serde(default)]
    pub stays: Refusals,
    /// A sentence for each rented machine that is still paid for afterwards.
    #[serde(default)]
    pub kept_machines: Vec<String>,
}

const FORWARD: &str = "past the point of no return; the backups that are kept hold the data";

steps! {
    FinalBackup = effect("final_backup", "Disconnect all clients, then make the final backup and verify it", undo).disrupts(),
    Mark = db("mark", "Mark the cluster as being deleted", undo).disrupts(),
    CloseEndpoint = effect("close_endpoint", "Remove the endpoint", undo),
    RemoveNodes = effect("remove_nodes", "Stop the nodes and delete their data", no_undo(FORWARD)).no_return(),
    RemoveBackups = effect("remove_backups", "Delete the earlier backups", no_undo(FORWARD)),
    Forget = db("forget", "Remove the nodes and addresses", no_undo(FORWARD)),
}

pub struct DeleteCluster;

impl Operation for DeleteCluster {
    type AppState = App;
    type State = State;
    type Steps = Steps;
    const KIND: &'static str = "delete_cluster";
    const WORDING: Wording =
        Wording::new("Delete cluster", "could not delete {}").progress("Deleting {}", "Deleted {}");

    async fn check(&self, app: &App, s: &State) -> Result<()> {
        let nodes = app.cluster_nodes(&s.cluster).await?;
        preconditions::require_hosts(app, &nodes).await
    }

    async fn effect(&self, step: Effect, cx: &StepContext<App>, s: &mut State) -> Result<()> {
        match step {
            Effect::FinalBackup => {
                s.backup = Some(final_backup::make(cx, &s.cluster).await?);
                Ok(())
            }
            Effect::CloseEndpoint => routes::close(cx, &s.cluster).await,
            Effect::RemoveNodes => remove_nodes(cx, s).await,
            Effect::RemoveBackups => remove_backups(cx, s).await,
        }
    }

    async fn db(&self, step: Db, cx: &StepContext<App>, tx: &mut Tx, s: &mut State) -> Result<()> {
        match step {
            Db::Mark if s.final_backup && s.backup.is_none() => Err(Error::conflict(
                ErrorCode::NoFinalBackup,
                "the cluster is not deleted, as its final backup was skipped",
            )),
            Db::Mark => {
                if !s.keep_backups {
                    backups::require_none_in_use(tx, &s.cluster).await?;
                }
                s.nodes = store::nodes::of_cluster(tx, &s.cluster)
                    .await?
                    .into_iter()
                    .map(|n| n.id)
                    .collect();
                s.wanted_before =
                    Some(node_steps::set_wanted(tx, &s.cluster, DesiredState::Deleted).await?);
                node_steps::set_phase(
                    tx,
                    &s.cluster,
                    Some((ClusterStatus::Deleting, "being deleted")),
                )
                .await
            }
            Db::Forget => forget(cx, tx, s).await,
        }
    }

    async fn undo(&self, step: UndoEffect, cx: &StepContext<App>, s: &mut State) -> Result<()> {
        match step {
            // Where clients were disconnected for the final backup, its undo lets them in again.
            UndoEffect::CloseEndpoint if s.final_backup => Ok(()),
            UndoEffect::CloseEndpoint => reopen(cx, s).await,
            UndoEffect::FinalBackup => final_backup::open(cx, &s.cluster).await,
        }
    }

    async fn undo_db(
        &self,
        UndoDb::Mark: UndoDb,
        _cx: &StepContext<App>,
        tx: &mut Tx,
        s: &mut State,
    ) -> Result<()> {
        node_steps::set_wanted(tx, &s.cluster, s.wanted_before.unwrap_or(DesiredState::Running))
            .await?;
        if s.final_backup { Ok(()) } else { node_steps::set_phase(tx, &s.cluster, None).await }
    }

    /// A cluster stays if its deletion is abandoned before anything was deleted.
    async fn finished(
        &self,
        end: OperationOutcome<'_>,
        cx: &StepContext<App>,
        tx: &mut Tx,
        s: &mut State,
    ) -> Result<()> {
        if end == OperationOutcome::Abandoned
            && cx.may_have_run(Steps::Mark)
            && !cx.may_have_run(Steps::RemoveNodes)
            && !cx.has_passed(Steps::RemoveNodes)
        {
            node_steps::set_wanted(
                tx,
                &s.cluster,
                s.wanted_before.unwrap_or(DesiredState::Running),
            )
            .await?;
        }
        Ok(())
    }

    fn needs_step(&self, step: Steps, s: &State) -> bool {
        match step {
            Steps::FinalBackup => s.final_backup,
            Steps::RemoveBackups => !s.keep_backups,
            _ => true,
        }
    }

    fn output(&self, s: &State) -> impl Serialize {
        output::ClusterDeleted {
            cluster: s.cluster.clone(),
            backup: s.backup.clone(),
            stays: s.stays.clone(),
            destroyed_machines: vec![],
            kept_machines: s.kept_machines.clone(),
        }
    }
}

/// The endpoint of a stopped cluster stays closed.
async fn reopen(cx: &StepContext<App>, s: &State) -> Result<()> {
    match s.wanted_before {
        Some(DesiredState::Stopped) => {
            routes::set_mode(cx, &topology::load(&cx.app, &s.cluster).await?, &RoutingMode::Closed)
                .await
        }
        _ => routes::route_by_role(cx, &s.cluster).await,
    }
}

async fn remove_nodes(cx: &StepContext<App>, s: &State) -> Result<()> {
    let cluster = cx.app.cluster(&s.cluster).await?;
    destroy::remove_cluster_nodes(cx, &cluster, &s.nodes).await
}

async fn remove_backups(cx: &StepContext<App>, s: &mut State) -> Result<()> {
    if s.keep_backups {
        return Ok(());
    }
    match &s.backup {
        Some(last) => delete_snapshots::delete_all_but(cx, &s.cluster, last, &mut s.stays).await,
        None => delete_snapshots::delete_repositories(cx, &s.cluster, &mut s.stays).await,
    }
}

/// Removes the earlier backups and the WAL archive from the list.
async fn forget_backups(cx: &StepContext<App>, tx: &mut Tx, s: &State) -> Result<()> {
    let now = cx.app.now();
    let mut earlier = store::backups::of_cluster(tx, &s.cluster).await?;
    earlier.retain(|b| Some(&b.id) != s.backup.as_ref());
    for backup in &earlier {
        match &s.backup {
            Some(_) => undeletable::forget(tx, backup, &s.stays, now).await?,
            None => store::backups::delete(tx, &backup.id).await?,
        }
    }
    let cluster = store::clusters::get(tx, &s.cluster).await?;
    let name = cluster.name.as_str();
    if s.backup.is_none() {
        if !undeletable::forget_all(tx, &s.cluster, name, &s.stays, now).await? {
            store::secrets::delete_owner(tx, &repositories::keys_owner(&s.cluster)).await?;
        }
        return store::wal::delete_of_cluster(tx, &s.cluster).await;
    }
    for part in store::wal::parts(tx, &s.cluster).await? {
        if let Some(why) = s.stays.get(&part.storage) {
            store::undeletable_objects::put(tx, &undeletable::of_part(&part, name, why, now))
                .await?;
        }
    }
    store::wal::delete_of_cluster(tx, &s.cluster).await?;
    if cluster.pitr.is_some() {
        // If the cluster is restored from the recycle bin, WAL archiving starts again.
        let archive = WalArchiveState {
            chain: Some(wal_catalogue::new_chain(now)),
            ..WalArchiveState::default()
        };
        store::wal::put_archive_state(tx, &s.cluster, &archive).await?;
    }
    Ok(())
}

async fn forget(cx: &StepContext<App>, tx: &mut Tx, s: &State) -> Result<()> {
    if s.keep_backups {
        wal_catalogue::end_chain(tx, &s.cluster, cx.app.now(), "the cluster was deleted").await?;
    } else {
        forget_backups(cx, tx, s).await?;
    }
    for node in &s.nodes {
        store::nodes::delete(tx, node).await?;
    }
    let mut cluster = store::clusters::get(tx, &s.cluster).await?;
    cluster.primary = None;
    cluster.deleted_at = Some(cx.app.now());
    cluster.bin = into_bin(cx, tx, s).await?;
    // A cluster in the recycle bin keeps the addresses of its endpoints, so that clients find it
    // again.
    let endpoints: &[&str] = if cluster.bin.is_some() { &[] } else { &["rw", "ro"] };
    addresses::release(tx, &s.cluster, &s.nodes, endpoints).await?;
    let undelete = ActionKind::UndeleteCluster.action().short();
    let why = match &cluster.bin {
        Some(_) => format!("it is in the recycle bin; {undelete} restores it"),
        None if s.keep_backups => "it had no backup to restore it from".into(),
        None => "its backups were deleted too".into(),
    };
    cluster.phase = Some(ClusterStatus::Deleted);
    cluster.phase_reason = Some(why);
    store::clusters::update(tx, &cluster).await
}

/// Puts the cluster into the recycle bin and pauses its schedules. `None` if there is no backup to
/// restore it from.
async fn into_bin(
    cx: &StepContext<App>,
    tx: &mut Tx,
    s: &State,
) -> Result<Option<RecycleBinEntry>> {
    if store::backups::of_cluster(tx, &s.cluster).await?.is_empty()
        && store::wal::parts(tx, &s.cluster).await?.is_empty()
    {
        forget_backup_settings(tx, &s.cluster).await?;
        store::secrets::delete_owner(tx, s.cluster.as_str()).await?;
        return Ok(None);
    }
    for mut schedule in store::schedules::of_cluster(tx, &s.cluster).await? {
        schedule.next_at = None;
        store::schedules::update(tx, &schedule).await?;
    }
    let days = s.bin_days.or(s.final_backup.then_some(cx.app.options.final_backup_days));
    let until = days.map(|days| cx.app.now().plus_days(days));
    if let Some(id) = &s.backup {
        let mut last = store::backups::get(tx, id).await?;
        last.expires_at = until;
        store::backups::update(tx, &last).await?;
    }
    let shards = Some(store::clusters::get(tx, &s.cluster).await?.setup.shards.len() as u32)
        .filter(|shards| *shards > 0);
    Ok(Some(RecycleBinEntry { until, nodes: u32::try_from(s.nodes.len()).unwrap_or(1), shards }))
}
