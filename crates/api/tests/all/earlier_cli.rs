//! A command line keeps reading the responses of a later server.

use crate::support::{Served, serve};
use mainstay_api_types::{Alert, routes};
use mainstay_control::services::monitoring::alerts;
use mainstay_model::alert::{AlertCondition, AlertKind};
use serde_json::{Value, json};

const RELEASES: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../../tests/released");
const VERSION_0_2: &str = include_str!("../../../../tests/released/f383125.openapi.json");

/// These may get new values: the command line of 0.2.0 gets substitutes, and later ones read them as
/// an `OpenEnum`.
const OPEN: [&str; 2] = ["AlertKind", "EndpointKind"];

fn values(api: &Value, name: &str) -> Vec<Value> {
    api["components"]["schemas"][name]["enum"].as_array().cloned().unwrap_or_default()
}

/// As the command line of 0.2.0 asks: with the defaults of its HTTP library.
async fn alerts_of_earlier_cli(s: &Served) -> Vec<Value> {
    let client = reqwest::Client::builder().tls_certs_only([]).build().unwrap();
    let request = client.get(format!("{}/api/v1/alerts?limit=500", s.url)).bearer_auth(&s.admin);
    let list: Value = request.send().await.unwrap().json().await.unwrap();
    list["items"].as_array().unwrap().clone()
}

#[tokio::test]
async fn each_command_line_gets_every_alert_with_a_kind_that_it_knows() {
    let s = serve().await;
    let kinds = values(&s.get("/openapi.json").await, "AlertKind");
    let kinds: Vec<AlertKind> = serde_json::from_value(kinds.into()).unwrap();
    let condition = |kind: &AlertKind| {
        let object = ("host", kind.as_str(), "db1");
        AlertCondition::for_object(&s.project.id, *kind, object, "db1 needs help")
    };
    let conditions: Vec<AlertCondition> = kinds.iter().map(condition).collect();
    alerts::settle(&s.app, &kinds, &conditions).await.unwrap();

    let known = values(&serde_json::from_str(VERSION_0_2).unwrap(), "AlertKind");
    let shown = alerts_of_earlier_cli(&s).await;
    assert_eq!(shown.len(), kinds.len());
    for alert in shown {
        let real = &alert["object"];
        assert!(known.contains(&alert["kind"]), "{alert}");
        assert_eq!(alert.get("true_kind"), (!known.contains(real)).then_some(real), "{alert}");
        assert_eq!(alert["kind"] == *real, known.contains(real), "{alert}");
        let is_named = alert["sentence"].as_str().unwrap().contains(real.as_str().unwrap());
        assert_eq!(is_named, !known.contains(real), "{alert}");
    }

    let shown = s.client().all(&routes::list_alerts()).await.unwrap();
    assert_eq!(shown.len(), kinds.len());
    for alert in shown {
        assert_eq!(json!(alert.kind), alert.object);
    }
}

#[test]
fn an_alert_of_a_later_version_can_be_read() {
    let alert = json!({
        "id": "al_1", "kind": "later", "state": "open", "object_kind": "node", "object": "nd_1",
        "object_name": "shop-1", "sentence": "shop-1 is down", "raised_at": "2026-01-02T03:04:05Z",
    });
    let alert: Alert = serde_json::from_value(alert).unwrap();
    assert_eq!(json!(alert)["kind"], "later");
}

/// Released command lines read the other enums as closed. So a new value needs a new field beside
/// the released one, as `verifying` of a node has.
#[tokio::test]
async fn released_enums_get_no_new_values() {
    let s = serve().await;
    let today = s.get("/openapi.json").await;
    let files = std::fs::read_dir(RELEASES).unwrap().map(|entry| entry.unwrap().path());
    let releases: Vec<Value> = files
        .filter(|file| file.to_string_lossy().ends_with(".openapi.json"))
        .map(|file| serde_json::from_slice::<Value>(&std::fs::read(file).unwrap()).unwrap())
        // Version 0.2.0 has added values that 0.1.0 cannot read.
        .filter(|release| release["info"]["version"] != "0.1.0")
        .collect();
    assert!(!releases.is_empty());
    for release in releases {
        let names = release["components"]["schemas"].as_object().unwrap().keys();
        for name in names.filter(|name| !OPEN.contains(&name.as_str())) {
            let known = values(&release, name);
            let mut added = values(&today, name);
            added.retain(|value| !known.contains(value));
            assert!(added.is_empty(), "{name} has the new values {added:?}");
        }
    }
}
