//! Input beyond a limit is refused by its name, and no refusal repeats a long input.

use crate::{
    access,
    support::{serve, serve_world},
};
use serde_json::{Value, json};

#[tokio::test]
async fn what_is_too_large_is_named() {
    let s = serve().await;
    let long = |bytes: usize| "x".repeat(bytes);
    for (body, status, field, limit) in [
        (json!({ "name": "a", "script": long(1_100_000) }), 413, "script", "1 MiB"),
        (json!({ "settings": { long(900_000): "1" } }), 422, "settings", "at most 1024"),
        (json!({ "settings": { "a": long(70_000) } }), 422, "settings.a", "at most 65536"),
        (json!({ "hosts": vec!["a"; 2_001] }), 422, "hosts", "at most 2000"),
    ] {
        let (got, _, problem) = s.problem("POST", "/clusters", body).await;
        assert_eq!((got, problem["field"].as_str()), (status, Some(field)));
        let detail = problem["detail"].as_str().unwrap();
        assert!(detail.len() < 300, "{field}: {} bytes", detail.len());
        assert!(detail.contains(field), "{detail}");
        assert!(detail.contains(limit), "{detail}");
    }
    let script = json!({ "name": "copy", "script": long(1_000_000) });
    assert_eq!(s.problem("POST", "/clusters/nobody/copy", script).await.1, "not_found");
}

/// Returns the values of a field that have `text` in each place where the field takes a text.
fn with_text(schema: &Value, text: &str) -> Vec<Value> {
    let has_type = |name: &str| schema["type"].to_string().contains(name);
    if has_type("array") {
        return with_text(&schema["items"], text).into_iter().map(|item| json!([item])).collect();
    }
    if has_type("object") {
        return vec![json!({ "a": text }), json!({ &text[..1_000]: "a" })];
    }
    Vec::from_iter(has_type("string").then(|| json!(text)))
}

#[tokio::test(flavor = "multi_thread")]
async fn no_refusal_repeats_a_long_text() {
    let s = serve_world().await;
    s.does("POST", "/clusters", json!({ "name": "shop", "engine": "ledger" })).await;
    s.does("POST", "/clusters/shop/backups", json!({})).await;
    let document = serde_json::to_value(mainstay_api::openapi()).unwrap();
    let text = "q".repeat(60_000);
    let mut tried = 0;
    let mut faults = vec![];
    for endpoint in mainstay_api::endpoints() {
        let method = endpoint.method.as_str();
        let route = endpoint.path.replace("/clusters/{id}", "/clusters/shop");
        let route = route.replace("/storages/{id}", "/storages/local");
        let part = |part| if str::starts_with(part, '{') { "nothing" } else { part };
        let path = route.split('/').map(part).collect::<Vec<_>>().join("/");
        let schema = serde_json::to_value(&endpoint.body).unwrap();
        let name = schema["$ref"].as_str().unwrap_or_default().rsplit('/').next().unwrap();
        let fields = document["components"]["schemas"][name]["properties"].as_object();
        let base = access::body(&endpoint).to_string().replace("nobody", "shop");
        let base = base.replace("\"nothing\"", "\"ledger\"").replace("\"x\"", "\"abc\"");
        for (field, schema) in fields.into_iter().flatten() {
            for value in with_text(schema, &text) {
                let mut body: Value = serde_json::from_str(&base).unwrap();
                body[field] = value;
                let (status, answer) = s.admin(method, &format!("{path}?dry_run=true"), body).await;
                tried += 1;
                if !status.is_success() && answer.to_string().contains(&text[..500]) {
                    let detail = answer["detail"].to_string().replace("qq", "");
                    faults.push(format!("{} {field}: {detail}", endpoint.id));
                }
            }
        }
    }
    assert!(tried > 200, "{tried}");
    assert!(faults.is_empty(), "{faults:#?}");
}
