//! The log of logins, filled by the engines' own clients.

use super::{Shop, create_user, for_sql_engines};
use crate::support::Credentials;
use serde_json::Value;
use std::process::Stdio;

for_sql_engines!(a_login_is_recorded_with_user_and_address);

fn a_login_is_recorded_with_user_and_address(engine: &'static str) {
    let Some(shop) = Shop::create(engine, &[]) else { return };
    let m = &shop.m;
    let ann = create_user(m, "ann", "read-only", &[]);
    let bob = create_user(m, "bob", "read-only", &[]);
    assert!(logs_in(&shop, &ann, false));
    assert!(!logs_in(&shop, &Credentials { password: "wrong".into(), ..bob.clone() }, false));
    let log = m.cli(&["cluster", "connections", "shop"]);
    let address_of = |user: &str| {
        let logins = log["logins"].as_array().unwrap();
        logins.iter().find(|entry| entry["user"] == user).map(|entry| entry["address"].clone())
    };
    assert_eq!(address_of("ann"), Some(Value::from("127.0.0.1")), "{log}");
    assert_eq!(address_of("bob"), None, "{log}");
    let users = m.cli(&["db-user", "list", "shop"]);
    assert_eq!(users[0]["last_login_address"], "127.0.0.1", "{users}");
    assert!(users[1]["last_login_at"].is_null(), "{users}");
    assert_eq!(users[1]["last_login_certain"], true, "{users}");

    assert!(!logs_in(&shop, &Credentials { password: "wrong".into(), ..bob.clone() }, true));
    assert!(m.cli(&["db-user", "list", "shop"])[1]["last_login_at"].is_null());
    assert!(logs_in(&shop, &bob, true));
    let users = m.cli(&["db-user", "list", "shop"]);
    assert_eq!(users[1]["last_login_address"], "127.0.0.1", "{users}");
    assert_eq!(users[1]["last_login_certain"], true, "{users}");
}

fn logs_in(shop: &Shop, user: &Credentials, has_tls: bool) -> bool {
    let mut client = shop.client(user);
    match (shop.engine, has_tls) {
        ("postgres", true) => client.env("PGSSLMODE", "require"),
        ("postgres", false) => client.env("PGSSLMODE", "disable"),
        // Without a CA file, the client checks that the server knows the certificate that it got.
        ("mariadb", true) => client.args(["--ssl", "--ssl-verify-server-cert"]),
        ("mariadb", false) => client.arg("--skip-ssl"),
        (_, true) => client.arg("--ssl-mode=REQUIRED"),
        (_, false) => client.arg("--ssl-mode=DISABLED"),
    };
    client.args([if shop.is_postgres() { "-c" } else { "-e" }, "select 1"]);
    client.stdin(Stdio::null()).output().unwrap().status.success()
}
