//! `db-user set`, judged by what the servers allow.

use super::{Shop, create_user, for_sql_engines, is_refused};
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
    shop.may(&user, "insert into t values (3)");
    let mut open = shop.session(&user);
    assert_eq!(open.ask("select 1").as_deref(), Some("1"));
    set(&["--access", "read-only"]);
    assert!(open.ask("select 1").is_none(), "a session keeps its earlier rights");
    assert_ne!(shop.say(&user, "insert into t values (4)").code, 0);

    is_refused(m, &["db-user", "set", "shop", "analyst", "--database", "nowhere"], "nowhere");
    set(&["--database", "other"]);
    shop.may_not(&user, "select n from t");
    set(&["--all-databases"]);
    assert_eq!(shop.may(&user, "select count(*) from t"), "3");

    limits_hold(&shop, &user);
    if shop.is_postgres() {
        policies_stay(&shop, &user);
    }
}

fn limits_hold(shop: &Shop, user: &Credentials) {
    let timeout = ["db-user", "set", "shop", "analyst", "--statement-timeout", "1s"];
    if shop.engine == "mysql" {
        is_refused(&shop.m, &timeout, "no statement timeout");
    } else {
        shop.m.cli(&timeout);
        let slow =
            if shop.is_postgres() { "select pg_sleep(20)" } else { "select sleep(20) from t" };
        let said = shop.say(user, slow);
        assert!(
            said.err.contains("statement timeout") || said.err.contains("max_statement_time"),
            "{said:?}"
        );
    }
    assert_eq!(
        shop.m.cli(&["db-user", "set", "shop", "analyst", "--connection-limit", "1"])[0]["connection_limit"],
        1
    );
    let _open = until("the one connection is open", || {
        let mut session = shop.session(user);
        session.ask("select 1").map(|_| session)
    });
    let said = shop.say(user, "select 1");
    assert!(
        said.err.contains("too many connections") || said.err.contains("max_user_connections"),
        "{said:?}"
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
    shop.may(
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
    assert_eq!(shop.may(user, "select count(*) from t"), "1");
    let plan = shop.m.cli(&["db-user", "delete", "shop", "analyst", "--dry-run"]).to_string();
    assert!(plan.contains("only_one on public.t in database shop is deleted"), "{plan}");
    assert!(!plan.contains("everybody"), "{plan}");
}
