//! Compares each document of a source with its copy, and finds out whether the source has changed.

use super::{
    inventory::{Index, Inventory, incomplete_response},
    options::Options,
};
use crate::{
    http::{Api, elements, encode_name, text},
    http_import::source_changed,
    opensearch::{api::admin_api, shards::format_names},
};
use mainstay_drivers::{Result, engine::Node, migration::MigratedData};
use mainstay_engine_support::staged::SERVER_STALL_TIMEOUT;
use mainstay_model::{Error, Sensitive, error::sanitize};
use reqwest::Method;
use serde_json::{Value, json};
use std::collections::{BTreeMap, BTreeSet};

const ACTION: &str = "comparing the documents";
const SCROLL_PATH: &str = "/_search/scroll";

fn mismatch_error(difference: String) -> Error {
    Error::integrity(format!("{difference}; the copy is not the same as the source"))
}

/// Compares the source with the cluster. `fingerprints_before` is the [`Inventory::fingerprints`]
/// from before the copy.
pub(super) async fn compare(
    node: &Node,
    source: &Api,
    options: &Options,
    fingerprints_before: &BTreeMap<String, String>,
) -> Result<MigratedData> {
    let original = read_unchanged_inventory(source, options, fingerprints_before).await?;
    let compared = compare_all(node, source, options, &original).await;
    // A write during the comparison explains a difference, or may have been missed.
    read_unchanged_inventory(source, options, fingerprints_before).await?;
    compared
}

/// Reads the source's inventory, and fails if it differs from `fingerprints_before`.
async fn read_unchanged_inventory(
    source: &Api,
    options: &Options,
    fingerprints_before: &BTreeMap<String, String>,
) -> Result<Inventory> {
    let inventory = Inventory::read(source, options).await?;
    let current = inventory.fingerprints();
    if let Some(title) = fingerprints_before
        .keys()
        .chain(current.keys())
        .find(|key| fingerprints_before.get(*key) != current.get(*key))
    {
        return Err(source_changed(&format!("the {} is not as before", sanitize(title))));
    }
    Ok(inventory)
}

/// Pairs each index of the source with its copy. Backing indices are paired by their order.
fn pair_indices<'a>(
    original: &'a Inventory,
    copied: &'a Inventory,
) -> Result<Vec<(&'a Index, &'a Index)>> {
    let missing = |name: &str| mismatch_error(format!("the cluster lacks {}", sanitize(name)));
    let mut pairs = vec![];
    for index in &original.indices {
        let copy = copied.indices.iter().find(|copy| copy.name == index.name);
        pairs.push((index, copy.ok_or_else(|| missing(&index.name))?));
    }
    for (name, backing) in &original.streams {
        let copies = copied.streams.get(name).filter(|copies| copies.len() == backing.len());
        pairs.extend(backing.iter().zip(copies.ok_or_else(|| missing(name))?));
    }
    Ok(pairs)
}

/// Fails if a definition is missing or a document differs. Definitions, mappings and aliases that
/// differ are only named in a note.
async fn compare_all(
    node: &Node,
    source: &Api,
    options: &Options,
    original: &Inventory,
) -> Result<MigratedData> {
    let copied = Inventory::read(&admin_api(node)?, &Options::default()).await?;
    // Another version may format the same definition differently, so a difference is only a note.
    let mut differing = BTreeSet::new();
    for definition in &original.definitions {
        let path = definition.path();
        let copy = copied.definitions.iter().find(|copy| copy.path() == path);
        let copy =
            copy.ok_or_else(|| mismatch_error(format!("the {} is missing", definition.title())))?;
        if copy != definition {
            differing.insert(definition.name.as_str());
        }
    }
    let mut rows = 0;
    for (index, copy) in pair_indices(original, &copied)? {
        if copy.mappings != index.mappings || copy.aliases != index.aliases {
            differing.insert(index.name.as_str());
        }
        rows += compare_index(node, source, options, index, copy).await?;
    }
    let note = (!differing.is_empty()).then(|| {
        format!(
            "the definitions, mappings or aliases of {} differ; compare them",
            format_names(&differing)
        )
    });
    Ok(MigratedData {
        tables: original.index_and_stream_count(),
        rows: Some(rows),
        notes: Vec::from_iter(note),
    })
}

/// Compares each document of an index, and returns their number.
async fn compare_index(
    node: &Node,
    source: &Api,
    options: &Options,
    index: &Index,
    copy: &Index,
) -> Result<u64> {
    let name = sanitize(&index.name);
    let documents = index.refresh_and_count(source).await?;
    let copied =
        copy.refresh_and_count(&admin_api(node)?.with_timeout(SERVER_STALL_TIMEOUT)).await?;
    if copied != documents {
        return Err(mismatch_error(format!(
            "{copied} of the {documents} documents of {name} arrived"
        )));
    }
    if documents == 0 {
        return Ok(0);
    }
    let path = index.search_path("scroll=15m&allow_partial_search_results=false");
    let search = json!({ "size": index.batch_size(documents, options), "sort": ["_doc"] });
    let mut page = source.call(ACTION, Method::POST, &path, Some(&search)).await?;
    let mut compared = 0;
    loop {
        let hits: Vec<&Value> = elements(&page["hits"]["hits"]).collect();
        if hits.is_empty() {
            return Err(incomplete_response(source, &format!("the documents of {name}")));
        }
        compare_page(node, &hits, copy).await?;
        compared += hits.len() as u64;
        if compared >= documents {
            break;
        }
        let scroll_request = json!({ "scroll": "15m", "scroll_id": page["_scroll_id"] });
        page = source.call(ACTION, Method::POST, SCROLL_PATH, Some(&scroll_request)).await?;
    }
    // A failure is ignored, because the scroll also expires by itself.
    let clear_request = json!({ "scroll_id": [page["_scroll_id"]] });
    let _ = source.fetch(Method::DELETE, SCROLL_PATH, Some(&clear_request)).await;
    Ok(documents)
}

/// Compares a page of the source's documents with their copies. It gets the copies by their IDs and
/// routing values, as an application would.
async fn compare_page(node: &Node, hits: &[&Value], copy: &Index) -> Result<()> {
    let mut docs = vec![];
    for hit in hits {
        docs.push(match hit["_routing"].as_str() {
            Some(routing) => json!({ "_id": hit["_id"], "routing": routing }),
            None => json!({ "_id": hit["_id"] }),
        });
    }
    let path = format!("/{}/_mget", encode_name(&copy.name));
    let request = json!({ "docs": docs });
    let response = admin_api(node)?.call(ACTION, Method::POST, &path, Some(&request)).await?;
    for (i, hit) in hits.iter().enumerate() {
        let document = &response["docs"][i];
        if document["found"] != true
            || document["_routing"] != hit["_routing"]
            || !is_same_json(&document["_source"], &hit["_source"])
        {
            let id = Sensitive(sanitize(text(&hit["_id"])));
            return Err(mismatch_error(format!(
                "the document {id} of {} differs",
                sanitize(&copy.name)
            )));
        }
    }
    Ok(())
}

/// Compares JSON values with a tolerance for decimal numbers. A reindex formats those again, and
/// the JSON parser may read two spellings of one number as adjacent floats.
fn is_same_json(a: &Value, b: &Value) -> bool {
    match (a, b) {
        (Value::Array(a), Value::Array(b)) => {
            a.len() == b.len() && a.iter().zip(b).all(|(a, b)| is_same_json(a, b))
        }
        (Value::Object(a), Value::Object(b)) => {
            a.len() == b.len()
                && a.iter().all(|(key, a)| b.get(key).is_some_and(|b| is_same_json(a, b)))
        }
        _ if a.is_f64() || b.is_f64() => {
            let both = a.as_f64().zip(b.as_f64());
            both.is_some_and(|(a, b)| (a - b).abs() <= a.abs() * 4.0 * f64::EPSILON)
        }
        _ => a == b,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn documents_may_differ_only_in_the_spelling_of_decimals() {
        let same = |a: &str, b: &str| {
            is_same_json(&serde_json::from_str(a).unwrap(), &serde_json::from_str(b).unwrap())
        };
        assert!(same(r#"{"a":[1.10,1e10],"b":null}"#, r#"{"b":null,"a":[1.1,1.0E10]}"#));
        assert!(same("0.12345678901234567890123", "0.12345678901234568"));
        assert!(!same("9007199254740993", "9007199254740992"));
        assert!(!same("1.5", "1.500001"));
        assert!(!same("1.5", r#""1.5""#));
        assert!(!same(r#"{"a":null}"#, r#"{"b":null}"#));
        assert!(!same("[1]", "[1,1]"));
    }
}
