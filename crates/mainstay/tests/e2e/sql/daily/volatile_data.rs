//! No planned operation loses the rows of unlogged or `MEMORY` tables without `--allow-data-loss`.

use super::{Shop, create_user};
use crate::support::{
    CommandOutput, Credentials, Mainstay,
    clients::{assert_loss_refused, run_when_unlocked},
    decode_output,
};
use mainstay_testkit::{saw, until};
use std::process::Stdio;

fn run(m: &Mainstay, command: &str) {
    run_when_unlocked(m, &Vec::from_iter(command.split(' ').chain(["--yes"])));
}

#[test]
fn unlogged_rows_are_kept_or_their_loss_is_refused() {
    let Some(shop) = Shop::create("postgres", &["--replicas", "1"]) else { return };
    let m = &shop.m;
    shop.sql("create unlogged table carts (id serial); insert into carts select from generate_series(1, 100)");
    run(m, "backup create shop");
    let lossy =
        ["node promote shop shop-2", "cluster delete shop", "restore run latest --to shop --delta"];
    assert_loss_refused(m, &lossy, "public.carts");
    run(m, "cluster restart shop");
    assert_eq!(shop.sql("select count(*), nextval('carts_id_seq') from carts"), "100|101");

    // Another database is not held up by it.
    run(m, "database create shop other");
    run(m, "database delete shop other");

    shop.sql("alter table carts set logged");
    run(m, "node promote shop shop-2");
    assert_eq!(shop.sql("select count(*), nextval('carts_id_seq') > 101 from carts"), "100|t");

    shop.sql("create unlogged table cache as select 1 n");
    run(m, "node promote shop shop-1 --allow-data-loss");
    assert_eq!(shop.sql("select count(*) from cache"), "0");
}

#[test]
fn a_slot_that_would_be_lost_stops_a_promotion() {
    let Some(shop) = Shop::create("postgres", &["--replicas", "1"]) else { return };
    let m = &shop.m;
    let login = create_user(m, "feed", "replication", &["--restart"]);
    // A physical slot follows a promotion in no version.
    shop.sql_as(&login, "select pg_create_physical_replication_slot('feed', true)");
    let replica = m.nodes("shop").into_iter().find(|node| node["role"] == "replica").unwrap();
    let promote = format!("node promote shop {}", replica["name"].as_str().unwrap());
    let refused = m.try_cli(&Vec::from_iter(promote.split(' ').chain(["--yes"])));
    assert!(refused.code == 4 && refused.err.contains("slot feed"), "{refused:?}");
    assert_eq!(shop.sql("select count(*) from pg_replication_slots where slot_name = 'feed'"), "1");
    run(m, &format!("{promote} --allow-data-loss"));
}

#[test]
fn a_deleted_database_comes_back_by_the_advised_command() {
    let Some(shop) = Shop::create("postgres", &["--pitr"]) else { return };
    let m = &shop.m;
    until("the window opens", || crate::storage::pitr::window(m, "shop")["from"].is_string());
    run(m, "database create shop other");
    let other = Credentials { database: "other".into(), ..m.credentials("shop") };
    shop.sql_as(&other, "create table t as select 7 n");
    let deleted = until_done(m, &["database", "delete", "shop", "other", "--yes"]);
    let advice = deleted.err.split_once("to bring it back: mainstay ").expect(&deleted.err).1;
    let advice = advice.lines().next().unwrap().replace('\'', "");
    // The WAL archive reaches that moment only after some seconds.
    until_done(m, &Vec::from_iter(advice.split(' ').chain(["--yes"])));
    assert_eq!(shop.sql_as(&other, "select n from t"), "7");
}

fn writes_stop_a_deletion(engine: &'static str) {
    let Some(shop) = Shop::create(engine, &[]) else { return };
    let m = &shop.m;
    run(m, "database create shop other");
    let other = Credentials { database: "other".into(), ..m.credentials("shop") };
    shop.sql_as(&other, "create table t (n serial primary key, v int)");
    shop.sql("create table t (n serial primary key, v int)");
    let delete_while_writing_as = |login: &Credentials| {
        let mut command = m.command(&["database", "delete", "shop", "other", "--yes"]);
        let mut child = command.stdout(Stdio::null()).stderr(Stdio::piped()).spawn().unwrap();
        while child.try_wait().unwrap().is_none() {
            // The deletion may end this session.
            shop.try_sql_as(login, "insert into t (v) values (1)");
        }
        decode_output(child.wait_with_output().unwrap())
    };
    let refused = delete_while_writing_as(&other);
    assert!(refused.code != 0 && refused.err.contains("clients have written"), "{refused:?}");
    assert_ne!(shop.sql_as(&other, "select count(*) from t"), "0");
    // Writes to another database do not count.
    let deleted = delete_while_writing_as(&m.credentials("shop"));
    assert_eq!(deleted.code, 0, "{deleted:?}");
    assert_ne!(shop.try_sql_as(&other, "select count(*) from t").code, 0);
}

mod writes_during_the_backup {
    use super::{super::for_sql_engines, writes_stop_a_deletion};

    for_sql_engines!(writes_stop_a_deletion);
}

/// Repeats the command until it succeeds, and returns its output.
fn until_done(m: &Mainstay, args: &[&str]) -> CommandOutput {
    let mut done = None;
    until("the command succeeds", || {
        let output = saw(m.try_cli(args));
        done.insert(output).code == 0
    });
    done.unwrap()
}

fn memory_rows(engine: &'static str) {
    let Some(shop) = Shop::create(engine, &[]) else { return };
    let m = &shop.m;
    shop.sql("create table carts (id int primary key) engine = memory");
    run(m, "backup create shop");
    // This would also leave an outdated count in MySQL's cache.
    m.cli(&["cluster", "restart", "shop", "--dry-run"]);
    shop.sql("insert into carts values (1)");
    let lossy = [
        "cluster restart shop",
        "cluster stop shop",
        "node restart shop shop-1",
        "cluster delete shop",
        "restore run latest --to shop",
    ];
    assert_loss_refused(m, &lossy, ".carts");
    assert_eq!(shop.sql("select count(*) from carts"), "1");
    run(m, "cluster restart shop --allow-data-loss");
    assert_eq!(shop.sql("select count(*) from carts"), "0");
    let audit = m.cli(&["audit", "list", "--action", "restartCluster"]);
    assert!(audit.to_string().contains(r#""allow_data_loss":true"#), "{audit}");
}

#[test]
fn the_loss_of_memory_rows_is_refused_in_mariadb() {
    memory_rows("mariadb");
}

#[test]
fn the_loss_of_memory_rows_is_refused_in_mysql() {
    memory_rows("mysql");
}
