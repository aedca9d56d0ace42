//! Restore test (called drill in the API): restore a backup into a temporary instance without
//! network access, start the engine, compare the data with what was recorded, and delete the
//! instance.
//!
//! The result is one of three: *passed*; *damaged*, if the engine or the storage found damage,
//! which fails the backup; or *not checked*, which changes nothing and is retried.
//!
//! A test also replays the WAL archive. That may leave a gap in the recovery window, but only a
//! restore without WAL can fail the backup.

use crate::{
    App,
    app::call_agent,
    ops::backups::back_up,
    plan::backups::{base_backup, replay, test_schedule},
    services::nodes::destroy,
    services::{
        backups::{self, damage, replays, restore_tests},
        clusters::topology::{self, Topology},
    },
};
use mainstay_drivers::engine::NodePlan;
use mainstay_model::{
    BackupId, Error, ErrorCode, ErrorKind, NodeId, OptionalExtension, Result, StorageId, Time,
    assertion::{self, Assertion},
    backup::{Backup, BackupStatus, Check, RestoreTest as Outcome, SIZE_CHECK, Verification},
    output,
    restore_test::{REPLAY_CHECK, RestoreTestOutcome, RestoreTestRecord},
    shard::ShardMetadata,
    wal::WalProgress,
};
use mainstay_operations::{Operation, OperationOutcome, StepContext, Tx, Wording, steps};
use mainstay_rpc::verbs::{PrepareNode, RestoreTestOptions, StageRestore};
use mainstay_store as store;
use mainstay_store::Paging;
use serde::{Deserialize, Serialize};
use std::net::{IpAddr, Ipv4Addr};

#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct State {
    pub backup: BackupId,
    /// The temporary node.
    pub node: NodeId,
    /// How long the restore and its checks took.
    pub seconds: Option<f64>,
    pub checks: Vec<Check>,
    /// The point in time to restore to. `None` restores the backup without replaying the WAL
    /// archive.
    #[serde(default)]
    pub until: Option<Time>,
    /// The ID and name of the storage to read from. If it is `None`, the first step chooses one, so
    /// that successive tests read different copies.
    #[serde(default)]
    pub storage: Option<(StorageId, String)>,
    #[serde(default)]
    pub scope: Scope,
    /// The WAL position at `until`, or 0 if it is not known.
    #[serde(default)]
    pub position: u64,
    /// Whether the backup has passed all checks without WAL.
    #[serde(default)]
    pub has_passed_alone: bool,
    /// The checks of a replay that has failed.
    #[serde(default)]
    pub replay_checks: Vec<Check>,
}

impl State {
    pub(crate) fn new(
        backup: &Backup,
        scope: Scope,
        storage: Option<(StorageId, String)>,
    ) -> State {
        State {
            backup: backup.id.clone(),
            node: NodeId::new(),
            seconds: None,
            checks: vec![],
            until: None,
            storage,
            scope,
            position: 0,
            has_passed_alone: false,
            replay_checks: vec![],
        }
    }
}

/// What a test restores. A backup that starts no recovery window is always restored alone.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Scope {
    /// The backup with the WAL up to [`State::until`].
    #[default]
    Given,
    /// Two restores: the backup alone, because only then can its counts be compared, and the backup
    /// with all of its WAL.
    Separate,
    /// The backup with all of its WAL, which reads the storage only once.
    Combined,
    /// Like `Combined`, but only to prove the WAL.
    Wal,
}

steps! {
    Restore = effect("restore", "Restore into a temporary instance and check the data", undo),
    Remove = effect("remove", "Delete the temporary instance", no_undo("there is nothing to bring back")),
    Record = db("record", "Record the result", no_undo("what was found stays found")),
}

pub struct Drill;

impl Operation for Drill {
    type AppState = App;
    type State = State;
    type Steps = Steps;
    const KIND: &'static str = "drill";
    // A check that could not run says nothing about the backup.
    const WORDING: Wording = Wording::new("Restore test", "a backup of {} was not checked")
        .on_damage("a backup of {} failed its restore test")
        .named("restore test")
        .progress("Testing a restore of {}", "Tested a restore of {}");

    async fn effect(&self, step: Effect, cx: &StepContext<App>, state: &mut State) -> Result<()> {
        match step {
            Effect::Restore => restore(cx, state).await,
            Effect::Remove => destroy::remove_own_node(cx, &state.node).await,
        }
    }

    async fn db(
        &self,
        Db::Record: Db,
        cx: &StepContext<App>,
        tx: &mut Tx,
        state: &mut State,
    ) -> Result<()> {
        record(cx, tx, state).await
    }

    async fn undo(
        &self,
        UndoEffect::Restore: UndoEffect,
        cx: &StepContext<App>,
        state: &mut State,
    ) -> Result<()> {
        destroy::remove_own_node(cx, &state.node).await
    }

    /// If the data was damaged, the backup fails: [`crate::tasks::backups::restore_tests`] then
    /// makes a new one, and retention deletes nothing until a restore test passes. If the test
    /// could not run, for example without free space, the backup stays as it was.
    async fn finished(
        &self,
        end: OperationOutcome<'_>,
        cx: &StepContext<App>,
        tx: &mut Tx,
        state: &mut State,
    ) -> Result<()> {
        cx.app.signals.restore_test_ended.notify_one();
        add_to_history(cx, tx, state, &end).await?;
        let (OperationOutcome::Failed(e) | OperationOutcome::Stuck(e)) = end else { return Ok(()) };
        if state.has_passed_alone {
            return record_passed(cx, tx, state).await;
        }
        if e.kind != ErrorKind::Integrity {
            return Ok(());
        }
        let mut backup = store::backups::get(tx, &state.backup).await?;
        put_checks(&mut backup, state);
        let backup = mark_failed(
            cx,
            tx,
            backup,
            state.seconds,
            format!("the restore test failed: {}", e.message),
        )
        .await?;
        blame_damaged_copy(tx, backup).await
    }

    fn output(&self, state: &State) -> impl Serialize {
        output::RestoreTested { backup: state.backup.clone(), seconds: state.seconds }
    }
}

/// Marks the backup as failed until a restore test of it, or a restore from another copy, passes.
async fn mark_failed(
    cx: &StepContext<App>,
    tx: &mut Tx,
    mut backup: Backup,
    seconds: Option<f64>,
    message: String,
) -> Result<Backup> {
    backup.restore_test =
        Some(Outcome { at: cx.app.now(), ok: false, seconds: seconds.unwrap_or(0.0) });
    backup.error = Some(message);
    back_up::update_status_from_copies(&mut backup);
    backups::update(tx, &backup).await?;
    mark_dependents_suspicious(tx, &backup).await?;
    Ok(backup)
}

/// A restore that failed because the backup is damaged.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Refused {
    storage: StorageId,
    why: String,
}

impl Refused {
    /// Returns the damage that a restore found in the backup. `None` for a restore to a point in
    /// time, where the WAL archive may be damaged instead.
    pub(crate) fn by<T>(
        result: &Result<T>,
        storage: &StorageId,
        until: Option<Time>,
    ) -> Option<Refused> {
        let damaged =
            result.as_ref().err().filter(|e| e.kind == ErrorKind::Integrity && until.is_none())?;
        Some(Refused { storage: storage.clone(), why: damaged.message.clone() })
    }
}

/// Records a restore that refused the backup as damaged. It counts as a failed restore test.
pub(crate) async fn record_refused_restore(
    cx: &StepContext<App>,
    tx: &mut Tx,
    id: &BackupId,
    refused: &Refused,
) -> Result<()> {
    let Some(backup) = store::backups::get(tx, id).await.optional()? else { return Ok(()) };
    let backup =
        mark_failed(cx, tx, backup, None, format!("the restore was refused: {}", refused.why))
            .await?;
    let copy = backup.copies.iter().find(|c| c.storage == refused.storage);
    let storage = copy.map(|c| (c.storage.clone(), c.storage_name.clone()));
    let record = restore_tests::new_test_record(
        &cx.app,
        &backup,
        RestoreTestOutcome::Failed,
        None,
        Some(refused.why.clone()),
    );
    store::restore_test_results::insert(tx, &RestoreTestRecord { storage, ..record }).await?;
    cx.app.signals.restore_test_ended.notify_one();
    blame_damaged_copy(tx, backup).await
}

/// Clears the backup's failed restore test if it read a copy that is already known to be damaged,
/// and the backup has a good copy, which keeps it usable. This is needed because the damage may
/// have been recorded before the failure was.
async fn blame_damaged_copy(tx: &mut Tx, mut backup: Backup) -> Result<()> {
    if !backup.copies.iter().any(|copy| copy.is_good()) {
        return Ok(());
    }
    for copy in backup.copies.clone().iter().filter(|copy| copy.is_damaged()) {
        damage::clear_failed_test(tx, &mut backup, &copy.storage).await?;
    }
    backups::update(tx, &backup).await
}

/// Records that a restore from this storage passed all checks. This changes only a backup that had
/// failed: it becomes usable again, and the copies that the failed tests read are marked as
/// damaged.
pub(crate) async fn record_good_restore(
    tx: &mut Tx,
    id: &BackupId,
    storage: &StorageId,
) -> Result<()> {
    let Some(mut backup) =
        store::backups::get(tx, id).await.optional()?.filter(Backup::may_have_intact_copy)
    else {
        return Ok(());
    };
    fail_other_copies(tx, &mut backup, storage).await?;
    backup.restore_test = None;
    let is_small = backup.checks.iter().any(|c| c.name == SIZE_CHECK && c.failed());
    backup.verification = if is_small || backup.is_incomplete() {
        Verification::Suspicious
    } else {
        Verification::Verified
    };
    back_up::update_status_from_copies(&mut backup);
    backups::update(tx, &backup).await
}

/// Marks the copies as damaged that failed since the backup last passed a test, except the one in
/// `good_storage`. A test with a failed check says nothing about its copy: an assertion may
/// have been wrong.
async fn fail_other_copies(
    tx: &mut Tx,
    backup: &mut Backup,
    good_storage: &StorageId,
) -> Result<()> {
    let history =
        store::restore_test_results::list(tx, &backup.cluster, &Paging::new(Some(500), None)?)
            .await?
            .items;
    let since_passed = history
        .into_iter()
        .filter(|test| test.backup == backup.id)
        .take_while(|test| test.result != RestoreTestOutcome::Passed);
    for test in since_passed.filter(|test| {
        test.result == RestoreTestOutcome::Failed && !test.checks.iter().any(Check::failed)
    }) {
        let Some((storage, _)) = test.storage.filter(|(storage, _)| storage != good_storage) else {
            continue;
        };
        if let Some(copy) =
            backup.copies.iter_mut().find(|copy| copy.storage == storage && copy.is_good())
        {
            copy.status = BackupStatus::Failed;
            copy.verified_at = None;
            copy.error = test.reason;
        }
    }
    Ok(())
}

/// Backups that reuse data of the failed one may be damaged too. They are suspicious until a
/// restore test of them passes.
async fn mark_dependents_suspicious(tx: &mut Tx, failed: &Backup) -> Result<()> {
    let cluster_backups = store::backups::of_cluster(tx, &failed.cluster).await?;
    let dependents = base_backup::dependents_of(&cluster_backups, &failed.id);
    for mut backup in cluster_backups
        .into_iter()
        .filter(|b| b.verification == Verification::Verified && dependents.contains(&b.id))
    {
        backup.verification = Verification::Suspicious;
        backup.checks.push(Check::new(
            "base",
            false,
            format!("based on backup {}, which failed its restore test", failed.id),
        ));
        store::backups::update(tx, &backup).await?;
    }
    Ok(())
}

/// Restores what the test's scope says, and puts the checks and the duration into `state`. Fails if
/// a check has failed.
async fn restore(cx: &StepContext<App>, state: &mut State) -> Result<()> {
    let backup = backups::get(&cx.app, &state.backup).await?;
    let history = store::restore_test_results::list(
        &mut *cx.app.store.read().await?,
        &backup.cluster,
        &Paging::default(),
    )
    .await?
    .items;
    if state.storage.is_none() {
        state.storage = test_schedule::choose_copy(&backup, &history)
            .map(|copy| (copy.storage.clone(), copy.storage_name.clone()));
    }
    if state.scope == Scope::Separate {
        restore_alone(cx, state, &backup).await?;
    }
    if state.scope != Scope::Given {
        let storage = state.storage.as_ref().map(|(id, _)| id);
        let end = restore_tests::end_of_wal(&cx.app, &backup, storage).await?;
        state.until = end.as_ref().map(|end| end.at);
        state.position = end.map_or(0, |end| end.bytes);
    }
    if state.until.is_none() {
        return restore_alone(cx, state, &backup).await;
    }
    match restore_with_wal(cx, state, &backup).await {
        Err(e) if e.kind == ErrorKind::Integrity => {
            // The damage may be in the backup as well as in the WAL.
            restore_alone(cx, state, &backup).await?;
            replays::record_gap(&cx.app, &backup, state.until, Err(e)).await
        }
        Err(e) if state.has_passed_alone => {
            Err(e.context("the backup has passed, but the WAL archive after it was not replayed"))
        }
        replayed => replayed,
    }
}

async fn restore_alone(cx: &StepContext<App>, state: &mut State, backup: &Backup) -> Result<()> {
    if state.has_passed_alone {
        return Ok(());
    }
    let started_at = cx.app.now();
    state.checks = restore_and_check(cx, state, backup, None).await?;
    state.seconds = Some(cx.app.now().seconds_since(started_at));
    first_failure(&state.checks)?;
    state.has_passed_alone = true;
    Ok(())
}

async fn restore_with_wal(cx: &StepContext<App>, state: &mut State, backup: &Backup) -> Result<()> {
    let started_at = cx.app.now();
    state.replay_checks = restore_and_check(cx, state, backup, state.until).await?;
    first_failure(&state.replay_checks)?;
    let mut checks = std::mem::take(&mut state.replay_checks);
    if state.has_passed_alone {
        checks.retain(|check| check.name == REPLAY_CHECK);
        state.checks.extend(checks);
    } else {
        state.checks = checks;
        state.seconds = Some(cx.app.now().seconds_since(started_at));
    }
    Ok(())
}

/// Restores the backup into the temporary node, in place of what that had, and returns the checks.
async fn restore_and_check(
    cx: &StepContext<App>,
    state: &State,
    backup: &Backup,
    until: Option<Time>,
) -> Result<Vec<Check>> {
    let storage = state.storage.as_ref().map(|(id, _)| id);
    let (repository, snapshot) = backups::good_copy(&cx.app, backup, storage).await?;
    let plan = temporary_node(
        &topology::load(&cx.app, &backup.cluster).await?,
        &state.node,
        &backup.engine_version,
        "drill",
    );
    // An assertion that fails only on later data says nothing about the backup or the WAL.
    let is_about_wal = until.is_some() && matches!(state.scope, Scope::Separate | Scope::Wal);
    let assertions = if is_about_wal {
        vec![]
    } else {
        store::assertions::of_cluster(&mut *cx.app.store.read().await?, &backup.cluster).await?
    };
    call_agent(cx, PrepareNode { plan: plan.clone() }).await?;
    let restore_test = Some(RestoreTestOptions { assertions: assertions.clone() });
    let label = "drill".to_string();
    let replay = restore_tests::plan_wal_replay(&cx.app, backup, storage, until).await?;
    let verb = StageRestore {
        plan,
        repository,
        snapshot,
        label,
        restore_test,
        replay,
        accept_differences: false,
        slots: None,
    };
    match backup.metadata.as_ref().map_or(&[][..], |facts| &facts.shards) {
        [] => call_agent(cx, verb).await.map(|staged| [staged.checks, staged.test_checks].concat()),
        shards => restore_shards(cx, verb, shards, &assertions).await,
    }
}

/// Restores the shards one after the other, as together they may not fit into the memory of one
/// host.
async fn restore_shards(
    cx: &StepContext<App>,
    verb: StageRestore,
    shards: &[ShardMetadata],
    assertions: &[Assertion],
) -> Result<Vec<Check>> {
    let mut results = vec![];
    for shard in shards.iter().filter(|shard| !shard.slots().is_empty()) {
        let label = format!("{}-{}", verb.label, shard.number);
        let staged = call_agent(
            cx,
            StageRestore { label: label.clone(), slots: Some(shard.slots()), ..verb.clone() },
        )
        .await?;
        destroy::delete_own_directory(cx, &verb.plan.id, label).await?;
        results.push((shard.number, [staged.checks, staged.test_checks].concat(), staged.answers));
    }
    Ok(test_schedule::merge_shard_results(results, assertions))
}

/// Fails with the first failed check. Also fails if an assertion could not run, as then nothing is
/// proven.
pub(crate) fn first_failure(checks: &[Check]) -> Result<()> {
    mainstay_model::backup::ensure_checks_passed(checks)?;
    match checks.iter().find(|c| c.name.starts_with(assertion::CHECK_PREFIX) && !c.ok) {
        None => Ok(()),
        // The assertion has not failed, so it could not run.
        Some(open) => {
            let reason = open.detail.trim_start_matches("not checked: ");
            Err(Error::failed(
                ErrorCode::NotChecked,
                format!("no damage was found, but the check {} could not run: {reason}", open.name),
            ))
        }
    }
}

/// A node with the cluster's settings and accounts, and without an address to connect to. `version`
/// is the one that made the backup, which may be older than the cluster's.
pub(crate) fn temporary_node(
    topology: &Topology,
    node: &NodeId,
    version: &str,
    suffix: &str,
) -> NodePlan {
    let cluster = &topology.cluster;
    NodePlan {
        id: node.clone(),
        name: format!("{}-{suffix}", cluster.name),
        cluster: cluster.id.clone(),
        cluster_name: cluster.name.clone(),
        engine: cluster.engine.clone(),
        version: version.into(),
        address: IpAddr::V4(Ipv4Addr::LOCALHOST),
        // The agent recognizes a temporary node by this port.
        port: 1,
        settings: cluster.settings.clone(),
        accounts: topology.accounts.clone(),
        archives_wal: false,
        limits: None,
        allow_list: vec![],
        server_defaults: cluster.setup.server_defaults,
        locale: cluster.setup.locale.clone(),
        peers: None,
        shard: None,
        remote_nodes: Default::default(),
        upgraded_from: None,
        is_updating: false,
        masked: false,
        endpoint: None,
    }
}

/// Records what a passed test has proven.
async fn record(cx: &StepContext<App>, tx: &mut Tx, state: &State) -> Result<()> {
    if let Some(at) = state.until {
        let mut backup = store::backups::get(tx, &state.backup).await?;
        replay::record_success(&mut backup, WalProgress { bytes: state.position, at });
        store::backups::update(tx, &backup).await?;
    }
    if state.scope == Scope::Wal {
        return Ok(());
    }
    record_passed(cx, tx, state).await
}

/// Records in the backup that it has passed the test.
async fn record_passed(cx: &StepContext<App>, tx: &mut Tx, state: &State) -> Result<()> {
    let mut backup = store::backups::get(tx, &state.backup).await?;
    // If the backup had failed before, the damage is in the copies that were read then.
    if let Some((storage, _)) = &state.storage
        && backup.may_have_intact_copy()
    {
        fail_other_copies(tx, &mut backup, storage).await?;
    }
    backup.restore_test =
        Some(Outcome { at: cx.app.now(), ok: true, seconds: state.seconds.unwrap_or(0.0) });
    // A test proves only the data that the backup has.
    backup.verification =
        if backup.is_incomplete() { Verification::Suspicious } else { Verification::Drilled };
    put_checks(&mut backup, state);
    back_up::update_status_from_copies(&mut backup);
    backups::update(tx, &backup).await
}

/// Replaces the backup's checks by those of this test that have the same name. All earlier results
/// of assertions are dropped, as an assertion may have been removed since the last test.
fn put_checks(backup: &mut Backup, state: &State) {
    let is_assertion_check = |c: &Check| {
        c.name.starts_with(assertion::CHECK_PREFIX) || c.name == assertion::SKIPPED_CHECK
    };
    backup
        .checks
        .retain(|c| !is_assertion_check(c) && !state.checks.iter().any(|n| n.name == c.name));
    backup.checks.extend(state.checks.iter().cloned());
}

/// Adds the result to the cluster's history of restore tests. A stuck operation has no result yet.
/// If the backup passed alone but the replay of its WAL did not, two results are added.
async fn add_to_history(
    cx: &StepContext<App>,
    tx: &mut Tx,
    state: &State,
    end: &OperationOutcome<'_>,
) -> Result<()> {
    let result = match end {
        OperationOutcome::Succeeded => RestoreTestOutcome::Passed,
        OperationOutcome::Failed(e) if e.kind == ErrorKind::Integrity => RestoreTestOutcome::Failed,
        OperationOutcome::Failed(_) | OperationOutcome::Cancelled | OperationOutcome::Abandoned => {
            RestoreTestOutcome::NotDone
        }
        OperationOutcome::Stuck(_) => return Ok(()),
    };
    let Some(backup) = store::backups::get(tx, &state.backup).await.optional()? else {
        return Ok(());
    };
    let new_record = |result, reason| {
        let seconds = state.seconds.filter(|_| result == RestoreTestOutcome::Passed);
        RestoreTestRecord {
            checks: state.checks.clone(),
            storage: state.storage.clone(),
            ..restore_tests::new_test_record(&cx.app, &backup, result, seconds, reason)
        }
    };
    let mut record = new_record(result, end.failure());
    let has_left_gap =
        matches!(end, OperationOutcome::Failed(e) if e.code == ErrorCode::ReplayFailed);
    let is_replay_to_blame =
        state.has_passed_alone && state.until.is_some() && result != RestoreTestOutcome::Passed;
    record.is_about_wal = match result {
        RestoreTestOutcome::Failed => has_left_gap,
        _ => state.scope == Scope::Wal || is_replay_to_blame,
    };
    if is_replay_to_blame || !state.replay_checks.is_empty() && state.checks.is_empty() {
        record.checks.clone_from(&state.replay_checks);
    }
    if has_left_gap {
        record.checks = vec![Check::new(REPLAY_CHECK, false, end.failure().unwrap_or_default())];
    }
    if is_replay_to_blame && record.is_about_wal {
        // The backup's own result is dated just before that of its WAL, to keep them in order.
        let at = Time(record.at.micros() - 1);
        let passed = RestoreTestRecord { at, ..new_record(RestoreTestOutcome::Passed, None) };
        store::restore_test_results::insert(tx, &passed).await?;
    }
    store::restore_test_results::insert(tx, &record).await
}
