//! `GET /doctor`: who sees which finding, and who may accept it.

use crate::support::{Served, serve, serve_world};
use mainstay_model::role::Role;
use serde_json::{Value, json};

async fn report(s: &Served, token: &str, query: &str) -> Value {
    let response = s.send("GET", &format!("/doctor{query}"), Some(token), None, &[]).await;
    assert_eq!(response.status(), 200);
    response.json().await.unwrap()
}

fn find<'a>(report: &'a Value, code: &str, state: &str) -> Option<&'a Value> {
    report["findings"]
        .as_array()
        .unwrap()
        .iter()
        .find(|finding| finding["code"] == code && finding["state"] == state)
}

fn names(report: &Value, code: &str, state: &str) -> Vec<String> {
    let objects = find(report, code, state)
        .map_or(&[][..], |finding| finding["objects"].as_array().unwrap().as_slice());
    objects.iter().map(|object| object["name"].as_str().unwrap().to_string()).collect()
}

async fn post(s: &Served, token: &str, path: &str, body: Value) -> u16 {
    s.send("POST", path, Some(token), Some(body), &[]).await.status().as_u16()
}

#[tokio::test(flavor = "multi_thread")]
async fn members_see_their_projects_and_administrators_everything() {
    let s = serve_world().await;
    assert_eq!(s.admin("POST", "/projects", json!({ "name": "lab" })).await.0, 201);
    s.does("POST", "/clusters", json!({ "name": "shop", "engine": "memo" })).await;
    s.does("POST", "/clusters?project=lab", json!({ "name": "trial", "engine": "memo" })).await;

    let all = report(&s, &s.admin, "").await;
    assert_eq!(names(&all, "no_host_failover", "open"), ["shop", "trial"]);
    assert!(all["ready"] == false, "{all}");
    assert!(all["includes_installation"] == true, "{all}");
    assert_eq!(
        names(&report(&s, &s.admin, "?project=lab").await, "no_host_failover", "open"),
        ["trial"]
    );

    let viewer = s.token("viewer", Role::Viewer, &s.project).await;
    let own = report(&s, &viewer, "").await;
    assert_eq!(names(&own, "no_host_failover", "open"), ["shop"]);
    assert_eq!(names(&own, "no_notification_channel", "open"), ["default"]);
    assert_eq!(own["includes_installation"], false);
    for finding in own["findings"].as_array().unwrap() {
        assert!(
            finding["objects"]
                .as_array()
                .unwrap()
                .iter()
                .all(|object| object["project"] == "default"),
            "{finding}"
        );
    }
}

#[tokio::test]
async fn a_host_that_does_not_say_is_not_ready() {
    let s = serve().await;
    let all = report(&s, &s.admin, "").await;
    for code in ["clock_not_synchronized", "not_a_service", "gateway_outdated"] {
        assert_eq!(names(&all, code, "unknown"), ["here"], "{all}");
    }
    for finding in all["findings"].as_array().unwrap() {
        assert_eq!(report(&s, &s.admin, "").await["ready"], false, "{finding}");
        let name = (finding["object_kind"] == "host").then_some("here");
        assert_eq!(
            post(&s, &s.admin, "/doctor/accept", json!({ "code": finding["code"], "name": name }))
                .await,
            204
        );
    }
    assert_eq!(report(&s, &s.admin, "").await["ready"], true);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_finding_is_accepted_on_purpose_and_reopened() {
    let s = serve_world().await;
    s.does("POST", "/clusters", json!({ "name": "shop", "engine": "memo" })).await;
    let admin = s.token("deputy", Role::Admin, &s.project).await;
    for (body, status) in [
        (json!({ "code": "no_host_failovr", "name": "shop" }), 422),
        (json!({ "code": "no_host_failover" }), 422),
        (json!({ "code": "tls_not_required", "name": "shop" }), 422),
        (json!({ "code": "no_host_failover", "name": "nobody" }), 404),
        (json!({ "code": "no_host_failover", "name": "shop", "reason": "a\nb" }), 422),
        (json!({ "code": "no_offsite_storage", "name": "shop" }), 422),
        (json!({ "code": "no_second_factor" }), 403),
        (json!({ "code": "not_a_service", "name": "nobody" }), 403),
    ] {
        assert_eq!(post(&s, &admin, "/doctor/accept", body.clone()).await, status, "{body}");
    }
    let body = json!({ "code": "no_host_failover", "name": "shop", "reason": "staging" });
    assert_eq!(post(&s, &admin, "/doctor/accept?dry_run=true", body.clone()).await, 200);
    assert_eq!(names(&report(&s, &admin, "").await, "no_host_failover", "open"), ["shop"]);

    assert_eq!(post(&s, &admin, "/doctor/accept", body).await, 204);
    let after = report(&s, &admin, "").await;
    let accepted = &find(&after, "no_host_failover", "accepted").unwrap()["objects"][0]["accepted"];
    assert!(accepted["by"] == "token:deputy", "{after}");
    assert!(accepted["reason"] == "staging", "{after}");
    assert!(find(&after, "no_host_failover", "open").is_none(), "{after}");
    let audit = s.audit("action=acceptFinding&result=done").await;
    assert!(audit.len() == 1, "{audit:?}");
    assert!(audit[0][3] == "shop", "{audit:?}");
    assert!(audit[0][4].contains("staging"), "{audit:?}");

    assert_eq!(
        post(&s, &admin, "/doctor/reopen", json!({ "code": "no_host_failover", "name": "shop" }))
            .await,
        204
    );
    assert_eq!(names(&report(&s, &admin, "").await, "no_host_failover", "open"), ["shop"]);
}

#[tokio::test]
async fn only_a_kit_with_the_current_key_counts_as_saved() {
    let s = serve().await;
    for (path, is_open) in
        [("recovery-key", true), ("recovery-kit", false), ("recovery-keys/rotate", true)]
    {
        assert_eq!(
            s.admin("POST", &format!("/projects/default/{path}"), json!({})).await.0,
            200,
            "{path}"
        );
        let now = report(&s, &s.admin, "").await;
        assert_eq!(
            find(&now, "recovery_kit_not_saved", "open").is_some(),
            is_open,
            "{path}: {now}"
        );
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn only_a_channel_that_gets_alerts_counts() {
    let s = serve_world().await;
    for (event, open) in [("heartbeat", 1), ("problems", 0)] {
        let (status, answer) = s
            .admin(
                "POST",
                "/notifiers",
                json!({ "name": event, "kind": "webhook", "url": "ok", "secret": "0123456789abcdef", "events": [event] }),
            )
            .await;
        assert_eq!(status, 201, "{answer}");
        assert_eq!(
            names(&report(&s, &s.admin, "").await, "no_notification_channel", "open").len(),
            open,
            "{event}"
        );
    }
}
