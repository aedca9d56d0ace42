//! Rotations after which the old password works for a while.

use super::{Shop, assert_refused, create_user, for_sql_engines, login};
use crate::support::{Credentials, Mainstay, Resp};
use mainstay_testkit::{saw, until};
use serde_json::Value;

for_sql_engines!(sql_passwords_overlap);

fn sql_passwords_overlap(engine: &'static str) {
    let Some(mut shop) = Shop::create(engine, &["--replicas", "1"]) else { return };
    shop.sql("create table t (n int primary key)");
    let old = create_user(&shop.m, "web", "read-write", &[]);
    let backup = shop.m.cli(&["backup", "create", "shop"]);
    let new = rotate_under_logins(&shop.m, || shop.try_sql_as(&old, "select 1").code == 0);
    assert_eq!(new.user, if shop.is_postgres() { "web_alt" } else { "web" });

    shop.m.kill();
    shop.m.up();
    shop.m.cli(&["node", "promote", "shop", "shop-2", "--yes"]);
    let both_work =
        || [&old, &new].iter().for_each(|user| drop(shop.sql_as(user, "delete from t")));
    both_work();
    let with_both = shop.m.cli(&["backup", "create", "shop"]);
    restore(&shop, &backup);
    both_work();

    let newest = replace_for_a_moment(&shop.m);
    assert_eq!(newest.user, "web");
    restore(&shop, &with_both);
    [&old, &new].iter().for_each(|user| shop.assert_denied(user, "select 1"));
    shop.sql_as(&newest, "delete from t");
}

fn restore(shop: &Shop, backup: &Value) {
    shop.m.cli(&["restore", "run", backup["id"].as_str().unwrap(), "--to", "shop", "--yes"]);
    until("it answers", || shop.try_sql_as(&shop.m.credentials("shop"), "select 1").code == 0);
}

/// Returns the new login. `logs_in` uses the old one, and must never fail.
fn rotate_under_logins(m: &Mainstay, logs_in: impl Fn() -> bool) -> Credentials {
    let mut rotate = m.command(&["db-user", "rotate", "shop", "web", "--overlap", "1h"]);
    std::thread::scope(|scope| {
        let rotation = scope.spawn(move || rotate.output().unwrap());
        while !rotation.is_finished() {
            assert!(logs_in(), "a login failed during the rotation");
        }
        let output = rotation.join().unwrap();
        assert!(output.status.success(), "{output:?}");
    });
    assert!(logs_in(), "a login failed after the rotation");
    assert!(old_password_until(m).is_string());
    assert_refused(m, &["db-user", "rotate", "shop", "web", "--overlap", "1h"], "end-overlap");
    login(&m.cli(&["db-user", "credentials", "shop", "web"]))
}

/// Ends the running overlap, rotates with one of a second, and waits until that has ended by
/// itself.
fn replace_for_a_moment(m: &Mainstay) -> Credentials {
    m.cli(&["db-user", "end-overlap", "shop", "web"]);
    let newest = login(&m.cli(&["db-user", "rotate", "shop", "web", "--overlap", "1s"]));
    until("the overlap has ended", || saw(old_password_until(m)).is_null());
    let has_ended = |operation: &Value| !operation["finished_at"].is_null();
    until("all operations have ended", || {
        m.cli(&["operation", "list"]).as_array().unwrap().iter().all(has_ended)
    });
    newest
}

fn old_password_until(m: &Mainstay) -> Value {
    m.cli(&["db-user", "list", "shop"])[0]["old_password_until"].clone()
}

#[test]
fn redis_family() {
    let m = Mainstay::start();
    m.cli(&["cluster", "create", "shop", "--engine", m.redis_engine()]);
    assert_refused(
        &m,
        &["db-user", "create", "shop", "web", "--access", "owner", "--connection-limit", "5"],
        "maxclients",
    );
    let answers = |user: &Credentials, command: &[&str]| {
        Resp::connect(user)
            .and_then(|mut session| session.call(command))
            .is_ok_and(|reply| !reply.starts_with('-'))
    };
    let old = create_user(&m, "web", "read-write", &[]);
    let new = rotate_under_logins(&m, || answers(&old, &["SET", "a", "1"]));
    m.cli(&["db-user", "set", "shop", "web", "--access", "read-only"]);
    m.cli(&["cluster", "restart", "shop"]);
    assert!(
        [&old, &new]
            .iter()
            .all(|user| answers(user, &["GET", "a"]) && !answers(user, &["SET", "a", "2"]))
    );
    let newest = replace_for_a_moment(&m);
    assert_eq!(
        [&old, &new, &newest].map(|user| answers(user, &["GET", "a"])),
        [false, false, true]
    );
}

#[test]
fn the_second_login_acts_as_the_user_also_through_the_pooler() {
    if !std::path::Path::new("/usr/sbin/pgbouncer").exists() {
        return mainstay_testkit::missing("connection pooling: pgbouncer is not installed");
    }
    let Some(shop) = Shop::create("postgres", &[]) else { return };
    let m = &shop.m;
    m.cli(&["database", "create", "shop", "other"]);
    let old = create_user(m, "web", "owner", &["--database", "shop", "--statement-timeout", "7s"]);
    shop.sql_as(&old, "alter role web set search_path = public, extra");
    let port = m.cli(&["cluster", "pooling", "shop", "session"])["pooling"]["endpoint"]["port"]
        .as_u64()
        .unwrap() as u16;
    let pooled = |user: &Credentials| Credentials { port, ..user.clone() };
    until("the pooler admits the user", || shop.try_sql_as(&pooled(&old), "select 1").code == 0);
    // A session that ends its own server connection makes the pooler log in again.
    let logs_in = || {
        shop.try_sql_as(&pooled(&old), "select pg_terminate_backend(pg_backend_pid())")
            .err
            .contains("administrator command")
    };
    let new = rotate_under_logins(m, logs_in);

    let session =
        "select current_user, current_setting('statement_timeout'), current_setting('search_path')";
    until("the pooler admits the new login", || {
        shop.try_sql_as(&pooled(&new), "select 1").code == 0
    });
    for user in [&new, &pooled(&new)] {
        assert_eq!(shop.sql_as(user, session), "web|7s|public, extra");
    }
    assert_eq!(
        shop.sql_as(
            &new,
            "create table t (n int); select tableowner from pg_tables where tablename = 't'"
        ),
        "web"
    );
    shop.assert_denied(&Credentials { database: "other".into(), ..new.clone() }, "select 1");
    m.cli(&["db-user", "disable", "shop", "web"]);
    [&old, &new].iter().for_each(|user| shop.assert_denied(user, "select 1"));
    m.cli(&["db-user", "delete", "shop", "web", "--yes"]);
    assert_eq!(shop.sql("select count(*) from pg_roles where rolname in ('web', 'web_alt')"), "0");
}
