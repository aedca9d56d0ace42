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
    /// Whether a final backup is made.
    pub final_backup: bool,
    /// Whether the backups from before the final one stay.
    pub keep_backups: bool,
    /// How many days the cluster stays in the recycle bin. By default as long as its final backup,
    /// or for ever without one.
    #[serde(default)]
    pub bin_days: Option<i64>,
    /// The cluster's desired state before the deletion, for an undo.
    pub wanted_before: Option<DesiredState>,
    /// The nodes to remove, as the step `mark` found them.
    pub nodes: Vec<NodeId>,
    /// The final backup, once it is made.
    pub backup: Option<mainstay_model::BackupId>,
    /// Storages that refused the deletion, and why.
    #[serde(default)]
    pub stays: Refusals,
    /// A sentence for each rented machine that is still paid for afterwards.
    #[serde(default)]
    pub kept_machines: Vec<String>,
    /// Whether the user accepts the loss of volatile data.
    #[serde(default)]
    pub allows_data_loss: bool,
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

    async fn check(&self, app: &App, state: &State) -> Result<()> {
        let nodes = app.cluster_nodes(&state.cluster).await?;
        preconditions::require_hosts(app, &nodes).await
    }

    async fn effect(&self, step: Effect, cx: &StepContext<App>, state: &mut State) -> Result<()> {
        match step {
            Effect::FinalBackup => {
                state.backup =
                    Some(final_backup::make(cx, &state.cluster, state.allows_data_loss).await?);
                Ok(())
            }
            Effect::CloseEndpoint => routes::close(cx, &state.cluster).await,
            Effect::RemoveNodes => remove_nodes(cx, state).await,
            Effect::RemoveBackups => remove_backups(cx, state).await,
        }
    }

    async fn db(
        &self,
        step: Db,
        cx: &StepContext<App>,
        tx: &mut Tx,
        state: &mut State,
    ) -> Result<()> {
        match step {
            Db::Mark if state.final_backup && state.backup.is_none() => Err(Error::conflict(
                ErrorCode::NoFinalBackup,
                "the cluster is not deleted, as its final backup was skipped",
            )),
            Db::Mark => {
                if !state.keep_backups {
                    backups::require_none_in_use(tx, &state.cluster).await?;
                }
                state.nodes = store::nodes::of_cluster(tx, &state.cluster)
                    .await?
                    .into_iter()
                    .map(|n| n.id)
                    .collect();
                state.wanted_before =
                    Some(node_steps::set_wanted(tx, &state.cluster, DesiredState::Deleted).await?);
                node_steps::set_phase(
                    tx,
                    &state.cluster,
                    Some((ClusterStatus::Deleting, "being deleted")),
                )
                .await
            }
            Db::Forget => forget(cx, tx, state).await,
        }
    }

    async fn undo(&self, step: UndoEffect, cx: &StepContext<App>, state: &mut State) -> Result<()> {
        match step {
            // Where clients were disconnected for the final backup, its undo lets them in again.
            UndoEffect::CloseEndpoint if state.final_backup => Ok(()),
            UndoEffect::CloseEndpoint => reopen(cx, state).await,
            UndoEffect::FinalBackup => final_backup::open(cx, &state.cluster).await,
        }
    }

    async fn undo_db(
        &self,
        UndoDb::Mark: UndoDb,
        _cx: &StepContext<App>,
        tx: &mut Tx,
        state: &mut State,
    ) -> Result<()> {
        node_steps::set_wanted(
            tx,
            &state.cluster,
            state.wanted_before.unwrap_or(DesiredState::Running),
        )
        .await?;
        // With a final backup, the undo of that step clears the phase.
        if state.final_backup {
            Ok(())
        } else {
            node_steps::set_phase(tx, &state.cluster, None).await
        }
    }

    /// A cluster stays if its deletion is abandoned before anything was deleted.
    async fn finished(
        &self,
        end: OperationOutcome<'_>,
        cx: &StepContext<App>,
        tx: &mut Tx,
        state: &mut State,
    ) -> Result<()> {
        if end == OperationOutcome::Abandoned
            && cx.may_have_run(Steps::Mark)
            && !cx.may_have_run(Steps::RemoveNodes)
            && !cx.has_passed(Steps::RemoveNodes)
        {
            node_steps::set_wanted(
                tx,
                &state.cluster,
                state.wanted_before.unwrap_or(DesiredState::Running),
            )
            .await?;
        }
        Ok(())
    }

    fn needs_step(&self, step: Steps, state: &State) -> bool {
        match step {
            Steps::FinalBackup => state.final_backup,
            Steps::RemoveBackups => !state.keep_backups,
            _ => true,
        }
    }

    fn output(&self, state: &State) -> impl Serialize {
        output::ClusterDeleted {
            cluster: state.cluster.clone(),
            backup: state.backup.clone(),
            stays: state.stays.clone(),
            destroyed_machines: vec![],
            kept_machines: state.kept_machines.clone(),
        }
    }
}

/// Restores the endpoint when the deletion is undone. That of a stopped cluster stays closed.
async fn reopen(cx: &StepContext<App>, state: &State) -> Result<()> {
    match state.wanted_before {
        Some(DesiredState::Stopped) => {
            routes::set_mode(
                cx,
                &topology::load(&cx.app, &state.cluster).await?,
                &RoutingMode::Closed,
            )
            .await
        }
        _ => routes::route_by_role(cx, &state.cluster).await,
    }
}

async fn remove_nodes(cx: &StepContext<App>, state: &State) -> Result<()> {
    let cluster = cx.app.cluster(&state.cluster).await?;
    destroy::remove_cluster_nodes(cx, &cluster, &state.nodes).await
}

/// Deletes from the storages everything but the final backup. Without a final backup, it deletes
/// the cluster's whole repositories.
async fn remove_backups(cx: &StepContext<App>, state: &mut State) -> Result<()> {
    if state.keep_backups {
        return Ok(());
    }
    match &state.backup {
        Some(last) => {
            delete_snapshots::delete_all_but(cx, &state.cluster, last, &mut state.stays).await
        }
        None => delete_snapshots::delete_repositories(cx, &state.cluster, &mut state.stays).await,
    }
}

/// Removes the earlier backups and the WAL archive from the store, and records what a storage has
/// refused to delete, so that it is deleted later.
async fn forget_backups(cx: &StepContext<App>, tx: &mut Tx, state: &State) -> Result<()> {
    let now = cx.app.now();
    let mut earlier = store::backups::of_cluster(tx, &state.cluster).await?;
    earlier.retain(|b| Some(&b.id) != state.backup.as_ref());
    for backup in &earlier {
        match &state.backup {
            Some(_) => undeletable::forget_backup(tx, backup, &state.stays, now).await?,
            None => store::backups::delete(tx, &backup.id).await?,
        }
    }
    let cluster = store::clusters::get(tx, &state.cluster).await?;
    let name = cluster.name.as_str();
    if state.backup.is_none() {
        // The keys are kept while a repository that they open still exists.
        let has_repositories_left =
            undeletable::replace_with_repositories(tx, &state.cluster, name, &state.stays, now)
                .await?;
        if !has_repositories_left {
            store::secrets::delete_owner(tx, &repositories::keys_owner(&state.cluster)).await?;
        }
        return store::wal::delete_of_cluster(tx, &state.cluster).await;
    }
    for part in store::wal::parts(tx, &state.cluster).await? {
        if let Some(reason) = state.stays.get(&part.storage) {
            store::undeletable_objects::put(
                tx,
                &undeletable::wal_part_record(&part, name, reason, now),
            )
            .await?;
        }
    }
    store::wal::delete_of_cluster(tx, &state.cluster).await?;
    if cluster.pitr.is_some() {
        // If the cluster is restored from the recycle bin, WAL archiving starts again.
        let archive = WalArchiveState {
            chain: Some(wal_catalogue::new_chain(now)),
            ..WalArchiveState::default()
        };
        store::wal::put_archive_state(tx, &state.cluster, &archive).await?;
    }
    Ok(())
}

/// Removes the rows of the nodes, and marks the cluster as deleted. Its own row stays.
async fn forget(cx: &StepContext<App>, tx: &mut Tx, state: &State) -> Result<()> {
    if state.keep_backups {
        wal_catalogue::end_chain(tx, &state.cluster, cx.app.now(), "the cluster was deleted")
            .await?;
    } else {
        forget_backups(cx, tx, state).await?;
    }
    for node in &state.nodes {
        store::nodes::delete(tx, node).await?;
    }
    let mut cluster = store::clusters::get(tx, &state.cluster).await?;
    cluster.primary = None;
    cluster.deleted_at = Some(cx.app.now());
    cluster.bin = move_to_bin(cx, tx, state).await?;
    // A cluster in the recycle bin keeps the addresses of its endpoints, so that clients find it
    // again.
    let endpoints: &[&str] = if cluster.bin.is_some() { &[] } else { &["rw", "ro"] };
    addresses::release(tx, &state.cluster, &state.nodes, endpoints).await?;
    let undelete = ActionKind::UndeleteCluster.action().short();
    let reason = match &cluster.bin {
        Some(_) => format!("it is in the recycle bin; {undelete} restores it"),
        None if state.keep_backups => "it had no backup to restore it from".into(),
        None => "its backups were deleted too".into(),
    };
    cluster.phase = Some(ClusterStatus::Deleted);
    cluster.phase_reason = Some(reason);
    store::clusters::update(tx, &cluster).await
}

/// Puts the cluster into the recycle bin and pauses its schedules. `None` if there is no backup to
/// restore it from. Then its backup settings and secrets are deleted instead.
async fn move_to_bin(
    cx: &StepContext<App>,
    tx: &mut Tx,
    state: &State,
) -> Result<Option<RecycleBinEntry>> {
    if store::backups::of_cluster(tx, &state.cluster).await?.is_empty()
        && store::wal::parts(tx, &state.cluster).await?.is_empty()
    {
        forget_backup_settings(tx, &state.cluster).await?;
        store::secrets::delete_owner(tx, state.cluster.as_str()).await?;
        return Ok(None);
    }
    for mut schedule in store::schedules::of_cluster(tx, &state.cluster).await? {
        schedule.next_at = None;
        store::schedules::update(tx, &schedule).await?;
    }
    let days = state.bin_days.or(state.final_backup.then_some(cx.app.options.final_backup_days));
    let until = days.map(|days| cx.app.now().plus_days(days));
    if let Some(id) = &state.backup {
        let mut last = store::backups::get(tx, id).await?;
        last.expires_at = until;
        store::backups::update(tx, &last).await?;
    }
    let shards = Some(store::clusters::get(tx, &state.cluster).await?.setup.shards.len() as u32)
        .filter(|shards| *shards > 0);
    Ok(Some(RecycleBinEntry {
        until,
        nodes: u32::try_from(state.nodes.len()).unwrap_or(1),
        shards,
    }))
}
