//! Lists the indices, data streams and definitions of a server.

use super::{
    adapt::{adapt_definition, adapt_mappings, remove_unused_built_ins},
    definitions::Definition,
    options::Options,
};
use crate::{
    http::{Api, elements, encode_name, text},
    opensearch::{api::get, shards::object_values},
};
use mainstay_drivers::Result;
use mainstay_model::{Error, ErrorCode, error::sanitize};
use reqwest::Method;
use serde_json::{Value, json};
use sha2::{Digest, Sha256};
use std::collections::{BTreeMap, BTreeSet};

const ACTION: &str = "listing the indices";

#[derive(Debug, Clone, Default)]
pub(super) struct Index {
    pub name: String,
    pub is_closed: bool,
    /// The settings with flat keys, such as `index.number_of_shards`.
    pub settings: Value,
    pub mappings: Value,
    pub aliases: Value,
    /// The size of its primary shards.
    pub bytes: u64,
    /// The number of its primary shards that answered.
    pub primaries: u64,
    /// The sum of the primary shards' sequence numbers, which each write raises.
    pub writes: i64,
}

/// The indices, data streams and definitions that a migration copies.
#[derive(Default)]
pub(super) struct Inventory {
    /// The indices that belong to no data stream.
    pub indices: Vec<Index>,
    /// The backing indices of each data stream, oldest first.
    pub streams: BTreeMap<String, Vec<Index>>,
    pub definitions: Vec<Definition>,
    /// The names that the user leaves out.
    pub skipped: BTreeSet<String>,
    /// The names that are not copied, because the server or a plugin owns them.
    pub built_in: BTreeSet<String>,
    /// The names of the definitions and indices that were changed so that the cluster accepts them,
    /// by the start of a sentence that says how.
    pub adapted: BTreeMap<String, BTreeSet<String>>,
}

/// Lists the names of all indices and data streams, including closed and hidden ones.
pub(super) async fn resolve_names(api: &Api) -> Result<Value> {
    let names = get(api, ACTION, "/_resolve/index/*?expand_wildcards=all").await?;
    if names["indices"].is_array() {
        Ok(names)
    } else {
        Err(incomplete_response(api, "its indices"))
    }
}

pub(super) fn incomplete_response(api: &Api, subject: &str) -> Error {
    let message = format!("the answer of {} about {subject} is not complete", api.name);
    Error::failed(ErrorCode::UnexpectedAnswer, message)
}

impl Inventory {
    /// Reads the definitions, indices and data streams, in the form in which the cluster gets them.
    /// Those that are not copied are only named.
    pub async fn read(api: &Api, options: &Options) -> Result<Inventory> {
        let mut inventory = Inventory::read_unadapted(api, options).await?;
        inventory.adapt();
        Ok(inventory)
    }

    fn adapt(&mut self) {
        let streams: Vec<&str> = self.streams.keys().map(String::as_str).collect();
        self.built_in.extend(remove_unused_built_ins(&mut self.definitions, &streams));
        for definition in &mut self.definitions {
            for difference in adapt_definition(definition) {
                self.adapted.entry(difference).or_default().insert(definition.name.clone());
            }
        }
        for index in self.indices.iter_mut().chain(self.streams.values_mut().flatten()) {
            if let Some(difference) = adapt_mappings(&mut index.mappings) {
                self.adapted.entry(difference).or_default().insert(index.name.clone());
            }
        }
    }

    fn leave_out(&mut self, name: &str, options: &Options) {
        let names = if options.skips(name) { &mut self.skipped } else { &mut self.built_in };
        names.insert(name.into());
    }

    async fn read_unadapted(api: &Api, options: &Options) -> Result<Inventory> {
        let mut inventory = Inventory::default();
        for definition in Definition::list(api).await? {
            if options.leaves_out(&definition.name) {
                inventory.leave_out(&definition.name, options);
            } else {
                inventory.definitions.push(definition);
            }
        }
        let names = resolve_names(api).await?;
        if elements(&names["indices"]).chain(elements(&names["data_streams"])).count() == 0 {
            return Ok(inventory);
        }
        let details = get(api, ACTION, "/*?expand_wildcards=all&flat_settings=true").await?;
        let path = "/_stats/docs,store?level=shards&expand_wildcards=open,hidden";
        let stats = get(api, ACTION, path).await?;
        let is_closed = |name: &str| {
            elements(&names["indices"]).any(|index| {
                index["name"] == name
                    && elements(&index["attributes"]).any(|attribute| attribute == "closed")
            })
        };
        let describe = |name: &str| -> Result<Index> {
            let detail = &details[name];
            if !detail["settings"].is_object() {
                return Err(incomplete_response(api, &format!("the index {}", sanitize(name))));
            }
            let mut index = Index {
                name: name.into(),
                is_closed: is_closed(name),
                settings: detail["settings"].clone(),
                mappings: detail["mappings"].clone(),
                aliases: detail["aliases"].clone(),
                ..Index::default()
            };
            let copies = object_values(&stats["indices"][name]["shards"]).flat_map(elements);
            copies
                .filter(|copy| copy["routing"]["primary"] == true)
                .for_each(|copy| index.add_primary(copy));
            Ok(index)
        };
        for index in elements(&names["indices"]).filter(|index| index["data_stream"].is_null()) {
            let name = text(&index["name"]);
            if options.leaves_out(name) {
                inventory.leave_out(name, options);
            } else {
                inventory.indices.push(describe(name)?);
            }
        }
        for stream in elements(&names["data_streams"]) {
            let name = text(&stream["name"]);
            if options.leaves_out(name) {
                inventory.leave_out(name, options);
            } else {
                let backing = elements(&stream["backing_indices"]).map(text).map(describe);
                inventory.streams.insert(name.into(), backing.collect::<Result<_>>()?);
            }
        }
        Ok(inventory)
    }

    /// Returns all indices, including the backing indices of data streams.
    pub fn all_indices(&self) -> Vec<&Index> {
        self.indices.iter().chain(self.streams.values().flatten()).collect()
    }

    /// Returns the number of indices and data streams.
    pub fn index_and_stream_count(&self) -> u64 {
        (self.indices.len() + self.streams.len()) as u64
    }

    /// Returns a hash of the state of each index and definition. The keys are their titles in
    /// messages.
    pub fn fingerprints(&self) -> BTreeMap<String, String> {
        let hash = |state: &Value| hex::encode(&Sha256::digest(state.to_string())[..8]);
        let indices = self.all_indices().into_iter().map(|index| {
            let state = json!([index.settings, index.mappings, index.aliases, index.writes]);
            (format!("index {}", index.name), hash(&state))
        });
        let definitions =
            self.definitions.iter().map(|definition| (definition.title(), hash(&definition.body)));
        indices.chain(definitions).collect()
    }
}

impl Index {
    /// Adds the statistics of one primary shard to the index's sums.
    fn add_primary(&mut self, primary: &Value) {
        // A shard without a sequence number cannot show writes, so it counts as missing.
        let Some(writes) = primary["seq_no"]["max_seq_no"].as_i64() else { return };
        let bytes = primary["store"]["size_in_bytes"].as_u64().unwrap_or(0);
        self.primaries += 1;
        self.writes = self.writes.wrapping_add(writes);
        self.bytes = self.bytes.saturating_add(bytes);
    }

    /// Returns the mappings without the field that only a data stream itself may set.
    pub fn portable_mappings(&self) -> Value {
        let mut mappings = self.mappings.clone();
        if let Some(fields) = mappings.as_object_mut() {
            fields.remove("_data_stream_timestamp");
        }
        mappings
    }

    pub fn numeric_setting(&self, setting: &str) -> Option<u64> {
        text(&self.settings[setting]).parse().ok()
    }

    /// Returns the path of a search with this query string. A default search pipeline could hide or
    /// change documents, so it is turned off.
    pub fn search_path(&self, query: &str) -> String {
        let has_pipeline = !self.settings["index.search.default_pipeline"].is_null();
        let pipeline = if has_pipeline { "&search_pipeline=_none" } else { "" };
        format!("/{}/_search?{query}{pipeline}", encode_name(&self.name))
    }

    /// Makes all writes visible to searches, and counts the documents.
    pub async fn refresh_and_count(&self, api: &Api) -> Result<u64> {
        let action = format!("counting the documents of {}", sanitize(&self.name));
        api.call(&action, Method::POST, &format!("/{}/_refresh", encode_name(&self.name)), None)
            .await?;
        let query = "size=0&track_total_hits=true&allow_partial_search_results=false";
        let response = get(api, &action, &self.search_path(query)).await?;
        response["hits"]["total"]["value"]
            .as_u64()
            .ok_or_else(|| incomplete_response(api, "a count"))
    }

    /// Returns the number of documents to read at once. A batch has to fit into the server's heap
    /// several times, and documents are much larger than their compressed size on disk.
    pub fn batch_size(&self, documents: u64, options: &Options) -> u64 {
        let per_megabyte = (1_u64 << 20) / (self.bytes / documents.max(1)).max(1);
        let max_window = self.numeric_setting("index.max_result_window").unwrap_or(10_000);
        options.batch_size.unwrap_or(per_megabyte.min(1000)).min(max_window).max(1)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn large_documents_are_read_in_small_batches() {
        let index = Index { bytes: 100 << 20, ..Index::default() };
        let options = Options::default();
        assert_eq!(index.batch_size(1_000_000, &options), 1000);
        assert_eq!(index.batch_size(1000, &options), 10);
        assert_eq!(index.batch_size(0, &options), 1);
        let narrow = Index { settings: json!({ "index.max_result_window": "50" }), ..index };
        assert_eq!(narrow.batch_size(1_000_000, &options), 50);
    }
}
