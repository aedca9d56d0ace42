//! Turn a cluster into a sharded one: its primary restarts as the only shard, with all slots. Then it is resharded.
//!
//! Until clients can connect again, the nodes can return to their former ports and roles: the data is the same in both modes.

use crate::{
    App,
    app::act,
    ops::{configure, members, placing, restore_in_place, serving, sharded, shards::reshard, submit::child},
    state::{
        routes::{self, Lead},
        settings,
        topology::Topology,
        tunnels,
    },
};
use mainstay_model::{
    Error, Result,
    cluster::{ClusterStatus, Mode, SocketAddress},
    engine::RecommendedSetting,
    node::Node,
    shard::{HashSlots, Shard},
};
use mainstay_operations::{Cx, End, Operation, Step, Tx, Undo, steps};
use mainstay_rpc::verbs::{CheckConversion, EnsureAccounts, PrepareConversion, StopNode};
use mainstay_store as store;
use serde::{Deserialize, Serialize};

#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct State {
    pub reshard: reshard::State,
    pub before: Option<Before>,
    /// Settings that suit a node when all new nodes are there.
    #[serde(default)]
    pub lower_sizes: Vec<RecommendedSetting>,
}

#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct Before {
    mode: Mode,
    read_only: Option<SocketAddress>,
    nodes: Vec<Node>,
}

const FORWARD: Undo = Undo::Nothing("past the point of no return; restore the backup to a new cluster to go back");

steps! {
    enum Steps {
        Check = Step::effect("check", "Check that the data can be sharded", Undo::Nothing("only looks")),
        SafetyBackup = Step::effect("safety_backup", "Back up the cluster", Undo::Nothing("a good backup stays")),
        Mark = Step::db("mark", "Mark the cluster as updating", Undo::With),
        Hold = Step::effect("hold", "Pause client connections", Undo::With),
        Prepare = Step::effect("prepare", "Prepare the data of the primary", Undo::With),
        Stop = Step::effect("stop", "Stop the nodes", Undo::With),
        Record = Step::db("record", "Record the first shard", Undo::With),
        Start = Step::effect("start", "Start the primary as the first shard", Undo::With),
        Serve = Step::effect("serve", "Resume client connections", FORWARD).no_return(),
        Reseed = Step::effect("reseed", "Rebuild the replicas", FORWARD),
        Finish = Step::db("finish", "Mark the cluster as running", FORWARD),
        Reshard = Step::effect("reshard", "Add the other shards and move slots to them", FORWARD),
    }
}

pub struct ConvertToShards;

impl Operation for ConvertToShards {
    type World = App;
    type State = State;
    const KIND: &'static str = "convert_to_shards";
    const VERSION: i64 = 1;
    const STEPS: &'static [Step] = Steps::ALL;

    async fn effect(&self, step: &str, cx: &Cx<App>, s: &mut State) -> Result<()> {
        let id = s.reshard.cluster.clone();
        let topology = Topology::load(&cx.world, &id).await?;
        match Steps::named(step)? {
            Steps::Check => act(cx, CheckConversion { plan: topology.primary_plan()? }).await.map(drop),
            Steps::SafetyBackup => reshard::safety_backup(cx, &id).await.map(|backup| s.reshard.safety = Some(backup)),
            Steps::Hold => routes::lead(cx, &topology, &Lead::HoldAndCut).await,
            Steps::Prepare => act(cx, PrepareConversion { plan: topology.primary_plan()? }).await.map(drop),
            Steps::Stop => serving::stop_nodes(cx, topology.replicas_first()).await,
            Steps::Start => {
                placing::node_endpoints(cx, &id).await?;
                tunnels::connect(&cx.world, &id).await?;
                let topology = Topology::load(&cx.world, &id).await?;
                sharded::form(cx, &topology, &[(topology.primary()?.id.clone(), HashSlots::all())]).await
            }
            Steps::Serve => routes::lead(cx, &topology, &Lead::PrimaryOnly).await,
            Steps::Reseed => {
                restore_in_place::reseed(cx, &topology).await?;
                serving::wait_running(cx, &id).await?;
                routes::lead_by_role(cx, &id).await
            }
            Steps::Reshard => {
                child::<reshard::Reshard>(cx, "reshard", &s.reshard).await?;
                lower_sizes(cx, s).await
            }
            Steps::Mark | Steps::Record | Steps::Finish => Ok(()),
        }
    }

    async fn db(&self, step: &str, cx: &Cx<App>, tx: &mut Tx, s: &mut State) -> Result<()> {
        let id = s.reshard.cluster.clone();
        match Steps::named(step)? {
            Steps::Mark => serving::set_phase(tx, &id, Some((ClusterStatus::Updating, "being converted to shards"))).await,
            Steps::Record => {
                let (mut cluster, nodes) = (store::clusters::get(tx, &id).await?, store::nodes::of_cluster(tx, &id).await?);
                let primary = cluster.primary.clone().ok_or_else(|| Error::internal("the cluster has no primary"))?;
                cluster.set_shards(vec![Shard { number: 1, primary, nodes: nodes.iter().map(|node| node.id.clone()).collect() }]);
                cluster.setup.converted_at = Some(cx.world.now());
                s.before =
                    Some(Before { mode: std::mem::replace(&mut cluster.mode, Mode::Sharded), read_only: cluster.read_only.take(), nodes });
                store::clusters::update(tx, &cluster).await
            }
            _ => {
                placing::release(tx, &id, &[], &["ro"]).await?;
                serving::set_phase(tx, &id, None).await
            }
        }
    }

    async fn undo(&self, step: &str, cx: &Cx<App>, s: &mut State) -> Result<()> {
        let topology = Topology::load(&cx.world, &s.reshard.cluster).await?;
        match Steps::named(step)? {
            Steps::Hold => routes::lead_by_role(cx, &s.reshard.cluster).await,
            Steps::Prepare => act(cx, EnsureAccounts { plan: topology.primary_plan()? }).await.map(drop),
            Steps::Stop => {
                tunnels::connect(&cx.world, &s.reshard.cluster).await?;
                members::start_all(cx, &topology).await
            }
            _ => act(cx, StopNode { node: topology.primary()?.id.clone() }).await.map(drop),
        }
    }

    async fn undo_db(&self, step: &str, _cx: &Cx<App>, tx: &mut Tx, s: &mut State) -> Result<()> {
        let (Steps::Record, Some(Before { mode, read_only, nodes })) = (Steps::named(step)?, s.before.clone()) else {
            return serving::set_phase(tx, &s.reshard.cluster, None).await;
        };
        for node in &nodes {
            store::nodes::update(tx, node).await?;
        }
        let mut cluster = store::clusters::get(tx, &s.reshard.cluster).await?;
        (cluster.mode, cluster.read_only) = (mode, read_only);
        (cluster.setup.shards, cluster.setup.node_endpoints, cluster.setup.converted_at) = Default::default();
        store::clusters::update(tx, &cluster).await
    }

    async fn finished(&self, end: End<'_>, _: &Cx<App>, tx: &mut Tx, s: &mut State) -> Result<()> {
        if end == End::Abandoned { serving::set_phase(tx, &s.reshard.cluster, None).await } else { Ok(()) }
    }

    /// During an undo, only this operation knows the former ports.
    fn gives_way(&self, past_return: bool) -> bool {
        past_return
    }

    fn output(&self, s: &State) -> serde_json::Value {
        serde_json::json!({ "cluster": s.reshard.cluster, "shards": s.reshard.numbers.len(), "safety_backup": s.reshard.safety })
    }
}

/// What a user chose stays. So does everything if the data of a shard would not fit, as no key may be evicted.
async fn lower_sizes(cx: &Cx<App>, s: &State) -> Result<()> {
    let cluster = Topology::load(&cx.world, &s.reshard.cluster).await?.cluster;
    let mut wanted = configure::State::of(&cluster);
    let mut reasons = cluster.setup.reasons.clone();
    for setting in s.lower_sizes.iter().filter(|setting| !cluster.is_chosen(&setting.name)) {
        wanted.settings.insert(setting.name.clone(), setting.value.clone());
        reasons.insert(setting.name.clone(), setting.reason.clone());
    }
    if wanted.settings == cluster.settings || !settings::data_warnings(&cx.world, &cluster.id, &wanted.settings).await?.is_empty() {
        return Ok(());
    }
    wanted.reasons = Some(reasons);
    child::<configure::Configure>(cx, "lower-sizes", &wanted).await.map(drop)
}
