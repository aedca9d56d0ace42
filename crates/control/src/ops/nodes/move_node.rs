//! Move nodes to other hosts: for each one, add a replica there, promote it if the node is the
//! primary, and remove the node. Where all nodes are primaries, clients are sent to the new one in
//! place of a promotion.

use crate::{
    App,
    ops::{
        nodes::{
            add_node::{self, AddNode},
            promote::{self, Promote},
            remove_node::{self, RemoveNode},
            shard_steps,
            shards::promote as shard_promote,
            system_move,
        },
        submit::child,
    },
    services::{
        clusters::{
            data_loss::{self, Disruption, Scope},
            preconditions,
            topology::{self, Topology},
        },
        nodes::{multi_primary, shards},
    },
};
use mainstay_drivers::engine::ClusterPeer;
use mainstay_model::{
    ClusterId, HostId, NodeId, Result,
    cluster::{Cluster, ClusterMode},
    output,
};
use mainstay_operations::{Operation, OperationOutcome, StepContext, Tx, Wording, steps};
use mainstay_store as store;
use serde::{Deserialize, Serialize};

#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct State {
    pub cluster: ClusterId,
    pub moves: Vec<Move>,
    /// The primary when the operation began.
    pub primary: NodeId,
    /// The cluster's mode when the operation began. The added replica may change it for a while.
    pub mode: ClusterMode,
    /// Whether the cluster had a read-only endpoint. If not, the one that comes with the added
    /// replica is removed again.
    pub had_read_only: bool,
    pub default_port: u16,
    /// Whether the user accepts the loss of volatile data.
    #[serde(default)]
    pub allows_data_loss: bool,
    /// Whether the operation, as it began, promotes no node.
    #[serde(default)]
    pub moves_only_replicas: bool,
}

/// The replacement of the node `old` by the node `new`.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct Move {
    pub old: NodeId,
    pub new: NodeId,
    /// The host of the new node. `None` is the first host.
    pub to: Option<HostId>,
}

impl State {
    /// The node that becomes the primary, if the primary moves.
    fn successor(&self) -> Option<&NodeId> {
        self.moves.iter().find(|m| m.old == self.primary).map(|m| &m.new)
    }

    /// Fails if the nodes that leave have volatile data, unless its loss is allowed.
    pub(crate) async fn guard_data(&self, app: &App, cluster: &Cluster) -> Result<()> {
        let disruption =
            if cluster.has_own_failover() { Disruption::Stop } else { Disruption::Promotion };
        for node_move in &self.moves {
            let scope = Scope::Node(&node_move.old);
            data_loss::guard(app, cluster, disruption, scope, self.allows_data_loss).await?;
        }
        Ok(())
    }
}

const FORWARD: &str = "past the point of no return";

steps! {
    Add = effect("add", "Add a replica on the other host", undo),
    Check = effect("check", "Check that it can be promoted", no_undo("only looks")),
    Promote = effect("promote", "Promote it", no_undo(FORWARD)).no_return(),
    Remove = effect("remove", "Remove the old node", no_undo(FORWARD)),
}

pub struct MoveNode;

impl Operation for MoveNode {
    type AppState = App;
    type State = State;
    type Steps = Steps;
    const KIND: &'static str = "move_node";
    const WORDING: Wording = Wording::new("Move node", "could not move a node of {}")
        .progress("Moving a node of {}", "Moved a node of {}");
    const PREEMPTIBLE: bool = true;

    async fn check(&self, app: &App, state: &State) -> Result<()> {
        preconditions::require_all_hosts(app, &state.cluster).await
    }

    async fn effect(&self, step: Effect, cx: &StepContext<App>, state: &mut State) -> Result<()> {
        let topology = shards::load(&cx.app, &state.cluster).await?;
        if step == Effect::Check {
            // Clients may have written volatile data while the new nodes were filled.
            state.guard_data(&cx.app, &topology.cluster).await?;
        }
        // The order of the arms matters: those for shards, and for engines with their own failover,
        // come before the plain promotion.
        match (step, state.successor()) {
            (Effect::Add, _) => add(cx, state).await,
            (Effect::Check, _) if topology.cluster.is_system() => {
                system_move::wait_until_ready(cx, &state.cluster).await
            }
            (Effect::Promote, _) if topology.cluster.is_system() => Ok(()),
            (Effect::Check, _) if topology.cluster.has_own_failover() => {
                require_removable(cx, state, &topology).await
            }
            (Effect::Promote, _) if topology.cluster.is_sharded() => {
                for node_move in &state.moves {
                    let primary = topology.cluster.primary_of(&node_move.new);
                    // If the new node is the primary, an earlier attempt has begun its promotion.
                    if primary == Some(&node_move.old) || primary == Some(&node_move.new) {
                        shard_promote::as_child(cx, &state.cluster, &node_move.new).await?;
                    }
                }
                Ok(())
            }
            (Effect::Promote, Some(new)) if topology.cluster.is_multi_primary() => {
                let mut tx = cx.app.store.begin_write().await?;
                multi_primary::direct_clients_to(&mut tx, &state.cluster, new).await?;
                store::commit(tx).await
            }
            (Effect::Check, Some(new)) => promote::is_ready_for(&cx.app, &topology, new).await,
            (Effect::Promote, Some(new)) => {
                let promotion = promote::State {
                    allows_data_loss: state.allows_data_loss,
                    ..promote::State::new(&state.cluster, new, &state.primary)
                };
                child::<Promote>(cx, "promote", &promotion).await.map(drop)
            }
            (Effect::Check | Effect::Promote, None) => Ok(()),
            (Effect::Remove, _) => remove(cx, state, |m| &m.old).await,
        }
    }

    async fn undo(
        &self,
        UndoEffect::Add: UndoEffect,
        cx: &StepContext<App>,
        state: &mut State,
    ) -> Result<()> {
        remove(cx, state, |m| &m.new).await
    }

    /// Restores the previous mode of a cluster that has a single node again.
    async fn finished(
        &self,
        _: OperationOutcome<'_>,
        _: &StepContext<App>,
        tx: &mut Tx,
        state: &mut State,
    ) -> Result<()> {
        if store::nodes::of_cluster(tx, &state.cluster).await?.len() > 1 {
            return Ok(());
        }
        let mut cluster = store::clusters::get(tx, &state.cluster).await?;
        cluster.mode = state.mode;
        store::clusters::update(tx, &cluster).await
    }

    fn hides_step(&self, step: Steps, state: &State) -> bool {
        matches!(step, Steps::Check | Steps::Promote) && state.moves_only_replicas
    }

    fn output(&self, state: &State) -> impl Serialize {
        output::NodeMoved {
            cluster: state.cluster.clone(),
            node: state.moves.first().map(|m| m.new.clone()),
        }
    }
}

/// For an engine that elects its own primary, returns an error unless the old nodes can be removed.
async fn require_removable(
    cx: &StepContext<App>,
    state: &State,
    topology: &Topology,
) -> Result<()> {
    if topology.cluster.is_sharded() {
        return shard_steps::wait_until_settled(cx, &state.cluster).await.map(drop);
    }
    for node_move in &state.moves {
        multi_primary::require_can_leave(&cx.app, topology, topology.node(&node_move.old)?).await?;
    }
    Ok(())
}

/// Adds each new node in a child operation, with the shard and the size of the node that it
/// replaces.
async fn add(cx: &StepContext<App>, state: &State) -> Result<()> {
    for node_move in &state.moves {
        let mut cluster = topology::load(&cx.app, &state.cluster).await?.cluster;
        let child_state = add_node::State {
            shard: cluster.shard_of(&node_move.old).map(|shard| shard.number),
            cluster: state.cluster.clone(),
            node: node_move.new.clone(),
            host: node_move.to.clone(),
            default_port: state.default_port,
            placing: Default::default(),
            mode_before: state.mode,
            had_read_only: state.had_read_only,
            size: cluster.setup.node_sizes.remove(&node_move.old),
        };
        child::<AddNode>(cx, &format!("add-{}", node_move.new), &child_state).await?;
    }
    Ok(())
}

/// Removes one node of each move in a child operation: the old one, or for an undo the new one.
async fn remove(
    cx: &StepContext<App>,
    state: &State,
    select_node: fn(&Move) -> &NodeId,
) -> Result<()> {
    let is_system = cx.app.cluster(&state.cluster).await?.is_system();
    for node in state.moves.iter().map(select_node) {
        if is_system {
            system_move::retire(cx, &state.cluster, node).await?;
        }
        let topology = topology::load(&cx.app, &state.cluster).await?;
        // A node without a row is already gone, but its child operation may not have ended. That
        // child is found by its key and waited for, so any peer will do for its state.
        let placeholder = ClusterPeer {
            node: node.clone(),
            name: node.to_string(),
            ..topology.peer(topology.primary()?)?
        };
        let key = format!("remove-{node}");
        let peer = topology.peer_of(node).unwrap_or(placeholder);
        let child_state = remove_node::State {
            cluster: state.cluster.clone(),
            node: node.clone(),
            peer,
            ends_read_only: !state.had_read_only,
            // The system cluster fails over only to a replica with every acknowledged write.
            accepts_loss: is_system,
        };
        child::<RemoveNode>(cx, &key, &child_state).await?;
    }
    Ok(())
}
