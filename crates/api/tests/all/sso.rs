//! Single sign-on: roles from the provider's groups, loss of access, and ID tokens that must be
//! refused.

use crate::{
    people,
    sso_provider::{CLIENT_ID, CLIENT_SECRET, Provider, Signing, Vendor},
    support::{Served, serve},
};
use mainstay_control::tasks::people::refresh_sso;
use mainstay_identity::totp;
use mainstay_model::{
    Secret,
    sso::{CONFIRMATION_HOURS, LinkedAccount},
};
use mainstay_store as store;
use serde_json::{Value, json};

const PASSWORD: &str = "correct horse battery";

pub struct Reply {
    pub status: u16,
    pub body: Value,
    /// The first cookie that was set, as a browser sends it back.
    pub cookie: String,
}

impl Reply {
    #[track_caller]
    pub fn expect_cookie(self) -> String {
        assert!(self.status < 300, "{}", self.body);
        assert!(!self.cookie.is_empty(), "{}", self.body);
        self.cookie
    }

    #[track_caller]
    pub fn expect_refusal(&self, status: u16, code: &str, words: &str) {
        assert_eq!(
            (self.status, self.body["code"].as_str()),
            (status, Some(code)),
            "{}",
            self.body
        );
        assert!(self.body["detail"].as_str().unwrap().contains(words), "{words}: {}", self.body);
        assert_eq!(self.cookie, "");
    }
}

/// A request of a browser with this cookie.
pub async fn send(s: &Served, cookie: &str, method: &str, path: &str, body: Value) -> Reply {
    let body = (!body.is_null()).then_some(body);
    let response =
        s.send(method, path, None, body, &[("cookie", cookie), ("x-mainstay-csrf", "1")]).await;
    let set = response.headers().get("set-cookie").map_or("", |value| value.to_str().unwrap());
    assert!(set.is_empty() || set.contains("HttpOnly; SameSite=Strict"), "{set}");
    let cookie = set.split(';').next().unwrap().to_string();
    Reply {
        status: response.status().as_u16(),
        cookie,
        body: response.json().await.unwrap_or_default(),
    }
}

pub async fn administer(s: &Served, method: &str, path: &str, body: Value) -> Value {
    let (status, reply) = s.admin(method, path, body).await;
    assert!(status.is_success(), "{method} {path}: {reply}");
    reply
}

async fn set_up() -> (Served, Provider) {
    set_up_with(Vendor::Standard).await
}

/// The group `dba` owns the project `default`, and `it` administers the installation. Bob is in
/// `dba`.
pub async fn set_up_with(vendor: Vendor) -> (Served, Provider) {
    let s = serve().await;
    let p = Provider::start(vendor).await;
    administer(
        &s,
        "PATCH",
        "/sso",
        json!({ "issuer": p.issuer, "client_id": CLIENT_ID, "client_secret": CLIENT_SECRET }),
    )
    .await;
    administer(
        &s,
        "PUT",
        "/sso/mappings",
        json!({ "group": "dba", "project": "default", "role": "owner" }),
    )
    .await;
    administer(&s, "PUT", "/sso/mappings", json!({ "group": "it", "administrator": true })).await;
    p.put_person("bob", &["/dba"]);
    (s, p)
}

async fn start(s: &Served, body: Value) -> Reply {
    send(s, "", "POST", "/session/sso/start", body).await
}

async fn finish(s: &Served, p: &Provider, started: Reply, subject: &str) -> Reply {
    let location = started.body["location"].as_str().unwrap_or_else(|| panic!("{}", started.body));
    let callback = p.approve(location, subject);
    send(s, &started.cookie, "POST", "/session/sso", callback).await
}

pub async fn sign_in(s: &Served, p: &Provider, subject: &str) -> Reply {
    finish(s, p, start(s, json!({})).await, subject).await
}

pub async fn me(s: &Served, session: &str) -> Reply {
    send(s, session, "GET", "/me", Value::Null).await
}

pub async fn role(s: &Served, session: &str) -> Value {
    me(s, session).await.body["roles"][0]["role"].clone()
}

pub async fn owner_token(s: &Served, session: &str) -> String {
    let made =
        send(s, session, "POST", "/tokens", json!({ "name": "script", "role": "owner" })).await;
    made.body["token"].as_str().unwrap().into()
}

pub async fn token_status(s: &Served, token: &str) -> u16 {
    s.send("GET", "/clusters", Some(token), None, &[]).await.status().as_u16()
}

fn link_token(made: &Value) -> &str {
    made["path"].as_str().unwrap().split_once("#token=").unwrap().1
}

#[tokio::test]
async fn a_group_gives_a_role_and_its_loss_ends_sessions_and_tokens() {
    let (s, p) = set_up().await;
    let done =
        finish(&s, &p, start(&s, json!({ "next": "/p/default/backups" })).await, "bob").await;
    assert_eq!(done.body["location"], "/p/default/backups");
    let bob = done.expect_cookie();
    assert_eq!(role(&s, &bob).await, "owner");
    let token = owner_token(&s, &bob).await;
    let made = s
        .send(
            "POST",
            "/tokens",
            Some(&token),
            Some(json!({ "name": "successor", "role": "owner" })),
            &[],
        )
        .await;
    let made: Value = made.json().await.unwrap();
    let successor = made["token"].as_str().unwrap();
    let invitation = json!({ "email": "private@db.example", "role": "owner" });
    let invited = send(&s, &bob, "POST", "/projects/default/invitations", invitation).await.body;
    assert_eq!(s.problem("DELETE", "/projects/default/members/bob", Value::Null).await.0, 409);
    let member = administer(
        &s,
        "POST",
        "/projects/default/members",
        json!({ "user": "bob", "role": "viewer" }),
    )
    .await;
    assert_eq!(
        [&member["role"], &member["direct_role"], &member["sso_role"]],
        ["owner", "viewer", "owner"]
    );

    refresh_sso::all(&s.app).await.unwrap();
    assert_eq!([token_status(&s, &token).await, token_status(&s, successor).await], [200, 200]);
    p.put_person("bob", &["sales"]);
    refresh_sso::all(&s.app).await.unwrap();
    assert_eq!(role(&s, &bob).await, "viewer", "the role that was given by hand stays");
    assert_eq!([token_status(&s, &token).await, token_status(&s, successor).await], [401, 401]);
    assert_eq!(s.get("/tokens").await["items"][2]["suspended"], true);
    assert_eq!(s.get("/projects/default/invitations").await["items"][0]["suspended"], true);
    let joining = start(&s, json!({ "invitation": link_token(&invited) })).await;
    joining.expect_refusal(404, "link_used", "revoked");
    assert!(s.audit("action=changeSsoRoles").await[0][4].contains("they gave owner in default"));

    administer(&s, "DELETE", "/projects/default/members/bob", Value::Null).await;
    sign_in(&s, &p, "bob").await.expect_refusal(403, "no_project", "sales");
    let everything = format!("{} {}", s.get("/audit").await, s.get("/sso").await);
    assert!(everything.contains("user:bob"), "{everything}");
    assert!(!everything.contains(CLIENT_SECRET), "{everything}");
}

#[tokio::test]
async fn a_person_who_is_disabled_at_the_provider_loses_everything() {
    let (s, p) = set_up().await;
    let bob = sign_in(&s, &p, "bob").await.expect_cookie();
    administer(&s, "POST", "/projects/default/members", json!({ "user": "bob", "role": "owner" }))
        .await;
    let token = owner_token(&s, &bob).await;
    p.realm().people.remove("bob");
    refresh_sso::all(&s.app).await.unwrap();
    assert_eq!([me(&s, &bob).await.status, token_status(&s, &token).await], [401, 401]);
    assert_eq!(s.audit("action=suspendSsoAccount").await[0][3], "bob");
    sign_in(&s, &p, "bob").await.expect_refusal(401, "sso_refused", "invalid_grant");

    p.put_person("bob", &[]);
    sign_in(&s, &p, "bob").await.expect_cookie();
    assert_eq!([me(&s, &bob).await.status, token_status(&s, &token).await], [401, 200]);
}

#[tokio::test]
async fn bad_id_tokens_are_refused_and_rotated_keys_are_accepted() {
    let (s, p) = set_up().await;
    let cases = [
        (json!({ "exp": 1_000_000_000 }), Signing::Right, "has expired"),
        (json!({ "iss": "https://other.example" }), Signing::Right, "another issuer"),
        (json!({ "aud": "other" }), Signing::Right, "another audience"),
        (
            json!({ "aud": [CLIENT_ID, "other"], "azp": "other" }),
            Signing::Right,
            "another audience",
        ),
        (json!({ "nonce": "of an earlier sign-in" }), Signing::Right, "another sign-in"),
        (json!({ "nonce": null }), Signing::Right, "another sign-in"),
        (json!({}), Signing::Unsigned, "not signed"),
        (json!({}), Signing::Forged, "signature is not valid"),
        (json!({}), Signing::UnknownKey, "does not publish"),
    ];
    let count = cases.len();
    for (overrides, signing, words) in cases {
        p.realm().overrides = overrides;
        p.realm().signing = signing;
        sign_in(&s, &p, "bob").await.expect_refusal(401, "sso_token_invalid", words);
    }
    assert_eq!(s.get("/users").await["items"], json!([]));
    assert_eq!(s.audit("action=signInWithSso&result=refused").await.len(), count);

    p.realm().signing = Signing::Right;
    sign_in(&s, &p, "bob").await.expect_cookie();
    p.rotate_key();
    refresh_sso::all(&s.app).await.unwrap();
    // Without groups in the ID token, those of the UserInfo endpoint count.
    p.realm().overrides = json!({ "groups": null });
    let bob = sign_in(&s, &p, "bob").await.expect_cookie();
    assert_eq!(role(&s, &bob).await, "owner");
}

#[tokio::test]
async fn a_sign_in_works_once_in_its_browser_and_stays_on_this_site() {
    let (s, p) = set_up().await;
    for next in ["https://other.example/", "//other.example", "/\\other.example"] {
        start(&s, json!({ "next": next })).await.expect_refusal(
            422,
            "invalid_field",
            "return address",
        );
    }
    let started = start(&s, json!({})).await;
    let callback = p.approve(started.body["location"].as_str().unwrap(), "bob");
    let other_browser = start(&s, json!({})).await.expect_cookie();
    for cookie in ["", "mainstay_sso=1.AAAA", other_browser.as_str()] {
        send(&s, cookie, "POST", "/session/sso", callback.clone()).await.expect_refusal(
            401,
            "sso_state_invalid",
            "this browser",
        );
    }
    let denied = json!({ "state": callback["state"], "error": "access_denied" });
    send(&s, &started.cookie, "POST", "/session/sso", denied).await.expect_refusal(
        401,
        "sso_refused",
        "access_denied",
    );
    send(&s, &started.cookie, "POST", "/session/sso", callback.clone()).await.expect_cookie();
    send(&s, &started.cookie, "POST", "/session/sso", callback).await.expect_refusal(
        401,
        "sso_state_invalid",
        "already used",
    );
}

#[tokio::test]
async fn a_provider_that_is_down_ends_access_only_after_the_last_confirmation_expires() {
    let (s, p) = set_up().await;
    let bob = sign_in(&s, &p, "bob").await.expect_cookie();
    let token = owner_token(&s, &bob).await;
    p.realm().is_down = true;
    start(&s, json!({})).await.expect_refusal(503, "sso_unreachable", &p.issuer);
    assert_eq!(refresh_sso::all(&s.app).await.unwrap_err().code, "sso_unreachable");
    assert_eq!([me(&s, &bob).await.status, token_status(&s, &token).await], [200, 200]);
    assert!(
        s.get("/sso/accounts").await["items"][0]["problem"]
            .as_str()
            .unwrap()
            .contains("cannot be reached")
    );

    let mut tx = s.app.store.begin_write().await.unwrap();
    let account = store::sso::accounts(&mut tx).await.unwrap().remove(0);
    let confirmed_at = Some(s.app.now().plus_seconds(-CONFIRMATION_HOURS * 3600));
    store::sso::put_account(&mut tx, &LinkedAccount { confirmed_at, ..account }).await.unwrap();
    store::commit(tx).await.unwrap();
    assert_eq!(
        [
            me(&s, &bob).await.status,
            token_status(&s, &token).await,
            token_status(&s, &s.admin).await
        ],
        [401, 401, 200]
    );

    p.realm().is_down = false;
    refresh_sso::all(&s.app).await.unwrap();
    assert_eq!(token_status(&s, &token).await, 200);
    p.stop().await;
    start(&s, json!({})).await.expect_refusal(503, "sso_unreachable", "cannot be reached");
}

#[tokio::test]
async fn an_account_is_linked_by_its_password_and_never_by_its_address() {
    let (s, p) = set_up().await;
    let ada = people::first(&s).await.cookie;
    p.put_person("ada", &["dba"]);
    sign_in(&s, &p, "ada").await.expect_refusal(409, "user_taken", "link it");
    let claims = json!({ "preferred_username": "Ada", "email": "ada@db.example", "email_verified": false, "groups": ["dba"] });
    p.realm().people.insert("impostor".into(), claims);
    let impostor = sign_in(&s, &p, "impostor").await.expect_cookie();
    let shown = me(&s, &impostor).await.body;
    assert_eq!(
        (shown["name"].as_str(), shown["administrator"].as_bool()),
        (Some("Ada-2"), Some(false))
    );
    assert!(shown["email"].as_str().unwrap().ends_with("@sso.invalid"), "{shown}");

    send(&s, &ada, "POST", "/me/sso", json!({ "password": "a guess" })).await.expect_refusal(
        422,
        "invalid_field",
        "wrong password",
    );
    let started = send(&s, &ada, "POST", "/me/sso", json!({ "password": PASSWORD })).await;
    finish(&s, &p, started, "impostor").await.expect_refusal(409, "user_taken", "Ada-2");
    let started = send(&s, &ada, "POST", "/me/sso", json!({ "password": PASSWORD })).await;
    let linked = finish(&s, &p, started, "ada").await.expect_cookie();
    assert_eq!(me(&s, &linked).await.body["name"], "Ada");
    assert_eq!(me(&s, &ada).await.status, 401);
    assert_eq!(
        send(&s, "", "POST", "/session", json!({ "user": "ada", "password": PASSWORD }))
            .await
            .status,
        401
    );
}

#[tokio::test]
async fn when_it_is_required_passwords_are_refused_and_root_still_gets_in() {
    let (s, p) = set_up().await;
    let ada = people::first(&s).await.cookie;
    sign_in(&s, &p, "bob").await.expect_cookie();
    assert_eq!(
        s.problem("PUT", "/sso/required", json!({ "required": true })).await.1,
        "sso_untested"
    );
    assert_eq!(me(&s, &ada).await.status, 200);
    p.put_person("eve", &["it"]);
    let eve = sign_in(&s, &p, "eve").await.expect_cookie();
    let token = owner_token(&s, &eve).await;
    assert_eq!(
        send(&s, &eve, "PUT", "/sso/required", json!({ "required": true })).await.status,
        200
    );
    assert_eq!(me(&s, &ada).await.status, 401);
    let password = json!({ "user": "ada", "password": PASSWORD });
    send(&s, "", "POST", "/session", password.clone()).await.expect_refusal(
        403,
        "sso_required",
        "single sign-on",
    );
    assert_eq!(
        s.problem("PATCH", "/sso", json!({ "client_id": "other", "client_secret": "x" })).await.1,
        "sso_required"
    );

    p.put_person("guest", &[]);
    sign_in(&s, &p, "guest").await.expect_refusal(403, "no_project", "names no groups");
    let made = administer(
        &s,
        "POST",
        "/projects/default/invitations",
        json!({ "email": "guest@db.example", "role": "viewer" }),
    )
    .await;
    let accepted = json!({ "token": link_token(&made), "name": "guest", "password": PASSWORD });
    send(&s, "", "POST", "/welcome", accepted).await.expect_refusal(
        403,
        "sso_required",
        "single sign-on",
    );
    let invitation = json!({ "invitation": link_token(&made) });
    let guest = finish(&s, &p, start(&s, invitation.clone()).await, "guest").await.expect_cookie();
    assert_eq!(role(&s, &guest).await, "viewer");
    start(&s, invitation).await.expect_refusal(404, "link_used", "already used");

    p.stop().await;
    let made = administer(&s, "POST", "/users/eve/password-link", json!({})).await;
    let eve = send(
        &s,
        "",
        "POST",
        "/welcome",
        json!({ "token": link_token(&made), "password": PASSWORD }),
    )
    .await
    .expect_cookie();
    assert_eq!(
        me(&s, &eve).await.body["administrator"],
        false,
        "an unlinked user keeps nothing of the groups"
    );
    assert_eq!(token_status(&s, &token).await, 401);
    administer(&s, "PUT", "/sso/required", json!({ "required": false })).await;
    send(&s, "", "POST", "/session", password).await.expect_cookie();
}

#[tokio::test]
async fn linking_removes_the_second_factor_and_a_password_link_locks_nobody_out() {
    let (s, p) = set_up().await;
    let ada = people::first(&s).await.cookie;
    let setup = send(&s, &ada, "POST", "/me/second-factor", json!({ "password": PASSWORD })).await;
    let secret = Secret::new(setup.body["secret"].as_str().unwrap());
    let code = totp::code_at(&secret, s.app.now()).unwrap();
    assert_eq!(
        send(&s, &ada, "POST", "/me/second-factor/confirm", json!({ "code": code })).await.status,
        200
    );
    p.put_person("ada", &[]);
    let refused = send(&s, &ada, "POST", "/me/sso", json!({ "password": PASSWORD })).await;
    refused.expect_refusal(422, "invalid_field", "enter the code");
    let guess = json!({ "password": PASSWORD, "code": "a wrong guess" });
    let refused = send(&s, &ada, "POST", "/me/sso", guess).await;
    refused.expect_refusal(422, "wrong_code", "recovery code");
    let proof = json!({ "password": PASSWORD, "code": setup.body["recovery_codes"][0] });
    let started = send(&s, &ada, "POST", "/me/sso", proof).await;
    let linked = finish(&s, &p, started, "ada").await.expect_cookie();
    assert_eq!(s.get("/users/ada").await["second_factor"], false);

    administer(&s, "PUT", "/sso/required", json!({ "required": true })).await;
    administer(&s, "PUT", "/second-factor-policy", json!({ "required": true })).await;
    let made = administer(&s, "POST", "/users/ada/password-link", json!({})).await;
    let accepted = json!({ "token": link_token(&made), "password": PASSWORD });
    send(&s, "", "POST", "/welcome", accepted.clone()).await.expect_refusal(
        403,
        "sso_required",
        "second factor",
    );
    assert_eq!(send(&s, &linked, "GET", "/me/sso", Value::Null).await.body["linked"], true);
    administer(&s, "PUT", "/second-factor-policy", json!({ "required": false })).await;
    send(&s, "", "POST", "/welcome", accepted).await.expect_cookie();
}

#[tokio::test]
async fn bad_settings_change_nothing_and_removed_ones_end_access() {
    let (s, p) = set_up().await;
    let bob = sign_in(&s, &p, "bob").await.expect_cookie();
    let before = s.get("/sso").await;
    assert_eq!(before["provider"]["scopes"], json!(["profile", "email", "offline_access"]));
    for (body, field) in [
        (json!({ "issuer": "not a URL", "client_secret": "x" }), "issuer"),
        (json!({ "issuer": format!("{}/", p.issuer), "client_secret": "x" }), "issuer"),
        (json!({ "issuer": format!("{}/missing", p.issuer), "client_secret": "x" }), "issuer"),
        (json!({ "client_id": "other" }), "client_secret"),
        (json!({ "ca": "no certificate" }), "ca"),
        (json!({ "scopes": ["two words"] }), "scopes"),
    ] {
        let (status, _, problem) = s.problem("PATCH", "/sso", body).await;
        assert_eq!((status, problem["field"].as_str()), (422, Some(field)), "{problem}");
    }
    assert_eq!(s.problem("PUT", "/sso/mappings", json!({ "group": "dba" })).await.0, 422);
    administer(&s, "PATCH", "/sso?dry_run=true", json!({ "name": "Other" })).await;
    assert_eq!(s.problem("DELETE", "/sso", json!({})).await.1, "confirmation_mismatch");
    assert_eq!(s.get("/sso").await, before);

    administer(&s, "PATCH", "/sso", json!({ "client_secret": "a wrong one" })).await;
    sign_in(&s, &p, "bob").await.expect_refusal(401, "sso_refused", "client secret");
    assert!(refresh_sso::all(&s.app).await.is_err());
    assert_eq!(
        role(&s, &bob).await,
        "owner",
        "a mistake in the settings is not taken for a disabled person"
    );
    administer(&s, "DELETE", "/sso/mappings", json!({ "group": "dba", "project": "default" }))
        .await;
    assert_eq!(me(&s, &bob).await.body["roles"], json!([]));
    administer(&s, "DELETE", "/sso", json!({ "confirm": "SSO" })).await;
    assert_eq!(me(&s, &bob).await.status, 401);
    start(&s, json!({})).await.expect_refusal(409, "sso_not_set", "not set up");
}
