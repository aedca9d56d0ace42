//! Who can connect to a cluster on a network address, if nobody has chosen that.

use crate::support::{Mainstay, decode_output, fleet::own_network};
use serde_json::{Value, json};
use std::process::{Command, Stdio};

const ADDRESS: &str = "10.77.9.1";

/// Runs the test in an isolated network in which this machine has [`ADDRESS`].
fn with_address(test: fn()) {
    let Some(_entered) = own_network() else {
        return mainstay_testkit::skipped("a network of its own needs root and iproute2");
    };
    let added = Command::new("ip").args(["address", "add", ADDRESS, "dev", "lo"]).status();
    assert!(added.unwrap().success());
    test();
}

fn restart_on_network(m: &mut Mainstay) {
    m.kill();
    m.flags.extend(["--endpoint-address", ADDRESS].map(String::from));
    m.up();
}

fn create(m: &Mainstay, name: &str, flags: &[&str]) -> Value {
    m.cli(&[&["cluster", "create", name, "--engine", "postgres", "--no-pitr"][..], flags].concat())
}

/// Checks that `psql` connects with the printed URL alone, and is refused without TLS.
fn assert_tls_only(m: &Mainstay, name: &str) {
    let login = m.cli(&["cluster", "credentials", name]);
    let url = login["url"].as_str().unwrap();
    assert!(url.contains(ADDRESS) && url.ends_with("sslmode=require"), "{url}");
    let mut with_url = Command::new("psql");
    with_url.args([url, "-XAtc", "select 1"]).stdin(Stdio::null());
    let answered = decode_output(with_url.output().unwrap());
    assert_eq!(answered.out.trim(), "1", "{answered:?}");
    let mut plain = m.credentials(name).psql_command();
    plain.env("PGSSLMODE", "disable").args(["-c", "select 1"]).stdin(Stdio::null());
    let refused = decode_output(plain.output().unwrap());
    assert!(refused.err.contains("this cluster requires TLS"), "{refused:?}");
}

#[test]
fn a_cluster_requires_tls_when_it_gets_a_network_address() {
    with_address(|| {
        let mut m = Mainstay::start().with_default_protection();
        assert_eq!(create(&m, "moved", &["--no-first-backup"])["require_tls"], false);
        restart_on_network(&mut m);
        m.cli(&["cluster", "move-endpoint", "moved"]);
        assert_tls_only(&m, "moved");
        create(&m, "shop", &["--no-first-backup"]);
        assert_tls_only(&m, "shop");
        let plain = create(&m, "plain", &["--no-first-backup", "--no-require-tls"]);
        assert_eq!(plain["require_tls"], false);
    });
}

#[test]
fn a_restore_from_loopback_admits_no_other_machine() {
    with_address(|| {
        let mut m = Mainstay::start().with_default_protection();
        create(&m, "shop", &[]);
        let backup = m.cli(&["backup", "create", "shop"]);
        restart_on_network(&mut m);
        m.cli(&["restore", "run", backup["id"].as_str().unwrap(), "--new", "next"]);
        let list = m.cli(&["cluster", "allow", "next"])["allow_list"].clone();
        assert_eq!(list, json!([{"cidr": format!("{ADDRESS}/32"), "note": "this machine"}]));
        assert_tls_only(&m, "next");

        let token = std::fs::read_to_string(m.data().join("admin.token")).unwrap();
        let mut empty = Command::new("curl");
        empty.args(["-s", "--noproxy", "*", "-X", "PUT", "-d", r#"{"allow_list": []}"#]);
        empty.args(["-H", "Content-Type: application/json", "-H"]);
        empty.arg(format!("Authorization: Bearer {}", token.trim()));
        empty.arg(format!("{}/api/v1/clusters/next/allow-list", m.url));
        assert_eq!(decode_output(empty.output().unwrap()).json()["field"], "allow_list");
        assert_eq!(m.cli(&["cluster", "allow", "next", "--clear"])["open"], true);
    });
}

#[test]
fn a_recovered_cluster_admits_whom_its_newest_backup_admitted() {
    let old = Mainstay::start();
    let access = ["--require-tls", "--allow", "127.0.0.1,192.0.2.7"];
    old.cli(
        &[&["cluster", "create", "cache", "--engine", old.redis_engine()][..], &access].concat(),
    );
    let first = old.cli(&["backup", "create", "cache"]);
    old.cli(&["cluster", "allow", "cache", "--remove", "192.0.2.7"]);
    old.cli(&["backup", "create", "cache"]);
    let kit = old.dir.join("project.kit");
    let kit = kit.to_str().unwrap();
    old.cli(&["project", "recovery-key", "default", "--with-storages", "--file", kit]);

    let new = Mainstay::start();
    let first = first["id"].as_str().unwrap();
    new.cli(&["recover", "--key", kit, "--cluster", "cache", "--backup", first]);
    new.cli(&["restore", "run", first, "--new", "again"]);
    for name in ["cache", "again"] {
        let cluster = new.cli(&["cluster", "show", name]);
        assert_eq!(cluster["allow_list"], json!([{"cidr": "127.0.0.1/32"}]), "{name}");
        let refused = new.credentials(name).redis(&["ping"]);
        assert!(format!("{refused:?}").contains("this cluster requires TLS"), "{refused:?}");
    }
}
