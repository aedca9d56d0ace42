//! What a user has created ends with that user's rights, and the audit log says who did what to whom.

use crate::{
    people::{Browser, PASSWORD, first, member, open},
    support::{Served, serve},
};
use mainstay_control::{
    requests::people::{
        link_info,
        tokens::{self, NewToken},
    },
    services::people::earlier_credentials,
};
use mainstay_model::{AuditEntry, Role, user::OneTimeLink};
use mainstay_store as store;
use serde_json::{Value, json};

pub fn text(value: &Value) -> String {
    value.as_str().unwrap_or_else(|| panic!("no text: {value}")).into()
}

pub fn link_secret(made: &Value) -> String {
    text(&made["path"]).split_once("#token=").unwrap().1.into()
}

pub async fn token_works(s: &Served, token: &str) -> bool {
    let status = s.send("GET", "/me", Some(token), None, &[]).await.status().as_u16();
    // Many refused tokens from one address get 429.
    assert!([200, 401, 429].contains(&status), "{status}");
    status == 200
}

async fn owner_token(by: &Browser<'_>, name: &str) -> Value {
    by.json("POST", "/tokens", json!({ "name": name, "role": "owner" })).await
}

async fn post_with(s: &Served, token: &Value, path: &str, body: Value) -> Value {
    let answer = s.send("POST", path, token["token"].as_str(), Some(body), &[]).await;
    assert_eq!(answer.status(), 201, "{path}");
    answer.json().await.unwrap()
}

#[tokio::test]
async fn a_removal_shows_what_ends_and_leaves_no_way_back() {
    let s = serve().await;
    let ada = first(&s).await;
    let bob = member(&ada, "default", "bob", "owner").await;
    let one = owner_token(&bob, "one").await;
    let two = post_with(&s, &one, "/tokens", json!({ "name": "two", "role": "owner" })).await;
    let private = json!({ "email": "private@db.example", "role": "owner" });
    let invitation = bob.json("POST", "/projects/default/invitations", private).await;
    s.admin("POST", "/clusters", json!({ "name": "shop", "engine": "ledger" })).await;
    let shop = text(&s.get("/clusters/shop").await["id"]);
    // This agent has no running cluster, whose credentials the token could read.
    let entry = AuditEntry {
        actor: "token:two".into(),
        actor_id: Some(text(&two["id"])),
        project: Some(s.project.id.clone()),
        ..AuditEntry::new(s.app.now(), "showDbUserCredentials", json!({ "user": "reports" }))
    };
    let mut tx = s.app.store.begin_write().await.unwrap();
    store::audit::append(&mut tx, &entry.with_object("cluster", &shop, "shop")).await.unwrap();
    store::commit(tx).await.unwrap();
    bob.json("POST", "/projects/default/recovery-key", json!({})).await;
    bob.json("PATCH", "/me", json!({ "name": "robert" })).await;

    let path = "/projects/default/members/robert";
    let plan = ada.json("DELETE", &format!("{path}?dry_run=true"), Value::Null).await;
    for part in ["token one", "token two", "invitation for private@db.example"] {
        assert!(plan["summary"].to_string().contains(part), "{part}: {plan}");
    }
    for part in ["database user reports of cluster shop", "recovery key of project default"] {
        assert!(plan["warnings"].to_string().contains(part), "{part}: {plan}");
    }
    assert!(token_works(&s, &text(&two["token"])).await);

    ada.json("DELETE", path, Value::Null).await;
    assert!(!token_works(&s, &text(&two["token"])).await);
    let form = json!({ "token": link_secret(&invitation), "name": "eve", "password": PASSWORD });
    assert_eq!(open(&s, "/welcome", form).await.status(), 404);
    let listed = s.get("/tokens").await["items"][2].clone();
    assert_eq!([&listed["name"], &listed["made_by"]], ["two", "user:robert"]);
    assert!(listed["revoked_at"].is_string(), "{listed}");
}

#[tokio::test]
async fn a_token_of_an_earlier_release_gets_the_creator_of_the_token_that_made_it() {
    let s = serve().await;
    let ada = first(&s).await;
    let bob = member(&ada, "default", "bob", "owner").await;
    owner_token(&bob, "one").await;
    let mut secrets = vec![];
    for actor in ["token:one", "token:administrator"] {
        let new = NewToken {
            name: "earlier".into(),
            role: Role::Owner,
            project: Some(s.project.id.clone()),
            expires_days: None,
            made_by: None,
        };
        let (row, secret) = tokens::create(&s.app, new).await.unwrap();
        let entry = AuditEntry::new(s.app.now(), "createToken", json!({}));
        let entry = entry.with_object("token", row.id.as_str(), &row.name);
        let mut tx = s.app.store.begin_write().await.unwrap();
        store::audit::append(&mut tx, &AuditEntry { actor: actor.into(), ..entry }).await.unwrap();
        store::commit(tx).await.unwrap();
        secrets.push(secret);
    }
    ada.json("DELETE", "/projects/default/members/bob", Value::Null).await;
    assert!(token_works(&s, secrets[0].reveal()).await);

    let mut tx = s.app.store.begin_write().await.unwrap();
    store::kv::delete(&mut tx, "credential_creators_inferred").await.unwrap();
    earlier_credentials::infer_once(&mut tx, s.app.now()).await.unwrap();
    store::commit(tx).await.unwrap();
    assert!(!token_works(&s, secrets[0].reveal()).await);
    assert!(token_works(&s, secrets[1].reveal()).await);
}

#[tokio::test]
async fn a_link_of_an_earlier_release_ends_with_its_creators_rights() {
    let s = serve().await;
    let ada = first(&s).await;
    let bob = member(&ada, "default", "bob", "owner").await;
    let path = "/projects/default/invitations";
    let invite = |name: &str| json!({ "email": format!("{name}@db.example"), "role": "owner" });
    let one = owner_token(&bob, "one").await;
    // Two people have a token of this name, so either could have made the link.
    let shared = owner_token(&bob, "shared").await;
    owner_token(&ada, "shared").await;
    let links = [
        bob.json("POST", path, invite("by-bob")).await,
        post_with(&s, &one, path, invite("by-token")).await,
        post_with(&s, &shared, path, invite("by-either")).await,
        ada.json("POST", path, invite("by-ada")).await,
        s.admin("POST", path, invite("by-administrator")).await.1,
    ];
    let working = async || {
        let mut all = vec![];
        for link in &links {
            all.push(link_info(&s.app, &link_secret(link)).await.is_ok());
        }
        all
    };

    let mut tx = s.app.store.begin_write().await.unwrap();
    for link in store::links::list(&mut tx, s.app.now()).await.unwrap() {
        let earlier = OneTimeLink { creator: None, token: None, ..link };
        store::links::update(&mut tx, &earlier).await.unwrap();
    }
    store::kv::delete(&mut tx, "credential_creators_inferred").await.unwrap();
    earlier_credentials::infer_once(&mut tx, s.app.now()).await.unwrap();
    store::commit(tx).await.unwrap();
    assert_eq!(working().await, [true, true, false, true, true]);

    ada.json("DELETE", "/projects/default/members/bob", Value::Null).await;
    assert_eq!(working().await, [false, false, false, true, true]);
}

#[tokio::test]
async fn a_replaced_token_of_the_administrator_can_be_revoked() {
    let s = serve().await;
    let path = format!("/tokens/{}", text(&s.get("/me").await["id"]));
    assert_eq!(s.problem("DELETE", &path, Value::Null).await.1, "last_admin");
    let new = tokens::ensure_administrator(&s.app, None).await.unwrap().unwrap();
    assert_eq!(s.send("DELETE", &path, Some(new.reveal()), None, &[]).await.status(), 204);
    assert!(!token_works(&s, &s.admin).await);
}

#[tokio::test]
async fn the_audit_log_says_who_did_what_to_whom() {
    let s = serve().await;
    let ada = first(&s).await;
    member(&ada, "default", "bob", "viewer").await;
    let bob = text(&s.get("/users/bob").await["id"]);
    let namesakes = [owner_token(&ada, "ci").await, owner_token(&ada, "ci").await];
    let path = format!("/projects/default/members/{bob}");
    for (token, role) in namesakes.iter().zip(["operator", "admin"]) {
        let body = Some(json!({ "role": role }));
        assert_eq!(s.send("PATCH", &path, token["token"].as_str(), body, &[]).await.status(), 200);
    }
    let changes = s.get(&format!("/audit?actor={}", text(&namesakes[0]["id"]))).await;
    let [change] = changes["items"].as_array().unwrap().as_slice() else { panic!("{changes}") };
    assert_eq!(
        [&change["actor"], &change["object_name"], &change["project_name"]],
        ["token:ci", "bob", "default"]
    );
    assert_eq!(change["changes"]["role"], "operator");
    let reserved = json!({ "name": "administrator", "role": "viewer" });
    assert_eq!(ada.status("POST", "/tokens", reserved).await, 422);

    ada.json("DELETE", "/users/bob", json!({ "confirm": "bob" })).await;
    assert_eq!(s.audit("object=BOB&action=setMemberRole").await.len(), 2);
    assert_eq!(s.audit("object=ci&action=createToken").await.len(), 2);
    assert!(s.audit("object=b_b").await.is_empty());
    let csv = s.send("GET", "/audit/export?object=bob", Some(&s.admin), None, &[]).await;
    let csv = csv.text().await.unwrap();
    assert!(csv.contains(&format!("\"default\",\"{}\"", text(&namesakes[1]["id"]))), "{csv}");

    ada.json("POST", "/projects", json!({ "name": "lab" })).await;
    let cluster = json!({ "name": "shop", "engine": "ledger" });
    let operation = ada.json("POST", "/clusters?project=lab", cluster).await;
    s.admin("POST", &format!("/operations/{}/cancel", text(&operation["id"])), Value::Null).await;
    let cancelled = s.audit("object=shop&action=cancelOperation").await;
    assert!(cancelled[0][3].ends_with(" of shop"), "{cancelled:?}");
}
