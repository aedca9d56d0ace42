//! Users that expire, judged by whom the servers admit.

use super::{Shop, assert_refused, create_user, for_sql_engines};
use mainstay_testkit::{saw, until};
use serde_json::Value;

for_sql_engines!(an_expired_user_is_locked_out);

fn an_expired_user_is_locked_out(engine: &'static str) {
    let Some(shop) = Shop::create(engine, &[]) else { return };
    let m = &shop.m;
    let user = create_user(m, "guest", "read-only", &["--expires", "1h"]);
    let backup = m.cli(&["backup", "create", "shop"]);
    let mut open = shop.session(&user);
    assert_eq!(open.query("select 1").as_deref(), Some("1"));

    m.cli(&["db-user", "set", "shop", "guest", "--expires", "2s"]);
    until("the user is disabled", || {
        saw(m.cli(&["db-user", "list", "shop"]))[0]["disabled"] == true
    });
    let has_ended = |operation: &Value| !operation["finished_at"].is_null();
    until("all operations have ended", || {
        m.cli(&["operation", "list"]).as_array().unwrap().iter().all(has_ended)
    });
    assert!(open.query("select 1").is_none(), "a session outlives its user");
    shop.assert_denied(&user, "select 1");
    assert_refused(m, &["db-user", "enable", "shop", "guest"], "has expired");

    m.cli(&["restore", "run", backup["id"].as_str().unwrap(), "--to", "shop", "--yes"]);
    until("it answers", || shop.try_sql_as(&m.credentials("shop"), "select 1").code == 0);
    shop.assert_denied(&user, "select 1");

    m.cli(&["db-user", "set", "shop", "guest", "--expires", "never"]);
    m.cli(&["db-user", "enable", "shop", "guest"]);
    shop.sql_as(&user, "select 1");
}

#[test]
fn a_promoted_postgres_expires_a_user_while_mainstay_is_stopped() {
    let Some(mut shop) = Shop::create("postgres", &["--replicas", "1"]) else { return };
    let user = create_user(&shop.m, "guest", "read-only", &["--expires", "1h"]);
    shop.m.cli(&["node", "promote", "shop", "shop-2", "--yes"]);
    let is_limited =
        "select rolvaliduntil <= now() + interval '1 hour' from pg_roles where rolname = 'guest'";
    assert_eq!(shop.sql_as(&user, is_limited), "t");

    shop.m.cli(&["db-user", "set", "shop", "guest", "--expires", "5s"]);
    shop.m.kill();
    until("the server refuses the user", || {
        shop.try_sql_as(&user, "select 1").err.contains("authentication failed")
    });
    shop.m.up();
}
