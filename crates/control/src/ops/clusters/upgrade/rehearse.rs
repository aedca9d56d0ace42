//! Rehearse an upgrade: restore a backup into a temporary instance, upgrade it there in the same
//! way as the cluster, run the checks of a restore test with the new version, and delete the
//! instance.

use super::plan_with;
use crate::{
    App,
    app::call_agent,
    ops::backups::restore_test::{first_failure, temporary_node},
    services::nodes::destroy,
    services::{backups, clusters::topology},
};
use mainstay_drivers::upgrade::BROKEN_BY_UPGRADE;
use mainstay_model::{
    BackupId, ClusterId, Error, ErrorCode, NodeId, OptionalExtension, Result,
    backup::Check,
    cluster::{PlannedUpgrade, VersionConfig},
    output,
    schedule::RecurringWindow,
    text::pluralize,
};
use mainstay_operations::{LockMode, Operation, OperationOutcome, StepContext, Tx, Wording, steps};
use mainstay_rpc::verbs::{PrepareNode, RestoreTestOptions, StageRestore, StageUpgrade};
use mainstay_store as store;
use serde::{Deserialize, Serialize};

#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct State {
    pub cluster: ClusterId,
    pub backup: BackupId,
    /// The temporary node.
    pub node: NodeId,
    pub to: VersionConfig,
    /// How long the upgrade of the data took, which is how long clients would be paused.
    pub seconds: Option<f64>,
    pub checks: Vec<Check>,
    /// When the cluster is to be upgraded, if the rehearsal succeeds.
    pub window: Option<RecurringWindow>,
}

impl State {
    pub fn new(cluster: &ClusterId, backup: &BackupId, to: &VersionConfig) -> State {
        State {
            cluster: cluster.clone(),
            backup: backup.clone(),
            node: NodeId::new(),
            to: to.clone(),
            seconds: None,
            checks: vec![],
            window: None,
        }
    }
}

steps! {
    Upgrade = effect("upgrade", "Restore a backup into a temporary instance, upgrade it and check the data", undo),
    Remove = effect("remove", "Delete the temporary instance", no_undo("there is nothing to bring back")),
}

pub struct RehearseUpgrade;

impl Operation for RehearseUpgrade {
    type AppState = App;
    type State = State;
    type Steps = Steps;
    const KIND: &'static str = "rehearse_upgrade";
    const WORDING: Wording =
        Wording::new("Rehearse upgrade", "could not rehearse the upgrade of {}")
            .progress("Rehearsing the upgrade of {}", "Rehearsed the upgrade of {}");
    /// Nothing of the cluster is touched, so backups and promotions go on.
    const LOCK: LockMode = LockMode::None;

    async fn effect(&self, step: Effect, cx: &StepContext<App>, state: &mut State) -> Result<()> {
        match step {
            Effect::Upgrade => upgrade(cx, state).await,
            Effect::Remove => destroy::remove_own_node(cx, &state.node).await,
        }
    }

    async fn undo(
        &self,
        UndoEffect::Upgrade: UndoEffect,
        cx: &StepContext<App>,
        state: &mut State,
    ) -> Result<()> {
        destroy::remove_own_node(cx, &state.node).await
    }

    /// After a successful rehearsal with a window, schedules the real upgrade for that window.
    async fn finished(
        &self,
        end: OperationOutcome<'_>,
        cx: &StepContext<App>,
        tx: &mut Tx,
        state: &mut State,
    ) -> Result<()> {
        if end != OperationOutcome::Succeeded {
            return Ok(());
        }
        let Some(window) = state.window.clone() else { return Ok(()) };
        let version = state.to.version.clone();
        let requested_by = cx.requested_by.clone();
        let Some(mut row) = store::clusters::get(tx, &state.cluster).await.optional()? else {
            return Ok(());
        };
        row.setup.planned_upgrade =
            Some(PlannedUpgrade { version, window, requested_by, pause_seconds: state.seconds });
        store::clusters::update(tx, &row).await
    }

    fn output(&self, state: &State) -> impl Serialize {
        let warnings = warnings(&state.checks).into_iter().map(String::from).collect();
        let broken = state
            .checks
            .iter()
            .filter(|c| c.name == BROKEN_BY_UPGRADE)
            .map(|c| c.detail.clone())
            .collect();
        output::UpgradeRehearsal {
            cluster: state.cluster.clone(),
            version: state.to.version.clone(),
            pause_seconds: state.seconds,
            warnings,
            broken,
        }
    }
}

/// The findings of the checks that do not prevent the upgrade.
pub(super) fn warnings(checks: &[Check]) -> Vec<&str> {
    checks.iter().filter(|c| !c.ok && c.optional).map(|c| c.detail.as_str()).collect()
}

/// Restores the backup into the temporary node and upgrades it there. Fails if a check fails, or if
/// the upgrade takes longer than the window.
async fn upgrade(cx: &StepContext<App>, state: &mut State) -> Result<()> {
    let backup = backups::get(&cx.app, &state.backup).await?;
    let (repository, snapshot) = backups::good_copy(&cx.app, &backup, None).await?;
    let plan = temporary_node(
        &topology::load(&cx.app, &state.cluster).await?,
        &state.node,
        &backup.engine_version,
        "upgrade",
    );
    let assertions =
        store::assertions::of_cluster(&mut *cx.app.store.read().await?, &state.cluster).await?;
    call_agent(cx, PrepareNode { plan: plan.clone() }).await?;
    let restore = StageRestore {
        plan: plan.clone(),
        repository,
        snapshot,
        label: "restored".into(),
        restore_test: None,
        replay: None,
        accept_differences: false,
        slots: None,
    };
    call_agent(cx, restore).await?;
    let to = plan_with(plan.clone(), &state.to);
    let restore_test = Some(RestoreTestOptions { assertions });
    let staged = call_agent(
        cx,
        StageUpgrade {
            plan,
            to,
            source: "restored".into(),
            label: "upgraded".into(),
            restore_test,
        },
    )
    .await?;
    state.seconds = Some(staged.seconds);
    state.checks = [staged.checks, staged.test_checks].concat();
    first_failure(&state.checks)?;
    match &state.window {
        Some(window) => require_window_fits(window, staged.seconds),
        None => Ok(()),
    }
}

fn require_window_fits(window: &RecurringWindow, seconds: f64) -> Result<()> {
    if seconds <= (window.minutes * 60) as f64 {
        return Ok(());
    }
    let needed_minutes = (seconds / 60.0).ceil();
    let window_minutes = window.minutes;
    Err(Error::conflict(
        ErrorCode::WindowTooShort,
        format!(
            "clients would wait for {}, but the window has only {window_minutes}; choose a longer one",
            pluralize(needed_minutes, "minute")
        ),
    ))
}
