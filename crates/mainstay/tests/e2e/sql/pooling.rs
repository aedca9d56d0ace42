//! The pooled port, with the real PgBouncer.

use crate::{
    hosts::sessions::Bank,
    support::{Credentials, Mainstay},
};
use mainstay_testkit::until;
use rustix::process::{Pid, Signal, kill_process};
use std::{
    io::{Read, Write},
    net::TcpStream,
    time::Duration,
};

fn poolers(m: &Mainstay) -> Vec<i32> {
    m.processes()
        .into_iter()
        .filter(|(_, line)| line.contains("pgbouncer"))
        .map(|(pid, _)| pid)
        .collect()
}

#[test]
fn clients_share_connections_through_a_promotion() {
    if !std::path::Path::new("/usr/sbin/pgbouncer").exists() {
        return mainstay_testkit::missing("connection pooling: pgbouncer is not installed");
    }
    let m = Mainstay::start();
    assert!(
        m.cli(&["cluster", "create", "shop", "--engine", "postgres", "--replicas", "1"])["pooling"]
            .is_null()
    );
    assert!(
        m.try_cli(&["cluster", "pooling", "shop", "on", "--size", "0"])
            .err
            .contains("between 1 and")
    );
    let shown = m.cli(&["cluster", "pooling", "shop", "on", "--size", "2"])["pooling"].clone();
    assert!(shown["mode"] == "transaction", "{shown}");
    assert!(shown["problem"].is_null(), "{shown}");
    let pooled = || Credentials {
        port: shown["endpoint"]["port"].as_u64().unwrap() as u16,
        ..m.credentials("shop")
    };
    let works = |c: &Credentials| c.psql("select 1").code == 0;

    let bank = Bank::with(&pooled(), &[("simple", "disable"), ("extended", "require")]);
    m.cli(&["node", "promote", "shop", "shop-2", "--yes"]);
    until("all go on", || m.psql("shop", "select count(*) > 60 from pgbench_history") == "t");
    assert!(
        m.psql("shop", "select count(*) from pg_stat_activity where usename = user")
            .parse::<u32>()
            .unwrap()
            <= 3
    );
    bank.close(&pooled());

    // What JDBC sends for `currentSchema` is refused, not ignored, and a role's default takes its
    // place.
    let mut client = TcpStream::connect((pooled().host, pooled().port)).unwrap();
    let startup =
        format!("\0\x03\0\0user\0{}\0database\0shop\0search_path\0sales\0\0", pooled().user);
    client
        .write_all(&[&(startup.len() as u32 + 4).to_be_bytes(), startup.as_bytes()].concat())
        .unwrap();
    let mut refusal = vec![];
    client
        .set_read_timeout(Some(Duration::from_secs(15)))
        .and_then(|()| client.read_to_end(&mut refusal))
        .unwrap();
    assert!(
        String::from_utf8_lossy(&refusal).contains("unsupported startup parameter: search_path")
    );
    m.psql(
        "shop",
        "create role sales login password 'secret'; alter role sales set search_path = sales",
    );
    let sales = Credentials { user: "sales".into(), password: "secret".into(), ..pooled() };
    until("the role has its schema", || sales.psql("show search_path").out.trim() == "sales");

    let old = pooled();
    m.cli(&["cluster", "rotate", "shop", "--yes"]);
    m.psql("shop", "create role \"app \"\"one\" login password 'secret'");
    let other = Credentials { user: "app \"one".into(), password: "secret".into(), ..pooled() };
    until("it knows the users", || works(&other) && works(&pooled()));
    assert!(!works(&old));
    assert!(!works(&Credentials { user: "mainstay".into(), ..pooled() }));
    kill_process(Pid::from_raw(poolers(&m)[0]).unwrap(), Signal::KILL).unwrap();
    until("it is started again", || works(&other));

    m.cli(&["cluster", "allow", "shop", "--set", "192.0.2.0/24", "--yes"]);
    assert!(other.psql("select 1").err.contains("allow-list"));
    m.cli(&["cluster", "pooling", "shop", "off"]);
    assert_eq!((poolers(&m), other.psql("select 1").err.contains("refused")), (vec![], true));
    m.cli(&["cluster", "pooling", "shop", "session"]);
    m.cli(&["cluster", "delete", "shop", "--skip-final-backup", "--yes"]);
    assert_eq!(
        (poolers(&m), std::fs::read_dir(m.data().join("poolers")).unwrap().count()),
        (vec![], 0)
    );
}

#[test]
fn a_restored_copy_does_not_lead_to_the_pooled_port_of_its_source() {
    if !std::path::Path::new("/usr/sbin/pgbouncer").exists() {
        return mainstay_testkit::missing("connection pooling: pgbouncer is not installed");
    }
    let m = Mainstay::start();
    m.cli(&["cluster", "create", "shop", "--engine", "postgres"]);
    let of_shop = m.cli(&["cluster", "pooling", "shop", "on"])["pooling"]["endpoint"].clone();
    let backup = m.cli(&["backup", "create", "shop"]);
    m.cli(&["restore", "run", backup["id"].as_str().unwrap(), "--new", "copy"]);
    assert!(m.cli(&["cluster", "show", "copy"])["pooling"].is_null());
    assert_ne!(m.cli(&["cluster", "pooling", "copy", "on"])["pooling"]["endpoint"], of_shop);
}
