//! Compares each document of a source with its copy, and finds out whether the source has changed.

use super::{
    inventory::{Index, Inventory, unexpected},
    options::Options,
};
use crate::{
    http::{Api, elements, text},
    http_import::source_changed,
    opensearch::{api::admin, assertion_queries::in_path, shards::named},
};
use mainstay_drivers::{Result, engine::Node, migration::MigratedData};
use mainstay_engine_support::staged::STILL;
use mainstay_model::{Error, error::sanitize};
use reqwest::Method;
use serde_json::{Value, json};
use std::collections::{BTreeMap, BTreeSet};

const ACTION: &str = "comparing the documents";
const SCROLL: &str = "/_search/scroll";

fn differs(what: String) -> Error {
    Error::integrity(format!("{what}; the copy is not the same as the source"))
}

/// `mark` is [`Inventory::mark`] from before the copy.
pub(super) async fn compare(
    node: &Node,
    source: &Api,
    options: &Options,
    mark: &BTreeMap<String, String>,
) -> Result<MigratedData> {
    let theirs = unchanged(source, options, mark).await?;
    let compared = compare_all(node, source, options, &theirs).await;
    // A write during the comparison explains a difference, or may have been missed.
    unchanged(source, options, mark).await?;
    compared
}

async fn unchanged(
    source: &Api,
    options: &Options,
    mark: &BTreeMap<String, String>,
) -> Result<Inventory> {
    let inventory = Inventory::read(source, options).await?;
    let now = inventory.mark();
    if let Some(title) = mark.keys().chain(now.keys()).find(|key| mark.get(*key) != now.get(*key)) {
        return Err(source_changed(&format!("the {} is not as before", sanitize(title))));
    }
    Ok(inventory)
}

/// Pairs each index of the source with its copy. Backing indices are paired by their order.
fn pairs<'a>(theirs: &'a Inventory, ours: &'a Inventory) -> Result<Vec<(&'a Index, &'a Index)>> {
    let missing = |name: &str| differs(format!("the cluster lacks {}", sanitize(name)));
    let mut pairs = vec![];
    for index in &theirs.indices {
        let copy = ours.indices.iter().find(|copy| copy.name == index.name);
        pairs.push((index, copy.ok_or_else(|| missing(&index.name))?));
    }
    for (name, backing) in &theirs.streams {
        let copies = ours.streams.get(name).filter(|copies| copies.len() == backing.len());
        pairs.extend(backing.iter().zip(copies.ok_or_else(|| missing(name))?));
    }
    Ok(pairs)
}

async fn compare_all(
    node: &Node,
    source: &Api,
    options: &Options,
    theirs: &Inventory,
) -> Result<MigratedData> {
    let ours = Inventory::read(&admin(node)?, &Options::default()).await?;
    // Another version may write the same definition in another way, so that is only a note.
    let mut reworded = BTreeSet::new();
    for definition in &theirs.definitions {
        let path = definition.path();
        let copy = ours.definitions.iter().find(|copy| copy.path() == path);
        let copy = copy.ok_or_else(|| differs(format!("the {} is missing", definition.title())))?;
        if copy != definition {
            reworded.insert(definition.name.as_str());
        }
    }
    let mut rows = 0;
    for (index, copy) in pairs(theirs, &ours)? {
        if copy.mappings != index.mappings || copy.aliases != index.aliases {
            reworded.insert(index.name.as_str());
        }
        rows += compare_index(node, source, options, index, copy).await?;
    }
    let note = (!reworded.is_empty()).then(|| {
        format!("the definitions, mappings or aliases of {} differ; compare them", named(&reworded))
    });
    Ok(MigratedData { tables: theirs.tables(), rows: Some(rows), notes: Vec::from_iter(note) })
}

/// Returns the number of documents.
async fn compare_index(
    node: &Node,
    source: &Api,
    options: &Options,
    index: &Index,
    copy: &Index,
) -> Result<u64> {
    let name = sanitize(&index.name);
    let documents = index.refresh_and_count(source).await?;
    let copied = copy.refresh_and_count(&admin(node)?.with_timeout(STILL)).await?;
    if copied != documents {
        return Err(differs(format!("{copied} of the {documents} documents of {name} arrived")));
    }
    if documents == 0 {
        return Ok(0);
    }
    let path = index.search_path("scroll=15m&allow_partial_search_results=false");
    let search = json!({ "size": index.batch_size(documents, options), "sort": ["_doc"] });
    let mut page = source.call(ACTION, Method::POST, &path, Some(&search)).await?;
    let mut seen = 0;
    loop {
        let hits: Vec<&Value> = elements(&page["hits"]["hits"]).collect();
        if hits.is_empty() {
            return Err(unexpected(source, &format!("the documents of {name}")));
        }
        compare_page(node, &hits, copy).await?;
        seen += hits.len() as u64;
        if seen >= documents {
            break;
        }
        let next = json!({ "scroll": "15m", "scroll_id": page["_scroll_id"] });
        page = source.call(ACTION, Method::POST, SCROLL, Some(&next)).await?;
    }
    // The scroll also expires by itself.
    let end = json!({ "scroll_id": [page["_scroll_id"]] });
    let _ = source.fetch(Method::DELETE, SCROLL, Some(&end)).await;
    Ok(documents)
}

/// Gets the documents by their IDs and routing values, as an application would.
async fn compare_page(node: &Node, hits: &[&Value], copy: &Index) -> Result<()> {
    let mut wanted = vec![];
    for hit in hits {
        wanted.push(match hit["_routing"].as_str() {
            Some(routing) => json!({ "_id": hit["_id"], "routing": routing }),
            None => json!({ "_id": hit["_id"] }),
        });
    }
    let path = format!("/{}/_mget", in_path(&copy.name));
    let request = json!({ "docs": wanted });
    let found = admin(node)?.call(ACTION, Method::POST, &path, Some(&request)).await?;
    for (at, hit) in hits.iter().enumerate() {
        let document = &found["docs"][at];
        if document["found"] != true
            || document["_routing"] != hit["_routing"]
            || !is_same(&document["_source"], &hit["_source"])
        {
            let id = sanitize(text(&hit["_id"]));
            return Err(differs(format!("the document {id} of {} differs", sanitize(&copy.name))));
        }
    }
    Ok(())
}

/// A reindex writes each decimal number anew, and the parser here may read two spellings of a
/// number as neighbouring values.
fn is_same(a: &Value, b: &Value) -> bool {
    match (a, b) {
        (Value::Array(a), Value::Array(b)) => {
            a.len() == b.len() && a.iter().zip(b).all(|(a, b)| is_same(a, b))
        }
        (Value::Object(a), Value::Object(b)) => {
            a.len() == b.len() && a.iter().all(|(key, a)| b.get(key).is_some_and(|b| is_same(a, b)))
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
            is_same(&serde_json::from_str(a).unwrap(), &serde_json::from_str(b).unwrap())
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
