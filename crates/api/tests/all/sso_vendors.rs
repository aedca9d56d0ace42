//! Single sign-on with the ways in which Entra ID, Google, GitLab, Dex and Authentik differ.

use crate::{
    sso::{administer, me, owner_token, role, set_up_with, sign_in, token_status},
    sso_provider::{CLIENT_SECRET, Vendor},
    support::Served,
};
use mainstay_control::tasks::people::refresh_sso;
use mainstay_model::sso::{CONFIRMATION_HOURS, GRACE_SECONDS, LinkedAccount};
use mainstay_store as store;
use serde_json::json;

async fn account(s: &Served, subject: &str) -> LinkedAccount {
    let mut conn = s.app.store.read().await.unwrap();
    let accounts = store::sso::accounts(&mut conn).await.unwrap();
    accounts.into_iter().find(|account| account.subject == subject).unwrap()
}

/// For how many more seconds the person has access without a new confirmation.
async fn seconds_left(s: &Served, subject: &str) -> i64 {
    let until = account(s, subject).await.confirmed_until().unwrap();
    until.seconds_since(s.app.now()) as i64
}

async fn assert_long_grace(s: &Served, subject: &str) {
    let left = seconds_left(s, subject).await;
    assert!(left > (CONFIRMATION_HOURS - 1) * 3600, "{subject} has {left} s");
}

#[tokio::test]
async fn a_disabled_person_loses_access_at_the_next_check() {
    for vendor in [Vendor::Entra, Vendor::Google, Vendor::GitLab, Vendor::Dex, Vendor::Authentik] {
        let (s, p) = set_up_with(vendor).await;
        if vendor == Vendor::Google {
            administer(&s, "PATCH", "/sso", json!({ "groups_claim": "hd" })).await;
        }
        let bob = sign_in(&s, &p, "bob").await.expect_cookie();
        let token = owner_token(&s, &bob).await;
        // The second check needs the refresh token that the first one has left.
        for _ in 0..2 {
            refresh_sso::all(&s.app).await.unwrap();
            assert_eq!(role(&s, &bob).await, "owner", "{vendor:?}");
        }
        p.realm().people.remove("bob");
        if vendor == Vendor::Dex {
            p.realm().refresh_tokens.clear();
        }
        refresh_sso::all(&s.app).await.unwrap();
        assert_eq!(me(&s, &bob).await.status, 401, "{vendor:?}");
        assert_eq!(token_status(&s, &token).await, 401, "{vendor:?}");
    }
}

#[tokio::test]
async fn a_person_who_has_left_the_directory_behind_dex_gets_a_short_grace() {
    let (s, p) = set_up_with(Vendor::Dex).await;
    let bob = sign_in(&s, &p, "bob").await.expect_cookie();
    p.realm().people.remove("bob");
    refresh_sso::all(&s.app).await.unwrap_err();
    assert!(seconds_left(&s, "bob").await <= GRACE_SECONDS, "the only account proves no outage");
    assert_eq!(me(&s, &bob).await.status, 200);
    p.put_person("bob", &["dba"]);
    refresh_sso::all(&s.app).await.unwrap();
    assert_long_grace(&s, "bob").await;

    p.put_person("eve", &["dba"]);
    let eve = sign_in(&s, &p, "eve").await.expect_cookie();
    p.realm().people.remove("bob");
    refresh_sso::all(&s.app).await.unwrap_err();
    let failing = account(&s, "bob").await;
    assert!(failing.grace_until.is_some());
    refresh_sso::all(&s.app).await.unwrap_err();
    assert_eq!(account(&s, "bob").await.grace_until, failing.grace_until);

    let expired = LinkedAccount { grace_until: Some(s.app.now()), ..failing };
    let mut tx = s.app.store.begin_write().await.unwrap();
    store::sso::put_account(&mut tx, &expired).await.unwrap();
    store::commit(tx).await.unwrap();
    assert_eq!(me(&s, &bob).await.status, 401);
    refresh_sso::all(&s.app).await.unwrap_err();
    assert_eq!(s.audit("action=suspendSsoAccount").await[0][3], "bob");
    refresh_sso::all(&s.app).await.unwrap();
    assert_eq!(me(&s, &eve).await.status, 200);
}

#[tokio::test]
async fn failures_that_concern_everybody_keep_the_long_grace() {
    let (s, p) = set_up_with(Vendor::Dex).await;
    sign_in(&s, &p, "bob").await.expect_cookie();
    administer(&s, "PATCH", "/sso", json!({ "client_secret": "an expired one" })).await;
    refresh_sso::all(&s.app).await.unwrap_err();
    assert_long_grace(&s, "bob").await;

    administer(&s, "PATCH", "/sso", json!({ "client_secret": CLIENT_SECRET })).await;
    p.put_person("eve", &["dba"]);
    sign_in(&s, &p, "eve").await.expect_cookie();
    // Dex answers like this while its directory is down.
    p.realm().people.clear();
    refresh_sso::all(&s.app).await.unwrap_err();
    assert_long_grace(&s, "bob").await;
    assert_long_grace(&s, "eve").await;
}

#[tokio::test]
async fn too_many_groups_at_entra_are_explained() {
    let (s, p) = set_up_with(Vendor::Entra).await;
    let bob = sign_in(&s, &p, "bob").await.expect_cookie();
    p.put_person("bob", &["dba"; 201]);
    refresh_sso::all(&s.app).await.unwrap();
    assert_eq!(me(&s, &bob).await.status, 401);
    let accounts = s.get("/sso/accounts").await;
    let problem = accounts["items"][0]["problem"].as_str().unwrap();
    assert!(problem.contains("more than 200"), "{problem}");
    sign_in(&s, &p, "bob").await.expect_refusal(403, "no_project", "--groups-claim roles");
}

#[tokio::test]
async fn a_new_client_at_entra_keeps_the_users() {
    let (s, p) = set_up_with(Vendor::Entra).await;
    let bob = sign_in(&s, &p, "bob").await.expect_cookie();
    let token = owner_token(&s, &bob).await;
    p.realm().client_id = "other".into();
    let client = json!({ "client_id": "other", "client_secret": CLIENT_SECRET });
    administer(&s, "PATCH", "/sso", client).await;
    let bob = sign_in(&s, &p, "bob").await.expect_cookie();
    refresh_sso::all(&s.app).await.unwrap();
    assert_eq!(me(&s, &bob).await.body["name"], "bob");
    assert_eq!(token_status(&s, &token).await, 200);
}

#[tokio::test]
async fn entras_claims_find_no_account_at_another_provider() {
    let (s, p) = set_up_with(Vendor::Standard).await;
    p.realm().overrides = json!({ "tid": "the-tenant", "oid": "bob" });
    sign_in(&s, &p, "bob").await.expect_cookie();
    p.put_person("eve", &["dba"]);
    let eve = sign_in(&s, &p, "eve").await.expect_cookie();
    assert_eq!(me(&s, &eve).await.body["name"], "eve");
}

#[tokio::test]
async fn authentik_without_a_signing_key_is_told_to_choose_one() {
    let (s, p) = set_up_with(Vendor::Authentik).await;
    p.realm().has_signing_key = false;
    let (status, _, problem) = s.problem("PATCH", "/sso", json!({ "name": "Authentik" })).await;
    assert_eq!(status, 422);
    assert!(problem["detail"].as_str().unwrap().contains("no signing key"), "{problem}");
}
