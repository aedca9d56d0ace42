//! Performs the verbs for nodes of multi-primary clusters: bootstrapping a cluster, joining it,
//! checking that a node may stop, and moving its data and jobs to the other nodes. `seed_locally`
//! also prepares new replicas and new nodes of shards.
//!
//! Only the plan of a multi-primary node has `peers`. An engine's `bootstrap()` is `None` if its
//! nodes vote: they then find the newest data by themselves after all of them were down.

use crate::{
    agent::{Agent, CallContext},
    node::{
        heartbeat::{cancellable_with_heartbeat, with_heartbeat},
        lifecycle::IfUnknown,
        membership::StartMode,
        ready::is_ready,
    },
};
use mainstay_drivers::{
    engine::{ClusterPeer, Node, NodePlan},
    multi_primary::{MultiPrimary, StopReason},
    progress::Progress,
};
use mainstay_model::{
    Error, ErrorCode, Result,
    node::{EngineState, NodeObservation, WalPosition},
};
use mainstay_rpc::verbs::{
    CheckCanStop, Done, EndEvacuation, EvacuateNode, FindSoleCopies, GetLastPosition,
    RebootstrapCluster, TakeOverJobs,
};

impl Agent {
    /// Starts the cluster again from this node's data, after all its nodes were down.
    pub(crate) async fn rebootstrap_cluster(
        &self,
        verb: RebootstrapCluster,
        context: &CallContext,
    ) -> Result<Done> {
        let _lock = self.lock_node(&verb.plan, context, IfUnknown::Refuse).await?;
        let node = self.initialised_node(&verb.plan).await?;
        if !self.is_running(&verb.plan.id).await? {
            self.require_no_running_peer(&verb.plan).await?;
        }
        self.start_as(&node, context, StartMode::Bootstrap, is_ready).await?;
        Ok(Done {})
    }

    /// Fails if another member runs, as two parts of a cluster that both accept writes could never
    /// be merged again.
    async fn require_no_running_peer(&self, plan: &NodePlan) -> Result<()> {
        for peer in plan.peers.iter().flatten() {
            if self.is_running(&peer.node).await? {
                let message = format!(
                    "{} is running, so {} joins it and does not begin the cluster anew",
                    peer.name, plan.name
                );
                return Err(Error::conflict(ErrorCode::MemberRuns, message));
            }
        }
        Ok(())
    }

    pub(crate) async fn get_last_position(
        &self,
        verb: GetLastPosition,
        context: &CallContext,
    ) -> Result<WalPosition> {
        let _lock = self.locks.acquire(verb.plan.id.as_str(), &context.progress).await?;
        let node = self.initialised_node(&verb.plan).await?;
        if self.is_running(&verb.plan.id).await? {
            return Err(Error::conflict(
                ErrorCode::NodeRuns,
                format!(
                    "{} is running; its last position is known once it is stopped",
                    verb.plan.name
                ),
            ));
        }
        let bootstrap = self
            .multi_primary(&node)?
            .bootstrap()
            .ok_or_else(|| Error::internal("nodes that vote have no last position"))?;
        bootstrap.last_position(&node).await
    }

    /// Fails if the cluster would lose its majority or data without this node. It may wait until
    /// the other nodes have the node's data.
    pub(crate) async fn check_can_stop(
        &self,
        verb: CheckCanStop,
        context: &CallContext,
    ) -> Result<Done> {
        let observation = self.probe_node(&verb.plan).await;
        let peers = verb.plan.peers.as_deref().unwrap_or_default();
        if affects_quorum(&verb.plan.name, &observation, verb.purpose)? {
            // For a member, `replicas` lists the other members that it sees.
            let missing: Vec<&str> = peers
                .iter()
                .map(|peer| &*peer.name)
                .filter(|name| !observation.replicas.iter().any(|r| r == name))
                .collect();
            require_remaining_majority(&verb.plan.name, peers.len() + 1, &missing, verb.purpose)?;
            let node = self.node(&verb.plan).await?;
            with_heartbeat(
                &context.progress,
                "waiting until the other nodes have its data",
                self.multi_primary(&node)?.check_can_stop(&node, verb.purpose),
            )
            .await?;
        }
        Ok(Done {})
    }

    /// Describes the data that only the node `verb.absent` has. Returns `None` if there is none.
    pub(crate) async fn find_sole_copies(
        &self,
        verb: FindSoleCopies,
        _: &CallContext,
    ) -> Result<Option<String>> {
        let node = self.running_node(&verb.plan).await?;
        self.multi_primary(&node)?.sole_copies(&node, &verb.absent).await
    }

    /// Moves the node's data to the other nodes. Does nothing if the node does not serve.
    pub(crate) async fn evacuate_node(
        &self,
        verb: EvacuateNode,
        context: &CallContext,
    ) -> Result<Done> {
        if is_ready(&self.probe_node(&verb.plan).await) {
            let node = self.node(&verb.plan).await?;
            cancellable_with_heartbeat(
                &context.progress,
                "moving its data to the other nodes",
                self.multi_primary(&node)?.evacuate(&node),
            )
            .await?;
        }
        Ok(Done {})
    }

    pub(crate) async fn end_evacuation(
        &self,
        verb: EndEvacuation,
        _: &CallContext,
    ) -> Result<Done> {
        if is_ready(&self.probe_node(&verb.plan).await) {
            let node = self.node(&verb.plan).await?;
            self.multi_primary(&node)?.end_evacuation(&node).await?;
        }
        Ok(Done {})
    }

    /// Moves the scheduled jobs of `verb.leaving` to this node.
    pub(crate) async fn take_over_jobs(&self, verb: TakeOverJobs, _: &CallContext) -> Result<Done> {
        let node = self.running_node(&verb.plan).await?;
        self.multi_primary(&node)?.take_over_jobs(&node, &verb.leaving).await?;
        Ok(Done {})
    }

    /// Whether the node is waiting for other members, in a cluster without voting. Such a server
    /// ignores a request to stop.
    pub(crate) async fn waits_for_members(&self, plan: &NodePlan) -> bool {
        let multi_primary =
            self.engine(&plan.engine).ok().and_then(|engine| engine.capabilities().multi_primary);
        let has_peers = plan.peers.as_ref().is_some_and(|peers| !peers.is_empty());
        has_peers
            && multi_primary.is_some_and(|multi_primary| multi_primary.bootstrap().is_some())
            && self.probe_node(plan).await.state == EngineState::Starting
    }

    /// Whether a clean stop of the node may wait for other nodes. For a voting node the plan's
    /// peers cannot decide that, because they lack the nodes that were added since its start.
    pub(crate) async fn may_wait_for_majority(&self, plan: &NodePlan) -> bool {
        let multi_primary =
            self.engine(&plan.engine).ok().and_then(|engine| engine.capabilities().multi_primary);
        multi_primary.is_some_and(|multi_primary| multi_primary.bootstrap().is_none())
            || Box::pin(self.waits_for_members(plan)).await
    }

    /// Copies what a new node needs before its first start.
    pub(crate) async fn seed_locally(
        &self,
        node: &Node,
        upstream: &ClusterPeer,
        progress: &Progress,
    ) -> Result<()> {
        match node.plan.peers {
            // A node of a shard starts empty, and then follows its primary.
            None if node.plan.shard.is_some() => {
                self.engine(&node.plan.engine)?.server()?.bootstrap(node).await
            }
            Some(_) => self.multi_primary(node)?.join(node, upstream, progress).await,
            None => {
                self.engine(&node.plan.engine)?.replicas()?.join(node, upstream, progress).await
            }
        }
    }

    pub(crate) fn multi_primary(&self, node: &Node) -> Result<&dyn MultiPrimary> {
        let engine = self.engine(&node.plan.engine)?;
        let message = || format!("{} does not support multi-primary mode", engine.info().title);
        engine
            .capabilities()
            .multi_primary
            .ok_or_else(|| Error::conflict(ErrorCode::NoMultiPrimary, message()))
    }
}

/// Whether the cluster loses a serving node when this one stops. A node that does not answer may be
/// serving, so it may restart, but anything that deletes its data is refused.
fn affects_quorum(node: &str, observation: &NodeObservation, purpose: StopReason) -> Result<bool> {
    if observation.state == EngineState::Unknown
        && !observation.missing
        && purpose != StopReason::Restart
    {
        let reason = observation.detail.as_deref().unwrap_or("no answer");
        let message = format!(
            "it is unknown whether {node} has data that no other node has: {reason}. Try again, or restart the node first"
        );
        return Err(Error::conflict(ErrorCode::NodeSilent, message));
    }
    Ok(is_ready(observation))
}

/// Fails if the other nodes would have no majority. A cluster of one or two nodes may restart
/// anyway, as it cannot do so without an interruption. For a removal, the control plane has counted
/// the nodes that stay. `nodes` counts all nodes, and `missing` names the other nodes that are
/// down.
fn require_remaining_majority(
    node: &str,
    nodes: usize,
    missing: &[&str],
    purpose: StopReason,
) -> Result<()> {
    let remaining = nodes - 1 - missing.len();
    let keeps_majority = remaining * 2 > nodes;
    let advice = match purpose {
        _ if keeps_majority => return Ok(()),
        StopReason::Removal | StopReason::Move => return Ok(()),
        StopReason::Restart if nodes <= 2 => return Ok(()),
        StopReason::Resync if nodes <= 2 => "add a third node first".to_string(),
        StopReason::Restart | StopReason::Resync => {
            format!("first start or resync {}", missing.join(", "))
        }
    };
    Err(Error::conflict(
        ErrorCode::MajorityLost,
        format!("{node} is not stopped, because the other nodes would have no majority; {advice}"),
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_node_that_does_not_answer_keeps_its_data() {
        let silent = NodeObservation::unknown(mainstay_model::Time(0), "no answer");
        let verdicts = |observation: &NodeObservation| {
            [StopReason::Restart, StopReason::Resync, StopReason::Removal]
                .map(|purpose| affects_quorum("a", observation, purpose).ok())
        };
        assert_eq!(verdicts(&silent), [Some(false), None, None]);
        assert_eq!(
            verdicts(&NodeObservation { missing: true, ..silent.clone() }),
            [Some(false); 3]
        );
        assert_eq!(
            verdicts(&NodeObservation { state: EngineState::Crashed, ..silent.clone() }),
            [Some(false); 3]
        );
        assert_eq!(
            verdicts(&NodeObservation { state: EngineState::Ready, ..silent }),
            [Some(true); 3]
        );
    }

    #[test]
    fn a_node_stops_only_where_the_others_are_a_majority() {
        use StopReason::{Restart, Resync};
        let rows: [(usize, &[&str], StopReason, bool); 8] = [
            (1, &[], Restart, true),
            (2, &[], Restart, true),
            (2, &[], Resync, false),
            (3, &[], Resync, true),
            (3, &["c"], Restart, false),
            (4, &["c"], Restart, false),
            (5, &["c"], Restart, true),
            (5, &["c", "d"], Resync, false),
        ];
        for (nodes, missing, purpose, is_allowed) in rows {
            assert_eq!(
                require_remaining_majority("a", nodes, missing, purpose).is_ok(),
                is_allowed,
                "{nodes} {missing:?} {purpose:?}"
            );
        }
    }
}
