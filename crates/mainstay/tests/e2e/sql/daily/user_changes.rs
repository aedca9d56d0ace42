//! `db-user set`, judged by what the servers allow.

use super::{Shop, assert_refused, create_user, for_sql_engines};
use crate::support::Credentials;
use mainstay_testkit::until;

for_sql_engines!(a_user_changes_in_place);

fn a_user_changes_in_place(engine: &'static str) {
    let Some(shop) = Shop::create(engine, &[]) else { return };
    let m = &shop.m;
    let set = |flags: &[&str]| m.cli(&[&["db-user", "set", "shop", "analyst"], flags].concat());
    m.cli(&["database", "create", "shop", "other"]);
    shop.sql("create table t (n int primary key); insert into t values (1), (2)");
    let user = create_user(m, "analyst", "read-only", &[]);
    set(&["--access", "read-write"]);
    shop.sql_as(&user, "insert into t values (3)");
    let mut open = shop.session(&user);
    assert_eq!(open.query("select 1").as_deref(), Some("1"));
    set(&["--access", "read-only"]);
    assert!(open.query("select 1").is_none(), "a session keeps its earlier rights");
    assert_ne!(shop.try_sql_as(&user, "insert into t values (4)").code, 0);

    assert_refused(m, &["db-user", "set", "shop", "analyst", "--database", "nowhere"], "nowhere");
    set(&["--database", "other"]);
    shop.assert_denied(&user, "select n from t");
    set(&["--all-databases"]);
    assert_eq!(shop.sql_as(&user, "select count(*) from t"), "3");

    limits_hold(&shop, &user);
    if shop.is_postgres() {
        policies_stay(&shop, &user);
    }
}

fn limits_hold(shop: &Shop, user: &Credentials) {
    let timeout = ["db-user", "set", "shop", "analyst", "--statement-timeout", "1s"];
    if shop.engine == "mysql" {
        assert_refused(&shop.m, &timeout, "no statement timeout");
    } else {
        shop.m.cli(&timeout);
        let slow =
            if shop.is_postgres() { "select pg_sleep(20)" } else { "select sleep(20) from t" };
        let output = shop.try_sql_as(user, slow);
        assert!(
            output.err.contains("statement timeout") || output.err.contains("max_statement_time"),
            "{output:?}"
        );
    }
    assert_eq!(
        shop.m.cli(&["db-user", "set", "shop", "analyst", "--connection-limit", "1"])[0]["connection_limit"],
        1
    );
    let _open = until("the one connection is open", || {
        let mut session = shop.session(user);
        session.query("select 1").map(|_| session)
    });
    let output = shop.try_sql_as(user, "select 1");
    assert!(
        output.err.contains("too many connections") || output.err.contains("max_user_connections"),
        "{output:?}"
    );
    shop.m.cli(&[
        "db-user",
        "set",
        "shop",
        "analyst",
        "--connection-limit",
        "none",
        "--statement-timeout",
        "none",
    ]);
    shop.sql_as(
        user,
        if shop.is_postgres() { "select pg_sleep(1.2)" } else { "select sleep(0.4) from t" },
    );
}

fn policies_stay(shop: &Shop, user: &Credentials) {
    shop.sql(
        "alter table t enable row level security; create policy everybody on t using (true);
         create policy only_one on t as restrictive to analyst using (n = 1)",
    );
    shop.m.cli(&["db-user", "set", "shop", "analyst", "--access", "read-write"]);
    assert_eq!(shop.sql_as(user, "select count(*) from t"), "1");
    let plan = shop.m.cli(&["db-user", "delete", "shop", "analyst", "--dry-run"]).to_string();
    assert!(plan.contains("only_one on public.t in database shop is deleted"), "{plan}");
    assert!(!plan.contains("everybody"), "{plan}");
}
