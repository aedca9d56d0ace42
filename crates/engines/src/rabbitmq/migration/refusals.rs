//! Finds all definitions that the cluster refuses. RabbitMQ cannot validate definitions without
//! storing them, and an import ends at the first refusal.

use super::queues::format_names_if_any;
use crate::{
    http::{Api, elements, text},
    rabbitmq::definitions::KINDS,
};
use mainstay_drivers::Result;
use mainstay_engine_support::migrating::sanitize_server_message;
use mainstay_model::{Error, ErrorCode, Sensitive, error::sanitize};
use reqwest::Method;
use serde_json::{Value, json};

const MAX_LISTED: usize = 20;

/// Imports the definitions again in ever smaller parts, and returns an error that lists the refused
/// ones. Returns `None` if no single definition is refused. The accepted ones stay in the cluster.
pub(super) async fn find_all(api: &Api, wanted: &Value) -> Result<Option<Error>> {
    let mut refusals = vec![];
    for kind in KINDS {
        let entries: Vec<&Value> = elements(&wanted[kind]).collect();
        let mut parts = vec![entries.as_slice()];
        while refusals.len() < MAX_LISTED
            && let Some(part) = parts.pop()
        {
            let Some(reason) = import_part(api, kind, part).await? else { continue };
            if let [entry] = part {
                refusals.push(format!("{} ({kind}): {}", describe(entry), Sensitive(reason)));
            } else {
                let (first, second) = part.split_at(part.len() / 2);
                parts.extend([second, first]);
            }
        }
    }
    if refusals.is_empty() {
        return Ok(None);
    }
    let more = if refusals.len() < MAX_LISTED { "" } else { "; and perhaps more" };
    let message = format!(
        "the cluster refuses these definitions: {}{more}. No message was moved. Change or delete \
         them at the source or in the file, and start the migration again",
        refusals.join("; ")
    );
    Ok(Some(Error::failed(ErrorCode::NotCopied, message)))
}

/// Imports some definitions of one kind, and returns the server's reason if it refuses them.
async fn import_part(api: &Api, kind: &str, part: &[&Value]) -> Result<Option<String>> {
    if part.is_empty() {
        return Ok(None);
    }
    let definitions = json!({ kind: part });
    let response = api.fetch(Method::POST, "/api/definitions", Some(&definitions)).await?;
    match response.status.as_u16() {
        200..300 => Ok(None),
        400 | 500 => Ok(Some(sanitize_server_message(&response.reason()))),
        _ => Err(api.refusal_error("importing definitions", &response)),
    }
}

/// Names a definition. Permissions and bindings have no name of their own.
fn describe(entry: &Value) -> String {
    let fields = ["name", "user", "destination"];
    let name = fields.into_iter().map(|field| text(&entry[field])).find(|name| !name.is_empty());
    let named = json!({ "name": sanitize(name.unwrap_or_default()), "vhost": entry["vhost"] });
    format_names_if_any([&named]).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fake_server::serve;
    use mainstay_model::sensitive::{hide, reveal};

    #[tokio::test]
    async fn every_refused_definition_is_listed_with_the_reason_of_the_server() {
        let api = serve(|_, request| {
            let text = request.to_string();
            let refused =
                ["shards-per-node", "x-max-priority"].into_iter().find(|key| text.contains(key));
            match refused {
                Some(key) => {
                    (400, json!({ "error": "bad_request", "reason": format!("invalid {key}") }))
                }
                None => (200, json!({})),
            }
        })
        .await;
        let mut queues =
            Vec::from_iter((0..9).map(|n| json!({ "vhost": "shop", "name": format!("q{n}") })));
        assert!(find_all(&api, &json!({ "queues": queues })).await.unwrap().is_none());

        queues[2]["arguments"] = json!({ "x-max-priority": 999 });
        queues[7]["arguments"] = json!({ "x-max-priority": 999 });
        let policy =
            json!({ "vhost": "/", "name": "images", "definition": { "shards-per-node": 2 } });
        let wanted = json!({ "policies": [policy], "queues": queues });
        let error = find_all(&api, &wanted).await.unwrap().unwrap();
        let expected = "images (policies): invalid shards-per-node; q2 in shop (queues): invalid \
                        x-max-priority; q7 in shop (queues): invalid x-max-priority. No message";
        assert!(reveal(&error.message).contains(expected), "{error}");
        assert!(!hide(&error.message).contains("invalid"), "{error}");
    }
}
