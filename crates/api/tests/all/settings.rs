//! Engine settings, including those that wait for a restart, and extensions.

use crate::support::serve_world;
use serde_json::json;

#[tokio::test(flavor = "multi_thread")]
async fn what_waits_for_a_restart_is_said_until_it_came() {
    let s = serve_world().await;
    s.does("POST", "/clusters", json!({ "name": "shop", "engine": "memo" })).await;
    s.does(
        "PATCH",
        "/clusters/shop/settings",
        json!({ "settings": { "shelves": "20", "pages": "7" } }),
    )
    .await;
    let now = s.get("/clusters/shop/settings").await;
    assert_eq!(
        (&now["settings"]["shelves"], &now["in_force"]["shelves"], &now["in_force"]["pages"]),
        (&json!("20"), &json!("10"), &json!("7"))
    );
    assert_eq!(
        now["waiting"],
        json!([{ "name": "shelves", "value": "20", "in_force": "10", "replicas_first": true }])
    );
    let note = "shelves=20 needs a restart to take effect (10 now): mainstay cluster restart shop";
    assert_eq!(now["warnings"], json!([note]));
    assert!(s.get("/clusters/shop").await["warnings"].as_array().unwrap().contains(&json!(note)));

    s.does("POST", "/clusters/shop/restart", json!({})).await;
    let now = s.get("/clusters/shop/settings").await;
    assert_eq!(
        (&now["waiting"], &now["warnings"], &now["in_force"]["shelves"]),
        (&json!([]), &json!([]), &json!("20"))
    );
    s.does("PATCH", "/clusters/shop/settings", json!({ "recommended": true })).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn extensions_are_created_and_removed() {
    let s = serve_world().await;
    s.does("POST", "/clusters", json!({ "name": "shop", "engine": "ledger" })).await;
    let created = async || s.get("/clusters/shop/extensions").await["items"][1]["created"].clone();
    assert_eq!(created().await, json!(null));
    let end = s.does("POST", "/clusters/shop/extensions", json!({ "name": "statistics" })).await;
    assert_eq!((created().await, &end.output["restart_needed"]), (json!("1.0"), &json!(true)));
    s.does("DELETE", "/clusters/shop/extensions/statistics", json!({})).await;
    assert_eq!(created().await, json!(null));
}
