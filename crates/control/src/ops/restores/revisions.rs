//! Raises the revision of a running cluster after a migration, or after the undo of a restore.
//!
//! The *revision* is etcd's counter of changes. Clients have last seen other data, whose revision
//! may be higher. A client that watches from that revision would miss changes without an error.
//!
//! The revision can only be set in a copy of the data. The primary starts from that copy, and the
//! other nodes join it. Clients must be kept out from [`stage`] until after [`switch`].

use crate::{
    App,
    app::call_agent,
    ops::{clusters::create_cluster, nodes::node_steps, restores::replace_steps, submit::label},
    services::{
        clusters::topology::Topology,
        nodes::destroy::{self, Coverage},
    },
};
use mainstay_model::{ClusterId, Result};
use mainstay_operations::{StepContext, Tx};
use mainstay_rpc::{
    Verb,
    verbs::{ReclaimNode, StageRaisedRevision, SwapBack, SwapData, min_protocol},
};
use mainstay_store as store;

/// The labels of the copy, and of the data that it replaces.
const RAISED: &str = "raised";
const UNRAISED: &str = "unraised";

/// Fails if the primary's host is too old for [`stage`].
pub fn require_host(app: &App, topology: &Topology) -> Result<()> {
    let host = topology.primary()?.host.as_ref();
    app.agent.require_protocol(host, min_protocol(StageRaisedRevision::NAME))
}

/// Makes the copy next to the primary's data.
pub async fn stage(cx: &StepContext<App>, topology: &Topology) -> Result<()> {
    let plan = topology.primary_plan()?;
    let verb = StageRaisedRevision { plan, label: label(RAISED, &cx.operation) };
    call_agent(cx, verb).await.map(drop)
}

pub async fn undo_stage(cx: &StepContext<App>, topology: &Topology) -> Result<()> {
    let primary = topology.primary()?;
    destroy::delete_own_directory(cx, &primary.id, label(RAISED, &cx.operation)).await
}

/// Stops all nodes, and starts the primary from the copy.
pub async fn switch(cx: &StepContext<App>, topology: &Topology) -> Result<()> {
    node_steps::stop_nodes(cx, topology.replicas_first()).await?;
    let aside = label(UNRAISED, &cx.operation);
    // The data of the other nodes is moved aside first, as it and the copy must never run as two
    // clusters.
    for node in topology.replicas() {
        let plan = topology.plan(node)?;
        call_agent(cx, ReclaimNode { plan: plan.clone() }).await?;
        call_agent(cx, SwapData { plan, label: String::new(), aside: aside.clone() }).await?;
    }
    let plan = topology.primary_plan()?;
    let swap = SwapData { plan: plan.clone(), label: label(RAISED, &cx.operation), aside };
    call_agent(cx, swap).await?;
    replace_steps::start_restored(cx, plan).await
}

/// Gives all nodes their data back, and leaves them stopped.
pub async fn undo_switch(cx: &StepContext<App>, topology: &Topology) -> Result<()> {
    node_steps::stop_nodes(cx, topology.replicas_first()).await?;
    let aside = label(UNRAISED, &cx.operation);
    let plan = topology.primary_plan()?;
    let swap = SwapBack { plan, label: label(RAISED, &cx.operation), aside: aside.clone() };
    call_agent(cx, swap).await?;
    for node in topology.replicas() {
        destroy::delete_own_copy(cx, topology.plan(node)?, aside.clone()).await?;
    }
    Ok(())
}

/// Lets the other nodes join, and deletes the replaced data. The copy has all its writes, as a
/// majority of the nodes confirmed the state that was copied.
pub async fn rejoin(cx: &StepContext<App>, topology: &Topology) -> Result<()> {
    create_cluster::seed_replicas(cx, &topology.cluster.id).await?;
    for node in &topology.nodes {
        let aside = label(UNRAISED, &cx.operation);
        destroy::delete_or_keep_old_data(cx, node, aside, &Coverage::Covered).await?;
    }
    Ok(())
}

/// Records the directories that an abandoned operation may have left, so that they expire.
pub async fn record_leftovers(
    cx: &StepContext<App>,
    tx: &mut Tx,
    cluster: &ClusterId,
) -> Result<()> {
    let coverage = Coverage::Unknown("raising the revision was abandoned halfway".into());
    for node in store::nodes::of_cluster(tx, cluster).await? {
        for name in [RAISED, UNRAISED] {
            let directory = label(name, &cx.operation);
            destroy::record_replaced_data(&cx.app, tx, &node, directory, &coverage).await?;
        }
    }
    Ok(())
}
