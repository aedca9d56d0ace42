//! Applies the CPU and memory limits of each cluster's plan to its nodes, also after a reboot of
//! their host.

use crate::{App, ops::clusters::resize::limits, services::clusters::topology::cached_clusters};
use futures::future::join_all;
use mainstay_model::Result;
use mainstay_rpc::verbs::LimitNode;
use std::collections::HashMap;

pub async fn all(app: &App) -> Result<()> {
    let mut problems = HashMap::new();
    for topology in cached_clusters(app).await?.expected_running() {
        let cluster = &topology.cluster;
        let nodes = topology
            .nodes
            .iter()
            .filter(|node| node.phase.is_none() && !app.agent.is_unreachable(node.host.as_ref()));
        let nodes_with_plan: Vec<_> = nodes
            .filter_map(|node| Some((node, cluster.setup.plan_for_node(&node.id)?)))
            .filter(|_| !cluster.setup.is_resizing)
            .collect();
        let verbs: Vec<_> = nodes_with_plan
            .iter()
            .map(|(node, plan)| LimitNode { node: node.id.clone(), limits: limits(Some(plan)) })
            .collect();
        let answers = join_all(
            nodes_with_plan
                .iter()
                .zip(&verbs)
                .map(|((node, _), verb)| app.agent.on(node.host.as_ref()).call(verb)),
        )
        .await;
        let first_refusal = nodes_with_plan
            .iter()
            .zip(answers)
            .find_map(|((node, plan), answer)| Some((&node.name, &plan.name, answer.err()?)));
        let problem = first_refusal.map(|(node, plan, why)| {
            format!("node {node} is not limited to the plan {plan}: {why}")
        });
        let planned_count = topology
            .nodes
            .iter()
            .filter(|node| cluster.setup.plan_for_node(&node.id).is_some())
            .count();
        // The cluster's notes and the doctor read this map. `None` means that the limits are in
        // force on all nodes with a plan. If a node was skipped and none failed, that is unknown,
        // and the cluster gets no entry.
        if problem.is_some() || (planned_count > 0 && nodes_with_plan.len() == planned_count) {
            problems.insert(cluster.id.clone(), problem);
        }
    }
    app.limit_problems.replace_all(problems);
    Ok(())
}
