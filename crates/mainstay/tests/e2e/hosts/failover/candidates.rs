//! Which replica may become the primary, and which gets reads, on three hosts.

use crate::support::{
    Credentials, decode_output,
    durability::{signal, start_fleet, wait_for_candidates},
    files,
    fleet::{FIRST_HOST, Fleet, placement},
    lease, unpacked_dir,
};
use mainstay_testkit::{saw, until};
use rustix::process::Signal;
use serde_json::Value;
use std::{
    fs::{self, Permissions},
    os::unix::fs::PermissionsExt,
    path::PathBuf,
    process::Command,
    thread::sleep,
};

#[test]
fn a_replica_that_is_cut_off_is_not_preferred_to_one_that_has_every_write() {
    let Some(mut fleet) = start_fleet(&["postgres"], None) else { return };
    let Fleet { m, b, .. } = &mut fleet;
    let shop = "postgres";
    wait_for_candidates(m, shop, 2);
    m.psql(shop, "create table w(n int)");
    let through_c = Credentials { host: "10.77.0.3".into(), ..m.credentials(shop) };
    let port = m.cli(&["cluster", "show", shop])["endpoints"]["read_only"]["port"].as_u64().unwrap()
        as u16;
    let reader = Credentials { port, ..m.credentials(shop) };

    assert!(
        b.command("ip").args(["route", "add", "blackhole", FIRST_HOST]).status().unwrap().success()
    );
    until("a write through c", || through_c.psql("insert into w values (1)").code == 0);
    until("the replica on a notices", || saw(m.nodes(shop))[2]["status"] == "lagging");
    until("it gets no reads", || {
        (0..6).all(|_| reader.psql("select count(*) > 0 from w").out.trim() == "t")
    });
    let shown = m.cli(&["cluster", "show", shop]);
    assert!(shown.to_string().contains("postgres-2 is still connected"), "{shown}");

    for last in ["--dry-run", "--yes"] {
        let refused =
            m.try_cli(&["node", "promote", shop, "postgres-3", "--allow-data-loss", last]);
        assert!(refused.code == 4, "{}", refused.err);
        assert!(
            refused.err.contains("The better choice in postgres is postgres-2"),
            "{}",
            refused.err
        );
    }
    let plan = m.cli(&["node", "promote", shop, "postgres-2", "--allow-data-loss", "--dry-run"]);
    assert!(plan["numbers"]["bytes_lost"].is_null(), "{plan}");
    assert!(plan["warnings"].to_string().contains("unknown"), "{plan}");
}

#[test]
fn no_takeover_is_promised_while_etcd_cannot_lose_another_host() {
    let Some(mut fleet) = start_fleet(&["valkey"], None) else { return };
    let Fleet { m, b, c, .. } = &mut fleet;
    wait_for_candidates(m, "valkey", 2);
    let other = if placement(m, "valkey").contains("@c*") { b } else { c };
    other.cut_power();
    let shown = until("the risk is shown", || {
        let shown = saw(m.cli(&["cluster", "show", "valkey"]));
        shown["host_failover"].to_string().contains("would have no majority").then_some(shown)
    });
    assert_eq!(shown["survives_host_loss"], false, "{shown}");
    wait_for_candidates(m, "valkey", 0);
    assert!(m.try_cli(&["doctor"]).out.contains("no_host_failover"));
    other.spawn(&["agent", "run"], &[]);
    wait_for_candidates(m, "valkey", 2);
}

#[test]
fn replicas_take_over_although_the_control_plane_has_not_told_them_of_each_other() {
    let Some(mut fleet) = start_fleet(&["postgres"], None) else { return };
    let mut d = fleet.add("d", 4);
    let Fleet { m, b, c, .. } = &mut fleet;
    m.cli(&["node", "remove", "postgres", "postgres-3", "--yes"]);
    m.cli(&["node", "add", "postgres", "--host", "d"]);
    wait_for_candidates(m, "postgres", 2);
    let cluster = m.cli(&["cluster", "show", "postgres"]);
    let added = cluster["nodes"][2]["id"].as_str().unwrap();
    let file = format!("agent/lead/{}.json", cluster["id"].as_str().unwrap());
    let through_c = Credentials { host: "10.77.0.3".into(), ..m.credentials("postgres") };

    // The hosts of both replicas return to what they knew before the node was added.
    m.kill();
    c.kill_agent();
    d.kill_agent();
    let mut known: Value = serde_json::from_slice(&fs::read(c.data.join(&file)).unwrap()).unwrap();
    known["members"]["nodes"].as_object_mut().unwrap().remove(added).unwrap();
    known["seen"] = Value::Null;
    fs::write(c.data.join(&file), known.to_string()).unwrap();
    fs::remove_file(d.data.join(&file)).unwrap();
    b.cut_power();
    c.spawn(&["agent", "run"], &[]);
    d.spawn(&["agent", "run"], &[]);
    until("a replica takes writes", || through_c.psql("create table t()").code == 0);
}

#[test]
fn a_replica_that_got_past_the_new_primary_is_advised_a_rebuild() {
    const UNACKNOWLEDGED: &str = "only_the_former_primary_and_one_replica_have_this";
    let Some(mut fleet) = start_fleet(&["postgres"], None) else { return };
    let Fleet { m, b, c, .. } = &mut fleet;
    let shop = "postgres";
    wait_for_candidates(m, shop, 2);
    m.psql(shop, "create table w(t text); insert into w values ('kept')");
    let login = m.credentials(shop);
    let wal =
        c.data.join("nodes").join(m.nodes(shop)[1]["id"].as_str().unwrap()).join("data/pg_wal");
    let has_write = |segment: &PathBuf| {
        String::from_utf8_lossy(&fs::read(segment).unwrap_or_default()).contains(UNACKNOWLEDGED)
    };

    // The replica on c is no candidate, and yet it alone gets the primary's last write.
    let receiver = c.pids("walreceiver");
    signal(&receiver, Signal::STOP);
    wait_for_candidates(m, shop, 1);
    until("the primary feeds one replica", || b.pids("walsender").len() == 1);
    b.kill_agent();
    signal(&b.pids("walsender"), Signal::STOP);
    let write =
        format!("set synchronous_commit = local; insert into w values ('{UNACKNOWLEDGED}')");
    assert_eq!(login.psql(&write).code, 0);
    signal(&receiver, Signal::CONT);
    until("c has the write", || files(&wal).iter().any(has_write));
    b.cut_power();

    until("the replica on a takes over", || placement(m, shop).contains("postgres-3@a*"));
    b.start(m);
    until("the replica has an alert", || {
        saw(m.cli(&["alert", "list"]))
            .to_string()
            .contains("postgres-2 of cluster postgres has stopped")
    });
    let remedy = until("a rebuild is advised", || {
        let remedy = saw(m.cli(&["cluster", "repair", shop]))["remedies"][0].clone();
        (remedy["title"] == "Rebuild postgres-2").then_some(remedy)
    });
    let words = remedy["command"].as_str().unwrap().split(' ').skip(1);
    m.cli(&Vec::from_iter(words.chain(["--yes"])));
    wait_for_candidates(m, shop, 2);
    assert_eq!(m.psql(shop, "select t from w").trim(), "kept");
}

#[test]
fn a_replica_that_has_stopped_applying_does_not_take_over() {
    let Some(mut fleet) = start_fleet(&["mariadb"], None) else { return };
    let Fleet { m, b, c, .. } = &mut fleet;
    let shop = "mariadb";
    m.cli(&["node", "remove", shop, "mariadb-3", "--yes"]);
    wait_for_candidates(m, shop, 1);
    let login = m.credentials(shop);
    let client = unpacked_dir("mariadb").unwrap().join("usr/bin/mariadb");
    let sql = |statement: &str| {
        let mut command = Command::new(&client);
        command.args([
            "--no-defaults",
            "--connect-timeout=12",
            "-N",
            "-h",
            &login.host,
            "-P",
            &login.port.to_string(),
            "-u",
            &login.user,
        ]);
        decode_output(
            command
                .args([&format!("--password={}", login.password), &login.database, "-e", statement])
                .output()
                .unwrap(),
        )
    };
    let directory = c
        .data
        .join("nodes")
        .join(m.nodes(shop)[1]["id"].as_str().unwrap())
        .join("data")
        .join(&login.database);
    fs::set_permissions(directory, Permissions::from_mode(0o500)).unwrap();
    assert_eq!(sql("create table w(n int primary key); insert into w values (7)").code, 0);
    until("its error is shown", || {
        saw(m.nodes(shop))[1].to_string().contains("stopped applying changes")
    });
    wait_for_candidates(m, shop, 0);

    b.cut_power();
    sleep(lease() * 2);
    assert!(placement(m, shop).contains("mariadb-1@b*"), "{}", placement(m, shop));
    let plan = m.cli(&["node", "promote", shop, "mariadb-2", "--allow-data-loss", "--dry-run"]);
    assert!(plan["numbers"]["bytes_lost"].is_null(), "{plan}");
    assert!(plan["warnings"].to_string().contains("stopped applying"), "{plan}");
    b.start(m);
    until("the primary is back with the row", || saw(sql("select n from w").out).trim() == "7");
}
