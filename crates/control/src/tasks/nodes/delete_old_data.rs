//! Deletes the old data of rebuilt nodes after some days, once there is a newer backup. Raises an
//! alert about data that may have writes which exist nowhere else.

use crate::{
    App,
    services::{
        clusters::topology::cached_clusters,
        monitoring::alerts,
        nodes::{
            destroy,
            leaders::{self, ReplacedNodeData},
        },
    },
};
use mainstay_model::{
    OptionalExtension, Result,
    alert::{AlertCondition, AlertKind},
};

pub async fn all(app: &App) -> Result<()> {
    let stored = leaders::stored(app).await?;
    let cache = cached_clusters(app).await?;
    let mut holding: Vec<AlertCondition> = vec![];
    for aside in &stored.replaced_data {
        let until = aside.since.plus_days(app.options.replaced_data_days);
        if until <= app.now() && expire(app, aside).await? {
            continue;
        }
        let topology = cache.get(&aside.cluster);
        let (Some(topology), Some(risk)) = (topology, &aside.risk) else { continue };
        let Ok(node) = topology.node(&aside.node) else { continue };
        let sentence = format!(
            "the old data of {risk}. It is kept in the directory {} next to the data of the node until {until}; copy what you need from it",
            aside.label
        );
        match holding.iter_mut().find(|condition| condition.object == node.id.as_str()) {
            Some(condition) => {
                condition.sentence = format!(
                    "{}. The directory {} is kept until {until}",
                    condition.sentence, aside.label
                )
            }
            None => holding.push(AlertCondition::for_node(
                &topology.cluster,
                node,
                AlertKind::DataKeptAside,
                sentence,
            )),
        }
    }
    alerts::settle(app, &[AlertKind::DataKeptAside], &holding).await
}

/// Returns whether it is gone.
async fn expire(app: &App, aside: &ReplacedNodeData) -> Result<bool> {
    let node = app.node(&aside.node).await.optional()?;
    if let Some(node) = node {
        let newest = app.last_good_backup(&aside.cluster).await?;
        let is_busy = app.agent.is_unreachable(node.host.as_ref())
            || app.runner.lock_holder(aside.cluster.as_str()).await?.is_some();
        if is_busy || newest.is_none_or(|backup| backup.created_at < aside.since) {
            return Ok(false);
        }
        destroy::drop_expired(app, None, &node.id, &aside.label).await?;
    }
    leaders::change(app, |stored| stored.replaced_data.retain(|other| other != aside))
        .await
        .map(|()| true)
}
