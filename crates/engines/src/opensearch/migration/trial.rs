//! Asks the cluster whether it accepts the indices, templates and ingest pipelines of a source. The
//! requests only simulate, so nothing is changed.

use super::{
    definitions::{Definition, Kind},
    inventory::{Index, Inventory},
    options::HOW_TO_SKIP,
    settings::Settings,
};
use crate::{
    http::{Api, JsonResponse, elements, text},
    opensearch::shards::format_names,
};
use mainstay_drivers::Result;
use mainstay_engine_support::migrating::{PREFLIGHT_TIMEOUT, sanitize_server_message};
use mainstay_model::{Sensitive, error::sanitize, migration::MigrationCheck};
use reqwest::Method;
use serde_json::{Value, json};
use std::{
    collections::{BTreeMap, BTreeSet},
    time::Instant,
};

const CHECK: &str = "definitions";
/// The path gives every simulated template the same name. Equal faults then have equal error
/// messages, by which [`Refusals`] groups them.
const TEMPLATE_PATH: &str = "/_index_template/_simulate/mainstay-trial";
const PIPELINE_PATH: &str = "/_ingest/pipeline/_simulate";
/// A simulated index has one shard and no replica, for which these settings are invalid.
const NOT_SIMULATED: [&str; 2] =
    ["index.routing_partition_size", "index.write.wait_for_active_shards"];

/// The path and the body of a request that simulates.
type Simulation = (&'static str, Value);

#[derive(Clone)]
enum Verdict {
    Accepted,
    Refused(String),
    Untried,
}

/// The titles of indices and definitions, by the reason for which the cluster refuses them.
#[derive(Default)]
pub(super) struct Refusals(BTreeMap<String, BTreeSet<String>>);

impl Refusals {
    pub fn add(&mut self, reason: String, title: String) {
        self.0.entry(reason).or_default().insert(title);
    }

    /// Returns a failed check for each reason.
    pub fn checks(&self) -> Vec<MigrationCheck> {
        let fix = format!("change it at the source; or, {HOW_TO_SKIP}");
        let check = |(reason, titles): (&String, &BTreeSet<String>)| {
            let finding = format!("the cluster refuses the {}: {reason}", format_titles(titles));
            MigrationCheck::stop(CHECK, finding, &fix)
        };
        self.0.iter().map(check).collect()
    }
}

fn format_titles(titles: &BTreeSet<String>) -> String {
    format_names(&titles.iter().map(String::as_str).collect())
}

/// Returns the server's reason for a refusal. It is the last of a chain of causes, with the one
/// before it if that adds something.
pub(super) fn refusal_reason(response: &JsonResponse) -> String {
    let mut reasons: Vec<&str> = vec![];
    let mut cause = &response.body["error"];
    while cause.is_object() {
        reasons.extend(cause["reason"].as_str());
        cause = &cause["caused_by"];
    }
    let reason = match reasons[..] {
        [] => response.reason(),
        [.., outer, inner] if !outer.contains(inner) => format!("{outer}: {inner}"),
        [.., inner] => inner.to_string(),
    };
    Sensitive(sanitize_server_message(&reason)).to_string()
}

/// Returns a failed check for each reason for which the cluster refuses something, and a warning
/// about what it could not simulate.
pub(super) async fn try_definitions(
    api: &Api,
    inventory: &Inventory,
    peers: u64,
) -> Result<Vec<MigrationCheck>> {
    let mut refusals = Refusals::default();
    let mut untried = BTreeSet::new();
    // Daily indices are mostly equal, so each request is sent only once.
    let mut verdicts = BTreeMap::<String, Verdict>::new();
    let started = Instant::now();
    for (title, simulation) in list_simulations(inventory, peers, &mut refusals) {
        let Some((path, body)) = simulation else {
            untried.insert(title);
            continue;
        };
        let key = body.to_string();
        let verdict = match verdicts.get(&key).cloned() {
            Some(verdict) => verdict,
            None if started.elapsed() > PREFLIGHT_TIMEOUT => Verdict::Untried,
            None => judge(&api.fetch(Method::POST, path, Some(&body)).await?),
        };
        verdicts.insert(key, verdict.clone());
        match verdict {
            Verdict::Accepted => {}
            Verdict::Refused(reason) => refusals.add(reason, title),
            Verdict::Untried => {
                untried.insert(title);
            }
        }
    }
    let mut checks = refusals.checks();
    if !untried.is_empty() {
        checks.push(MigrationCheck::warning(
            CHECK,
            format!("the cluster could not simulate the {}", format_titles(&untried)),
            "the migration creates them before it copies a document, and fails if one is refused",
        ));
    }
    if checks.is_empty() {
        let finding = "the cluster accepts all mappings, settings, templates and pipelines";
        checks.push(MigrationCheck::ok(CHECK, finding));
    }
    Ok(checks)
}

/// Only the status 400 counts as a refusal. Another error proves nothing: for example, a pipeline
/// may use a stored script that the cluster does not have yet.
fn judge(response: &JsonResponse) -> Verdict {
    if response.status.is_success() {
        Verdict::Accepted
    } else if response.status == 400 {
        Verdict::Refused(refusal_reason(response))
    } else {
        Verdict::Untried
    }
}

/// Returns the title of each index and definition, with its simulation if the server has one. A
/// template that lacks a component goes into `refusals` instead.
fn list_simulations(
    inventory: &Inventory,
    peers: u64,
    refusals: &mut Refusals,
) -> Vec<(String, Option<Simulation>)> {
    let mut simulations = vec![];
    for index in &inventory.indices {
        simulations.push((format!("index {}", index.name), Some(simulate_index(index, peers))));
    }
    for (name, backing) in &inventory.streams {
        for index in backing {
            simulations.push((format!("data stream {name}"), Some(simulate_index(index, peers))));
        }
    }
    for definition in &inventory.definitions {
        let body = &definition.body;
        let simulation = match definition.kind {
            Kind::Script | Kind::SearchPipeline => None,
            Kind::IngestPipeline => {
                Some((PIPELINE_PATH, json!({ "pipeline": body, "docs": [{ "_source": {} }] })))
            }
            Kind::LegacyTemplate => Some(simulate_template(json!({}), &[body])),
            Kind::ComponentTemplate => Some(simulate_template(json!({}), &[&body["template"]])),
            Kind::IndexTemplate => match template_parts(definition, &inventory.definitions) {
                Ok(parts) => Some(simulate_template(body.clone(), &parts)),
                Err(missing) => {
                    let reason =
                        format!("its component template {} is left out", sanitize(missing));
                    refusals.add(reason, definition.title());
                    continue;
                }
            },
        };
        simulations.push((definition.title(), simulation));
    }
    simulations
}

/// Returns the parts of an index template in the order in which they apply, or the name of a
/// component that is not among `all`.
fn template_parts<'a>(
    template: &'a Definition,
    all: &'a [Definition],
) -> std::result::Result<Vec<&'a Value>, &'a str> {
    let mut parts = vec![];
    for name in elements(&template.body["composed_of"]).map(text) {
        let component =
            all.iter().find(|other| other.kind == Kind::ComponentTemplate && other.name == name);
        parts.push(&component.ok_or(name)?.body["template"]);
    }
    parts.push(&template.body["template"]);
    Ok(parts)
}

fn simulate_index(index: &Index, peers: u64) -> Simulation {
    let settings = Settings::for_copy(index, peers).at_creation;
    let part = json!({ "settings": settings, "mappings": index.portable_mappings() });
    simulate_template(json!({}), &[&part])
}

/// Makes `body` an index template with the settings and mappings of all `parts`, because the
/// cluster has no component templates yet. Aliases are left out: a simulation parses their filters
/// without the mappings, and so refuses valid ones.
fn simulate_template(mut body: Value, parts: &[&Value]) -> Simulation {
    let mut settings = json!({});
    let mut mappings = json!({});
    for part in parts {
        flatten_settings(&part["settings"], "", &mut settings);
        merge_mappings(&mut mappings, &part["mappings"]);
    }
    if let Some(fields) = body.as_object_mut() {
        fields.insert("index_patterns".into(), json!(["mainstay-trial"]));
        // No template of a plugin has this priority, so none is in conflict.
        fields.insert("priority".into(), json!(i32::MAX));
        fields.insert("composed_of".into(), json!([]));
        fields.insert("template".into(), json!({ "settings": settings, "mappings": mappings }));
    }
    (TEMPLATE_PATH, body)
}

/// Adds nested settings to the object `flat`, with names such as `index.codec`.
fn flatten_settings(settings: &Value, path: &str, flat: &mut Value) {
    for (key, value) in settings.as_object().into_iter().flatten() {
        let name = format!("{path}{key}");
        if value.is_object() {
            flatten_settings(value, &format!("{name}."), flat);
        } else if !NOT_SIMULATED.contains(&name.as_str()) {
            flat[name] = value.clone();
        }
    }
}

/// Merges mappings as the server does for templates: objects are joined, and any other field is
/// replaced as a whole.
fn merge_mappings(merged: &mut Value, later: &Value) {
    for (key, value) in later.as_object().into_iter().flatten() {
        let is_leaf = !matches!(text(&value["type"]), "" | "object" | "nested");
        if value.is_object() && merged[key].is_object() && !is_leaf {
            merge_mappings(&mut merged[key], value);
        } else {
            merged[key] = value.clone();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fake_server::serve;
    use mainstay_model::sensitive::reveal;

    fn definition(kind: Kind, name: &str, body: Value) -> Definition {
        Definition { kind, name: name.into(), body }
    }

    #[test]
    fn a_template_is_simulated_with_its_components() {
        let component = json!({
            "settings": { "index": { "codec": "default", "routing_partition_size": "2" } },
            "mappings": { "properties": { "id": { "type": "keyword", "ignore_above": 9 }, "a": { "type": "ip" } } },
        });
        let own = json!({ "mappings": { "properties": { "id": { "type": "long" } } } });
        let (_, body) = simulate_template(json!({ "composed_of": ["base"] }), &[&component, &own]);
        let mappings = json!({ "properties": { "id": { "type": "long" }, "a": { "type": "ip" } } });
        let settings = json!({ "index.codec": "default" });
        assert_eq!(body["template"], json!({ "settings": settings, "mappings": mappings }));
        assert_eq!(body["composed_of"], json!([]));
    }

    #[tokio::test]
    async fn all_refusals_are_listed_with_their_causes() {
        let api = serve(|path, request| {
            assert!(path.contains("/_simulate"), "{path}");
            let request = request.to_string();
            if request.contains("flattened") {
                let cause = json!({ "reason": "No handler for type [flattened]" });
                let reason = "Failed to parse mapping: No handler for type [flattened]";
                (400, json!({ "error": { "reason": reason, "caused_by": cause } }))
            } else if request.contains("enrich") {
                (
                    400,
                    json!({ "error": { "reason": "No processor type exists with name [enrich]" } }),
                )
            } else if request.contains("stored") {
                (404, json!({ "error": { "reason": "unable to find script [stored]" } }))
            } else {
                (200, json!({}))
            }
        })
        .await;
        let index = |name: &str, kind: &str| Index {
            name: name.into(),
            mappings: json!({ "properties": { "labels": { "type": kind } } }),
            ..Index::default()
        };
        let mut inventory =
            Inventory { indices: vec![index("shop", "text")], ..Inventory::default() };
        let checks = try_definitions(&api, &inventory, 0).await.unwrap();
        assert_eq!(checks[0].fix, None, "{checks:?}");

        inventory.indices.extend([index("day-1", "flattened"), index("day-2", "flattened")]);
        inventory.definitions = vec![
            definition(Kind::IngestPipeline, "geo", json!({ "processors": [{ "enrich": {} }] })),
            definition(
                Kind::IngestPipeline,
                "tax",
                json!({ "processors": [{ "script": { "id": "stored" } }] }),
            ),
            definition(Kind::IndexTemplate, "days", json!({ "composed_of": ["base"] })),
        ];
        let checks = try_definitions(&api, &inventory, 0).await.unwrap();
        assert_eq!(
            Vec::from_iter(checks.iter().map(|check| reveal(&check.detail))),
            [
                "the cluster refuses the index template days: its component template base is left out",
                "the cluster refuses the index day-1, index day-2: No handler for type [flattened]",
                "the cluster refuses the ingest pipeline geo: No processor type exists with name [enrich]",
                "the cluster could not simulate the ingest pipeline tax",
            ]
        );
    }
}
