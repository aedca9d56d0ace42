//! Migrate a database into a new cluster: make the source read-only, copy it, compare both, and let
//! clients in. A live migration copies first and then replicates from the source, which stays
//! writable until the cutover. A dump is loaded in the same way, without a source.
//!
//! Until clients are let in, everything can be undone: the cluster is emptied and the source takes
//! writes again. The messages of a message broker are moved and not copied, so their move is a
//! point of no return too.
//!
//! The data can also go into a further database of a cluster that is in use. If the engine can keep
//! clients out of that one database, the cluster's status and endpoints are left alone.

mod state;
mod target;
mod users;

pub use state::State;

use crate::{
    App,
    app::{call_agent, call_agent_on},
    ops::{
        backups::child_backup,
        features,
        nodes::{cold_start, node_steps},
        restores::revisions,
    },
    plan::clusters::migration,
    services::clusters::{
        preconditions,
        routes::{self, RoutingMode},
        topology::{self, Topology},
    },
};
use mainstay_drivers::{
    engine::NodePlan,
    migration::{MigratedData, SourceDatabase},
};
use mainstay_model::{
    ActionKind, Error, ErrorCode, ErrorKind, OperationId, Result, Secret, Time,
    cluster::ClusterStatus,
    migration::{CutoverState, SourceEffect, TRIAL_CHECK, cutover_failed_message},
    output,
};
use mainstay_operations::{Operation, OperationOutcome, StepContext, Tx, Wording, steps};
use mainstay_rpc::verbs::{
    AllowSourceWrites, CheckMigration, CleanSource, CompareSource, CopySource, CountDatabase,
    CutOverSource, DetachSource, DrainSource, DropDump, EmptyDatabase, FollowSource, GetSourceLag,
    OpenMigratedDatabase, RemoveScratchServer, StopSourceWrites, TryDefinitions, VerifySource,
};
use mainstay_store as store;
use serde::Serialize;
use std::time::Duration;

/// The kind of secret under which the source's password is stored until the migration has ended.
/// The cluster owns the secret.
pub const PASSWORD: &str = "migration source";

/// The step in which a live migration waits until a user requests the cutover.
pub const WAIT: &str = "wait_for_cutover";
/// The step that stops writes at the source. After a failed cutover, it waits for the next one.
pub const STOP: &str = "stop_writes";
/// The step that takes the messages out of the source.
const DRAIN: &str = "drain_source";
/// The cutover begins only below this lag, at which the last changes arrive within moments.
const MAX_CUTOVER_LAG_BYTES: u64 = 16 << 20;
const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// The source is asked for the cluster's lag once in this many polls.
const POLLS_PER_LAG_CHECK: u64 = 10;
/// An unreachable source may only be restarting, and keeps its log for the migration until it is
/// cleaned up. So the clean-up is retried.
const CLEAN_TRIES: u32 = 12;
const CLEAN_INTERVAL: Duration = Duration::from_secs(5);

const FORWARD: &str = "past the point of no return; clients may have written to the cluster";

steps! {
    TryDefinitions = effect("try_definitions", "Try the definitions in a scratch server", undo).added(),
    Mark = db("mark", "Mark the cluster as updating", undo).disrupts(),
    CloseEndpoint = effect("close_endpoint", "Block connections", undo),
    Check = effect("check", "Check the source and the cluster", no_undo("only looks")),
    Follow = effect("follow", "Copy the data and follow the source", undo).diverges(),
    WaitForCutover = effect(WAIT, "Wait for the cutover", no_undo("only waits")).diverges(),
    StopWrites = effect(STOP, "Stop writes at the source, or record its state", undo).diverges(),
    Copy = effect("copy", "Copy the data", undo).diverges(),
    Compare = effect("compare", "Compare the data on both sides", no_undo("only looks")).diverges(),
    StageRaised = effect("stage_raised", "Copy the data with a higher revision", undo).diverges().added(),
    SwitchToRaised = effect("switch_to_raised", "Start the primary from that copy", undo).diverges().added(),
    Rejoin = effect("rejoin", "Rebuild the other nodes", no_undo("their previous data is deleted")).no_return().added().shown_with(features::REPLICAS),
    DrainSource = effect(DRAIN, "Move the messages from the source to the cluster", no_undo("the cluster has the only copy of moved messages")).no_return().added(),
    OpenEndpoint = effect("open_endpoint", "Allow client connections to the cluster", no_undo(FORWARD)).no_return(),
    FindUsers = effect("find_users", "List the logins that came along", no_undo(FORWARD)).added(),
    RecordUsers = db("record_users", "Save them as database users, with new passwords", no_undo(FORWARD)).added(),
    ApplyUsers = effect("apply_users", "Let them log in", no_undo(FORWARD)).added(),
    CleanSource = effect("clean_source", "Remove what the migration created at the source", no_undo(FORWARD)),
    DropDump = effect("drop_dump", "Delete the uploaded dump", no_undo(FORWARD)),
    Finish = db("finish", "Mark the cluster as running", no_undo(FORWARD)),
    BackUp = effect("back_up", "Back up the migrated data", no_undo(FORWARD)),
}

pub struct Migrate;

impl Operation for Migrate {
    type AppState = App;
    type State = State;
    type Steps = Steps;
    const KIND: &'static str = "migrate";
    const WORDING: Wording = Wording::new("Migrate database", "could not migrate data into {}")
        .named("migration")
        .progress("Migrating a database into {}", "Migrated a database into {}");

    fn needs_step(&self, step: Steps, state: &State) -> bool {
        match step {
            Steps::Follow | Steps::WaitForCutover | Steps::CleanSource => state.is_live,
            Steps::TryDefinitions => state.has_trial,
            Steps::Mark | Steps::CloseEndpoint | Steps::Finish => state.closes_cluster(),
            Steps::FindUsers | Steps::RecordUsers | Steps::ApplyUsers => state.options.with_roles,
            Steps::Copy => !state.is_live,
            Steps::StopWrites | Steps::Compare => state.source.is_some(),
            Steps::StageRaised | Steps::SwitchToRaised | Steps::Rejoin => state.raises_revision,
            Steps::DrainSource => state.drains_source,
            Steps::DropDump => state.source.is_none(),
            _ => true,
        }
    }

    async fn check(&self, app: &App, state: &State) -> Result<()> {
        let topology = topology::load(app, &state.cluster).await?;
        preconditions::require_not_interrupted(&topology.cluster)?;
        if state.raises_revision {
            revisions::require_host(app, &topology)?;
            preconditions::require_hosts(app, topology.primary_first()).await?;
        }
        preconditions::require_hosts(app, topology.primaries()).await
    }

    async fn effect(&self, step: Effect, cx: &StepContext<App>, state: &mut State) -> Result<()> {
        let topology = topology::load(&cx.app, &state.cluster).await?;
        let plan = topology.primary_plan()?;
        if matches!(step, Effect::Follow | Effect::StopWrites | Effect::Copy | Effect::Compare) {
            target::require_same_primary(&cx.app, state).await?;
        }
        let options = state.options.clone();
        match step {
            Effect::TryDefinitions => try_definitions(cx, state, plan).await,
            Effect::CloseEndpoint => routes::set_mode(cx, &topology, &RoutingMode::Closed).await,
            Effect::Check => check(cx, state).await,
            Effect::Follow => {
                let verb = FollowSource {
                    plan,
                    source: source(cx, state).await?,
                    name: replication_name(&cx.operation),
                    before: state.before.clone(),
                    options,
                };
                state.add_notes(call_agent(cx, verb).await?);
                Ok(())
            }
            Effect::WaitForCutover => wait_for_cutover(cx, state, &topology, None).await,
            Effect::StopWrites if state.is_live => cut_over_source(cx, state, &topology).await,
            Effect::StopWrites => {
                state.read_only_since.get_or_insert(cx.app.now());
                let source = source(cx, state).await?;
                state.mark = call_agent(cx, StopSourceWrites { plan, source, options }).await?;
                Ok(())
            }
            Effect::Copy => {
                let source = source_if_any(cx, state).await?;
                let verb = CopySource { plan: plan.clone(), source, options: options.clone() };
                state.add_notes(call_agent(cx, verb).await?);
                if state.source.is_none() {
                    state.record(call_agent(cx, CountDatabase { plan, options }).await?);
                }
                Ok(())
            }
            // A live migration has compared the data during its cutover.
            Effect::Compare if state.is_live => Ok(()),
            Effect::Compare => compare(cx, state, plan).await.map(|arrived| state.record(arrived)),
            Effect::StageRaised => revisions::stage(cx, &topology).await,
            Effect::SwitchToRaised => revisions::switch(cx, &topology).await,
            Effect::Rejoin => {
                revisions::rejoin(cx, &topology).await?;
                node_steps::wait_running(cx, &state.cluster).await
            }
            Effect::DrainSource => drain(cx, state, plan).await,
            Effect::OpenEndpoint => open(cx, state, plan).await,
            Effect::FindUsers => users::find(cx, state, &topology).await,
            Effect::ApplyUsers => users::apply(cx, state, &topology).await,
            Effect::CleanSource => clean_source(cx, state, &topology).await,
            Effect::DropDump => drop_dump(cx, state).await,
            Effect::BackUp => {
                child_backup::of_new_data(
                    cx,
                    &state.cluster,
                    "after the migration".into(),
                    &mut state.notes,
                )
                .await;
                Ok(())
            }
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
            Db::RecordUsers => users::record(&cx.app, tx, state).await,
            Db::Mark => {
                let sentence =
                    "data is being migrated into this cluster; clients cannot connect yet";
                node_steps::set_phase(tx, &state.cluster, Some((ClusterStatus::Updating, sentence)))
                    .await
            }
            Db::Finish => {
                target::put_database_in_url(&cx.app, tx, state).await?;
                node_steps::set_phase(tx, &state.cluster, None).await
            }
        }
    }

    async fn undo(&self, step: UndoEffect, cx: &StepContext<App>, state: &mut State) -> Result<()> {
        let topology = topology::load(&cx.app, &state.cluster).await?;
        let plan = topology.primary_plan()?;
        let options = state.options.clone();
        let before = state.before.clone();
        match step {
            UndoEffect::TryDefinitions => {
                call_agent(cx, RemoveScratchServer { plan }).await?;
                drop_dump(cx, state).await
            }
            UndoEffect::CloseEndpoint => {
                drop_dump(cx, state).await?;
                routes::route_by_role(cx, &state.cluster).await
            }
            UndoEffect::Follow => {
                let name = replication_name(&cx.operation);
                let detach = DetachSource {
                    plan: plan.clone(),
                    name: name.clone(),
                    options: options.clone(),
                };
                call_agent(cx, detach).await?;
                call_agent(cx, EmptyDatabase { plan: plan.clone(), options: options.clone() })
                    .await?;
                // Last, as it needs the source.
                let source = source(cx, state).await?;
                call_agent(cx, CleanSource { plan, source, name, before, options }).await.map(drop)
            }
            UndoEffect::StopWrites => {
                let source = source(cx, state).await?;
                call_agent(cx, AllowSourceWrites { plan, source, before, options }).await.map(drop)
            }
            UndoEffect::Copy => call_agent(cx, EmptyDatabase { plan, options }).await.map(drop),
            UndoEffect::StageRaised => revisions::undo_stage(cx, &topology).await,
            UndoEffect::SwitchToRaised => {
                revisions::undo_switch(cx, &topology).await?;
                cold_start::start_all(cx, &topology).await
            }
        }
    }

    async fn undo_db(
        &self,
        UndoDb::Mark: UndoDb,
        _cx: &StepContext<App>,
        tx: &mut Tx,
        state: &mut State,
    ) -> Result<()> {
        node_steps::set_phase(tx, &state.cluster, None).await
    }

    /// Deletes the request for the cutover and the source's password. A stuck operation keeps both,
    /// as it needs the password to allow writes at the source again.
    async fn finished(
        &self,
        end: OperationOutcome<'_>,
        cx: &StepContext<App>,
        tx: &mut Tx,
        state: &mut State,
    ) -> Result<()> {
        if matches!(end, OperationOutcome::Stuck(_)) {
            return Ok(());
        }
        let is_raising = cx.may_have_run(Steps::StageRaised) && !cx.has_passed(Steps::Rejoin);
        if end == OperationOutcome::Abandoned && state.raises_revision && is_raising {
            revisions::record_leftovers(cx, tx, &state.cluster).await?;
        }
        store::kv::delete(tx, &cutover_key(&cx.operation)).await?;
        store::secrets::delete(tx, state.cluster.as_str(), PASSWORD).await
    }

    fn output(&self, state: &State) -> impl Serialize {
        let paused_seconds = state
            .open_since
            .zip(state.read_only_since)
            .map(|(until, from)| until.seconds_since(from));
        let has_paused = state.source_effect.is_none_or(|effect| effect == SourceEffect::ReadOnly);
        let summary = output::MigrationSummary {
            tables: state.tables,
            rows: state.rows,
            paused_seconds: paused_seconds.filter(|_| has_paused),
            notes: state.notes.clone(),
            to_allow_writes: state.to_allow_writes.clone().filter(|command| !command.is_empty()),
            nouns: state.nouns.clone(),
            source_effect: state.source_effect.map(Into::into),
            database: state.database.clone(),
            users: state.users.iter().map(|user| user.name.clone()).collect(),
        };
        output::ClusterMigrated { cluster: state.cluster.clone(), summary }
    }
}

/// The source with its password.
async fn source(cx: &StepContext<App>, state: &State) -> Result<SourceDatabase> {
    let source = state.source.clone().ok_or_else(|| Error::internal("a dump has no source"))?;
    let mut conn = cx.app.store.read().await?;
    let password =
        store::secrets::get(&mut conn, cx.app.store.sealer(), state.cluster.as_str(), PASSWORD)
            .await?;
    Ok(SourceDatabase { password: password.unwrap_or_else(|| Secret::new("")), ..source })
}

/// Like [`source`], with `None` for a dump.
async fn source_if_any(cx: &StepContext<App>, state: &State) -> Result<Option<SourceDatabase>> {
    match state.source {
        Some(_) => source(cx, state).await.map(Some),
        None => Ok(None),
    }
}

/// Fails if the cluster's server would refuse the definitions. A trial that cannot run becomes a
/// note, as the copy can still be undone.
async fn try_definitions(cx: &StepContext<App>, state: &mut State, plan: NodePlan) -> Result<()> {
    let source = source_if_any(cx, state).await?;
    let verb = TryDefinitions { plan, source, options: state.options.clone() };
    let checks = call_agent(cx, verb).await?;
    migration::require_no_blockers(&checks)?;
    let untried = checks.into_iter().filter(|check| check.name == TRIAL_CHECK);
    state.add_notes(untried.map(|check| check.detail).collect());
    Ok(())
}

/// Lets clients into the migrated database.
async fn open(cx: &StepContext<App>, state: &mut State, plan: NodePlan) -> Result<()> {
    // A drain that has finished clears this flag, so a user has skipped that step.
    if state.drains_source {
        let skipped = "the move of the messages was skipped; those that were not moved are still \
                       at the source";
        state.add_notes(vec![skipped.into()]);
    }
    if state.is_live {
        let name = replication_name(&cx.operation);
        let options = state.options.clone();
        call_agent(cx, DetachSource { plan: plan.clone(), name, options }).await?;
    }
    call_agent(cx, OpenMigratedDatabase { plan, options: state.options.clone() }).await?;
    if state.closes_cluster() {
        routes::route_by_role(cx, &state.cluster).await?;
    }
    state.open_since.get_or_insert(cx.app.now());
    Ok(())
}

/// Checks again that the migration is possible, because clients may have written to the cluster
/// since the user's own check. Also records the source's state.
async fn check(cx: &StepContext<App>, state: &mut State) -> Result<()> {
    let plan = topology::load(&cx.app, &state.cluster).await?.primary_plan()?;
    let source = source_if_any(cx, state).await?;
    let verb = CheckMigration { plan, source, options: state.options.clone() };
    let survey = call_agent(cx, verb).await?.preflight;
    migration::require_no_blockers(&migration::apply_source_trust(
        survey.checks,
        state.trusts_source,
    ))?;
    state.before = survey.source_state;
    Ok(())
}

/// Fails if the data of the source and the cluster differ. Returns what has arrived in the cluster.
async fn compare(cx: &StepContext<App>, state: &mut State, plan: NodePlan) -> Result<MigratedData> {
    let mark = state.mark.clone();
    let before = state.before.clone();
    let compared = call_agent(
        cx,
        CompareSource {
            plan,
            source: source(cx, state).await?,
            mark,
            quickly: state.is_live,
            before,
            options: state.options.clone(),
        },
    )
    .await?;
    state.to_allow_writes = Some(compared.to_allow_writes);
    Ok(compared.arrived)
}

/// Moves the messages from the source to the cluster. A failure leaves the operation stuck, with
/// the messages divided between both sides.
async fn drain(cx: &StepContext<App>, state: &mut State, plan: NodePlan) -> Result<()> {
    let verb = DrainSource {
        plan,
        source: source(cx, state).await?,
        mark: state.mark.clone(),
        options: state.options.clone(),
    };
    let moved = call_agent(cx, verb).await.map_err(|e| {
        let skip = ActionKind::SkipStep.target(&cx.operation);
        let hint = format!(
            "the cluster has the only copy of the messages that were moved, and the others are \
             still at the source, so delete neither; to use the cluster without the others, run \
             {skip}"
        );
        e.with_hint(hint).with_action(skip)
    })?;
    state.record(moved);
    state.drains_source = false;
    Ok(())
}

/// The name of the objects that the migration creates at the source and in the cluster.
fn replication_name(operation: &OperationId) -> String {
    format!("mainstay_{operation}")
}

/// The key in the store that exists while a user's request for the cutover is pending.
pub fn cutover_key(operation: &OperationId) -> String {
    format!("cutover/{operation}")
}

/// Waits until the cutover can begin, which may take days. The cluster follows the source
/// meanwhile. `failed` is when and why the last cutover failed.
async fn wait_for_cutover(
    cx: &StepContext<App>,
    state: &State,
    topology: &Topology,
    mut failed: Option<(Time, String)>,
) -> Result<()> {
    // While it waits here, the operation does not count towards the limit of parallel operations.
    let _released_slot = cx.release_slot();
    let verb = GetSourceLag {
        plan: topology.primary_plan()?,
        source: source(cx, state).await?,
        name: replication_name(&cx.operation),
        options: state.options.clone(),
    };
    for poll in 0u64.. {
        let is_requested = cx.app.stored_value(&cutover_key(&cx.operation)).await?.is_some();
        let is_wanted = state.cuts_over || is_requested;
        if is_wanted || poll.is_multiple_of(POLLS_PER_LAG_CHECK) {
            target::require_same_primary(&cx.app, state).await?;
            let lag = cx.app.agent.call(&verb).await;
            // The cutover is offered to users while the source answers and none is requested.
            let is_offered = !is_wanted && lag.is_ok();
            let status = match lag {
                Ok(bytes) if is_wanted && bytes < MAX_CUTOVER_LAG_BYTES => break,
                Ok(bytes) if is_wanted => {
                    format!("waiting for the last {} MB before the cutover", bytes >> 20)
                }
                Ok(bytes) => {
                    let cut_over = ActionKind::CutOver.on(&topology.cluster.name);
                    let next = format!("when you are ready: {}", cut_over.command);
                    format!("the cluster follows the source, {} MB behind; {next}", bytes >> 20)
                }
                Err(e) if !e.is_transient() => return Err(e),
                Err(e) if is_requested => failed.insert(cancel_cutover(cx, e).await?).1.clone(),
                Err(e) => e.message,
            };
            let sentence = match &failed {
                Some((at, reason)) if *reason == status => cutover_failed_message(*at, reason),
                Some((at, reason)) => {
                    format!("{}; now {status}", cutover_failed_message(*at, reason))
                }
                None => status,
            };
            cx.set_details(CutoverState {
                is_offered,
                failed_at: failed.as_ref().map(|(at, _)| *at),
            });
            cx.progress(None, &sentence);
        }
        tokio::select! {
            () = tokio::time::sleep(POLL_INTERVAL) => {}
            () = cx.cancelled() => return Err(Error::conflict(ErrorCode::Cancelled, "cancelled")),
        }
    }
    Ok(())
}

/// Performs the cutover. If it fails, the source accepts writes again and the cluster follows it
/// until the next attempt. Each attempt first waits for a request, as there may be none after a
/// restart of Mainstay.
async fn cut_over_source(
    cx: &StepContext<App>,
    state: &mut State,
    topology: &Topology,
) -> Result<()> {
    let plan = topology.primary_plan()?;
    let source = source(cx, state).await?;
    let mut failed = None;
    loop {
        wait_for_cutover(cx, state, topology, failed).await?;
        let name = replication_name(&cx.operation);
        let attempt = async {
            // The full comparison runs while the source still takes writes.
            let verified = call_agent(
                cx,
                VerifySource {
                    plan: plan.clone(),
                    source: source.clone(),
                    name: name.clone(),
                    options: state.options.clone(),
                },
            )
            .await?;
            // The cluster may have fallen behind during the comparison.
            wait_for_cutover(cx, state, topology, None).await?;
            state.read_only_since = Some(cx.app.now());
            state.mark = call_agent(
                cx,
                CutOverSource {
                    plan: plan.clone(),
                    source: source.clone(),
                    name,
                    verified: verified.mark,
                    options: state.options.clone(),
                },
            )
            .await?;
            let last = compare(cx, state, plan.clone()).await?;
            state.record(verified.arrived);
            state.add_notes(last.notes);
            Ok::<_, Error>(())
        };
        let error = match attempt.await {
            Ok(()) => return Ok(()),
            // An automatic cutover is not tried again, and neither is one whose data differs.
            Err(e) if state.cuts_over || cx.is_cancelled() || e.kind == ErrorKind::Integrity => {
                return Err(e);
            }
            Err(e) => e,
        };
        call_agent(
            cx,
            AllowSourceWrites {
                plan: plan.clone(),
                source: source.clone(),
                before: state.before.clone(),
                options: state.options.clone(),
            },
        )
        .await?;
        failed = Some(cancel_cutover(cx, error).await?);
    }
}

/// Withdraws the request, so that a failed cutover does not happen later, when nobody expects it.
/// Returns when and why it failed.
async fn cancel_cutover(cx: &StepContext<App>, error: Error) -> Result<(Time, String)> {
    tracing::info!(operation = %cx.operation, "the cutover failed: {error}");
    let mut tx = cx.app.store.begin_write().await?;
    store::kv::delete(&mut tx, &cutover_key(&cx.operation)).await?;
    store::commit(tx).await?;
    Ok((cx.app.now(), error.message))
}

/// Removes what the live migration created at the source. Clients already use the cluster, so an
/// error of the source becomes a note, and not a failure.
async fn clean_source(cx: &StepContext<App>, state: &mut State, topology: &Topology) -> Result<()> {
    let name = replication_name(&cx.operation);
    let verb = CleanSource {
        plan: topology.primary_plan()?,
        source: source(cx, state).await?,
        name: name.clone(),
        before: state.before.clone(),
        options: state.options.clone(),
    };
    let mut tries = 1;
    loop {
        match call_agent(cx, verb.clone()).await {
            Err(e) if !e.code.is_about_source() => return Err(e),
            Err(e) if e.is_transient() && tries < CLEAN_TRIES => {
                tokio::time::sleep(CLEAN_INTERVAL).await
            }
            Err(e) => {
                state.notes.push(format!(
                    "the replication slot and the publication {name} are left at the source: {e}"
                ));
                return Ok(());
            }
            Ok(_) => return Ok(()),
        }
        tries += 1;
    }
}

async fn drop_dump(cx: &StepContext<App>, state: &State) -> Result<()> {
    let host = crate::services::hosts::host_of_primary(&cx.app, &state.cluster).await?;
    call_agent_on(cx, host.as_ref(), DropDump { cluster: state.cluster.clone() }).await.map(drop)
}
