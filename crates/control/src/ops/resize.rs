//! Change the size of all nodes. While their settings change, they may use the larger of both sizes.

use crate::{
    App,
    ops::{configure, start_stop::restart, submit::child},
    state::topology::Topology,
};
use mainstay_drivers::runtime::Limits;
use mainstay_model::{
    ClusterId, NodeId, Result,
    cluster::{NodeSize, Setup},
    size_plan::SizePlan,
};
use mainstay_operations::{Cx, End, Operation, Step, Tx, Undo, steps};
use mainstay_rpc::verbs::LimitNode;
use mainstay_store as store;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct State {
    pub cluster: ClusterId,
    /// `None`: the nodes share the machine.
    pub size: Option<SizePlan>,
    pub configure: configure::State,
    /// The way back.
    pub configured_before: configure::State,
    pub size_before: Option<SizePlan>,
    pub node_sizes_before: BTreeMap<NodeId, NodeSize>,
    pub restart_needed: bool,
}

steps! {
    enum Steps {
        Record = Step::db("record", "Save the new size", Undo::With),
        Raise = Step::effect("raise_limits", "Raise the limits that grow", Undo::With),
        Configure = Step::effect("configure", "Apply the settings for the new size", Undo::With),
        Restart = Step::effect("restart", "Restart the replicas, promote one, and restart the old primary", Undo::Nothing("the undo of `configure` restarts")),
        Lower = Step::effect("lower_limits", "Lower the limits that shrink", Undo::With),
    }
}

pub struct Resize;

impl Operation for Resize {
    type World = App;
    type State = State;
    const KIND: &'static str = "resize";
    const VERSION: i64 = 1;
    const STEPS: &'static [Step] = Steps::ALL;

    async fn effect(&self, step: &str, cx: &Cx<App>, s: &mut State) -> Result<()> {
        match Steps::named(step)? {
            Steps::Raise => limit(cx, s, larger).await,
            Steps::Configure => {
                s.restart_needed = configure(cx, "configure", &s.configure).await?;
                Ok(())
            }
            Steps::Restart => restart(cx, "restart", &s.cluster).await,
            Steps::Lower => limit(cx, s, |_, new| new).await,
            Steps::Record => Ok(()),
        }
    }

    async fn db(&self, _step: &str, _cx: &Cx<App>, tx: &mut Tx, s: &mut State) -> Result<()> {
        change(tx, &s.cluster, |setup| {
            s.size_before = std::mem::replace(&mut setup.plan, s.size.clone());
            s.node_sizes_before = std::mem::take(&mut setup.node_sizes);
            (setup.is_resizing, setup.maintenance) = (true, setup.maintenance.take().filter(|planned| planned.size.is_none()));
        })
        .await
    }

    async fn undo(&self, step: &str, cx: &Cx<App>, s: &mut State) -> Result<()> {
        match Steps::named(step)? {
            Steps::Raise => limit(cx, s, |old, _| old).await,
            Steps::Configure => {
                // The nodes get their own settings back with the others.
                let mut tx = cx.world.store.begin_write().await?;
                change(&mut tx, &s.cluster, |setup| setup.node_sizes.clone_from(&s.node_sizes_before)).await?;
                store::commit(tx).await?;
                let has_restarted = configure(cx, "configure-back", &s.configured_before).await?;
                if has_restarted { restart(cx, "restart-back", &s.cluster).await } else { Ok(()) }
            }
            Steps::Lower => limit(cx, s, larger).await,
            Steps::Record | Steps::Restart => Ok(()),
        }
    }

    async fn undo_db(&self, _step: &str, _cx: &Cx<App>, tx: &mut Tx, s: &mut State) -> Result<()> {
        change(tx, &s.cluster, |setup| (setup.plan, setup.node_sizes) = (s.size_before.clone(), s.node_sizes_before.clone())).await
    }

    async fn finished(&self, end: End<'_>, _: &Cx<App>, tx: &mut Tx, s: &mut State) -> Result<()> {
        if matches!(end, End::Stuck(_)) { Ok(()) } else { change(tx, &s.cluster, |setup| setup.is_resizing = false).await }
    }

    fn needs(&self, step: &str, s: &State) -> bool {
        s.restart_needed || !matches!(Steps::named(step), Ok(Steps::Restart))
    }

    fn gives_way(&self, _: bool) -> bool {
        true
    }

    fn output(&self, s: &State) -> serde_json::Value {
        serde_json::json!({ "cluster": s.cluster, "restarted": s.restart_needed })
    }
}

pub(crate) async fn change(tx: &mut Tx, cluster: &ClusterId, change: impl FnOnce(&mut Setup)) -> Result<()> {
    let mut cluster = store::clusters::get(tx, cluster).await?;
    change(&mut cluster.setup);
    store::clusters::update(tx, &cluster).await
}

/// Returns whether a node needs a restart.
async fn configure(cx: &Cx<App>, key: &str, state: &configure::State) -> Result<bool> {
    Ok(child::<configure::Configure>(cx, key, state).await?["restart_needed"] == true)
}

async fn restart(cx: &Cx<App>, key: &str, cluster: &ClusterId) -> Result<()> {
    child::<restart::RestartCluster>(cx, key, &restart::State::new(cluster)).await.map(drop)
}

pub(crate) fn limits(size: Option<&SizePlan>) -> Limits {
    size.filter(|size| !size.shared).map_or(Limits::NONE, |size| Limits { cpus: size.cpus, memory_bytes: size.memory_bytes })
}

fn larger(old: Limits, new: Limits) -> Limits {
    Limits { cpus: old.cpus.max(new.cpus), memory_bytes: old.memory_bytes.max(new.memory_bytes) }
}

/// `choose` gets the old and the new limits of a node. A host that cannot set limits is reported by the task `limits`.
async fn limit(cx: &Cx<App>, s: &State, choose: fn(Limits, Limits) -> Limits) -> Result<()> {
    for node in &Topology::load(&cx.world, &s.cluster).await?.nodes {
        let old = s.node_sizes_before.get(&node.id).map(|size| &size.plan).or(s.size_before.as_ref());
        match cx.world.agent.look(&LimitNode { node: node.id.clone(), limits: choose(limits(old), limits(s.size.as_ref())) }).await {
            Err(e) if e.is_transient() => return Err(e),
            Err(e) => tracing::info!("the limits of {} were not changed: {e}", node.name),
            Ok(_) => {}
        }
    }
    Ok(())
}
