//! Clusters whose nodes are on several hosts, and hosts that join, fail and are removed.

use crate::{
    engines::terminal::run_script,
    faults::{
        killed_during_operations::wait_for_operation,
        nodes::{assert_none_lost, stored_rows},
    },
    sql::{node_certificates::ask, promotions::check_repeated_promotions},
    storage::{
        groups::{Bank, assert_balanced},
        pitr::window,
    },
    support::{
        Mainstay, files,
        fleet::{Fleet, placement, token},
        redis_load, sql_load, unpacked_dir,
    },
};
use mainstay_testkit::until;
use serde_json::Value;
use std::time::Duration;

fn all_run(m: &Mainstay, cluster: &str) {
    until(&format!("all nodes of {cluster} run"), || {
        m.nodes(cluster).iter().all(|n| n["status"] == "running")
    });
}

fn id(object: &Value) -> &str {
    object["id"].as_str().unwrap()
}

#[test]
fn postgres_is_promoted_from_host_to_host_and_comes_back_at_any_moment() {
    let Some(fleet) = Fleet::start(&[]) else { return };
    check_repeated_promotions(&fleet.m, "postgres", None);
    assert_eq!(
        placement(&fleet.m, "shop").replace('*', ""),
        "shop-1@a shop-2@c shop-3@b",
        "another region comes first"
    );
}

fn of_the_mysql_family(engine: &str) {
    let Some(dir) = unpacked_dir(engine) else { return };
    let Some(fleet) = Fleet::start(&["--engine-dir", dir.to_str().unwrap()]) else { return };
    check_repeated_promotions(&fleet.m, engine, Some(dir.join("usr/bin").join(engine)));
    assert_eq!(placement(&fleet.m, "shop").replace('*', ""), "shop-1@a shop-2@c");
}

#[test]
#[ignore = "it takes minutes; make soak runs it"]
fn mariadb_too() {
    of_the_mysql_family("mariadb");
}

#[test]
#[ignore = "it takes minutes; make soak runs it"]
fn mysql_too() {
    of_the_mysql_family("mysql");
}

#[test]
fn a_tls_login_to_mariadb_on_another_host_has_its_user() {
    const LARGE: &str = "SELECT repeat('x', 1000000) FROM seq_1_to_20";
    let Some(dir) = unpacked_dir("mariadb") else { return };
    let Some(Fleet { m, .. }) = &Fleet::start(&["--engine-dir", dir.to_str().unwrap()]) else {
        return;
    };
    m.cli(&["cluster", "create", "shop", "--engine", "mariadb", "--host", "b"]);
    let login = m.credentials("shop");
    let rows = ask(&dir, &login, &["--ssl", &login.database], LARGE);
    assert_eq!(rows.out.len(), 20 * 1_000_001, "{}", rows.err);
    let log = m.cli(&["cluster", "connections", "shop"]);
    assert_eq!(log["entries"][0]["tls"], true, "{log}");
    assert_eq!(log["logins"][0]["user"], login.user, "{log}");
}

#[test]
fn everything_works_away_from_the_first_host() {
    let Some(Fleet { m, b, c, .. }) = &Fleet::start(&[]) else { return };
    m.cli(&[
        "cluster",
        "create",
        "shop",
        "--engine",
        "postgres",
        "--replicas",
        "1",
        "--host",
        "b,c",
    ]);
    m.cli(&["cluster", "create", "cache", "--engine", m.redis_engine(), "--host", "c"]);
    m.cli(&["cluster", "allow", "shop", "--set", "127.0.0.1", "--yes"]);
    m.cli(&["group", "create", "store", "shop", "cache"]);
    let bank = Bank::open(m);
    std::thread::sleep(Duration::from_millis(300));
    let of_group = m.cli(&["group", "backup", "store"]);
    assert!(bank.close().iter().all(|rounds| *rounds > 20));
    m.cli(&["group", "restore", id(&of_group), "--in-place", "--yes"]);
    assert!(assert_balanced(m, "shop", "cache").iter().all(|taken| *taken > 0));

    m.psql("shop", "create table big as select n, md5(n::text) from generate_series(1, 50000) n");
    let last_read = || std::fs::read(c.data.join("agent/last-backup.json")).unwrap();
    let before = last_read();
    let backup = m.cli(&["backup", "create", "shop"]);
    assert_ne!(last_read(), before, "it was not read from the replica");
    m.psql("shop", "drop table big");
    let copied =
        m.cli(&["restore", "extract", id(&backup), "--table", "big", "--to", "shop", "--yes"]);
    assert_eq!(copied["restored"]["method"], "partial", "{copied}");
    assert!(run_script(m, &["shop"], "select count(*) from big;\n").out.contains("50000"));
    assert!(m.cli(&["node", "logs", "shop", "shop-2"]).to_string().contains("ready to accept"));
    m.cli(&["db-user", "create", "shop", "analyst", "--access", "read-only"]);
    let activity = m.cli(&["cluster", "activity", "shop"]);
    assert!(activity["top_queries"].to_string().contains("count(*) from big"), "{activity}");
    assert!(activity["largest"].to_string().contains("big"), "{activity}");
    assert!(
        m.try_cli(&["node", "logs", "shop", "shop-2", "--all"]).out.contains("ready to accept")
    );
    assert!(m.cli(&["cluster", "browse", "shop", "big"])["next_cursor"].is_string());
    assert!(
        m.cli(&["node", "metrics", "shop", "shop-2"])["data_bytes"].as_u64().unwrap() > 1 << 20
    );
    assert!(m.cli(&["disk", "list"]).to_string().contains("\"b:/"));

    let file = m.dir.join("recovery.key");
    m.cli(&["project", "recovery-key", "default", "--file", file.to_str().unwrap()]);
    let key = mainstay_model::secret::parse_recovery_key(&std::fs::read_to_string(&file).unwrap())
        .unwrap();
    let mut grep = std::process::Command::new("grep");
    grep.args(["-rlF", "-e", key.reveal()])
        .arg(&file)
        .args([b, c].map(|host| host.data.join("agent")));
    assert_eq!(
        String::from_utf8_lossy(&grep.output().unwrap().stdout).trim(),
        file.to_str().unwrap(),
        "a host has the recovery key"
    );
    for cluster in ["shop", "cache"] {
        m.try_cli(&["group", "delete", "store", "--yes"]);
        m.cli(&["cluster", "delete", cluster, "--yes", "--skip-final-backup"]);
    }
    assert_eq!((b.node_directories(), c.node_directories()), (0, 0));
}

#[test]
fn a_backup_and_its_restore_cross_the_link_compressed() {
    let Some(Fleet { m, b, .. }) = &Fleet::start(&[]) else { return };
    m.cli(&["cluster", "create", "shop", "--engine", "postgres", "--host", "b"]);
    m.psql("shop", "create table big as select n, md5(n::text), repeat(' ', 80) from generate_series(1, 400000) n");
    let digest = || m.psql("shop", "select md5(string_agg(big::text, '' order by n)) from big");
    let rows = digest();
    let before = b.link_bytes();
    let backup = m.cli(&["backup", "create", "shop"]);
    let stored = backup["copies"][0]["added_bytes"].as_u64().unwrap();
    let sent = b.link_bytes() - before;
    assert!(
        (stored / 2..stored * 13 / 10).contains(&sent),
        "{sent} bytes on the link for {stored} stored"
    );

    m.psql("shop", "truncate big");
    let before = b.link_bytes();
    m.cli(&["restore", "run", id(&backup), "--to", "shop", "--yes"]);
    // The safety backup takes the link too.
    assert!(
        b.link_bytes() - before < stored * 3,
        "{} bytes on the link for {stored} stored",
        b.link_bytes() - before
    );
    assert_eq!(digest(), rows);
}

#[test]
fn a_host_is_drained_under_load_and_removed() {
    let Some(Fleet { m, b, c, .. }) = &mut Fleet::start(&[]) else { return };
    m.cli(&[
        "cluster",
        "create",
        "pg-one",
        "--engine",
        "postgres",
        "--replicas",
        "1",
        "--host",
        "b,c",
    ]);
    m.cli(&["cluster", "create", "memo", "--engine", m.redis_engine(), "--host", "b"]);
    m.psql("pg-one", "create table w(n bigint primary key)");
    let sql = sql_load(m.credentials("pg-one"));
    let kv = redis_load(m.credentials("memo"));
    let refused = m.try_cli(&["host", "remove", "b", "--gone", "--yes"]);
    assert!(refused.code == 4, "{}", refused.err);
    assert!(refused.err.contains("host drain b"), "{}", refused.err);

    let begun = m.cli(&["host", "drain", "b", "--no-wait"]);
    for pause in [200, 900] {
        std::thread::sleep(Duration::from_millis(pause));
        b.kill_agent();
        m.kill();
        m.up();
        b.start(m);
    }
    for one in begun["moves"].as_array().unwrap() {
        let end = wait_for_operation(m, id(&one["operation"]));
        assert_eq!(end["status"], "succeeded", "{end}");
    }
    [&sql, &kv].iter().for_each(|load| load.wait_for_writes(50));
    let sql = sql.end();
    let kv = kv.end();
    assert_none_lost(&sql, &stored_rows(m));
    assert_none_lost(
        &kv,
        &m.redis("memo", &["keys", "w:*"])
            .lines()
            .filter_map(|l| l.strip_prefix("w:")?.parse().ok())
            .collect(),
    );
    assert_eq!(
        (placement(m, "pg-one"), b.node_directories()),
        ("pg-one-2@c pg-one-3@a*".into(), 0)
    );
    assert_eq!(m.cli(&["cluster", "show", "memo"])["mode"], "single");
    assert!(m.try_cli(&["node", "add", "memo", "--host", "b"]).err.contains("it is drained"));

    m.cli(&["host", "remove", "b", "--yes"]);
    let once = token(m, "eu");
    assert_eq!(c.join(&once).code, 0, "a host that joins again stays the same");
    assert!(b.join(&once).err.contains("was used already"));
    let of_another = format!("msj_{}{}", "0".repeat(64), &token(m, "eu")[68..]);
    assert!(b.join(&of_another).err.contains("not the one that made this token"));
    assert_eq!(m.cli(&["host", "list"]).as_array().unwrap().len(), 2);
}

#[test]
fn hosts_are_cut_off_and_lost() {
    let Some(Fleet { m, b, c, .. }) = &mut Fleet::start(&[]) else { return };
    m.cli(&[
        "cluster",
        "create",
        "pg-one",
        "--engine",
        "postgres",
        "--replicas",
        "1",
        "--host",
        "b,c",
    ]);
    m.cli(&["cluster", "create", "memo", "--engine", m.redis_engine(), "--host", "c"]);
    m.psql("pg-one", "create table w(n bigint primary key); insert into w values (1)");
    m.cli(&["cluster", "pitr", "on", "pg-one"]);
    m.redis("memo", &["set", "kept", "yes"]);
    let backup = m.cli(&["backup", "create", "memo"]);

    let mut session = m.credentials("pg-one").session();
    b.kill_agent();
    assert_eq!(
        session.query("insert into w values (2) returning n").as_deref(),
        Some("2"),
        "clients need no agent"
    );
    b.cut_power();
    b.start(m);
    all_run(m, "pg-one");

    until("the first base", || window(m, "pg-one")["from"].is_string());
    b.set_link_up(false);
    let began = std::time::Instant::now();
    until("the alert", || m.cli(&["alert", "list"]).to_string().contains("host_unreachable"));
    assert!((13..25).contains(&began.elapsed().as_secs()), "{:?}", began.elapsed());
    assert!(m.nodes("pg-one")[0]["status"] == "unknown");
    assert!(b.show(m)["status"] == "unreachable");
    assert_eq!(m.try_cli(&["node", "promote", "pg-one", "pg-one-2", "--yes"]).code, 4);
    m.cli(&["node", "promote", "pg-one", "pg-one-2", "--allow-data-loss", "--yes"]);
    assert_eq!(m.psql("pg-one", "insert into w values (3); select count(*) from w"), "3");
    b.set_link_up(true);
    until("the old primary is fenced", || {
        !files(&b.data.join("agent/nodes"))
            .iter()
            .any(|f| !std::fs::read_to_string(f).unwrap().contains("\"fenced\""))
    });
    m.cli(&["cluster", "resync", "pg-one", "--yes"]);
    m.cli(&["node", "promote", "pg-one", "pg-one-1", "--yes"]);

    c.cut_power();
    assert_eq!(m.try_cli(&["host", "remove", "c", "--yes"]).code, 4);
    assert_eq!(
        m.cli(&["host", "remove", "c", "--gone", "--yes"])["lost"].as_array().unwrap().len(),
        2
    );
    m.cli(&["cluster", "resync", "pg-one", "--yes"]);
    m.cli(&["restore", "run", id(&backup), "--to", "memo", "--yes"]);
    assert_eq!(
        (m.redis("memo", &["get", "kept"]), m.psql("pg-one", "select count(*) from w")),
        ("yes".into(), "3".into())
    );
    all_run(m, "pg-one");
    assert_eq!(
        [placement(m, "pg-one"), placement(m, "memo")],
        ["pg-one-1@b* pg-one-2@a", "memo-1@a*"]
    );
    assert!(c.join(&token(m, "us")).err.contains("has nodes of a host that was removed"));
}
