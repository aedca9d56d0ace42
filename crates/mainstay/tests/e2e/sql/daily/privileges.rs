//! What the users of PostgreSQL may read, write and create, judged by `psql`, `pg_dump` and Django.

use super::{Shop, assert_refused, create_user};
use crate::support::{
    CommandOutput, Credentials,
    clients::{self, repository_root},
    decode_output,
};
use mainstay_testkit::missing;
use std::process::{Command, Stdio};

fn in_database(login: &Credentials, database: &str) -> Credentials {
    Credentials { database: database.into(), ..login.clone() }
}

/// Runs a program that takes its login from libpq's variables.
fn run_as(login: &Credentials, program: &mut Command) -> CommandOutput {
    program
        .env("PGHOST", &login.host)
        .env("PGPORT", login.port.to_string())
        .env("PGDATABASE", &login.database);
    decode_output(
        program
            .env("PGUSER", &login.user)
            .env("PGPASSWORD", &login.password)
            .stdin(Stdio::null())
            .output()
            .unwrap(),
    )
}

#[test]
fn users_read_all_data_but_no_passwords() {
    let Some(shop) = Shop::create("postgres", &[]) else { return };
    let m = &shop.m;
    let own = shop.m.credentials("shop");
    let [reader, writer, owner] =
        ["read-only", "read-write", "owner"].map(|access| create_user(m, access, access, &[]));
    for user in [&own, &reader, &writer, &owner] {
        for secrets in [
            "* from pg_authid",
            "* from pg_shadow",
            "* from pg_user_mapping",
            "subconninfo from pg_subscription",
        ] {
            shop.assert_denied(user, &format!("select {secrets}"));
        }
    }
    shop.assert_denied(&own, "set role pg_read_all_data");
    shop.assert_denied(&own, "grant pg_read_all_data to shop");

    shop.sql("create role app login password 'secret'; grant create on database shop to app");
    let app = Credentials { user: "app".into(), password: "secret".into(), ..own.clone() };
    shop.sql_as(&app, "create schema theirs; create table theirs.t (n serial); insert into theirs.t default values");
    shop.sql_as(&writer, "update theirs.t set n = 7 where n = 1");
    assert_eq!(shop.sql_as(&reader, "select n from theirs.t"), "7");
    shop.sql("create function wipe() returns void security definer language sql as 'create table wiped ()'");
    assert!(shop.try_sql_as(&reader, "select wipe()").err.contains("read-only transaction"));

    for template in ["template0", "template1"] {
        let database = format!("of_{template}");
        shop.sql(&format!("create database {database} template {template}"));
        shop.sql_as(
            &in_database(&own, &database),
            "create schema s; create table s.t as select 1 as n",
        );
        assert_eq!(shop.sql_as(&in_database(&reader, &database), "select n from s.t"), "1");
        let written = shop.try_sql_as(
            &in_database(&reader, &database),
            "begin read write; select lo_from_bytea(0, 'x')",
        );
        assert!(written.err.contains("permission denied for function"), "{written:?}");
    }

    shop.sql_as(&writer, "select lo_from_bytea(4711, 'large')");
    shop.sql_as(&app, "alter table theirs.t enable row level security");
    a_complete_dump_loads_without_a_superuser(&shop);
}

fn a_complete_dump_loads_without_a_superuser(shop: &Shop) {
    let dumper = create_user(&shop.m, "dump", "replication", &[]);
    let file = shop.m.dir.join("shop.sql");
    let mut pg_dump = Command::new(
        repository_root().join(".deps/postgresql17/usr/lib/postgresql/17/bin/pg_dump"),
    );
    let dumped = run_as(&dumper, pg_dump.args(["--no-owner", "--no-acl", "--file"]).arg(&file));
    assert_eq!(dumped.code, 0, "{dumped:?}");
    assert!(!std::fs::read_to_string(&file).unwrap().contains("mainstay"));
    shop.sql("create database loaded");
    let loaded = in_database(&shop.m.credentials("shop"), "loaded");
    let load = decode_output(
        loaded.psql_command().arg("-f").arg(&file).stdin(Stdio::null()).output().unwrap(),
    );
    assert_eq!(load.code, 0, "{load:?}");
    assert_eq!(
        shop.sql_as(&loaded, "select n, encode(lo_get(4711), 'escape') from theirs.t"),
        "7|large"
    );
}

#[test]
fn owners_create_extensions_with_the_packages_of_the_machine() {
    let Some(shop) = Shop::create("postgres", &[]) else { return };
    let m = &shop.m;
    m.cli(&["database", "create", "shop", "reports"]);
    let owner = create_user(m, "billing", "owner", &["--database", "reports"]);
    shop.sql_as(&owner, "create extension earthdistance cascade; create extension if not exists earthdistance; create extension citext");
    assert_eq!(
        shop.sql_as(&owner, "select round(earth()), current_setting('is_superuser')"),
        "6378168|off"
    );
    shop.assert_denied(&owner, "create extension dblink");

    shop.sql("create function mine() returns int language sql as 'select 1'");
    let beside = shop.try_sql_as(&m.credentials("shop"), "create extension earthdistance cascade");
    assert!(beside.code != 0, "{beside:?}");
    assert!(beside.err.contains("beside function public.mine()"), "{beside:?}");
    shop.sql("create schema geo; create extension earthdistance schema geo cascade");

    let created = "select count(*) from pg_extension where extname = 'hstore'";
    assert!(
        m.cli(&["cluster", "extensions", "shop", "--create", "hstore", "--database", "reports"])[0]
            ["created"]
            .is_string()
    );
    assert_eq!((shop.sql_as(&owner, created).as_str(), shop.sql(created).as_str()), ("1", "0"));
    m.cli(&[
        "cluster",
        "extensions",
        "shop",
        "--remove",
        "hstore",
        "--database",
        "reports",
        "--yes",
    ]);
    assert_eq!(shop.sql_as(&owner, created), "0");
    for database in ["nowhere", "postgres"] {
        assert_refused(
            m,
            &["cluster", "extensions", "shop", "--create", "hstore", "--database", database],
            database,
        );
    }
}

#[test]
fn django_creates_pgvector_in_its_databases() {
    let python = repository_root().join(".deps/django/bin/python");
    if !python.exists() {
        missing("Django is not installed; scripts/setup.sh test django fetches it");
        return;
    }
    let Some(m) = clients::start_with_engine("postgresql18") else { return };
    m.cli(&["cluster", "create", "shop", "--engine", "postgres", "--version", "18"]);
    let own = m.credentials("shop");
    let manage = |command: &str| {
        run_as(
            &own,
            Command::new(&python)
                .arg(repository_root().join("tests/django_project.py"))
                .arg(command),
        )
    };
    let migrated = manage("migrate");
    let tested = manage("test");
    assert!(migrated.code == 0, "{migrated:?} {tested:?}");
    assert!(tested.code == 0, "{migrated:?} {tested:?}");
    assert!(tested.err.contains("Ran 1 test"), "{migrated:?} {tested:?}");
    assert_eq!(m.psql("shop", "select embedding from items"), "[3,4]");

    m.cli(&["database", "create", "shop", "search"]);
    assert_eq!(
        m.cli(&["cluster", "extensions", "shop", "--create", "pgvector", "--database", "search"])
            [0]["name"],
        "vector"
    );
    assert_eq!(in_database(&own, "search").psql("select '[1]'::vector").out.trim(), "[1]");
}
