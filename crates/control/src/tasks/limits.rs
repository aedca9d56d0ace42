//! Holds nodes to the processors and memory of their cluster's plan, also after a reboot of their host.

use crate::{App, app::lock, state::topology::census};
use futures::future::join_all;
use mainstay_drivers::runtime::Limits;
use mainstay_model::Result;
use mainstay_rpc::verbs::LimitNode;
use std::collections::HashMap;

pub async fn all(app: &App) -> Result<()> {
    let mut unlimited = HashMap::new();
    for topology in census(app).await?.serving() {
        let cluster = &topology.cluster;
        let Some(plan) = cluster.setup.plan.as_ref().filter(|plan| !plan.shared) else { continue };
        let limits = Limits { cpus: plan.cpus, memory_bytes: plan.memory_bytes };
        let nodes: Vec<_> = topology.nodes.iter().filter(|node| node.phase.is_none() && !app.agent.is_silent(node.host.as_ref())).collect();
        let mut asked = vec![];
        for node in &nodes {
            asked.push(async move { app.agent.on(node.host.as_ref()).look(&LimitNode { node: node.id.clone(), limits }).await });
        }
        let answers = join_all(asked).await;
        let refused = nodes.iter().zip(answers).find_map(|(node, answer)| Some((&node.name, answer.err()?)));
        unlimited.extend(
            refused.map(|(node, why)| (cluster.id.clone(), format!("node {node} is not limited to the plan {}: {why}", plan.name))),
        );
    }
    *lock(&app.unlimited) = unlimited;
    Ok(())
}
