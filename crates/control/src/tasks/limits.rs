//! Holds nodes to the processors and memory of their cluster's plan, also after a reboot of their host.

use crate::{App, app::lock};
use futures::future::join_all;
use mainstay_drivers::runtime::Limits;
use mainstay_model::{Result, cluster::Wanted};
use mainstay_rpc::verbs::LimitNode;
use mainstay_store as store;
use std::collections::HashMap;

pub async fn all(app: &App) -> Result<()> {
    let (clusters, mut unlimited) = (store::clusters::all_alive(&mut *app.store.read().await?).await?, HashMap::new());
    for cluster in clusters.into_iter().filter(|cluster| cluster.wanted == Wanted::Running && cluster.phase.is_none()) {
        let Some(plan) = cluster.setup.plan.filter(|plan| !plan.shared) else { continue };
        let limits = Limits { cpus: plan.cpus, memory_bytes: plan.memory_bytes };
        let mut nodes = store::nodes::of_cluster(&mut *app.store.read().await?, &cluster.id).await?;
        nodes.retain(|node| node.phase.is_none() && !app.agent.is_silent(node.host.as_ref()));
        let answers = join_all(nodes.iter().map(|node| async { app.agent.look(&LimitNode { node: node.id.clone(), limits }).await })).await;
        let refused = nodes.iter().zip(answers).find_map(|(node, answer)| Some((&node.name, answer.err()?)));
        unlimited.extend(refused.map(|(node, why)| (cluster.id, format!("node {node} is not limited to the plan {}: {why}", plan.name))));
    }
    *lock(&app.unlimited) = unlimited;
    Ok(())
}
