//! One table or database of a PostgreSQL backup is restored without the files of the others, and
//! equals that of a full restore.

use crate::{
    storage::pitr::{format_micros, start_with_postgres17, wait_until_restorable},
    support::{Credentials, Load, Mainstay, decode_output, files},
};
use mainstay_testkit::{Disk, missing, until};
use serde_json::Value;
use std::process::Command;

/// The table `ballast` is larger than this.
const BALLAST: u64 = 20 << 20;
const TABLES: &str = "
create table ballast (n int, v text) with (fillfactor = 10);
insert into ballast select g, repeat('x', 500) from generate_series(1, 3000) g;
create table customers (id int primary key);
insert into customers values (1);
create sequence numbers;
create table orders (id serial primary key, customer int default 1 references customers, number int default nextval('numbers'), note text)
    partition by range (id);
create table early partition of orders for values from (0) to (50);
create table late partition of orders for values from (50) to (1000000);
create index on orders (number);
insert into orders (note) select (select string_agg(md5((g * n)::text), '') from generate_series(1, 200) n) from generate_series(1, 100) g;
create unlogged table cache (n int primary key)";

fn shop(m: Mainstay, options: &[&str]) -> Mainstay {
    m.cli(&[&["cluster", "create", "shop"], options].concat());
    m.psql("shop", TABLES);
    m
}

fn postgres() -> Mainstay {
    shop(Mainstay::start(), &["--engine", "postgres", "--version", "15"])
}

fn id(object: &Value) -> &str {
    object["id"].as_str().unwrap()
}

fn extract(m: &Mainstay, args: &[&str]) -> Value {
    m.cli(&[&["restore", "extract", "--to", "shop", "--yes"], args].concat())
}

fn assert_partial(done: &Value, backup: &Value) {
    let bytes = done["restored"]["bytes"].as_u64().unwrap_or_else(|| panic!("{done}"));
    assert!(
        bytes + BALLAST < backup["data_bytes"].as_u64().unwrap(),
        "{done} of {}",
        backup["data_bytes"]
    );
}

fn repetitions(m: &Mainstay) -> usize {
    m.log().matches("a partial restore needs more files").count()
}

fn login(m: &Mainstay, cluster: &str, database: &str) -> Credentials {
    Credentials { database: database.into(), ..m.credentials(cluster) }
}

fn dump(c: &Credentials) -> String {
    let mut command = Command::new("pg_dump");
    command.args([
        "-h",
        &c.host,
        "-p",
        &c.port.to_string(),
        "-U",
        &c.user,
        "--no-owner",
        "--no-privileges",
        &c.database,
    ]);
    let dump = decode_output(command.env("PGPASSWORD", &c.password).output().unwrap());
    assert_eq!(dump.code, 0, "{}", dump.err);
    // These lines have a random key.
    dump.out
        .split_inclusive('\n')
        .filter(|line| !line.starts_with("\\restrict") && !line.starts_with("\\unrestrict"))
        .collect()
}

fn assert_same(found: &Credentials, wanted: &Credentials) {
    let [found, wanted] = [found, wanted].map(dump);
    assert!(found == wanted, "{:?}", found.lines().zip(wanted.lines()).find(|(a, b)| a != b));
}

/// A restore test runs `pg_amcheck` on a copy of the cluster's files.
fn assert_amcheck_passes(m: &Mainstay) {
    let tested = m.cli(&["backup", "test", id(&m.cli(&["backup", "create", "shop"]))]);
    assert!(
        tested["checks"]
            .as_array()
            .unwrap()
            .iter()
            .any(|check| check["name"] == "amcheck" && check["ok"] == true),
        "{tested}"
    );
}

fn archived_moment(m: &Mainstay) -> String {
    let now = jiff::Timestamp::now().as_microsecond();
    wait_until_restorable(m, "shop", now);
    format_micros(now)
}

/// Returns the number of rows in the file.
fn export(m: &Mainstay, backup: &Value, table: &str) -> usize {
    let file = m.dir.join(format!("{table}.csv"));
    let written = m.cli(&[
        "restore",
        "extract",
        id(backup),
        "--table",
        table,
        "--file",
        file.to_str().unwrap(),
    ]);
    assert_eq!(written["partial"], true, "{}", m.log());
    std::fs::read_to_string(file).unwrap().lines().count() - 1
}

#[test]
fn a_table_and_a_database_with_rewritten_catalogues() {
    let m = postgres();
    m.psql("shop", "create database sales");
    let sales = login(&m, "shop", "sales");
    assert_eq!(sales.psql("create table t as select generate_series(1, 1000) n; select lo_from_bytea(0, 'large')").code, 0);
    m.psql("shop", "vacuum full");
    assert_eq!(m.psql("shop", "select pg_relation_filenode('pg_class') > 16384"), "t");
    let backup = m.cli(&["backup", "create", "shop"]);
    m.psql("shop", "drop table orders");
    assert_partial(&extract(&m, &[id(&backup), "--table", "orders"]), &backup);
    assert_partial(&extract(&m, &[id(&backup), "--database", "sales", "--as", "before"]), &backup);
    assert_eq!(repetitions(&m), 0);
    m.cli(&["restore", "run", id(&backup), "--new", "whole"]);
    assert_same(&m.credentials("shop"), &m.credentials("whole"));
    assert_same(&login(&m, "shop", "before"), &login(&m, "whole", "sales"));
    assert_amcheck_passes(&m);
}

#[test]
fn a_point_in_time_after_files_have_changed_their_tables() {
    let m = postgres();
    m.psql("shop", "alter table orders detach partition early");
    // A deleted row would still lead to the partition.
    m.psql("shop", "vacuum full pg_depend");
    m.cli(&["cluster", "pitr", "on", "shop"]);
    for change in [
        "update early set number = 0 where id = 7; delete from ballast where n > 2900",
        "alter table orders attach partition early for values from (0) to (50)",
        "truncate late; insert into orders (note) values ('new')",
        "vacuum ballast",
        "vacuum full pg_class, pg_inherits, late",
    ] {
        m.psql("shop", change);
    }
    let moment = archived_moment(&m);
    m.psql("shop", "drop table orders");
    let done = extract(&m, &["--until", &moment, "--table", "orders"]);
    assert!(done["restored"]["method"] == "partial", "{done}");
    assert!(done["rows"] == 50, "{done}");
    assert_eq!(repetitions(&m), 1, "only the WAL tells of the partition");
    m.cli(&["restore", "run", "--until", &moment, "--from-cluster", "shop", "--new", "whole"]);
    // Recovery advances the sequence, which was not dropped with the table.
    for cluster in ["shop", "whole"] {
        m.psql(cluster, "select setval('numbers', 1000)");
    }
    assert_same(&m.credentials("shop"), &m.credentials("whole"));
    assert_amcheck_passes(&m);
}

#[test]
fn databases_that_the_wal_copies_have_their_rows() {
    let m = postgres();
    m.cli(&["cluster", "pitr", "on", "shop"]);
    for (strategy, method) in [("wal_log", "partial"), ("file_copy", "full")] {
        m.psql("shop", &format!("create database {strategy} template shop strategy {strategy}"));
        let done = extract(
            &m,
            &[
                "--until",
                &archived_moment(&m),
                "--database",
                strategy,
                "--table",
                "ballast",
                "--as",
                "copied",
            ],
        );
        assert!(done["restored"]["method"] == method, "{done}");
        assert!(done["rows"] == 3000, "{done}");
        assert_eq!(done["restored"].to_string().contains("FILE_COPY"), method == "full", "{done}");
    }
}

#[test]
fn a_backup_of_a_replica_under_load() {
    let m =
        shop(Mainstay::start(), &["--engine", "postgres", "--version", "15", "--replicas", "1"]);
    m.cli(&["cluster", "backup-policy", "shop", "--from", "replica"]);
    let c = m.credentials("shop");
    let load = Load::start(move |n| {
        let write = format!(
            "insert into orders (note) values ('{n}'); update ballast set v = 'y' where n = {n}; create table t{n} ()"
        );
        c.psql(&write).code == 0 && c.psql("vacuum full customers, pg_index").code == 0
    });
    load.wait_for_writes(3);
    let backup = m.cli(&["backup", "create", "shop"]);
    load.end();
    m.cli(&["restore", "run", id(&backup), "--new", "whole"]);
    m.psql("shop", "drop table orders");
    let done = extract(&m, &[id(&backup), "--table", "orders"]);
    assert_eq!(done["restored"]["method"], "partial", "{done}");
    let rows = "select count(*), md5(string_agg(o::text, '' order by id)) from orders o";
    assert_eq!(m.psql("shop", rows), m.psql("whole", rows));
}

#[test]
fn tables_that_need_other_tables() {
    let m = postgres();
    m.psql(
        "shop",
        "create table items (id int references orders); insert into items values (70);
         create function most() returns bigint immutable language plpgsql as 'begin return (select count(*) from public.ballast); end';
         create table odd as select 1 n; create index on odd (n) where n < most()",
    );
    let backup = m.cli(&["backup", "create", "shop"]);
    let partition = extract(&m, &[id(&backup), "--table", "early", "--as", "before"]);
    assert_partial(&partition, &backup);
    assert_eq!(partition["rows"], 49);
    let odd = extract(&m, &[id(&backup), "--table", "odd", "--as", "odd_before"]);
    assert!(
        odd["restored"]["reason"]
            .as_str()
            .is_some_and(|reason| reason.contains("could not open file")),
        "{odd}"
    );
    assert!(odd["rows"] == 1, "{odd}");
    let mistyped = m.try_cli(&[
        "restore",
        "extract",
        id(&backup),
        "--table",
        "ordres",
        "--to",
        "shop",
        "--yes",
    ]);
    assert!(mistyped.err.contains("did you mean public.orders"), "{mistyped:?}");
    let latest = m.try_cli(&[
        "restore",
        "extract",
        "latest",
        "--table",
        "orders",
        "--as",
        "of_latest",
        "--to",
        "shop",
        "--yes",
    ]);
    let names_backup = |line: &str| line.starts_with("using backup ") && line.contains(" from 20");
    assert!(latest.err.lines().any(names_backup), "{latest:?}");
}

#[test]
fn a_table_that_others_inherit_from_out_of_borg_and_a_snapshot() {
    let Some(disk) = Disk::mount("xfs", 4096) else { return };
    let m = shop(Mainstay::start_in(&disk.path()), &["--engine", "postgres"]);
    m.psql("shop", "create table firms () inherits (customers); insert into firms values (2), (3)");
    m.cli(&[
        "storage",
        "add",
        "vault",
        "--kind",
        "borg",
        "--repository",
        m.dir.join("vault").to_str().unwrap(),
    ]);
    m.cli(&["storage", "add", "quick", "--kind", "snapshot"]);
    for (storage, table, rows) in [("vault", "customers", 3), ("quick", "firms", 2)] {
        assert_eq!(
            export(&m, &m.cli(&["backup", "create", "shop", "--storage", storage]), table),
            rows
        );
    }
    assert_eq!(repetitions(&m), 0);
}

#[test]
fn a_power_cut_while_placeholders_exist() {
    let mut m = postgres();
    let backup = m.cli(&["backup", "create", "shop"]);
    let begun = extract(&m, &[id(&backup), "--table", "customers", "--as", "before", "--no-wait"]);
    let nodes = m.data().join("nodes");
    until("placeholders exist", || {
        files(&nodes).iter().any(|file| file.to_string_lossy().contains("mainstay_placeholders"))
    });
    m.cut_power();
    m.up();
    let operation = || m.cli(&["operation", "show", id(&begun)]);
    until("the operation has ended", || operation()["finished_at"].is_string());
    assert_eq!(operation()["status"], "succeeded", "{}", operation());
    assert_partial(&operation()["output"], &backup);
    assert_eq!(m.psql("shop", "table before"), "1");
}

#[test]
fn a_hypertable() {
    let Some(m) = start_with_postgres17() else { return };
    if !m
        .cli(&["engine", "list"])
        .as_array()
        .unwrap()
        .iter()
        .any(|e| e["name"] == "timescaledb" && e["available"] == true)
    {
        return missing("TimescaleDB");
    }
    let m = shop(m, &["--engine", "timescaledb"]);
    m.psql(
        "shop",
        "create table metrics (at timestamptz not null); select create_hypertable('metrics', 'at')",
    );
    m.psql(
        "shop",
        "insert into metrics select now() - g * interval '1 hour' from generate_series(1, 1000) g",
    );
    assert_eq!(export(&m, &m.cli(&["backup", "create", "shop"]), "metrics"), 1000);
    assert_eq!(repetitions(&m), 0);
}
