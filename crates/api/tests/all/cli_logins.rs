//! `mainstay login`: approved, denied, expired, guessed, and what ends its session.

use crate::{
    people::{first, member},
    support::{Served, serve},
};
use mainstay_api_types::{CliLoginStarted, CliSession, PollCliLogin, StartCliLogin, routes};
use mainstay_client::Client;
use mainstay_control::{
    app::cli_logins::{LIFETIME_SECONDS, PendingLogin},
    requests::people::tokens,
};
use mainstay_model::{ErrorCode, Result, Role};
use serde_json::{Value, json};
use std::net::{IpAddr, Ipv4Addr};

async fn start(s: &Served) -> CliLoginStarted {
    let request = routes::start_cli_login(&StartCliLogin { client: "bob@laptop\n".into() });
    Client::new(&s.url, None).unwrap().send(&request).await.unwrap()
}

async fn poll(s: &Served, secret: &str) -> Result<Option<CliSession>> {
    let request = routes::poll_cli_login(&PollCliLogin { secret: secret.into() });
    Ok(Client::new(&s.url, None)?.send(&request).await?.session)
}

#[tokio::test]
async fn an_approved_login_acts_as_the_user_and_ends_with_the_user() {
    let s = serve().await;
    let ada = first(&s).await;
    let bob = member(&ada, "default", "bob", "viewer").await;
    let started = start(&s).await;
    assert!(poll(&s, &started.secret).await.unwrap().is_none());
    let typed = json!({ "code": started.code.to_lowercase().replace('-', " ") });
    assert_eq!(
        s.admin("POST", "/cli-logins/approve", typed.clone()).await.0,
        409,
        "a token is no person"
    );
    let shown = bob.json("POST", "/cli-logins/look", typed.clone()).await;
    assert_eq!(
        (shown["client"].as_str(), shown["address"].as_str()),
        (Some("bob@laptop"), Some("127.0.0.1"))
    );
    bob.json("POST", "/cli-logins/approve", typed.clone()).await;
    assert_eq!(
        ada.status("POST", "/cli-logins/approve", typed).await,
        404,
        "the first decision counts"
    );
    let session = poll(&s, &started.secret).await.unwrap().unwrap();
    assert_eq!(poll(&s, &started.secret).await.unwrap_err().code, ErrorCode::LoginExpired);
    assert_eq!(
        bob.json("GET", "/me", Value::Null).await["session"]["expires_at"],
        json!(session.expires_at)
    );

    let client = Client::new(&s.url, Some(&session.token)).unwrap();
    ada.json("PATCH", "/projects/default/members/bob", json!({ "role": "operator" })).await;
    let me = client.send(&routes::show_me()).await.unwrap();
    assert_eq!((me.name.as_str(), me.roles[0].role.known()), ("bob", Some(Role::Operator)));
    assert_eq!(
        bob.json("GET", "/me/sessions", Value::Null)
            .await
            .to_string()
            .matches("Command line of bob@laptop")
            .count(),
        1
    );
    assert_eq!(
        s.audit("action=approveCliLogin&result=done").await[0][..4],
        ["user:bob", "approveCliLogin", "done", "bob@laptop from 127.0.0.1"]
    );
    ada.json("PATCH", "/users/bob", json!({ "disabled": true })).await;
    assert_eq!(client.send(&routes::show_me()).await.unwrap_err().code, ErrorCode::SessionEnded);
}

#[tokio::test]
async fn a_login_that_is_denied_or_late_gets_no_session() {
    let s = serve().await;
    let ada = first(&s).await;
    let denied = start(&s).await;
    ada.json("POST", "/cli-logins/deny", json!({ "code": denied.code })).await;
    assert_eq!(poll(&s, &denied.secret).await.unwrap_err().code, ErrorCode::LoginDenied);

    let client_ip = IpAddr::V4(Ipv4Addr::LOCALHOST);
    let created_at = s.app.now().plus_seconds(-LIFETIME_SECONDS);
    let old = PendingLogin {
        code: "BCDFGHJK".into(),
        secret_hash: tokens::hash("old"),
        client: "ada".into(),
        client_ip,
        network: client_ip,
        created_at,
        decision: None,
    };
    s.app.cli_logins.add(old).unwrap();
    assert_eq!(
        ada.status("POST", "/cli-logins/approve", json!({ "code": "BCDF-GHJK" })).await,
        404
    );
    assert_eq!(poll(&s, "old").await.unwrap_err().code, ErrorCode::LoginExpired);

    let overtaken = start(&s).await;
    ada.json("POST", "/cli-logins/approve", json!({ "code": overtaken.code })).await;
    assert_eq!(s.admin("PUT", "/second-factor-policy", json!({ "required": true })).await.0, 200);
    assert_eq!(poll(&s, &overtaken.secret).await.unwrap_err().code, ErrorCode::LoginDenied);
}

#[tokio::test]
async fn guessing_codes_is_limited() {
    let s = serve().await;
    let ada = first(&s).await;
    for _ in 0..20 {
        assert_eq!(
            ada.status("POST", "/cli-logins/look", json!({ "code": "AAAA-AAAA" })).await,
            404
        );
    }
    assert_eq!(
        ada.status("POST", "/cli-logins/approve", json!({ "code": start(&s).await.code })).await,
        429
    );
}
