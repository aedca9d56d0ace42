//! Lists and deletes the contents of a migration's target cluster. The indices of plugins stay,
//! including the security index.

use super::{definitions::Definition, inventory::resolve_names, options::belongs_to_plugin};
use crate::{
    http::{elements, encode_name, text},
    opensearch::api::{admin_api, get},
};
use mainstay_drivers::{Result, engine::Node, wait::Wait};
use mainstay_model::Error;
use reqwest::Method;
use std::time::Duration;

const ACTION: &str = "emptying the cluster";

/// Returns the name and the path of each data stream, index and definition, in an order in which
/// they can be deleted.
pub(super) async fn list_contents(node: &Node) -> Result<Vec<(String, String)>> {
    let api = admin_api(node)?;
    let names = resolve_names(&api).await?;
    let definitions = Definition::list(&api).await?;
    let entry =
        |parent: &str, name: &str| (name.to_string(), format!("{parent}/{}", encode_name(name)));
    let streams =
        elements(&names["data_streams"]).map(|item| entry("/_data_stream", text(&item["name"])));
    let indices = elements(&names["indices"])
        .filter(|item| item["data_stream"].is_null())
        .map(|item| entry("", text(&item["name"])));
    let definitions = definitions.iter().rev().map(|item| (item.name.clone(), item.path()));
    Ok(streams
        .chain(indices)
        .chain(definitions)
        .filter(|(name, _)| !belongs_to_plugin(name))
        .collect())
}

pub(super) async fn clear(node: &Node) -> Result<()> {
    stop_reindexing(node).await?;
    for (_, path) in list_contents(node).await? {
        let api = admin_api(node)?;
        let response = api.fetch(Method::DELETE, &path, None).await?;
        if !response.status.is_success() && !response.is_not_found() {
            return Err(api.refusal_error(ACTION, &response));
        }
    }
    Ok(())
}

/// Cancels the reindex of an earlier attempt, and waits for its last batch, which would recreate a
/// deleted index. The task may keep trying to reach the source through Mainstay's `relay`, but
/// writes nothing more.
async fn stop_reindexing(node: &Node) -> Result<()> {
    let cancel_path = "/_tasks/_cancel?actions=indices:data/write/reindex";
    admin_api(node)?.call(ACTION, Method::POST, cancel_path, None).await?;
    let mut wait = Wait::new(Duration::from_secs(120), Duration::from_millis(200));
    loop {
        let path = "/_tasks?actions=indices:data/write/bulk*&group_by=none";
        let bulk_tasks = get(&admin_api(node)?, ACTION, path).await?;
        if elements(&bulk_tasks["tasks"]).count() == 0 {
            return Ok(());
        }
        if !wait.tick().await {
            return Err(Error::timed_out(
                "the cluster still writes documents after 2 minutes; try again",
            ));
        }
    }
}
