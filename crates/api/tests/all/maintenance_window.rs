//! The maintenance window of a cluster.

use crate::support::serve_world;
use serde_json::json;

const PATH: &str = "/clusters/shop/maintenance-window";

#[tokio::test(flavor = "multi_thread")]
async fn a_window_keeps_what_is_not_named_and_refuses_what_cannot_work() {
    let s = serve_world().await;
    let first = json!({ "auto_upgrade": true, "time_zone": "Europe/Berlin" });
    s.does(
        "POST",
        "/clusters",
        json!({ "name": "shop", "engine": "memo", "maintenance_window": first }),
    )
    .await;
    let saved = async || s.get("/clusters/shop").await["maintenance_window"].clone();
    assert_eq!(saved().await["window"], "sun 03:00-05:00");

    assert_eq!(s.admin("PATCH", PATH, json!({ "window": "Saturday 23:00 – 1:00" })).await.0, 200);
    let window = saved().await;
    assert_eq!(
        json!([
            window["window"],
            window["time_zone"],
            window["auto_upgrade"],
            window["weekly_restart"]
        ]),
        json!(["sat 23:00-01:00", "Europe/Berlin", true, false])
    );
    assert!(window["next_begins_at"].is_string(), "{window}");

    let (status, plan) =
        s.admin("PATCH", &format!("{PATH}?dry_run=true"), json!({ "window": "sun 5-3" })).await;
    assert!(status == 200, "{plan}");
    assert!(
        plan["summary"].to_string().contains("sun 05:00-03:00 (Europe/Berlin), 22h long"),
        "{plan}"
    );
    assert_eq!(saved().await["window"], "sat 23:00-01:00");

    let unsupported = json!({ "name": "books", "engine": "ledger", "maintenance_window": { "auto_upgrade": true } });
    for (method, path, body, field) in [
        ("PATCH", PATH, json!({ "window": "sun 3" }), "window"),
        ("PATCH", PATH, json!({ "window": "sun 3:00-3:10" }), "window"),
        ("PATCH", PATH, json!({ "window": "off", "auto_upgrade": true }), "window"),
        ("PATCH", PATH, json!({ "time_zone": "Berlin" }), "time_zone"),
        ("POST", "/clusters", unsupported, "auto_upgrade"),
    ] {
        let (status, _, problem) = s.problem(method, path, body.clone()).await;
        assert_eq!((status, problem["field"].as_str()), (422, Some(field)), "{body}");
    }
    assert_eq!(saved().await["window"], "sat 23:00-01:00");

    assert_eq!(s.admin("PATCH", PATH, json!({ "window": "off" })).await.0, 200);
    assert!(saved().await.is_null());
}
