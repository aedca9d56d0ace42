//! Sessions, top queries, logs, graphs and browsing of the SQL engines.

use super::{Shop, assert_refused, create_user, field_values, for_sql_engines};
use crate::support::{Mainstay, decode_output};
use mainstay_testkit::{saw, until};
use serde_json::{Value, json};

for_sql_engines!(what_is_slow_is_found);

fn what_is_slow_is_found(engine: &'static str) {
    let Some(shop) = Shop::create(engine, &[]) else { return };
    shop.sql("create table orders (n int primary key, note text); insert into orders values (1, '<b>a</b>'), (2, null)");
    a_blocker_is_ended(&shop);
    a_slow_query_is_listed(&shop);
    rows_are_browsed(&shop);
    if shop.is_postgres() {
        shop.m.cli(&["cluster", "extensions", "shop", "--create", "pg_stat_statements"]);
        shop.sql("set session_replication_role = replica; select count(*) from pg_stat_statements; select pg_stat_statements_reset()");
    } else {
        modes_and_zones_are_settings(&shop);
    }
    until("the graphs have values", || {
        let shown = saw(shop.m.cli(&["node", "metrics", "shop", "shop-1", "--since", "5m"]));
        let has_value =
            |name: &&str| shown["series"][name].to_string().contains(|c: char| c.is_ascii_digit());
        ["operations_per_second", "data_bytes", "network_sent_bytes_per_second", "host_cpu_percent"]
            .iter()
            .all(has_value)
    });
}

fn activity(m: &Mainstay) -> Value {
    saw(m.cli(&["cluster", "activity", "shop"]))
}

fn a_blocker_is_ended(shop: &Shop) {
    let m = &shop.m;
    let mut analyst = shop.session(&create_user(m, "analyst", "read-only", &[]));
    assert_eq!(analyst.query("begin; select count(*) from orders").as_deref(), Some("2"));
    std::thread::scope(|scope| {
        let alter = scope.spawn(|| shop.sql("alter table orders add total int"));
        let mut blocker = Value::Null;
        let is_found = std::panic::catch_unwind(std::panic::AssertUnwindSafe(|| {
            until("the ALTER is blocked", || {
                let shown = activity(m);
                let all = shown["sessions"].as_array().unwrap();
                let blocked = all.iter().find(|one| {
                    one["state"] == "blocked" && one["query"].to_string().contains("add total")
                });
                let found = blocked.and_then(|blocked| {
                    all.iter().find(|one| blocked["blocked_by"] == json!([one["id"]]))
                });
                blocker = found.cloned().unwrap_or_default();
                found.is_some()
            });
            assert_eq!(
                (&blocker["user"], &blocker["state"]),
                (&json!("analyst"), &json!("idle_in_transaction"))
            );
            assert_refused(
                m,
                &["cluster", "activity", "shop", "--cancel", &blocker["id"].to_string()],
                "terminate it",
            );
            m.cli(&["cluster", "activity", "shop", "--terminate", &blocker["id"].to_string()]);
        }));
        // Also after a failure, or the ALTER would wait forever.
        assert_eq!(analyst.query("commit; select 1").is_none(), is_found.is_ok());
        alter.join().unwrap();
        assert_refused(
            m,
            &[
                "cluster",
                "activity",
                "shop",
                "--terminate",
                &blocker["id"].to_string(),
                "--node",
                "shop-1",
            ],
            "ended",
        );
    });
}

fn a_slow_query_is_listed(shop: &Shop) {
    let m = &shop.m;
    let sleep = if shop.is_postgres() { "pg_sleep" } else { "sleep" };
    shop.sql(&format!("select {sleep}(2.2), 'hunter2' as dawdling"));
    let shown = activity(m);
    let slow = shown["top_queries"]["queries"]
        .as_array()
        .unwrap()
        .iter()
        .find(|one| one["query"].to_string().contains("dawdling"));
    assert!(
        slow.is_some_and(|one| one["calls"] == 1 && one["total_seconds"].as_f64() > Some(2.0)),
        "{shown}"
    );
    assert!(
        field_values(&shown["largest"]["items"], "name").iter().any(|name| name.contains("orders")),
        "{shown}"
    );
    let search = ["node", "logs", "shop", "shop-1", "--slow", "--since", "10m"];
    until("it is in the log", || {
        saw(m.cli(&[&search[..], &["--grep", "DAWDLING"]].concat()))["matches"] == 1
    });
    assert_eq!(
        m.cli(&["node", "logs", "shop", "shop-1", "--grep", "dawdling", "--until", "10m"])["matches"],
        0
    );
    assert!(m.try_cli(&["node", "logs", "shop", "shop-1", "--all"]).out.contains("hunter2"));

    let token = m.cli(&["token", "create", "onlooker", "--role", "viewer"]);
    let guess = ["node", "logs", "shop", "shop-1", "--grep", "hunter2"];
    for args in [
        &["cluster", "activity", "shop"],
        &search[..],
        &guess,
        &["node", "logs", "shop", "shop-1", "--all"],
    ] {
        let seen = decode_output(
            m.command(args)
                .env("MAINSTAY_TOKEN", token["token"].as_str().unwrap())
                .output()
                .unwrap(),
        );
        assert!(seen.code == 0, "{args:?}: {seen:?}");
        assert!(!seen.out.contains("hunter2"), "{args:?}: {seen:?}");
        assert!(!seen.out.contains("dawdling"), "{args:?}: {seen:?}");
        assert!(args != guess || seen.out.trim().is_empty(), "a viewer can guess a text: {seen:?}");
    }
}

fn rows_are_browsed(shop: &Shop) {
    let m = &shop.m;
    let name = |pattern: &str| {
        field_values(&m.cli(&["cluster", "browse", "shop", "--pattern", pattern])["items"], "name")
            .remove(0)
    };
    assert_eq!(
        m.cli(&["cluster", "browse", "shop", &name("orde")])["rows"],
        json!([["1", "<b>a</b>", null], ["2", null, null]])
    );
    assert_refused(m, &["cluster", "browse", "shop", "orders; drop table orders"], "orders; drop");

    let values = (1..=130).map(|n| format!("({n}, 'x')")).collect::<Vec<_>>().join(", ");
    let (kind, bytes) =
        if shop.is_postgres() { ("text", 100_000_000) } else { ("longtext", 12_000_000) };
    shop.sql(&format!("create table big (n int primary key, v {kind}); insert into big values (0, repeat('x', {bytes})), {values}"));
    let big = name("big");
    let before = m.peak_mib();
    let mut numbers = vec![];
    let mut cursor = vec![];
    loop {
        let page = m.cli(
            &[
                &["cluster", "browse", "shop", &big],
                &Vec::from_iter(cursor.iter().map(String::as_str))[..],
            ]
            .concat(),
        );
        assert!(page.to_string().len() < 1_000_000);
        numbers.extend(
            page["rows"]
                .as_array()
                .unwrap()
                .iter()
                .map(|row| row[0].as_str().unwrap().parse::<u32>().unwrap()),
        );
        let Some(next) = page["next_cursor"].as_str() else { break };
        cursor = vec!["--cursor".into(), next.to_string()];
    }
    assert_eq!(numbers, Vec::from_iter(0..=130));
    assert!(m.peak_mib() < before + 50);
}

fn modes_and_zones_are_settings(shop: &Shop) {
    let m = &shop.m;
    assert_refused(
        m,
        &["cluster", "settings", "shop", "--set", "sql_mode=STRICT"],
        "STRICT_ALL_TABLES",
    );
    assert_refused(
        m,
        &["cluster", "settings", "shop", "--set", "time_zone=Berlin"],
        "Europe/Berlin",
    );
    m.cli(&[
        "cluster",
        "settings",
        "shop",
        "--set",
        "sql_mode=ansi_quotes, no_backslash_escapes",
        "--set",
        "time_zone=Europe/Berlin",
    ]);
    let holds = || {
        assert_eq!(
            shop.sql("select @@sql_mode, @@time_zone"),
            "ANSI_QUOTES,NO_BACKSLASH_ESCAPES\tEurope/Berlin"
        )
    };
    holds();
    // Mainstay's own statements do not depend on the modes.
    shop.sql_as(&create_user(m, "back\\slash\"", "read-only", &[]), "select n from orders");
    m.cli(&["node", "add", "shop"]);
    m.cli(&["cluster", "restart", "shop"]);
    holds();
}
