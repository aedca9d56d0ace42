//! Rehearse an upgrade: restore a backup into a temporary instance, upgrade it there in the same
//! way as the cluster, run the checks of a restore test with the new version, and delete the
//! instance.

use super::plan_with;
use crate::{
    App,
    app::act,
    ops::backups::restore_test::{first_failure, temporary_node},
    state::nodes::destroy,
    state::{backups, clusters::topology},
};
use mainstay_drivers::upgrade::BROKEN;
use mainstay_model::{
    BackupId, ClusterId, Error, ErrorCode, NodeId, OptionalExtension, Result,
    backup::Check,
    cluster::{PlannedUpgrade, Release},
    output,
    schedule::Window,
};
use mainstay_operations::{Cx, End, Lock, Operation, Tx, steps};
use mainstay_rpc::verbs::{Drill, PrepareNode, RestoreBeside, UpgradeBeside};
use mainstay_store as store;
use serde::{Deserialize, Serialize};

#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct State {
    pub cluster: ClusterId,
    pub backup: BackupId,
    /// The temporary node.
    pub node: NodeId,
    pub to: Release,
    pub seconds: Option<f64>,
    pub checks: Vec<Check>,
    /// When the cluster is to be upgraded, if the rehearsal succeeds.
    pub window: Option<Window>,
}

impl State {
    pub fn new(cluster: &ClusterId, backup: &BackupId, to: &Release) -> State {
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
    type World = App;
    type State = State;
    type Steps = Steps;
    const KIND: &'static str = "rehearse_upgrade";
    /// Nothing of the cluster is touched, so backups and promotions go on.
    const LOCK: Lock = Lock::None;

    async fn effect(&self, step: Effect, cx: &Cx<App>, s: &mut State) -> Result<()> {
        match step {
            Effect::Upgrade => upgrade(cx, s).await,
            Effect::Remove => destroy::remove_own_node(cx, &s.node).await,
        }
    }

    async fn undo(
        &self,
        UndoEffect::Upgrade: UndoEffect,
        cx: &Cx<App>,
        s: &mut State,
    ) -> Result<()> {
        destroy::remove_own_node(cx, &s.node).await
    }

    async fn finished(&self, end: End<'_>, cx: &Cx<App>, tx: &mut Tx, s: &mut State) -> Result<()> {
        let Some(window) = s.window.clone().filter(|_| end == End::Succeeded) else {
            return Ok(());
        };
        let version = s.to.version.clone();
        let requested_by = cx.requested_by.clone();
        let Some(mut row) = store::clusters::get(tx, &s.cluster).await.optional()? else {
            return Ok(());
        };
        row.setup.planned_upgrade =
            Some(PlannedUpgrade { version, window, requested_by, pause_seconds: s.seconds });
        store::clusters::update(tx, &row).await
    }

    fn output(&self, s: &State) -> impl Serialize {
        let warnings = warnings(&s.checks).into_iter().map(String::from).collect();
        let broken =
            s.checks.iter().filter(|c| c.name == BROKEN).map(|c| c.detail.clone()).collect();
        output::UpgradeRehearsal {
            cluster: s.cluster.clone(),
            version: s.to.version.clone(),
            pause_seconds: s.seconds,
            warnings,
            broken,
        }
    }
}

/// What the checks found that does not stand in the way.
pub(super) fn warnings(checks: &[Check]) -> Vec<&str> {
    checks.iter().filter(|c| !c.ok && c.optional).map(|c| c.detail.as_str()).collect()
}

async fn upgrade(cx: &Cx<App>, s: &mut State) -> Result<()> {
    let backup = backups::get(&cx.world, &s.backup).await?;
    let (repository, snapshot) = backups::good_copy(&cx.world, &backup, None).await?;
    let plan = temporary_node(
        &topology::load(&cx.world, &s.cluster).await?,
        &s.node,
        &backup.engine_version,
        "upgrade",
    );
    let assertions =
        store::assertions::of_cluster(&mut *cx.world.store.read().await?, &s.cluster).await?;
    act(cx, PrepareNode { plan: plan.clone() }).await?;
    let restore = RestoreBeside {
        plan: plan.clone(),
        repository,
        snapshot,
        label: "restored".into(),
        drill: None,
        replay: None,
        accept_differences: false,
        slots: None,
    };
    act(cx, restore).await?;
    let to = plan_with(plan.clone(), &s.to);
    let drill = Some(Drill { assertions });
    let done = act(
        cx,
        UpgradeBeside { plan, to, source: "restored".into(), label: "upgraded".into(), drill },
    )
    .await?;
    s.seconds = Some(done.seconds);
    s.checks = [done.checks, done.proof].concat();
    first_failure(&s.checks)?;
    match &s.window {
        Some(window) => refuse_short(window, done.seconds),
        None => Ok(()),
    }
}

fn refuse_short(window: &Window, seconds: f64) -> Result<()> {
    if seconds <= (window.minutes * 60) as f64 {
        return Ok(());
    }
    let takes = (seconds / 60.0).ceil();
    let has = window.minutes;
    Err(Error::conflict(
        ErrorCode::WindowTooShort,
        format!(
            "clients would wait for {takes} minutes, but the window has only {has}; choose a longer one"
        ),
    ))
}
