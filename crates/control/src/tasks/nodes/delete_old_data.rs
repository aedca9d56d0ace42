//! Deletes the old data of rebuilt nodes after some days, once there is a newer backup. Data that may
//! have writes which exist nowhere else stays, with an alert, until a user deletes it.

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
    let stored = leaders::load_state(app).await?;
    let cache = cached_clusters(app).await?;
    let mut conditions: Vec<AlertCondition> = vec![];
    for old_data in &stored.replaced_data {
        let until = old_data.since.plus_days(app.options.replaced_data_days);
        if until <= app.now() && delete_if_safe(app, old_data).await? {
            continue;
        }
        let topology = cache.get(&old_data.cluster);
        let (Some(topology), Some(risk)) = (topology, &old_data.risk) else { continue };
        let Ok(node) = topology.node(&old_data.node) else { continue };
        let path = format!("nodes/{}/{}", node.id, old_data.label);
        // `risk` begins with the node's name, as in "shop-1 has the only copy of …".
        let message = format!(
            "the old data of {risk}. It is kept in {path}, below Mainstay's data directory on the node's host; copy what you need from it, and then delete it with `mainstay disk free {} --replaced-data`",
            topology.cluster.name
        );
        // A node has one alert, which names all its directories.
        match conditions.iter_mut().find(|condition| condition.object == node.id.as_str()) {
            Some(condition) => {
                condition.sentence =
                    format!("{}. The directory {path} is kept too", condition.sentence)
            }
            None => conditions.push(AlertCondition::for_node(
                &topology.cluster,
                node,
                AlertKind::DataKeptAside,
                message,
            )),
        }
    }
    alerts::settle(app, &[AlertKind::DataKeptAside], &conditions).await
}

/// Deletes the data and its record if it risks no write, a newer backup exists, the host answers
/// and no operation runs. If the node was removed, only the record is left to delete. Returns whether
/// the data is gone.
async fn delete_if_safe(app: &App, old_data: &ReplacedNodeData) -> Result<bool> {
    let node = app.node(&old_data.node).await.optional()?;
    if let Some(node) = node {
        if old_data.risk.is_some() {
            return Ok(false);
        }
        let newest = app.last_good_backup(&old_data.cluster).await?;
        let is_busy = app.agent.is_unreachable(node.host.as_ref())
            || app.runner.lock_holder(old_data.cluster.as_str()).await?.is_some();
        if is_busy || newest.is_none_or(|backup| backup.created_at < old_data.since) {
            return Ok(false);
        }
        destroy::delete_expired_data(app, None, &node.id, &old_data.label).await?;
    }
    leaders::change(app, |stored| stored.replaced_data.retain(|other| other != old_data))
        .await
        .map(|()| true)
}
