//! Upgrade a cluster to another major version: rehearse it with the newest backup, upgrade a copy
//! of the data while clients wait, switch to it, and rebuild the replicas. The old version's data
//! is kept.
//!
//! The rehearsal may take hours, so the cluster is locked after it. Until clients can connect
//! again, everything can be undone by renaming the old data back.
//!
//! Next to the node's data, the directory `upgraded-OPERATION` holds the upgraded copy until the
//! switch, and `previous-OPERATION` holds the old data after it.

use super::{PreUpgradeData, keep, plan_with, record, rehearse, release_of};
use crate::{
    App,
    app::call_agent,
    ops::{
        backups::child_backup,
        features,
        nodes::{cold_start, node_steps},
        restores::{
            replace_steps,
            replicas::{self, Coverages},
        },
        submit::{child, label},
    },
    services::{
        backups::histories::Replacement,
        clusters::{
            data_loss::{self, Disruption, Scope},
            preconditions, require_running, routes, slots,
            topology::{self, Topology},
        },
        nodes::destroy::{self, Coverage},
    },
};
use mainstay_model::{
    BackupId, ClusterId, Error, ErrorCode, NodeId, OptionalExtension, Result, Time,
    cluster::{ClusterStatus, VersionConfig},
    output,
};
use mainstay_operations::{Operation, OperationOutcome, StepContext, Tx, Wording, steps};
use mainstay_rpc::verbs::{PlanUpgrade, StageUpgrade, StopNode, SwapBack, SwapData};
use mainstay_store as store;
use serde::{Deserialize, Serialize};

#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct State {
    pub cluster: ClusterId,
    /// The node whose data is upgraded: the primary when the operation began.
    pub node: NodeId,
    pub from: VersionConfig,
    pub to: VersionConfig,
    /// The rehearsal to run first. `None` if the upgrade was rehearsed earlier and has waited for
    /// its maintenance window.
    pub rehearsal: Option<rehearse::State>,
    /// When clients were paused.
    pub away_from: Option<Time>,
    /// When clients were let in again.
    pub away_until: Option<Time>,
    pub warnings: Vec<String>,
    /// The things that did not work with the new version in the rehearsal.
    #[serde(default)]
    pub broken: Vec<String>,
    /// The first backup of the new version.
    pub backup: Option<BackupId>,
    /// For each replica, whether the primary had all of its writes when the nodes were stopped.
    #[serde(default)]
    pub coverages: Coverages,
    /// Whether the user accepts the loss of volatile data.
    #[serde(default)]
    pub allows_data_loss: bool,
}

const FORWARD: &str =
    "past the point of no return; `cluster upgrade --undo` brings the old version back";

steps! {
    Rehearse = effect("rehearse", "Rehearse the upgrade with the newest backup", no_undo("only a copy was changed")),
    Lock = effect("lock", "Wait for other work on the cluster", no_undo("the lock ends with the operation")),
    Check = effect("check", "Check the disk space for a copy of the data", no_undo("only looks")),
    Mark = db("mark", "Mark the cluster as updating", undo).disrupts(),
    Hold = effect("hold", "Pause client connections", undo),
    Stop = effect("stop", "Stop the nodes", undo),
    Upgrade = effect("upgrade", "Upgrade a copy of the data and gather statistics", undo),
    Swap = effect("swap", "Switch to the upgraded data", undo).diverges(),
    Record = db("record", "Record the new version", undo).diverges(),
    Start = effect("start", "Start the primary with the new version", undo).diverges(),
    Serve = effect("serve", "Resume client connections", no_undo(FORWARD)).no_return(),
    Reseed = effect("reseed", "Rebuild the replicas", no_undo(FORWARD)).shown_with(features::REPLICAS),
    WaitRunning = effect("wait_running", "Wait until all nodes are running", no_undo(FORWARD)),
    OpenEndpoint = effect("open_endpoint", "Resume read-only traffic", no_undo(FORWARD)).shown_with(features::READ_ONLY_ENDPOINT),
    DropOlder = effect("drop_older", "Delete the data that an earlier upgrade replaced", no_undo(FORWARD)).shown_with(features::PREVIOUS_VERSION),
    Finish = db("finish", "Keep the old version's data for a while", no_undo(FORWARD)),
    BackUp = effect("back_up", "Back up the upgraded data", no_undo(FORWARD)),
}

pub struct UpgradeCluster;

impl Operation for UpgradeCluster {
    type AppState = App;
    type State = State;
    type Steps = Steps;
    const KIND: &'static str = "upgrade_cluster";
    const WORDING: Wording =
        Wording::new("Upgrade", "could not upgrade {}").progress("Upgrading {}", "Upgraded {}");
    const PREEMPTIBLE: bool = true;

    async fn check(&self, app: &App, state: &State) -> Result<()> {
        preconditions::require_all_hosts(app, &state.cluster).await
    }

    async fn effect(&self, step: Effect, cx: &StepContext<App>, state: &mut State) -> Result<()> {
        let topology = topology::load(&cx.app, &state.cluster).await?;
        match step {
            Effect::Rehearse => rehearse(cx, state).await,
            Effect::Lock => {
                let _released_slot = cx.release_slot();
                cx.lock_exclusive().await
            }
            Effect::Check => check(cx, state, &topology).await,
            Effect::Hold => {
                state.away_from.get_or_insert(cx.app.now());
                replace_steps::hold(cx, &topology).await
            }
            Effect::Stop => replace_steps::stop(cx, &topology, &mut state.coverages).await,
            Effect::Upgrade => upgrade(cx, state, &topology).await,
            Effect::Swap => {
                let plan = plan_with(topology.plan_of(&state.node)?, &state.to);
                call_agent(
                    cx,
                    SwapData {
                        plan,
                        label: label("upgraded", &cx.operation),
                        aside: label("previous", &cx.operation),
                    },
                )
                .await
                .map(drop)
            }
            Effect::Start => {
                replace_steps::start_restored(cx, topology.plan_of(&state.node)?).await
            }
            Effect::Serve => {
                replace_steps::serve_replaced_data(cx, &state.cluster, Replacement::Upgrade)
                    .await?;
                state.away_until.get_or_insert(cx.app.now());
                Ok(())
            }
            Effect::Reseed => replicas::reseed(cx, &topology, &state.coverages).await,
            Effect::WaitRunning => node_steps::wait_running(cx, &state.cluster).await,
            Effect::OpenEndpoint => routes::route_by_role(cx, &state.cluster).await,
            Effect::DropOlder => drop_older(cx, &topology).await,
            Effect::BackUp => {
                let description = format!("after the upgrade to version {}", state.to.version);
                state.backup =
                    child_backup::of_new_data(cx, &state.cluster, description, &mut state.warnings)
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
            Db::Mark => {
                node_steps::set_phase(
                    tx,
                    &state.cluster,
                    Some((ClusterStatus::Updating, phase_reason(state).as_str())),
                )
                .await
            }
            Db::Record => record(tx, &state.cluster, &state.to).await,
            Db::Finish => keep(cx, tx, &state.cluster, replaced_data(cx, state)).await,
        }
    }

    async fn undo(&self, step: UndoEffect, cx: &StepContext<App>, state: &mut State) -> Result<()> {
        let topology = topology::load(&cx.app, &state.cluster).await?;
        let upgraded = label("upgraded", &cx.operation);
        match step {
            UndoEffect::Hold => routes::route_by_role(cx, &state.cluster).await,
            UndoEffect::Stop => cold_start::start_all(cx, &topology).await,
            UndoEffect::Upgrade => destroy::delete_own_directory(cx, &state.node, upgraded).await,
            UndoEffect::Swap => {
                let plan = plan_with(topology.plan_of(&state.node)?, &state.from);
                call_agent(
                    cx,
                    SwapBack { plan, label: upgraded, aside: label("previous", &cx.operation) },
                )
                .await
                .map(drop)
            }
            UndoEffect::Start => {
                call_agent(cx, StopNode { node: state.node.clone() }).await.map(drop)
            }
        }
    }

    async fn undo_db(
        &self,
        step: UndoDb,
        _cx: &StepContext<App>,
        tx: &mut Tx,
        state: &mut State,
    ) -> Result<()> {
        match step {
            UndoDb::Mark => node_steps::set_phase(tx, &state.cluster, None).await,
            UndoDb::Record => record(tx, &state.cluster, &state.from).await,
        }
    }

    /// Removes the planned upgrade whatever the outcome, so that it is tried only once. An upgrade
    /// that is abandoned after it has recorded the new version keeps that version, and the old one
    /// can still be brought back.
    async fn finished(
        &self,
        end: OperationOutcome<'_>,
        cx: &StepContext<App>,
        tx: &mut Tx,
        state: &mut State,
    ) -> Result<()> {
        let Some(cluster) = store::clusters::get(tx, &state.cluster).await.optional()? else {
            return Ok(());
        };
        if end == OperationOutcome::Abandoned
            && cx.may_have_run(Steps::Upgrade)
            && !cx.has_passed(Steps::Finish)
        {
            abandon(cx, tx, state, cluster.version == state.to.version).await?;
        }
        let mut row = store::clusters::get(tx, &state.cluster).await?;
        row.setup.planned_upgrade = None;
        store::clusters::update(tx, &row).await
    }

    fn needs_step(&self, step: Steps, state: &State) -> bool {
        step != Steps::Rehearse || state.rehearsal.is_some()
    }

    fn output(&self, state: &State) -> impl Serialize {
        let away_seconds = state.away_until.zip(state.away_from).map(|(u, f)| u.seconds_since(f));
        let version = state.to.version.clone();
        output::MajorUpgrade {
            cluster: state.cluster.clone(),
            version,
            away_seconds,
            warnings: state.warnings.clone(),
            backup: state.backup.clone(),
        }
    }
}

/// Records the data directories that an abandoned upgrade leaves, and fences the replicas that
/// still have the old data. `is_recorded` means that the cluster's row already has the new version.
async fn abandon(
    cx: &StepContext<App>,
    tx: &mut Tx,
    state: &State,
    is_recorded: bool,
) -> Result<()> {
    let node = store::nodes::get(tx, &state.node).await?;
    destroy::record_replaced_data(
        &cx.app,
        tx,
        &node,
        label("upgraded", &cx.operation),
        &Coverage::Covered,
    )
    .await?;
    if cx.has_passed(Steps::Start) && !cx.has_passed(Steps::Reseed) {
        state.coverages.fence_unrebuilt(cx, tx, &state.cluster).await?;
    }
    if is_recorded {
        replace_steps::begin_history(cx, tx, &state.cluster, Replacement::Upgrade).await?;
        keep(cx, tx, &state.cluster, replaced_data(cx, state)).await
    } else if cx.may_have_run(Steps::Swap) {
        let coverage = Coverage::Unknown("an upgrade was abandoned halfway".into());
        destroy::record_replaced_data(
            &cx.app,
            tx,
            &node,
            label("previous", &cx.operation),
            &coverage,
        )
        .await
    } else {
        Ok(())
    }
}

fn replaced_data<'a>(cx: &StepContext<App>, state: &'a State) -> PreUpgradeData<'a> {
    PreUpgradeData {
        release: &state.from,
        node: &state.node,
        label: label("previous", &cx.operation),
        since: state.away_from,
    }
}

fn phase_reason(state: &State) -> String {
    format!("being upgraded to version {}; client connections are paused", state.to.version)
}

/// Runs the rehearsal as a child operation, and keeps its list of what the upgrade breaks.
async fn rehearse(cx: &StepContext<App>, state: &mut State) -> Result<()> {
    let Some(rehearsal) = &state.rehearsal else { return Ok(()) };
    let result = child::<rehearse::RehearseUpgrade>(cx, "rehearsal", rehearsal).await?;
    // Its other warnings are about the temporary instance, or the real upgrade reports them again.
    state.broken =
        serde_json::from_value::<output::UpgradeRehearsal>(result).map_err(Error::internal)?.broken;
    Ok(())
}

/// Plans the upgrade again and updates `state`, because the primary, its version and its settings
/// may have changed before this operation locked the cluster.
async fn check(cx: &StepContext<App>, state: &mut State, topology: &Topology) -> Result<()> {
    require_running(&topology.cluster)?;
    let primary = topology.primary()?;
    // After the upgrade, the data could not be verified any more: it would lose its mark as
    // unverified, and no other node would be left to compare it with.
    if !primary.is_verified() {
        let sentence = format!("the data of {} is not verified after a rewind", primary.name);
        return Err(Error::conflict(ErrorCode::ClusterChanged, sentence)
            .with_hint("wait until its status is running, or promote a verified replica"));
    }
    let node = primary.id.clone();
    let verb =
        PlanUpgrade { plan: topology.plan_of(&node)?, version: Some(state.to.version.clone()) };
    let planned = cx.app.agent.call(&verb).await?;
    if planned.restart_only {
        let sentence = format!(
            "cluster {} has version {} by now",
            topology.cluster.name, topology.cluster.version
        );
        return Err(Error::conflict(ErrorCode::ClusterChanged, sentence));
    }
    let is_allowed = state.allows_data_loss;
    data_loss::guard(&cx.app, &topology.cluster, Disruption::Stop, Scope::Cluster, is_allowed)
        .await?;
    slots::guard_upgrade(&cx.app, &state.cluster, is_allowed).await?;
    state.node = node;
    state.from = release_of(&topology.cluster);
    state.to = VersionConfig { version: planned.version, settings: planned.settings };
    Ok(())
}

/// Writes an upgraded copy of the stopped node's data, and collects the warnings.
async fn upgrade(cx: &StepContext<App>, state: &mut State, topology: &Topology) -> Result<()> {
    let plan = plan_with(topology.plan_of(&state.node)?, &state.from);
    let to = plan_with(plan.clone(), &state.to);
    let verb = StageUpgrade {
        plan,
        to,
        // An empty source means the node's live data directory.
        source: String::new(),
        label: label("upgraded", &cx.operation),
        restore_test: None,
    };
    let staged = call_agent(cx, verb).await?;
    state.warnings = rehearse::warnings(&staged.checks)
        .into_iter()
        .map(String::from)
        .chain(state.broken.clone())
        .collect();
    Ok(())
}

/// Deletes the data that an earlier upgrade has kept. A cluster keeps only one previous version.
async fn drop_older(cx: &StepContext<App>, topology: &Topology) -> Result<()> {
    match &topology.cluster.setup.previous_version {
        Some(older) => {
            destroy::delete_expired_data(&cx.app, Some(cx), &older.node, &older.label).await
        }
        None => Ok(()),
    }
}
