//! Restores: computes a plan, and starts a restore only if the confirmed plan still holds.
//!
//! A restore goes into an existing cluster (*in place*) or a new one. A *copy* is a cluster that
//! was made from the data of another one, usually for tests.

pub mod changes;
pub(crate) mod clones;
pub mod control_plane_kit;
mod delta;
pub mod disaster;
pub mod extract;
mod kept_data;
pub mod kit_document;
pub mod missing_rows;
pub mod open;
pub mod planning;
pub mod reconcile;
pub mod recovery;
pub mod recovery_keys;
pub mod recovery_kit;
pub mod recycle_bin;
pub mod rehearsals;
pub mod restore;
pub mod source;
mod space;
pub mod stale_database;
mod steps;
pub mod undo;
pub mod undo_change;
pub mod view;

pub use planning::{PlannedRestore, plan};
pub use source::RestoreRequest;
pub use undo::undo;

use crate::{
    Actor, App, app,
    ops::{
        self,
        backups::first_backup,
        restores::{fresh_backup, restore_delta, restore_in_place, restore_new},
    },
    plan::nodes::slot_map,
    requests::{
        self,
        backups::schedules,
        call::{Call, etag},
        clusters::protection,
    },
    services::{
        self,
        clusters::data_loss::{self, Disruption, Scope},
        hosts::engines,
        people::projects,
    },
};
use mainstay_model::{
    BackupId, ClusterName, Error, ErrorCode, ErrorKind, OperationId, ProjectId, RestoreId, Result,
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
    // The future is boxed to save stack: it is large, and the dry runs of `cluster repair` nest it
    // deeply.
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
            // An undo returns to the files of the stopped servers, or after a delta restore to the
            // safety backup. The guard refuses if these would lack data that only the running
            // servers have. Without a safety backup, the user has given that data up.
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
    // Any installed build is accepted here, as the plan has already checked the build.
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

/// Finds a restore, and sets it as the object for the audit log.
async fn find(call: &Call, id: &str) -> Result<Restore> {
    let restore = resolve(&call.app, &call.project.id, id).await?;
    call.on_part(&restore.target, "restore", restore.id.as_str(), &restore.target_name);
    Ok(restore)
}

fn restore_etag(restore: &Restore) -> String {
    etag(&(&restore.id, restore.status, &restore.previous_label))
}

pub async fn list(app: &App, filter: &RestoreFilter, paging: &Paging) -> Result<Page<Restore>> {
    store::restores::list(&mut *app.store.read().await?, filter, paging).await
}
