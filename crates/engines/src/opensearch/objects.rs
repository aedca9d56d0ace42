//! Lists the indices with their size and health, including those behind data streams.

use super::{
    OpenSearch,
    api::{admin_api, get},
    capture::PLUGIN_INDEX_PREFIXES,
};
use crate::http::{elements, text};
use async_trait::async_trait;
use mainstay_drivers::{Result, engine::Node, objects::ObjectLister};
use mainstay_model::{
    Error, ErrorCode,
    objects::{ClusterObjects, IndexHealth, IndexStats, ObjectKind},
};
use serde_json::Value;

const CAT_INDICES_PATH: &str = "/_cat/indices?format=json&bytes=b&expand_wildcards=all\
                       &cluster_manager_timeout=5s\
                       &h=index,health,status,pri,rep,docs.count,store.size";

#[async_trait]
impl ObjectLister for OpenSearch {
    fn object_kind(&self) -> ObjectKind {
        ObjectKind::Indices
    }

    async fn list_objects(&self, node: &Node) -> Result<ClusterObjects> {
        let rows = get(&admin_api(node)?, "listing the indices", CAT_INDICES_PATH).await?;
        if !rows.is_array() {
            let message = format!("{} sent no list of indices; try again", node.plan.name);
            return Err(Error::failed(ErrorCode::EngineRefused, message));
        }
        let indices = elements(&rows).filter_map(index_stats).collect();
        Ok(ClusterObjects { indices, ..ClusterObjects::new(ObjectKind::Indices) })
    }
}

/// Returns `None` for an index of a plugin.
fn index_stats(row: &Value) -> Option<IndexStats> {
    let name = text(&row["index"]);
    if PLUGIN_INDEX_PREFIXES.iter().any(|prefix| name.starts_with(prefix)) {
        return None;
    }
    let health = match text(&row["health"]) {
        "green" => Some(IndexHealth::Green),
        "yellow" => Some(IndexHealth::Yellow),
        "red" => Some(IndexHealth::Red),
        _ => None,
    };
    let number = |column: &str| text(&row[column]).parse::<u64>().ok();
    // OpenSearch sums up only the available shards, so the figures of a red index are too low.
    let has_all_shards = matches!(health, Some(IndexHealth::Green | IndexHealth::Yellow));
    Some(IndexStats {
        name: name.into(),
        health: health.map(Into::into),
        closed: row["status"] == "close",
        shards: number("pri"),
        replicas: number("rep"),
        documents: number("docs.count").filter(|_| has_all_shards),
        size_bytes: number("store.size").filter(|_| has_all_shards),
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn the_sums_of_a_red_index_are_unknown() {
        let figures = |name: &str, health: &str| {
            let row =
                json!({ "index": name, "health": health, "docs.count": "2", "store.size": "900" });
            index_stats(&row).map(|index| (index.documents, index.size_bytes))
        };
        assert_eq!(figures("orders", "yellow"), Some((Some(2), Some(900))));
        assert_eq!(figures("orders", "red"), Some((None, None)));
        assert_eq!(figures(".opendistro_security", "green"), None);
    }
}
