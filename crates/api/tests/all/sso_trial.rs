//! The test of single sign-on: what it reports, and that it lets nobody in.

use crate::{
    sso::{Reply, administer, role, send, set_up_with, sign_in},
    sso_provider::{Provider, Vendor},
    support::Served,
};
use mainstay_control::tasks::people::refresh_sso;
use serde_json::{Value, json};

/// Returns the path of a new test, and what the browser brings back from the person's sign-in.
async fn start(s: &Served, p: &Provider, person: &str) -> (String, Value) {
    let started = administer(s, "POST", "/sso/tests", json!({})).await;
    let callback = p.approve(started["url"].as_str().unwrap(), person);
    (format!("/sso/tests/{}", started["id"].as_str().unwrap()), callback)
}

async fn finish(s: &Served, callback: Value) -> Reply {
    send(s, "", "POST", "/session/sso/test", callback).await
}

async fn report_on(s: &Served, p: &Provider, person: &str) -> Value {
    let (path, callback) = start(s, p, person).await;
    let finished = finish(s, callback).await;
    assert_eq!(finished.status, 204, "{}", finished.body);
    assert_eq!(finished.cookie, "");
    s.get(&path).await["report"].clone()
}

#[tokio::test]
async fn it_shows_claims_roles_and_the_delay_and_creates_no_user() {
    let (s, p) = set_up_with(Vendor::GitLab).await;
    let report = report_on(&s, &p, "bob").await;
    assert_eq!(report["claims"]["email"], "bob@db.example");
    assert_eq!(report["claims"]["groups"], json!(["/dba"]));
    assert_eq!(report["claims"]["nonce"], Value::Null);
    assert_eq!(report["roles"], json!({ "default": "owner" }));
    assert_eq!(report["withdrawal_seconds"], 300);
    assert_eq!(report["problems"], json!([]));
    assert_eq!(s.get("/users").await["items"], json!([]));
}

#[tokio::test]
async fn it_names_unmapped_groups_and_a_missing_refresh_token() {
    let (s, p) = set_up_with(Vendor::Authentik).await;
    administer(&s, "PATCH", "/sso", json!({ "scopes": ["profile", "email"] })).await;
    p.put_person("eve", &["sales"]);
    let report = report_on(&s, &p, "eve").await;
    assert_eq!(report["withdrawal_seconds"], 12 * 3600);
    assert!(report["problems"][0].as_str().unwrap().contains("sso map"), "{report}");
    assert!(report["problems"][1].as_str().unwrap().contains("offline_access"), "{report}");
}

#[tokio::test]
async fn it_does_not_sign_out_a_user_of_dex() {
    let (s, p) = set_up_with(Vendor::Dex).await;
    let bob = sign_in(&s, &p, "bob").await.expect_cookie();
    assert_eq!(report_on(&s, &p, "bob").await["user"], "bob");
    refresh_sso::all(&s.app).await.unwrap();
    assert_eq!(role(&s, &bob).await, "owner");
}

#[tokio::test]
async fn only_the_last_test_ends_and_only_once() {
    let (s, p) = set_up_with(Vendor::Standard).await;
    let (replaced, too_late) = start(&s, &p, "bob").await;
    let (path, callback) = start(&s, &p, "bob").await;
    assert_eq!(s.problem("GET", &replaced, Value::Null).await.0, 404);
    finish(&s, too_late).await.expect_refusal(401, "sso_state_invalid", "was replaced");
    let as_sign_in = send(&s, "", "POST", "/session/sso", callback.clone()).await;
    as_sign_in.expect_refusal(401, "sso_state_invalid", "this browser");
    assert_eq!(s.get(&path).await["error"], Value::Null);

    let denied = json!({ "state": callback["state"], "error": "access_denied" });
    finish(&s, denied).await.expect_refusal(401, "sso_refused", "access_denied");
    finish(&s, callback).await.expect_refusal(401, "sso_state_invalid", "has ended");
    let ended = s.get(&path).await;
    assert!(ended["error"].as_str().unwrap().contains("access_denied"), "{ended}");
}
