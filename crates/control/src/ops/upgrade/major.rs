//! Upgrade a cluster to another major version: rehearse it with the newest backup, upgrade a copy of the data while clients
//! wait, switch to it, and rebuild the replicas. The old version's data is kept.
//!
//! The rehearsal may take hours, so the cluster is locked after it. Until clients can connect again, everything can be undone
//! by renaming the old data back.

use super::{Replaced, keep, plan_with, record, rehearse, release_of};
use crate::{
    App,
    app::act,
    ops::{
        child_backup, last_wal, members, restore_in_place, serving,
        submit::{child, label},
    },
    state::{
        clusters::running,
        routes::{self, Lead},
        topology::Topology,
    },
};
use mainstay_model::{
    BackupId, ClusterId, Error, ErrorCode, NodeId, OptionalExtension, Result, Time,
    cluster::{ClusterStatus, Release},
};
use mainstay_operations::{Cx, End, Operation, Step, Tx, Undo, unknown_step};
use mainstay_rpc::verbs::{DropBeside, PlanUpgrade, StopNode, SwapBack, SwapData, UpgradeBeside};
use mainstay_store as store;
use serde::{Deserialize, Serialize};

#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct State {
    pub cluster: ClusterId,
    /// The node whose data is upgraded: the primary when the operation began.
    pub node: NodeId,
    pub from: Release,
    pub to: Release,
    /// `None`: it was rehearsed before, and waited for its window.
    pub rehearsal: Option<rehearse::State>,
    pub away_from: Option<Time>,
    pub away_until: Option<Time>,
    pub warnings: Vec<String>,
    /// What the rehearsal found not to work with the new version.
    #[serde(default)]
    pub broken: Vec<String>,
    /// The first backup of the new version.
    pub backup: Option<BackupId>,
}

pub struct UpgradeCluster;

const FORWARD: Undo = Undo::Nothing("past the point of no return; `cluster upgrade --undo` brings the old version back");

impl Operation for UpgradeCluster {
    type World = App;
    type State = State;
    const KIND: &'static str = "upgrade_cluster";
    const VERSION: i64 = 1;
    const STEPS: &'static [Step] = &[
        Step::effect("rehearse", "Rehearse the upgrade with the newest backup", Undo::Nothing("only a copy was changed")),
        Step::effect("lock", "Wait for other work on the cluster", Undo::Nothing("the lock ends with the operation")),
        Step::effect("check", "Check the disk space for a copy of the data", Undo::Nothing("only looks")),
        Step::db("mark", "Mark the cluster as updating", Undo::With),
        Step::effect("hold", "Pause client connections", Undo::With),
        Step::effect("stop", "Stop the nodes", Undo::With),
        Step::effect("upgrade", "Upgrade a copy of the data and gather statistics", Undo::With),
        Step::effect("swap", "Switch to the upgraded data", Undo::With),
        Step::db("record", "Record the new version", Undo::With),
        Step::effect("start", "Start the primary with the new version", Undo::With),
        Step::effect("serve", "Resume client connections", FORWARD).no_return(),
        Step::effect("reseed", "Rebuild the replicas", FORWARD),
        Step::effect("wait_running", "Wait until all nodes are running", FORWARD),
        Step::effect("open_endpoint", "Resume read-only traffic", FORWARD),
        Step::effect("drop_older", "Delete the data that an earlier upgrade replaced", FORWARD),
        Step::db("finish", "Keep the old version's data for a while", FORWARD),
        Step::effect("back_up", "Back up the upgraded data", FORWARD),
    ];

    async fn effect(&self, step: &str, cx: &Cx<App>, s: &mut State) -> Result<()> {
        let topology = Topology::load(&cx.world, &s.cluster).await?;
        match step {
            "rehearse" => rehearse(cx, s).await,
            "lock" => {
                let _aside = cx.aside();
                cx.lock_alone().await
            }
            "check" => check(cx, s, &topology).await,
            "hold" => {
                s.away_from.get_or_insert(cx.world.now());
                routes::lead(cx, &topology, &Lead::HoldAndCut).await
            }
            "stop" => last_wal::archive_and_stop(cx, &topology).await,
            "upgrade" => upgrade(cx, s, &topology).await,
            "swap" => {
                let plan = plan_with(topology.plan_of(&s.node)?, &s.to);
                act(cx, SwapData { plan, label: label("upgraded", &cx.operation), aside: label("previous", &cx.operation) }).await.map(drop)
            }
            "start" => serving::start_restored(cx, topology.plan_of(&s.node)?).await,
            "serve" => {
                routes::lead(cx, &topology, &Lead::PrimaryOnly).await?;
                s.away_until.get_or_insert(cx.world.now());
                Ok(())
            }
            "reseed" => restore_in_place::reseed(cx, &topology).await,
            "wait_running" => serving::wait_running(cx, &s.cluster).await,
            "open_endpoint" => routes::lead_by_role(cx, &s.cluster).await,
            "drop_older" => drop_older(cx, &topology).await,
            "back_up" => {
                let why = format!("after the upgrade to version {}", s.to.version);
                s.backup = child_backup::of_new_data(cx, &s.cluster, why, &mut s.warnings).await;
                Ok(())
            }
            _ => Err(unknown_step(Self::KIND, step)),
        }
    }

    async fn db(&self, step: &str, cx: &Cx<App>, tx: &mut Tx, s: &mut State) -> Result<()> {
        match step {
            "mark" => serving::set_phase(tx, &s.cluster, Some((ClusterStatus::Updating, sentence(s).as_str()))).await,
            "record" => record(tx, &s.cluster, &s.to).await,
            "finish" => keep(cx, tx, &s.cluster, replaced(cx, s)).await,
            _ => Err(unknown_step(Self::KIND, step)),
        }
    }

    async fn undo(&self, step: &str, cx: &Cx<App>, s: &mut State) -> Result<()> {
        let topology = Topology::load(&cx.world, &s.cluster).await?;
        let upgraded = label("upgraded", &cx.operation);
        match step {
            "hold" => routes::lead_by_role(cx, &s.cluster).await,
            "stop" => members::start_all(cx, &topology).await,
            "upgrade" => act(cx, DropBeside { node: s.node.clone(), label: upgraded }).await.map(drop),
            "swap" => {
                let plan = plan_with(topology.plan_of(&s.node)?, &s.from);
                act(cx, SwapBack { plan, label: upgraded, aside: label("previous", &cx.operation) }).await.map(drop)
            }
            "start" => act(cx, StopNode { node: s.node.clone() }).await.map(drop),
            _ => Err(unknown_step(Self::KIND, step)),
        }
    }

    async fn undo_db(&self, step: &str, _cx: &Cx<App>, tx: &mut Tx, s: &mut State) -> Result<()> {
        match step {
            "mark" => serving::set_phase(tx, &s.cluster, None).await,
            "record" => record(tx, &s.cluster, &s.from).await,
            _ => Err(unknown_step(Self::KIND, step)),
        }
    }

    /// An upgrade that waited for its window is tried once. One that is abandoned after clients returned leaves the new version,
    /// and the old one can still be brought back.
    async fn finished(&self, end: End<'_>, cx: &Cx<App>, tx: &mut Tx, s: &mut State) -> Result<()> {
        let Some(now) = store::clusters::get(tx, &s.cluster).await.optional()? else { return Ok(()) };
        // Before it locked the cluster, another operation may have marked it.
        if end == End::Abandoned && now.phase_reason == Some(sentence(s)) {
            match now.version == s.to.version {
                true => keep(cx, tx, &s.cluster, replaced(cx, s)).await?,
                false => serving::set_phase(tx, &s.cluster, None).await?,
            }
        }
        let mut row = store::clusters::get(tx, &s.cluster).await?;
        row.setup.planned_upgrade = None;
        store::clusters::update(tx, &row).await
    }

    fn needs(&self, step: &str, s: &State) -> bool {
        step != "rehearse" || s.rehearsal.is_some()
    }

    /// During an undo the old data may be in another directory, and only this operation knows which.
    fn gives_way(&self, past_return: bool) -> bool {
        past_return
    }

    fn output(&self, s: &State) -> serde_json::Value {
        let away = s.away_until.zip(s.away_from).map(|(u, f)| u.seconds_since(f));
        serde_json::json!({
            "cluster": s.cluster, "version": s.to.version, "away_seconds": away, "warnings": s.warnings, "backup": s.backup,
        })
    }
}

fn replaced<'a>(cx: &Cx<App>, s: &'a State) -> Replaced<'a> {
    Replaced { release: &s.from, node: &s.node, label: label("previous", &cx.operation), since: s.away_from }
}

fn sentence(s: &State) -> String {
    format!("being upgraded to version {}; client connections are paused", s.to.version)
}

async fn rehearse(cx: &Cx<App>, s: &mut State) -> Result<()> {
    let Some(rehearsal) = &s.rehearsal else { return Ok(()) };
    let output = child::<rehearse::RehearseUpgrade>(cx, "rehearsal", rehearsal).await?;
    // Its other warnings are about the temporary instance, or come again.
    s.broken = serde_json::from_value(output["broken"].clone()).unwrap_or_default();
    Ok(())
}

/// The primary, its version and its settings may have changed until this operation locked the cluster.
async fn check(cx: &Cx<App>, s: &mut State, topology: &Topology) -> Result<()> {
    running(&topology.cluster)?;
    let node = topology.primary()?.id.clone();
    let verb = PlanUpgrade { plan: topology.plan_of(&node)?, version: Some(s.to.version.clone()) };
    let found = cx.world.agent.look(&verb).await?;
    if found.restart_only {
        let sentence = format!("cluster {} has version {} by now", topology.cluster.name, topology.cluster.version);
        return Err(Error::conflict(ErrorCode::ClusterChanged, sentence));
    }
    (s.node, s.from) = (node, release_of(&topology.cluster));
    s.to = Release { version: found.version, settings: found.settings };
    Ok(())
}

async fn upgrade(cx: &Cx<App>, s: &mut State, topology: &Topology) -> Result<()> {
    let plan = plan_with(topology.plan_of(&s.node)?, &s.from);
    let to = plan_with(plan.clone(), &s.to);
    let verb = UpgradeBeside { plan, to, source: String::new(), label: label("upgraded", &cx.operation), drill: None };
    let done = act(cx, verb).await?;
    s.warnings = rehearse::warnings(&done.checks).into_iter().map(String::from).chain(s.broken.clone()).collect();
    Ok(())
}

async fn drop_older(cx: &Cx<App>, topology: &Topology) -> Result<()> {
    match &topology.cluster.setup.previous_version {
        Some(older) => act(cx, DropBeside { node: older.node.clone(), label: older.label.clone() }).await.map(drop),
        None => Ok(()),
    }
}
