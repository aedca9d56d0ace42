//! Restores: computes a plan, and starts a restore only if the confirmed plan still holds.

pub(crate) mod clones;
pub mod control_plane_kit;
mod delta;
pub mod disaster;
pub mod extract;
mod kept_data;
pub mod missing_rows;
pub mod open;
pub mod planning;
pub mod reconcile;
pub mod recovery;
pub mod recovery_keys;
pub mod recovery_kit;
pub mod recycle_bin;
pub mod rehearsals;
pub mod source;
mod space;
pub mod stale_database;
mod steps;

pub use planning::{PlannedRestore, plan};
pub use source::RestoreRequest;

use crate::{
    Actor, App, app,
    ops::{
        self,
        backups::first_backup,
        restores::{fresh_backup, restore_delta, restore_in_place, restore_new, undo_restore},
    },
    plan::{backups::damage, nodes::slot_map},
    requests::{self, backups::schedules, clusters::protection},
    services::{
        self,
        clusters::data_loss::{self, Disruption, Scope},
        hosts::engines,
        people::projects,
        restores::replaced_data,
    },
};
use mainstay_model::{
    BackupId, ClusterName, Error, ErrorCode, ErrorKind, OperationId, OptionalExtension, ProjectId,
    RestoreId, Result,
    backup::BackupStatus,
    cluster::{Cluster, ClusterMode, CopyConfig},
    credentials::Accounts,
    node::Node,
    restore::{Restore, RestoreStatus},
};
use mainstay_operations::{LockMode, Operation, Submission, Tx};
use mainstay_store as store;
use mainstay_store::{Page, Paging, restores::RestoreFilter};

/// Runs the confirmed plan. Fails if the plan would be different now.
pub async fn run(
    app: &App,
    by: &Actor,
    project: &ProjectId,
    request: &RestoreRequest,
    hash: &str,
) -> Result<(Restore, OperationId)> {
    let planned = plan(app, project, request).await?;
    if planned.hash != hash {
        return Err(Error::new(
            ErrorKind::Stale,
            ErrorCode::Stale,
            "the plan has changed since it was shown; review the new plan and confirm again",
        ));
    }
    if let Some(target) = &planned.target {
        app::require_confirmation(request.confirm.as_deref(), target.name.as_str())?;
    }
    start(app, by, project, planned).await
}

/// Starts a planned restore without asking for a confirmation. It waits a little for automatic work
/// that locks the cluster.
pub(crate) async fn start(
    app: &App,
    by: &Actor,
    project: &ProjectId,
    planned: PlannedRestore,
) -> Result<(Restore, OperationId)> {
    // The future is large, and a dry run of a remedy nests it deeply.
    let submit = || Box::pin(start_once(app, by, project, planned.clone()));
    requests::submit::retry_during_automatic_work(app, submit).await
}

async fn start_once(
    app: &App,
    by: &Actor,
    project: &ProjectId,
    planned: PlannedRestore,
) -> Result<(Restore, OperationId)> {
    let prepared = prepare(app, by, project, planned, None).await?;
    let row = prepared.row.clone();
    let mut tx = app.store.begin_write().await?;
    let operation = prepared.write(app, &mut tx).await?;
    store::commit(tx).await?;
    app.runner.wake();
    Ok((row, operation))
}

/// A restore that starts when it is written to the store.
pub(crate) struct PreparedRestore {
    pub row: Restore,
    submit: Submission,
    target: Target,
}

enum Target {
    Existing(Box<Cluster>),
    New { cluster: Box<Cluster>, nodes: Vec<Node>, accounts: Accounts },
}

impl PreparedRestore {
    /// Wraps the restore in an operation that first waits for `backup_operation`, which makes the
    /// backup to restore.
    pub fn after_backup(mut self, backup_operation: OperationId) -> Result<Self> {
        self.submit.kind = match self.target {
            Target::Existing(_) => fresh_backup::RefreshLatest::KIND,
            Target::New { .. } => fresh_backup::CopyLatest::KIND,
        };
        self.submit.state = serde_json::to_value(fresh_backup::State {
            backup_operation: Some(backup_operation),
            then: &self.submit.state,
        })
        .map_err(Error::internal)?;
        Ok(self)
    }

    /// Writes to the caller's transaction. The caller wakes the runner after the commit.
    pub async fn write(self, app: &App, tx: &mut Tx) -> Result<OperationId> {
        // Its deletion may have begun since the plan was made.
        let backup = store::backups::get(tx, &self.row.backup).await?;
        if backup.status == BackupStatus::Deleting {
            return Err(services::backups::not_restorable_error(&backup));
        }
        match &self.target {
            Target::Existing(cluster) => services::clusters::require_unchanged(tx, cluster).await?,
            Target::New { cluster, nodes, accounts } => {
                services::clusters::insert_rows(app, tx, cluster, nodes, accounts).await?;
                schedules::copy_to_restored_cluster(app, tx, &backup.cluster, cluster).await?;
            }
        }
        store::restores::insert(tx, &self.row).await?;
        app.runner.submit_in(tx, self.submit).await
    }
}

/// Builds the rows and the operation of a planned restore, and stores nothing. `group` is set for a
/// member of a group, whose restores wait for each other.
pub(crate) async fn prepare(
    app: &App,
    by: &Actor,
    project: &ProjectId,
    planned: PlannedRestore,
    group: Option<&str>,
) -> Result<PreparedRestore> {
    match planned.target.clone() {
        Some(target) => {
            // An undo returns to the files of the stopped servers, or else to the safety backup.
            let disruption = match &planned.overwrite {
                None => Some(Disruption::Stop),
                Some(overwrite) => (!overwrite.skip_safety_backup).then_some(Disruption::Deletion),
            };
            if let Some(disruption) = disruption {
                data_loss::guard(app, &target, disruption, Scope::Cluster, by.allows_data_loss)
                    .await?;
            }
            prepare_in_place(app, by, planned, target, group, ReplacedData::Kept)
        }
        None => prepare_new(app, by, project, planned, group).await,
    }
}

/// Builds the row of a restore into a new cluster that starts now.
pub(crate) fn new_running_row(app: &App, backup: &BackupId, target: &Cluster) -> Restore {
    Restore {
        id: RestoreId::new(),
        project: target.project.clone(),
        backup: backup.clone(),
        target: target.id.clone(),
        target_name: target.name.to_string(),
        in_place: false,
        status: RestoreStatus::Running,
        started_at: app.now(),
        finished_at: None,
        previous_label: None,
        previous_node: None,
        previous_voters: vec![],
        previous_backup: None,
        previous_until: None,
        safety_backup: None,
        error: None,
        until: None,
        differences: vec![],
        undoes: None,
        skipped_safety_backup: false,
        error_actions: vec![],
    }
}

/// What happens to the data that a restore in place replaces.
#[derive(Clone, Copy)]
pub(crate) enum ReplacedData {
    /// It is kept for an undo.
    Kept,
    /// The restore refreshes a copy, whose old data is not needed.
    Discarded,
}

/// Prepares a restore into an existing cluster.
pub(crate) fn prepare_in_place(
    app: &App,
    by: &Actor,
    planned: PlannedRestore,
    target: Cluster,
    group: Option<&str>,
    replaced: ReplacedData,
) -> Result<PreparedRestore> {
    let mut row = Restore {
        until: planned.until,
        in_place: true,
        ..new_running_row(app, &planned.backup.id, &target)
    };
    let state = restore_in_place::State {
        returning: vec![],
        delta: None,
        reseeded: Default::default(),
        coverages: Default::default(),
        found_settings: Default::default(),
        shards: slot_map::for_restore(&target, planned.backup.metadata.as_ref()),
        cluster: target.id.clone(),
        restore: row.id.clone(),
        backup: planned.backup.id.clone(),
        storage: planned.plan.storage.clone(),
        until: planned.until,
        node: target
            .primary
            .clone()
            .ok_or_else(|| Error::conflict(ErrorCode::NoPrimary, "the cluster has no primary"))?,
        safety: None,
        group: group.map(Into::into),
        away_from: None,
        away_until: None,
        was_stopped: false,
        refused: None,
        emptied: None,
        refresh: matches!(replaced, ReplacedData::Discarded),
        masking_revision: CopyConfig::MASKING_REVISION,
        voters: vec![],
        accepted: planned.accept_differences.then(Vec::new),
        notes: vec![],
        upgrade: planned.upgrade.map(|to| (ops::clusters::upgrade::release_of(&target), to)),
    };
    let subject = Some(ops::submit::subject(&target));
    let submit = match planned.overwrite {
        Some(delta::Overwrite { skip_safety_backup, undoes }) => {
            row.undoes.clone_from(&undoes);
            row.skipped_safety_backup = skip_safety_backup;
            let state =
                restore_delta::State { base: state, skip_safety_backup, undoes, staged: None };
            ops::submit::submission::<restore_delta::DeltaRestore>(
                &state,
                subject,
                LockMode::Exclusive,
                &by.name,
            )?
        }
        None => ops::submit::submission::<restore_in_place::RestoreInPlace>(
            &state,
            subject,
            LockMode::Exclusive,
            &by.name,
        )?,
    };
    Ok(PreparedRestore { row, submit, target: Target::Existing(Box::new(target)) })
}

/// Prepares a restore into a new cluster, which gets one node, or one for each shard. It inherits
/// the settings of the cluster that was backed up, and its protection unless it is a copy.
async fn prepare_new(
    app: &App,
    by: &Actor,
    project: &ProjectId,
    planned: PlannedRestore,
    group: Option<&str>,
) -> Result<PreparedRestore> {
    let project = projects::resolve(app, project.as_str()).await?;
    let (entry, version) = engines::choose_for_data(
        app,
        &planned.backup.engine,
        &planned.backup.engine_version,
        ClusterMode::Single,
        true,
    )
    .await?;
    let deployment = services::clusters::Deployment {
        hosts: vec![],
        name: ClusterName::parse(&planned.plan.target)?,
        engine: entry.name,
        version,
        mode: ClusterMode::Single,
        replicas: 0,
        shards: planned.shards,
        port: entry.default_port,
        plan: None,
        warnings: vec![],
    };
    let mut cluster = services::clusters::new_cluster_record(app, &project, &deployment);
    cluster.phase_reason = Some("being restored from a backup".into());
    if let Some(origin) = planned.origin.clone() {
        cluster.settings = origin.settings;
        // With the original's URL, the new cluster would send its users to the original.
        if let Some(name) = engines::public_url_setting(app, &cluster.engine).await? {
            cluster.settings.remove(&name);
        }
        cluster.setup = origin.setup.for_new_nodes();
    }
    protection::restored_access(app, &planned.backup.cluster, None).await?.apply_to(&mut cluster);
    cluster
        .settings
        .extend(planned.backup.metadata.iter().flat_map(|facts| facts.fixed_settings.clone()));
    cluster.setup.copy = planned.copy;
    let mut first_backup = first_backup::Progress::Skipped;
    if cluster.setup.copy.is_none() {
        protection::inherit(app, &mut cluster, planned.origin.as_ref()).await?;
        first_backup = first_backup::Progress::after_restore(app, planned.backup.data_bytes);
    }
    let host = match &planned.shares_with {
        Some(node) => services::hosts::placement::name_if_free(app, &cluster, &node.host).await?,
        None => None,
    };
    let nodes = services::clusters::new_node_records(
        app,
        &mut cluster,
        deployment.shards,
        1,
        host.as_slice(),
    )
    .await?;
    let metadata = planned.backup.metadata.as_ref();
    let accounts = services::clusters::accounts_for_backup(app, &cluster, metadata).await?;
    let row =
        Restore { until: planned.until, ..new_running_row(app, &planned.backup.id, &cluster) };
    let node = nodes[0].id.clone();
    let new = restore_new::State::new(
        cluster.id.clone(),
        node,
        deployment.port,
        row.id.clone(),
        planned.backup.id.clone(),
        planned.plan.storage.clone(),
    )
    .until(planned.until)
    .with_first_backup(first_backup);
    let state = restore_new::State {
        group: group.map(Into::into),
        accepted: planned.accept_differences.then(Vec::new),
        ..new
    };
    let submit = ops::submit::submission::<restore_new::RestoreNew>(
        &state,
        Some(ops::submit::subject(&cluster)),
        LockMode::Exclusive,
        &by.name,
    )?;
    Ok(PreparedRestore {
        row,
        submit,
        target: Target::New { cluster: Box::new(cluster), nodes, accounts },
    })
}

pub async fn resolve(app: &App, project: &ProjectId, id: &str) -> Result<Restore> {
    let missing = || Error::no_such_id("restore", id, "`mainstay restore list`");
    let id = RestoreId::parse(id).ok_or_else(missing)?;
    let row = store::restores::get(&mut *app.store.read().await?, &id).await?;
    if &row.project == project { Ok(row) } else { Err(missing()) }
}

pub async fn list(app: &App, filter: &RestoreFilter, paging: &Paging) -> Result<Page<Restore>> {
    store::restores::list(&mut *app.store.read().await?, filter, paging).await
}

/// Returns to the data that the restore replaced. Undoing it again returns to the restored data.
pub async fn undo(app: &App, by: &Actor, restore: &Restore) -> Result<OperationId> {
    if let Some(planned) = plan_undo_by_backup(app, restore).await? {
        return Ok(start(app, by, &restore.project, planned).await?.1);
    }
    let (cluster, state) = plan_undo(app, restore).await?;
    requests::submit::guard_stop(app, by, &cluster).await?;
    let to = Some(&state.node).filter(|_| cluster.is_multi_primary());
    requests::submit::submit_and_redirect::<undo_restore::UndoRestore>(
        app, by, &cluster, &state, to,
    )
    .await
}

/// Plans the undo of a delta restore, which is a delta restore of its safety backup. The result is
/// `None` if no backup is kept for an undo.
pub async fn plan_undo_by_backup(app: &App, restore: &Restore) -> Result<Option<PlannedRestore>> {
    let is_done = restore.status != RestoreStatus::Running;
    let is_kept = restore.previous_until.is_some_and(|until| until > app.now());
    let Some(backup) = restore.previous_backup.as_ref().filter(|_| is_done && is_kept) else {
        return Ok(None);
    };
    let request = RestoreRequest {
        backup: Some(backup.to_string()),
        to: Some(restore.target.to_string()),
        delta: true,
        undoes: Some(restore.id.clone()),
        ..Default::default()
    };
    let planned = plan(app, &restore.project, &request).await;
    planned
        .map(Some)
        .map_err(|e| e.context(format!("an undo needs a delta restore of backup {backup}")))
}

/// A sentence about tables that are empty after an undo, as far as the backup of that data names
/// them.
pub async fn emptied_tables_warning(app: &App, restore: &Restore) -> Result<Option<String>> {
    // A second undo returns to the restored data, and the first one to that of the safety backup.
    let id = if restore.status == RestoreStatus::Undone {
        Some(&restore.backup)
    } else {
        restore.safety_backup.as_ref()
    };
    let Some(id) = id else { return Ok(None) };
    let backup = services::backups::get(app, id).await.optional()?;
    Ok(backup.and_then(|b| damage::describe_restart_losses(&b.metadata?)))
}

/// The cluster and the operation that an undo needs, or why the restore cannot be undone.
pub async fn plan_undo(app: &App, restore: &Restore) -> Result<(Cluster, undo_restore::State)> {
    let cannot_undo = |why: &str| {
        Error::conflict(
            ErrorCode::NothingToUndo,
            format!("the restore of {} cannot be undone: {why}", restore.target_name),
        )
    };
    if !restore.in_place {
        return Err(cannot_undo("it created a new cluster; delete that cluster instead"));
    }
    let label_and_node = restore.previous_label.clone().zip(restore.previous_node.clone());
    let backup_hint = restore
        .safety_backup
        .as_ref()
        .map_or(String::new(), |b| format!("; backup {b} was made before the restore"));
    if restore.status == RestoreStatus::Failed && label_and_node.is_none() {
        return Err(cannot_undo(&format!("it failed{backup_hint}")));
    }
    if restore.skipped_safety_backup {
        return Err(cannot_undo(
            "it overwrote the data without a safety backup; restore an earlier backup instead",
        ));
    }
    if restore.status == RestoreStatus::Running {
        return Err(cannot_undo("it has not ended yet"));
    }
    let Some((replaced_label, node)) = label_and_node else {
        return Err(cannot_undo(&format!("the replaced data is no longer kept{backup_hint}")));
    };
    if restore.previous_until.is_some_and(|until| until <= app.now()) {
        return Err(cannot_undo(&format!("the replaced data is no longer kept{backup_hint}")));
    }
    // The replaced data is still kept. It must also fit the cluster as that is now.
    let cluster = app.cluster(&restore.target).await?;
    services::clusters::require_running(&cluster)?;
    if cluster.setup.previous_version.as_ref().is_some_and(|old| old.since > restore.started_at) {
        return Err(cannot_undo(&format!(
            "the cluster was upgraded since, or an upgrade was undone{backup_hint}"
        )));
    }
    if cluster.setup.converted_at.is_some_and(|at| at > restore.started_at) {
        return Err(cannot_undo(&format!("the cluster was sharded since{backup_hint}")));
    }
    if cluster.primary.as_ref() != Some(&node) && !cluster.has_own_failover() {
        return Err(Error::conflict(
            ErrorCode::PrimaryChanged,
            "another node was promoted after the restore; promote the restored node first",
        ));
    }
    // With shards or a quorum, the replaced data is on all nodes, so they must be the same ones.
    let voters = restore.previous_voters.clone();
    if cluster.is_sharded() || services::nodes::multi_primary::needs_quorum(app, &cluster).await? {
        let nodes = app.cluster_nodes(&cluster.id).await?;
        if nodes.len() != voters.len() + 1
            || !nodes.iter().all(|n| n.id == node || voters.contains(&n.id))
        {
            return Err(cannot_undo(&format!(
                "nodes were added or removed since, and the previous data needs the previous nodes{backup_hint}"
            )));
        }
    }
    // An abandoned restore may have ended before it set the data aside.
    let has_switched =
        restore.status != RestoreStatus::Failed && cluster.setup.interrupted_by.is_none();
    if has_switched && replaced_data::is_gone(app, &cluster.id, &node, &replaced_label).await? {
        return Err(cannot_undo(&format!(
            "the replaced data is not on the node's disk{backup_hint}"
        )));
    }
    // The data is kept for a fixed number of days from when it was replaced.
    let replaced_at = restore
        .previous_until
        .map_or(restore.started_at, |until| until.plus_days(-app.options.replaced_data_days));
    let returning = services::restores::db_users::users_added_by_undo(
        app,
        &cluster.id,
        &cluster.engine,
        replaced_at,
    )
    .await?;
    let coverages = Default::default();
    let raises_revision = engines::has_revisions(app, &cluster.engine).await?;
    let state = undo_restore::State {
        cluster: cluster.id.clone(),
        restore: restore.id.clone(),
        node,
        aside: replaced_label,
        voters,
        returning,
        coverages,
        raises_revision,
    };
    Ok((cluster, state))
}
