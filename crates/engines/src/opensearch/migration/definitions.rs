//! Reads a server's definitions: its stored scripts, pipelines and templates.

use crate::http::{Api, elements, encode_name, text};
use mainstay_drivers::Result;
use mainstay_model::error::sanitize;
use reqwest::Method;
use serde_json::{Value, json};

/// One script, pipeline or template.
#[derive(Debug, Clone, PartialEq)]
pub(super) struct Definition {
    pub kind: Kind,
    pub name: String,
    /// The body of the request that creates it.
    pub body: Value,
}

#[derive(Debug, Clone, Copy, PartialEq)]
pub(super) enum Kind {
    Script,
    IngestPipeline,
    SearchPipeline,
    LegacyTemplate,
    ComponentTemplate,
    IndexTemplate,
}

impl Kind {
    /// All kinds. A definition may refer to the kinds before its own.
    const ALL: [Kind; 6] = [
        Kind::Script,
        Kind::IngestPipeline,
        Kind::SearchPipeline,
        Kind::LegacyTemplate,
        Kind::ComponentTemplate,
        Kind::IndexTemplate,
    ];

    /// Returns the kind's name in messages, and its API path.
    fn noun_and_path(self) -> (&'static str, &'static str) {
        match self {
            Kind::Script => ("script", "/_scripts"),
            Kind::IngestPipeline => ("ingest pipeline", "/_ingest/pipeline"),
            Kind::SearchPipeline => ("search pipeline", "/_search/pipeline"),
            Kind::LegacyTemplate => ("template", "/_template"),
            Kind::ComponentTemplate => ("component template", "/_component_template"),
            Kind::IndexTemplate => ("index template", "/_index_template"),
        }
    }

    /// Parses the response that lists this kind, and sorts the definitions by their names.
    fn parse(self, list: &Value) -> Vec<Definition> {
        let definition =
            |name: &str, body: Value| Definition { kind: self, name: name.into(), body };
        let from_array = |field: &str| -> Vec<Definition> {
            elements(&list[format!("{field}s")])
                .map(|entry| definition(text(&entry["name"]), entry[field].clone()))
                .collect()
        };
        let mut definitions = match self {
            Kind::ComponentTemplate => from_array("component_template"),
            Kind::IndexTemplate => from_array("index_template"),
            Kind::Script => {
                let entries = list["metadata"]["stored_scripts"].as_object().into_iter().flatten();
                entries
                    .map(|(name, script)| definition(name, json!({ "script": script })))
                    .collect()
            }
            Kind::IngestPipeline | Kind::SearchPipeline | Kind::LegacyTemplate => {
                let entries = list.as_object().into_iter().flatten();
                entries.map(|(name, body)| definition(name, body.clone())).collect()
            }
        };
        definitions.sort_by(|a, b| a.name.cmp(&b.name));
        definitions
    }
}

impl Definition {
    /// Lists all definitions of a server, in an order in which they can be created.
    pub async fn list(api: &Api) -> Result<Vec<Definition>> {
        let mut definitions = vec![];
        for kind in Kind::ALL {
            let (noun, path) = kind.noun_and_path();
            let scripts = "/_cluster/state/metadata?filter_path=metadata.stored_scripts";
            let path = if kind == Kind::Script { scripts } else { path };
            let response = api.fetch(Method::GET, path, None).await?;
            // Servers before 2.9 have no search pipelines.
            let is_unsupported =
                kind == Kind::SearchPipeline && matches!(response.status.as_u16(), 400 | 405);
            if response.status.is_success() {
                definitions.extend(kind.parse(&response.body));
            } else if !response.is_not_found() && !is_unsupported {
                return Err(api.refusal_error(&format!("listing the {noun}s"), &response));
            }
        }
        Ok(definitions)
    }

    /// Returns the kind and the name, for messages.
    pub fn title(&self) -> String {
        format!("{} {}", self.kind.noun_and_path().0, sanitize(&self.name))
    }

    pub fn path(&self) -> String {
        format!("{}/{}", self.kind.noun_and_path().1, encode_name(&self.name))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_list_becomes_requests_that_create_its_entries() {
        let list = json!({ "index_templates": [{ "name": "a/b", "index_template": { "x": 1 } }] });
        let template = &Kind::IndexTemplate.parse(&list)[0];
        assert_eq!(template.path(), "/_index_template/a%2Fb");
        assert_eq!(template.body, json!({ "x": 1 }));
        let state = json!({ "metadata": { "stored_scripts": { "s": { "lang": "painless" } } } });
        assert_eq!(Kind::Script.parse(&state)[0].body, json!({ "script": { "lang": "painless" } }));
        assert_eq!(Kind::Script.parse(&json!({})), vec![]);
    }
}
