//! Reads and writes what a server has beside its indices: scripts, pipelines and templates.

use crate::{
    http::{Api, elements, text},
    opensearch::assertion_queries::in_path,
};
use mainstay_drivers::Result;
use mainstay_model::error::sanitize;
use reqwest::Method;
use serde_json::{Value, json};

/// One script, pipeline or template.
#[derive(Debug, Clone, PartialEq)]
pub(super) struct Definition {
    kind: Kind,
    pub name: String,
    /// The body of the request that creates it.
    pub body: Value,
}

#[derive(Debug, Clone, Copy, PartialEq)]
enum Kind {
    Script,
    IngestPipeline,
    SearchPipeline,
    LegacyTemplate,
    ComponentTemplate,
    IndexTemplate,
}

impl Kind {
    /// Each may refer to those before it.
    const ALL: [Kind; 6] = [
        Kind::Script,
        Kind::IngestPipeline,
        Kind::SearchPipeline,
        Kind::LegacyTemplate,
        Kind::ComponentTemplate,
        Kind::IndexTemplate,
    ];

    /// Returns its noun and its path.
    fn names(self) -> (&'static str, &'static str) {
        match self {
            Kind::Script => ("script", "/_scripts"),
            Kind::IngestPipeline => ("ingest pipeline", "/_ingest/pipeline"),
            Kind::SearchPipeline => ("search pipeline", "/_search/pipeline"),
            Kind::LegacyTemplate => ("template", "/_template"),
            Kind::ComponentTemplate => ("component template", "/_component_template"),
            Kind::IndexTemplate => ("index template", "/_index_template"),
        }
    }

    fn parse(self, list: &Value) -> Vec<Definition> {
        let one = |name: &str, body: Value| Definition { kind: self, name: name.into(), body };
        let of_array = |field: &str| -> Vec<Definition> {
            elements(&list[format!("{field}s")])
                .map(|entry| one(text(&entry["name"]), entry[field].clone()))
                .collect()
        };
        let mut found = match self {
            Kind::ComponentTemplate => of_array("component_template"),
            Kind::IndexTemplate => of_array("index_template"),
            Kind::Script => {
                let all = list["metadata"]["stored_scripts"].as_object().into_iter().flatten();
                all.map(|(name, script)| one(name, json!({ "script": script }))).collect()
            }
            Kind::IngestPipeline | Kind::SearchPipeline | Kind::LegacyTemplate => {
                let all = list.as_object().into_iter().flatten();
                all.map(|(name, body)| one(name, body.clone())).collect()
            }
        };
        found.sort_by(|a, b| a.name.cmp(&b.name));
        found
    }
}

impl Definition {
    /// Lists all of a server, in the order in which they can be created.
    pub async fn list(api: &Api) -> Result<Vec<Definition>> {
        let mut all = vec![];
        for kind in Kind::ALL {
            let (noun, path) = kind.names();
            let scripts = "/_cluster/state/metadata?filter_path=metadata.stored_scripts";
            let path = if kind == Kind::Script { scripts } else { path };
            let answer = api.fetch(Method::GET, path, None).await?;
            // Servers before 2.9 have no search pipelines.
            let is_unknown =
                kind == Kind::SearchPipeline && matches!(answer.status.as_u16(), 400 | 405);
            if answer.status.is_success() {
                all.extend(kind.parse(&answer.body));
            } else if !answer.is_not_found() && !is_unknown {
                return Err(api.refused(&format!("listing the {noun}s"), &answer));
            }
        }
        Ok(all)
    }

    /// Its kind and name, for a sentence.
    pub fn title(&self) -> String {
        format!("{} {}", self.kind.names().0, sanitize(&self.name))
    }

    pub fn path(&self) -> String {
        format!("{}/{}", self.kind.names().1, in_path(&self.name))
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
