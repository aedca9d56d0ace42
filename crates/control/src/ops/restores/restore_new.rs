//! Restore to a new cluster with credentials of its own, and a single node or one for each shard.
//!
//! The new cluster may be a copy: a cluster for tests, whose data a script can mask.

use crate::{
    App,
    app::call_agent,
    ops::{
        backups::{
            first_backup::{self, FIRST_BACKUP},
            restore_test::{self, Refused},
        },
        clusters::{addresses::AddressAssignment, create_cluster},
        nodes::shard_steps,
        restores::{
            clones, delta,
            found_settings::FoundSettings,
            group_barrier::{self, MEET},
            replace_steps,
        },
    },
    plan::{backups::damage, nodes::slot_map},
    services::nodes::destroy,
    services::{
        backups::{self, cold, replays, wal_catalogue},
        clusters::{
            masking, routes,
            topology::{self, Topology},
        },
        restores::{copy_basis, db_users},
    },
};
use mainstay_drivers::engine::NodePlan;
use mainstay_model::{
    BackupId, ClusterId, ErrorCode, NodeId, OptionalExtension, RestoreId, Result, StorageId, Time,
    backup::{Backup, COLLATIONS_CHECK, Check, EXTENSIONS_CHECK, NAMES_CHECK},
    output,
    restore::{DeltaBytes, Restore, RestoreStatus},
    shard::HashSlots,
};
use mainstay_operations::{Operation, OperationOutcome, StepContext, Tx, Wording, steps};
use mainstay_rpc::verbs::{MaskStagedData, StageRestore, SwapData};
use mainstay_store as store;
use serde::{Deserialize, Serialize};

#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct State {
    /// The state of the steps that are shared with the creation of a cluster.
    pub create: create_cluster::State,
    pub restore: RestoreId,
    pub backup: BackupId,
    /// The storage to read from.
    pub storage: StorageId,
    /// The point in time to restore to.
    #[serde(default)]
    pub until: Option<Time>,
    /// The node that gets the data, unless `shards` names the nodes.
    pub node: NodeId,
    /// The ID that the restores of a group share; `None` without a group.
    #[serde(default, rename = "party")]
    pub group: Option<String>,
    /// The damage that the restore found in the backup.
    #[serde(default)]
    pub refused: Option<Refused>,
    /// A sentence about tables that are empty after the restore.
    #[serde(default)]
    pub emptied: Option<String>,
    /// `Some` if the user accepts counts that differ from those in the backup. The restore then
    /// lists the differences here.
    #[serde(default)]
    pub accepted: Option<Vec<String>>,
    /// Notes for the user about the restored data, one sentence each.
    #[serde(default)]
    pub notes: Vec<String>,
    /// The primaries of a sharded cluster, with the slots that they got.
    #[serde(default)]
    pub shards: Vec<(NodeId, HashSlots)>,
    /// The bytes that were reused and fetched. `None` unless a copy began with the files of its
    /// source.
    #[serde(default)]
    pub delta: Option<DeltaBytes>,
    /// Whether the new cluster is a copy. The notification needs this, as the row of a failed copy
    /// is gone by then.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_copy: bool,
    /// The running node whose files a copy starts from. `backup` is then not restored.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub cloned_node: Option<NodeId>,
}

const GOES: &str = "removed with the node";

steps! {
    TakeAddresses = db("take_addresses", "Assign addresses to the node and the endpoint", no_undo("given back when the operation ends")),
    FindPorts = effect("find_ports", "Find free ports", no_undo("only looks")),
    RecordAddresses = db("record_addresses", "Record the addresses", no_undo("removed when the operation ends")),
    PrepareNode = effect("prepare_node", "Create the node's directory", undo),
    Restore = effect("restore", "Restore the data and check it", no_undo(GOES)),
    SwapIn = effect("swap_in", "Switch to the restored data", no_undo(GOES)),
    Start = effect("start", "Start the node with the new cluster's credentials", no_undo(GOES)),
    Meet = effect(MEET, "Wait for the other members of a group", undo),
    OpenEndpoint = effect("open_endpoint", "Open the endpoint", undo),
    FirstBackup = effect(FIRST_BACKUP, "Make the first backup", no_undo("a good backup stays")).no_return().added(),
    Ready = db("ready", "Mark the cluster as running", no_undo("removed when the operation ends")),
}

pub struct RestoreNew;

impl Operation for RestoreNew {
    type AppState = App;
    type State = State;
    type Steps = Steps;
    const KIND: &'static str = "restore_new";
    const WORDING: Wording =
        Wording::new("Restore to new cluster", "could not create {} from a backup")
            .named("restore to a new cluster")
            .progress("Restoring to the new cluster {}", "Restored to the new cluster {}");
    const VERSION: i64 = 2;

    async fn effect(&self, step: Effect, cx: &StepContext<App>, state: &mut State) -> Result<()> {
        match step {
            Effect::FindPorts => state.create.placing.find_ports(&cx.app).await,
            Effect::PrepareNode => create_cluster::prepare(cx, &state.create.cluster).await,
            Effect::Restore => restore(cx, state).await,
            Effect::SwapIn => swap_in(cx, state).await,
            Effect::Start => start(cx, state).await,
            Effect::Meet => group_barrier::wait(cx, state.group.as_deref(), MEET).await,
            Effect::OpenEndpoint => create_cluster::open_endpoint(cx, &state.create).await,
            Effect::FirstBackup => create_cluster::back_up(cx, &mut state.create).await,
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
            Db::TakeAddresses => {
                state.is_copy =
                    store::clusters::get(tx, &state.create.cluster).await?.setup.copy.is_some();
                create_cluster::take(&cx.app, tx, &mut state.create).await
            }
            Db::RecordAddresses => {
                inherit_users(&cx.app, tx, state).await?;
                create_cluster::record(tx, &state.create).await
            }
            Db::Ready => {
                postpone_expiry(tx, &state.create.cluster, cx.app.now()).await?;
                create_cluster::ready(&cx.app, tx, &state.create).await
            }
        }
    }

    async fn undo(&self, step: UndoEffect, cx: &StepContext<App>, state: &mut State) -> Result<()> {
        match step {
            UndoEffect::PrepareNode => create_cluster::remove_nodes(cx, &state.create).await,
            UndoEffect::Meet => group_barrier::require_undoable(cx, state.group.as_deref()).await,
            UndoEffect::OpenEndpoint => routes::close(cx, &state.create.cluster).await,
        }
    }

    async fn finished(
        &self,
        end: OperationOutcome<'_>,
        cx: &StepContext<App>,
        tx: &mut Tx,
        state: &mut State,
    ) -> Result<()> {
        if state.cloned_node.is_some() {
            // The backup was not read, so the outcome says nothing about it.
            record_end(end, cx, tx, &state.restore, None).await?;
        } else {
            let refused = state.refused.as_ref();
            end_restore(
                end,
                cx,
                tx,
                &state.restore,
                &state.storage,
                refused,
                state.accepted.clone(),
            )
            .await?;
        }
        match end {
            OperationOutcome::Failed(_)
            | OperationOutcome::Cancelled
            | OperationOutcome::Abandoned => create_cluster::forget(tx, &state.create).await,
            OperationOutcome::Succeeded | OperationOutcome::Stuck(_) => Ok(()),
        }
    }

    fn needs_step(&self, step: Steps, state: &State) -> bool {
        match step {
            Steps::Meet => state.group.is_some(),
            Steps::FirstBackup => state.create.first_backup.needs_step(),
            _ => true,
        }
    }

    fn output(&self, state: &State) -> impl Serialize {
        state.output()
    }
}

/// Records the end of the restore, and what it has shown about the backup. A restore that has
/// failed on damage marks the backup as failed. One that has passed all checks clears an earlier
/// failure.
pub(crate) async fn end_restore(
    end: OperationOutcome<'_>,
    cx: &StepContext<App>,
    tx: &mut Tx,
    id: &RestoreId,
    storage: &StorageId,
    refused: Option<&Refused>,
    accepted: Option<Vec<String>>,
) -> Result<()> {
    let row = record_end(end, cx, tx, id, accepted).await?;
    let has_failed = matches!(end, OperationOutcome::Failed(_) | OperationOutcome::Abandoned);
    match refused {
        Some(refused) if has_failed => {
            restore_test::record_refused_restore(cx, tx, &row.backup, refused).await
        }
        _ if end == OperationOutcome::Succeeded && row.differences.is_empty() => {
            restore_test::record_good_restore(tx, &row.backup, storage).await
        }
        _ => Ok(()),
    }
}

/// Saves the outcome in the restore's row, and returns the row.
async fn record_end(
    end: OperationOutcome<'_>,
    cx: &StepContext<App>,
    tx: &mut Tx,
    id: &RestoreId,
    accepted: Option<Vec<String>>,
) -> Result<Restore> {
    let mut row = store::restores::get(tx, id).await?;
    row.differences = accepted.unwrap_or_default();
    row.finished_at = Some(cx.app.now());
    row.error = end.failure();
    row.error_actions = end.failure_actions();
    row.status = if row.error.is_none() { RestoreStatus::Completed } else { RestoreStatus::Failed };
    store::restores::update(tx, &row).await?;
    Ok(row)
}

impl State {
    pub fn new(
        cluster: ClusterId,
        node: NodeId,
        default_port: u16,
        restore: RestoreId,
        backup: BackupId,
        storage: StorageId,
    ) -> Self {
        let create = create_cluster::State {
            cluster,
            default_port,
            placing: AddressAssignment::default(),
            with_read_only: false,
            first_backup: Default::default(),
        };
        State {
            create,
            restore,
            backup,
            storage,
            until: None,
            node,
            group: None,
            refused: None,
            emptied: None,
            accepted: None,
            notes: vec![],
            shards: vec![],
            delta: None,
            is_copy: false,
            cloned_node: None,
        }
    }

    pub(crate) fn output(&self) -> output::RestoredToNew {
        output::RestoredToNew {
            restore: self.restore.clone(),
            cluster: self.create.cluster.clone(),
            emptied: self.emptied.clone(),
            notes: self.notes.clone(),
            delta: self.delta,
            passed_over: vec![],
        }
    }

    pub(crate) fn with_first_backup(mut self, progress: first_backup::Progress) -> Self {
        self.create.first_backup = progress;
        self
    }

    pub fn until(self, until: Option<Time>) -> Self {
        State { until, ..self }
    }
}

/// Gives the new cluster the source's database users, with new passwords. On a masked copy they are
/// disabled, as it is meant for other people.
async fn inherit_users(app: &App, tx: &mut Tx, state: &State) -> Result<()> {
    let backup = store::backups::get(tx, &state.backup).await?;
    let cluster = store::clusters::get(tx, &state.create.cluster).await?;
    let accounts = store::accounts::get(tx, app.store.sealer(), &cluster.id).await?;
    let until = if state.cloned_node.is_some() { Some(app.now()) } else { state.until };
    let users = db_users::users_in_backup(app, tx, &backup, until, &accounts).await?;
    let is_masked = cluster.is_masked();
    db_users::add(
        app,
        tx,
        &cluster.id,
        &mut if is_masked { db_users::mark_disabled(users) } else { users },
    )
    .await
}

/// Moves the expiry of a copy by the time that its creation took.
async fn postpone_expiry(tx: &mut Tx, id: &ClusterId, now: Time) -> Result<()> {
    let mut cluster = store::clusters::get(tx, id).await?;
    let seconds = now.seconds_since(cluster.created_at).max(0.0) as i64;
    let Some(at) = cluster.setup.copy.as_mut().and_then(|copy| copy.expires_at.as_mut()) else {
        return Ok(());
    };
    *at = at.plus_seconds(seconds);
    store::clusters::update(tx, &cluster).await
}

/// The directory next to the node's data into which the backup is restored.
const LABEL: &str = "restored";
const VERIFIED_LATER: &str =
    "the data is verified in the background; backups and new replicas of the copy wait for that";

/// Restores the backup, or clones the running source, into [`LABEL`], and notes the findings in
/// `state`. A restored copy is then masked by its script.
pub(crate) async fn restore(cx: &StepContext<App>, state: &mut State) -> Result<()> {
    let topology = topology::load(&cx.app, &state.create.cluster).await?;
    if let Some(node) = &state.cloned_node {
        let staging = clones::stage(cx, topology.primary_plan()?, LABEL, &state.backup, node);
        let staged = Box::pin(staging).await?;
        state.emptied = damage::describe_restore_losses(&staged.facts);
        state.delta = staged.delta;
        take_findings(cx, state, &topology, staged.checks).await?;
        state.notes.push(VERIFIED_LATER.into());
        return Ok(());
    }
    let backup = backups::get(&cx.app, &state.backup).await?;
    let (repository, snapshot) = backups::good_copy(&cx.app, &backup, Some(&state.storage)).await?;
    let replay = wal_catalogue::resolve_replay(&cx.app, &backup, state.until).await?;
    state.emptied = cold::data_loss_warning(&cx.app, &backup).await?;
    state.shards = slot_map::for_restore(&topology.cluster, backup.metadata.as_ref());
    let plan = topology.primary_plan()?;
    let accept_differences = state.accepted.is_some();
    let mut checks = vec![];
    let verb = StageRestore {
        plan,
        repository,
        snapshot,
        label: LABEL.into(),
        restore_test: None,
        replay,
        accept_differences,
        slots: None,
    };
    let source_node = copy_basis::find_on_same_host(&cx.app, &topology, &backup).await?;
    for (node, slots) in shard_steps::receivers(&state.node, &state.shards) {
        let restore = StageRestore { plan: topology.plan_of(&node)?, slots, ..verb.clone() };
        let restored = match &source_node {
            Some(basis) => delta::restore_beside(cx, restore, basis).await,
            None => call_agent(cx, restore).await,
        };
        state.refused = Refused::by(&restored, &state.storage, state.until);
        let restored = replays::record_gap(&cx.app, &backup, state.until, restored).await?;
        state.delta = restored.delta;
        checks.extend(restored.checks);
    }
    take_findings(cx, state, &topology, checks).await?;
    state.notes.extend(topology.cluster.setup.copy.as_ref().map(|_| data_age(&backup)));
    state.notes.extend(run_script(cx, &topology, &backup, verb.plan, LABEL.into()).await?);
    Ok(())
}

/// Returns the notes for the user: warnings about collations, extensions and changed names, and how
/// far a log was replayed. If `accepted` is `Some`, it also puts the failed checks there.
pub(crate) fn findings(checks: Vec<Check>, accepted: &mut Option<Vec<String>>) -> Vec<String> {
    if let Some(differences) = accepted {
        *differences = checks
            .iter()
            .filter(|check| check.failed())
            .map(|check| format!("{}: {}", check.name, check.detail))
            .collect();
    }
    checks
        .into_iter()
        .filter(|check| match check.name.as_str() {
            COLLATIONS_CHECK | EXTENSIONS_CHECK => !check.ok,
            name => [NAMES_CHECK, "replay"].contains(&name),
        })
        .map(|check| check.detail)
        .collect()
}

/// If the cluster is a copy with a masking script, runs that on the restored data before anybody
/// can connect. It does not run on the copy's own backups. For the backup of another copy with the
/// same script, the agent is told that the data is masked already. Returns notes on what was
/// changed and what was left out.
pub(crate) async fn run_script(
    cx: &StepContext<App>,
    topology: &Topology,
    backup: &Backup,
    plan: NodePlan,
    label: String,
) -> Result<Vec<String>> {
    let is_masked_already = backup.cluster != topology.cluster.id
        && masking::is_masked_alike(&cx.app, &topology.cluster, &backup.cluster).await?;
    let copy = topology.cluster.setup.copy.as_ref();
    let copy = copy.filter(|copy| is_masked_already || copy.source == backup.cluster);
    let Some((copy, script)) = copy.and_then(|copy| Some((copy, copy.script.clone()?))) else {
        return Ok(vec![]);
    };
    let source = cx.app.cluster(&copy.source).await.optional()?;
    let verb = MaskStagedData {
        source_settings: source.map_or_else(|| plan.settings.clone(), |source| source.settings),
        plan,
        label,
        script,
        keep_databases: copy.keep_databases.clone(),
        allow_no_changes: copy.allow_no_changes,
        is_masked_already,
    };
    match call_agent(cx, verb).await {
        // An error with a field is about the text of the script, so newer data would not help.
        Err(e) if e.code == ErrorCode::ScriptFailed && e.field.is_none() && !copy.latest => Err(e
            .with_hint(format!(
                "{}, so make a new backup first if the script needs newer tables",
                data_age(backup)
            ))),
        result => result,
    }
}

/// Saves the settings that the restored data needs, and replaces the notes in `state`.
async fn take_findings(
    cx: &StepContext<App>,
    state: &mut State,
    topology: &Topology,
    checks: Vec<Check>,
) -> Result<()> {
    let backup = backups::get(&cx.app, &state.backup).await?;
    let (settings, notes) = FoundSettings::from_checks(&topology.cluster, &backup, &checks);
    state.notes = findings(checks, &mut state.accepted);
    state.notes.extend(notes);
    settings.apply(&cx.app, &topology.cluster.id).await
}

fn data_age(backup: &Backup) -> String {
    format!(
        "the data comes from the backup of {} from {}",
        backup.cluster_name,
        backup.data_as_of()
    )
}

/// The name for the new node's empty directory, which the restored data replaces.
const EMPTY: &str = "before-restore";

pub(crate) async fn swap_in(cx: &StepContext<App>, state: &State) -> Result<()> {
    let topology = topology::load(&cx.app, &state.create.cluster).await?;
    for node in topology.primaries() {
        call_agent(
            cx,
            SwapData { plan: topology.plan(node)?, label: LABEL.into(), aside: EMPTY.into() },
        )
        .await?;
    }
    Ok(())
}

/// Deletes the empty directories, and starts the restored nodes. The directories are not deleted
/// earlier, because a repeated `swap_in` step recognizes by them that the switch is done.
pub(crate) async fn start(cx: &StepContext<App>, state: &State) -> Result<()> {
    let topology = topology::load(&cx.app, &state.create.cluster).await?;
    for node in topology.primaries() {
        destroy::delete_own_directory(cx, &node.id, EMPTY.into()).await?;
    }
    if state.shards.is_empty() {
        replace_steps::start_restored(cx, topology.primary_plan()?).await
    } else {
        shard_steps::form(cx, &topology, &state.shards).await
    }
}
