//! The second factor: codes work once, guessing is throttled, and a required second factor cannot
//! be bypassed. Also tests that common passwords are refused.

use crate::{
    people::{Browser, PASSWORD, browser, code, first, member, open, sign_in},
    support::{Served, serve},
};
use mainstay_identity::totp;
use mainstay_model::Secret;
use serde_json::{Value, json};

/// What the user keeps of a setup.
struct Authenticator(Value);

impl Authenticator {
    /// With 30 seconds ahead, it is a code that is accepted now and that the setup has not used.
    fn code(&self, s: &Served, seconds_ahead: i64) -> String {
        totp::code_at(
            &Secret::new(self.0["secret"].as_str().unwrap()),
            s.app.now().plus_seconds(seconds_ahead),
        )
        .unwrap()
    }

    fn recovery_code(&self, number: usize) -> &str {
        self.0["recovery_codes"][number].as_str().unwrap()
    }
}

async fn enrol(s: &Served, user: &Browser<'_>) -> Authenticator {
    let app = Authenticator(
        user.json("POST", "/me/second-factor", json!({ "password": PASSWORD })).await,
    );
    user.json("POST", "/me/second-factor/confirm", json!({ "code": app.code(s, 0) })).await;
    app
}

/// The status and the error's code of a sign-in with the right password. Only a success may set a
/// cookie.
async fn attempt(s: &Served, user: &str, typed: Option<&str>) -> String {
    let answer =
        open(s, "/session", json!({ "user": user, "password": PASSWORD, "code": typed })).await;
    assert_eq!(answer.headers().contains_key("set-cookie"), answer.status() == 200);
    let (status, word) = code(answer).await;
    format!("{status} {word}").trim().to_string()
}

fn link_token(made: &Value) -> &str {
    made["path"].as_str().unwrap().split_once("#token=").unwrap().1
}

async fn accept_without_session(s: &Served, body: Value) {
    let answer = open(s, "/welcome", body).await;
    assert_eq!(
        (answer.status().as_u16(), answer.headers().contains_key("set-cookie")),
        (201, false)
    );
    assert!(answer.json::<Value>().await.unwrap()["session"].is_null());
}

#[tokio::test]
async fn a_setup_needs_the_password_and_counts_once_it_is_confirmed() {
    let s = serve().await;
    let ada = first(&s).await;
    assert_eq!(ada.status("POST", "/me/second-factor", json!({ "password": "wrong" })).await, 422);
    let app =
        Authenticator(ada.json("POST", "/me/second-factor", json!({ "password": PASSWORD })).await);
    assert_eq!(
        ada.status("POST", "/me/second-factor/confirm", json!({ "code": app.code(&s, 3600) }))
            .await,
        422
    );
    let other = sign_in(&s, "ada").await;
    ada.json("POST", "/me/second-factor/confirm", json!({ "code": app.code(&s, 0) })).await;
    assert_eq!(other.status("GET", "/me", Value::Null).await, 401);
    assert_eq!(attempt(&s, "ada", None).await, "403 code_needed");
    assert_eq!(s.get("/users/ada").await["second_factor"], true);
    // The password alone neither replaces nor removes it.
    for method in ["POST", "DELETE"] {
        assert_eq!(
            ada.status(method, "/me/second-factor", json!({ "password": PASSWORD })).await,
            422,
            "{method}"
        );
    }
    ada.json(
        "DELETE",
        "/me/second-factor",
        json!({ "password": PASSWORD, "code": app.code(&s, 30) }),
    )
    .await;
    assert_eq!(attempt(&s, "ada", None).await, "200");
    let audit = s.get("/audit").await.to_string();
    assert!(audit.contains("confirmSecondFactor"), "{audit}");
    assert!(audit.contains("disableSecondFactor"), "{audit}");
    assert!(!audit.contains(app.0["secret"].as_str().unwrap()), "{audit}");
    assert!(!audit.contains(PASSWORD), "{audit}");
}

#[tokio::test(flavor = "multi_thread")]
async fn codes_and_recovery_codes_work_once_also_at_the_same_time() {
    let s = serve().await;
    let ada = first(&s).await;
    let app = enrol(&s, &ada).await;
    let next = app.code(&s, 30);
    let wrong_password =
        open(&s, "/session", json!({ "user": "ada", "password": "wrong", "code": next })).await;
    assert_eq!(code(wrong_password).await, (401, "wrong_password".into()));
    let spaced = format!("{} {}", &next[..3], &next[3..]);
    for (typed, refusal) in
        [(spaced, "401 code_used"), (app.recovery_code(0).to_uppercase(), "401 wrong_code")]
    {
        let mut answers =
            futures::future::join_all((0..2).map(|_| attempt(&s, "ada", Some(&typed)))).await;
        answers.sort();
        assert_eq!(answers, ["200", refusal]);
    }
    assert_eq!(ada.json("GET", "/me/second-factor", Value::Null).await["recovery_codes_left"], 9);
    assert!(
        s.audit("action=signIn&result=done")
            .await
            .iter()
            .any(|row| row[4].contains("recovery code"))
    );
}

#[tokio::test]
async fn guesses_must_wait_and_a_recovery_code_need_not() {
    let s = serve().await;
    let app = enrol(&s, &first(&s).await).await;
    for _ in 0..5 {
        assert_eq!(attempt(&s, "ada", Some(&app.code(&s, 3600))).await, "401 wrong_code");
    }
    assert_eq!(attempt(&s, "ada", Some(&app.code(&s, 30))).await, "429 too_many_codes");
    assert_eq!(attempt(&s, "ada", Some(app.recovery_code(3))).await, "200");
    assert_eq!(attempt(&s, "ada", Some(&app.code(&s, 30))).await, "200");
}

#[tokio::test]
async fn a_requirement_ends_sessions_and_no_link_gets_around_it() {
    let s = serve().await;
    let ada = first(&s).await;
    let app = enrol(&s, &ada).await;
    let bob = member(&ada, "default", "bob", "owner").await;
    let token = bob.json("POST", "/tokens", json!({ "name": "nightly", "role": "viewer" })).await;
    let policy = ada.json("PUT", "/second-factor-policy", json!({ "required": true })).await;
    assert_eq!(policy["users_without"], json!(["bob"]));
    assert_eq!(
        bob.status("POST", "/tokens", json!({ "name": "other", "role": "viewer" })).await,
        401
    );
    assert_eq!(s.send("GET", "/clusters", token["token"].as_str(), None, &[]).await.status(), 200);
    assert_eq!(
        ada.status(
            "DELETE",
            "/me/second-factor",
            json!({ "password": PASSWORD, "code": app.recovery_code(0) })
        )
        .await,
        409
    );

    for name in ["bob", "eve"] {
        let made = ada
            .json(
                "POST",
                "/projects/default/invitations",
                json!({ "email": format!("{name}@db.example"), "role": "viewer" }),
            )
            .await;
        accept_without_session(
            &s,
            json!({ "token": link_token(&made), "name": name, "password": PASSWORD }),
        )
        .await;
        assert_eq!(attempt(&s, name, None).await, "403 second_factor_required");
    }
    let made = ada.json("POST", "/users/bob/password-link", json!({})).await;
    accept_without_session(&s, json!({ "token": link_token(&made), "password": PASSWORD })).await;
    assert_eq!(attempt(&s, "bob", Some("123456")).await, "409 setup_expired");

    for (user, password, status) in [("bob", "wrong", 401), ("ada", PASSWORD, 409)] {
        assert_eq!(
            open(&s, "/session/second-factor", json!({ "user": user, "password": password }))
                .await
                .status(),
            status,
            "{user}"
        );
    }
    let setup =
        open(&s, "/session/second-factor", json!({ "user": "bob", "password": PASSWORD })).await;
    let of_bob = Authenticator(setup.json().await.unwrap());
    let entered = open(
        &s,
        "/session",
        json!({ "user": "bob", "password": PASSWORD, "code": of_bob.code(&s, 0) }),
    )
    .await;
    assert_eq!(
        browser(&s, &entered).json("GET", "/me/second-factor", Value::Null).await["enabled"],
        true
    );
}

#[tokio::test]
async fn a_new_password_keeps_the_second_factor_and_a_reset_removes_it() {
    let s = serve().await;
    let app = enrol(&s, &first(&s).await).await;
    let (_, made) = s.admin("POST", "/users/ada/password-link", json!({})).await;
    accept_without_session(&s, json!({ "token": link_token(&made), "password": PASSWORD })).await;
    assert_eq!(attempt(&s, "ada", None).await, "403 code_needed");
    assert_eq!(attempt(&s, "ada", Some(&app.code(&s, 30))).await, "200");
    // The token of the first host helps the only administrator.
    assert_eq!(s.admin("DELETE", "/users/ada/second-factor", Value::Null).await.1["ended"], 1);
    assert_eq!(attempt(&s, "ada", None).await, "200");
    assert!(s.audit("action=signIn&result=refused").await.is_empty());
    assert_eq!(s.audit("action=checkPassword").await[0][0], "user:Ada");
    assert_eq!(s.audit("action=resetSecondFactor").await[0][3], "Ada");
}

#[tokio::test]
async fn common_passwords_are_refused_wherever_one_is_set() {
    let s = serve().await;
    let (_, first_link) = s.admin("POST", "/users/first-link", json!({})).await;
    let body = json!({ "token": link_token(&first_link), "name": "Ada", "email": "ada@db.example", "password": "password1234" });
    assert_eq!(code(open(&s, "/welcome", body).await).await, (422, "common_password".into()));
    let ada = first(&s).await;
    let invitation = ada
        .json(
            "POST",
            "/projects/default/invitations",
            json!({ "email": "bob@db.example", "role": "viewer" }),
        )
        .await;
    let reset = ada.json("POST", "/users/ada/password-link", json!({})).await;
    for (made, password) in [(invitation, "bob@db.example"), (reset, "ada@db.example")] {
        let body = json!({ "token": link_token(&made), "name": "bob", "password": password });
        assert_eq!(
            code(open(&s, "/welcome", body).await).await,
            (422, "common_password".into()),
            "{password}"
        );
    }
    assert_eq!(
        ada.status("POST", "/me/password", json!({ "current": PASSWORD, "new": "mainstay1234" }))
            .await,
        422
    );

    let id = mainstay_control::requests::people::find_user(&s.app, "ada").await.unwrap().id;
    let of_earlier_version =
        mainstay_control::requests::people::passwords::hash("password1234").await.unwrap();
    let mut tx = s.app.store.begin_write().await.unwrap();
    mainstay_store::users::set_password(&mut tx, &id, &of_earlier_version).await.unwrap();
    mainstay_store::commit(tx).await.unwrap();
    assert_eq!(
        open(&s, "/session", json!({ "user": "ada", "password": "password1234" })).await.status(),
        200
    );
}
