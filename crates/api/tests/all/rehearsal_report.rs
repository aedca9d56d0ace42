//! The report of a rehearsal says who had access at its end, and has no secret.

use crate::{
    departures::{link_secret, text},
    people::{PASSWORD, first, member},
    support::{Served, serve, serve_world},
};
use mainstay_control::requests::restores::rehearsals;
use mainstay_identity::totp;
use mainstay_model::{RehearsalId, Secret};
use mainstay_store as store;
use serde_json::{Value, json};

/// Records a rehearsal, and returns its document.
async fn rehearse(s: &Served) -> String {
    let rehearsal = json!({
        "id": RehearsalId::new(), "started_at": s.app.now(), "seconds": 1.0, "passed": false,
        "error": "no kit", "host": "here", "version": "1", "warnings": [], "clusters": [],
    });
    rehearsals::record(&s.app, serde_json::from_value(rehearsal).unwrap()).await.unwrap();
    latest(s).await
}

async fn latest(s: &Served) -> String {
    text(&s.get("/system/rehearsals/latest/report").await["markdown"])
}

#[tokio::test(flavor = "multi_thread")]
async fn it_lists_who_has_access_and_no_secret() {
    let s = serve_world().await;
    let ada = first(&s).await;
    let setup = ada.json("POST", "/me/second-factor", json!({ "password": PASSWORD })).await;
    let code = totp::code_at(&Secret::new(text(&setup["secret"])), s.app.now()).unwrap();
    ada.json("POST", "/me/second-factor/confirm", json!({ "code": code })).await;
    let bob = member(&ada, "default", "bob", "owner").await;
    bob.json("PATCH", "/me", json!({ "name": "bob | [x](y) <b>" })).await;
    let token = bob.json("POST", "/tokens", json!({ "name": "deploy", "role": "viewer" })).await;
    let gone = bob.json("POST", "/tokens", json!({ "name": "gone", "role": "viewer" })).await;
    ada.json("DELETE", &format!("/tokens/{}", text(&gone["id"])), Value::Null).await;
    let eve = json!({ "email": "eve@db.example", "role": "admin" });
    let invitation = ada.json("POST", "/projects/default/invitations", eve).await;
    let shop = json!({ "name": "shop", "engine": "memo", "require_tls": true });
    s.does("POST", "/clusters", shop).await;
    s.does("POST", "/clusters", json!({ "name": "blog", "engine": "memo" })).await;
    let reader = json!({ "name": "reports", "access": "read-only", "expires": "30d" });
    s.does("POST", "/clusters/shop/users", reader).await;
    let list = json!({ "allow_list": [{ "cidr": "10.0.0.0/8", "note": "*office*" }] });
    s.does("PUT", "/clusters/shop/allow-list", list).await;

    let document = rehearse(&s).await;
    for part in [
        "from the records of the running Mainstay",
        "| Ada | ada@db.example | administrator, owner in default | enabled | yes | 2",
        r"| bob \| \[x\](y) &lt;b> | bob@db.example | owner in default | enabled | no | 2",
        r"| viewer in default | valid | bob \| \[x\]",
        "| eve@db.example | admin in default | valid | user:Ada |",
        "- TLS: required\n- Allow-list: 10.0.0.0/8 (\\*office\\*)\n",
        "- TLS: not required\n- Allow-list: empty, so any address is allowed\n",
        "| reports | read-only | - | enabled | 2",
    ] {
        assert!(document.contains(part), "{part}: {document}");
    }
    assert!(!document.contains(&text(&gone["id"])), "{document}");
    let secrets = [
        s.admin.clone(),
        text(&token["token"]),
        text(&setup["secret"]),
        link_secret(&invitation),
        text(&s.get("/clusters/shop/credentials").await["password"]),
        text(&s.get("/clusters/shop/users/reports/credentials").await["password"]),
    ];
    let unescaped = document.replace('\\', "");
    for secret in secrets {
        assert!(!unescaped.contains(&secret), "{document}");
    }

    ada.json("DELETE", &format!("/tokens/{}", text(&token["id"])), Value::Null).await;
    assert_eq!(latest(&s).await, document, "a report stays as it was");
    assert!(!rehearse(&s).await.contains(&text(&token["id"])));
}

#[tokio::test]
async fn the_lists_of_old_reports_are_deleted() {
    let s = serve().await;
    for _ in 0..28 {
        assert!(rehearse(&s).await.contains("## Access to Mainstay"));
    }
    let kept = rehearsals::list(&s.app).await.unwrap().items;
    let oldest = rehearsals::get(&s.app, kept.last().unwrap().id.as_str()).await.unwrap();
    assert!(oldest.appendix.is_some());
    let mut conn = s.app.store.read().await.unwrap();
    let stored = store::kv::keys(&mut conn, "rehearsal_appendix/").await.unwrap();
    assert!(stored.len() <= kept.len() + 1, "{stored:?}");
}
