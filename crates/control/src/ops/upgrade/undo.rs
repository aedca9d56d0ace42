//! Undo an upgrade: return to the old version with the data of that moment. The newer version's data is kept as well, so
//! that the undo can be undone.

use super::{Replaced, keep, plan_with, record};
use crate::{
    App,
    app::act,
    ops::{child_backup, last_wal, members, restore_in_place, serving, submit::label},
    state::{
        db_users,
        routes::{self, Lead},
        topology::Topology,
    },
};
use mainstay_model::{
    BackupId, ClusterId, Result, Time,
    cluster::{ClusterStatus, PreviousVersion, Release},
    db_user::DbUser,
};
use mainstay_operations::{Cx, End, Operation, Step, Tx, Undo, unknown_step};
use mainstay_rpc::verbs::{StopNode, SwapBack, SwapData};
use serde::{Deserialize, Serialize};

#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct State {
    pub cluster: ClusterId,
    /// What returns.
    pub old: PreviousVersion,
    /// What it replaces.
    pub new: Release,
    #[serde(default)]
    pub away_from: Option<Time>,
    pub backup: Option<BackupId>,
    pub warnings: Vec<String>,
    /// Database users that come with the data, and that the cluster did not have.
    #[serde(default)]
    pub returning: Vec<DbUser>,
}

pub struct UndoUpgrade;

const FORWARD: Undo = Undo::Nothing("past the point of no return");

impl Operation for UndoUpgrade {
    type World = App;
    type State = State;
    const KIND: &'static str = "undo_upgrade";
    const VERSION: i64 = 1;
    const STEPS: &'static [Step] = &[
        Step::db("mark", "Mark the cluster as updating", Undo::With),
        Step::effect("hold", "Pause client connections", Undo::With),
        Step::effect("stop", "Stop the nodes", Undo::With),
        Step::effect("swap", "Switch back to the old data", Undo::With),
        Step::db("record", "Record the old version", Undo::With),
        Step::effect("start", "Start the primary with the old version", Undo::With),
        Step::effect("serve", "Resume client connections", FORWARD).no_return(),
        Step::effect("reseed", "Rebuild the replicas", FORWARD),
        Step::effect("wait_running", "Wait until all nodes are running", FORWARD),
        Step::effect("open_endpoint", "Resume read-only traffic", FORWARD),
        Step::db("finish", "Keep the replaced data for a while", FORWARD),
        Step::effect("back_up", "Back up the old version's data", FORWARD),
    ];

    async fn effect(&self, step: &str, cx: &Cx<App>, s: &mut State) -> Result<()> {
        let topology = Topology::load(&cx.world, &s.cluster).await?;
        let plan = topology.plan_of(&s.old.node)?;
        match step {
            "hold" => {
                s.away_from.get_or_insert(cx.world.now());
                routes::lead(cx, &topology, &Lead::HoldAndCut).await
            }
            "stop" => last_wal::archive_and_stop(cx, &topology).await,
            "swap" => {
                let (plan, aside) = (plan_with(plan, &s.old.release), s.old.label.clone());
                act(cx, SwapBack { plan, label: label("undone", &cx.operation), aside }).await.map(drop)
            }
            "start" => serving::start_restored(cx, plan).await,
            "serve" => routes::lead(cx, &topology, &Lead::PrimaryOnly).await,
            "reseed" => restore_in_place::reseed(cx, &topology).await,
            "wait_running" => serving::wait_running(cx, &s.cluster).await,
            "open_endpoint" => routes::lead_by_role(cx, &s.cluster).await,
            "back_up" => {
                let why = format!("after the return to version {}", s.old.release.version);
                s.backup = child_backup::of_new_data(cx, &s.cluster, why, &mut s.warnings).await;
                Ok(())
            }
            _ => Err(unknown_step(Self::KIND, step)),
        }
    }

    async fn db(&self, step: &str, cx: &Cx<App>, tx: &mut Tx, s: &mut State) -> Result<()> {
        match step {
            "mark" => {
                db_users::add(&cx.world, tx, &s.cluster, &mut s.returning).await?;
                let sentence = format!("returning to version {}; client connections are paused", s.old.release.version);
                serving::set_phase(tx, &s.cluster, Some((ClusterStatus::Updating, sentence.as_str()))).await
            }
            "record" => record(tx, &s.cluster, &s.old.release).await,
            "finish" => {
                let replaced = Replaced { release: &s.new, node: &s.old.node, label: label("undone", &cx.operation), since: s.away_from };
                keep(cx, tx, &s.cluster, replaced).await
            }
            _ => Err(unknown_step(Self::KIND, step)),
        }
    }

    async fn undo(&self, step: &str, cx: &Cx<App>, s: &mut State) -> Result<()> {
        let topology = Topology::load(&cx.world, &s.cluster).await?;
        match step {
            "hold" => routes::lead_by_role(cx, &s.cluster).await,
            "stop" => members::start_all(cx, &topology).await,
            "swap" => {
                let (plan, aside) = (plan_with(topology.plan_of(&s.old.node)?, &s.new), s.old.label.clone());
                act(cx, SwapData { plan, label: label("undone", &cx.operation), aside }).await.map(drop)
            }
            "start" => act(cx, StopNode { node: s.old.node.clone() }).await.map(drop),
            _ => Err(unknown_step(Self::KIND, step)),
        }
    }

    async fn undo_db(&self, step: &str, cx: &Cx<App>, tx: &mut Tx, s: &mut State) -> Result<()> {
        match step {
            "mark" => {
                db_users::take_back(&cx.world, tx, &s.cluster, &s.returning).await?;
                serving::set_phase(tx, &s.cluster, None).await
            }
            "record" => record(tx, &s.cluster, &s.new).await,
            _ => Err(unknown_step(Self::KIND, step)),
        }
    }

    async fn finished(&self, end: End<'_>, _: &Cx<App>, tx: &mut Tx, s: &mut State) -> Result<()> {
        if end == End::Abandoned {
            serving::set_phase(tx, &s.cluster, None).await?;
        }
        Ok(())
    }

    /// During an undo the data may be in another directory, and only this operation knows which.
    fn gives_way(&self, past_return: bool) -> bool {
        past_return
    }

    fn output(&self, s: &State) -> serde_json::Value {
        serde_json::json!({ "cluster": s.cluster, "version": s.old.release.version, "warnings": s.warnings, "backup": s.backup })
    }
}
