//! Lists and deletes what the cluster of a migration has. Indices of plugins stay, among them that
//! of the accounts.

use super::{definitions::Definition, inventory::resolve, options::is_of_plugin};
use crate::{
    http::{elements, text},
    opensearch::{
        api::{admin, get},
        assertion_queries::in_path,
    },
};
use mainstay_drivers::{Result, engine::Node};
use mainstay_model::Error;
use reqwest::Method;
use std::time::Duration;

const ACTION: &str = "emptying the cluster";

/// Returns the name and the path of each data stream, index and definition, in an order in which
/// they can be deleted.
pub(super) async fn contents(node: &Node) -> Result<Vec<(String, String)>> {
    let api = admin(node)?;
    let names = resolve(&api).await?;
    let definitions = Definition::list(&api).await?;
    let entry = |below: &str, name: &str| (name.to_string(), format!("{below}/{}", in_path(name)));
    let streams =
        elements(&names["data_streams"]).map(|one| entry("/_data_stream", text(&one["name"])));
    let indices = elements(&names["indices"])
        .filter(|one| one["data_stream"].is_null())
        .map(|one| entry("", text(&one["name"])));
    let definitions = definitions.iter().rev().map(|one| (one.name.clone(), one.path()));
    Ok(streams.chain(indices).chain(definitions).filter(|(name, _)| !is_of_plugin(name)).collect())
}

pub(super) async fn clear(node: &Node) -> Result<()> {
    stop_reindexing(node).await?;
    for (_, path) in contents(node).await? {
        let api = admin(node)?;
        let answer = api.fetch(Method::DELETE, &path, None).await?;
        if !answer.status.is_success() && !answer.is_not_found() {
            return Err(api.refused(ACTION, &answer));
        }
    }
    Ok(())
}

/// Cancels the reindex of an earlier attempt, and waits for its last batch, which would create a
/// deleted index again. The task itself may go on trying to reach the relay, but writes no more.
async fn stop_reindexing(node: &Node) -> Result<()> {
    let cancel = "/_tasks/_cancel?actions=indices:data/write/reindex";
    admin(node)?.call(ACTION, Method::POST, cancel, None).await?;
    for _ in 0..600 {
        let path = "/_tasks?actions=indices:data/write/bulk*&group_by=none";
        let writing = get(&admin(node)?, ACTION, path).await?;
        if elements(&writing["tasks"]).count() == 0 {
            return Ok(());
        }
        tokio::time::sleep(Duration::from_millis(200)).await;
    }
    Err(Error::timed_out("the cluster still writes documents after 2 minutes; try again"))
}
