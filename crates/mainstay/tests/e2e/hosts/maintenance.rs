//! Maintenance of hosts while clients write: changing the lease, replacing machines, and upgrading
//! Mainstay.

use crate::support::{
    Mainstay, binary, decode_output,
    durability::{CheckedLoad, signal, start_fleet, start_fleet_with, wait_for_candidates},
    fleet::{FIRST_HOST, Fleet, Machine, placement},
    sql_load, unpacked_dir,
};
use mainstay_testkit::{saw, until, until_within};
use rustix::process::Signal;
use std::time::Duration;

fn etcd_runs(m: &Mainstay) {
    until("etcd runs", || {
        saw(m.cli(&["coordination", "show"]))["sentence"] == "etcd runs on three hosts"
    });
}

/// Whether etcd on the first host accepts the certificate of this one.
fn reaches_etcd(machine: &Machine) -> bool {
    let etcdctl = unpacked_dir("etcd").unwrap().join("usr/bin/etcdctl");
    let identity = machine.data.join("agent/identity");
    let mut command = machine.command(etcdctl.to_str().unwrap());
    command.args([
        &format!("--endpoints=https://{FIRST_HOST}:8422"),
        "--command-timeout=3s",
        "get",
        "/mainstay",
        "--prefix",
        "--keys-only",
    ]);
    for (flag, file) in [("--cert", "chain.pem"), ("--key", "key.pem"), ("--cacert", "ca.pem")] {
        command.arg(flag).arg(identity.join(file));
    }
    saw(decode_output(command.output().unwrap())).code == 0
}

#[test]
fn hosts_are_replaced_alive_or_dead_and_lose_their_access() {
    let Some(fleet) = start_fleet(&["postgres"], None) else { return };
    let mut d = fleet.add("d", 4);
    let e = fleet.add("e", 5);
    let spare = fleet.add("spare", 6);
    let Fleet { m, b, c, .. } = &fleet;
    m.psql("postgres", "create table w(n bigint primary key)");
    wait_for_candidates(m, "postgres", 2);
    let load = sql_load(m.credentials("postgres"));
    let primary = b.pids("bin/postgres");

    assert_eq!(m.try_cli(&["coordination", "set", "--lease", "2s"]).code, 2);
    assert_eq!(m.cli(&["coordination", "set", "--lease", "12.5s"])["lease_seconds"], 12.5);
    etcd_runs(m);
    let setup = || std::fs::read_to_string(b.data.join("agent/lead/setup.json")).unwrap();
    until("the hosts go by it", || setup().contains("12500"));

    until("a host that is no member reaches etcd", || reaches_etcd(&spare));
    m.cli(&["host", "remove", "spare", "--yes"]);
    until_within(Duration::from_secs(30), "only that host is refused", || {
        !reaches_etcd(&spare) && reaches_etcd(c) && !reaches_etcd(&spare)
    });

    wait_for_candidates(m, "postgres", 2);
    assert_eq!(m.try_cli(&["host", "replace", "c", "c", "--yes"]).code, 2);
    assert_eq!(m.try_cli(&["host", "replace", "a", "d", "--yes"]).code, 4);
    m.cli(&["host", "replace", "c", "d", "--yes"]);
    assert_eq!(placement(m, "postgres"), "postgres-1@b* postgres-3@a postgres-4@d");
    etcd_runs(m);
    until("a former member is refused too", || reaches_etcd(&d) && !reaches_etcd(c));

    d.cut_power();
    m.cli(&["host", "replace", "d", "e", "--yes"]);
    assert_eq!(
        (placement(m, "postgres").as_str(), e.node_directories()),
        ("postgres-1@b* postgres-3@a postgres-4@e", 1)
    );
    etcd_runs(m);
    wait_for_candidates(m, "postgres", 2);
    let acknowledged = load.end();
    assert!(
        m.psql("postgres", "select count(*) from w").parse::<usize>().unwrap()
            >= acknowledged.len()
    );
    assert_eq!(b.pids("bin/postgres"), primary);
}

#[test]
fn a_stuck_operation_continues_when_its_host_is_back() {
    let Some(mut fleet) = Fleet::start(&[]) else { return };
    let Fleet { m, b, .. } = &mut fleet;
    m.cli(&[
        "cluster",
        "create",
        "shop",
        "--engine",
        "postgres",
        "--replicas",
        "1",
        "--host",
        "a,b",
    ]);
    // The copy waits at its beginning.
    let mut primary = crate::faults::nodes::node_processes(m, &m.nodes("shop")[0]);
    primary.retain(|pid| {
        m.processes()
            .iter()
            .any(|(other, line)| *other == pid.as_raw_pid() && line.contains("checkpointer"))
    });
    signal(&primary, Signal::STOP);
    let begun = m.cli(&["cluster", "resync", "shop", "--yes", "--no-wait"]);
    let shown = |m: &Mainstay| saw(m.cli(&["operation", "show", begun["id"].as_str().unwrap()]));
    until("its data was put aside", || {
        crate::support::files(&b.data.join("nodes"))
            .iter()
            .any(|file| file.to_string_lossy().contains("/old-op_"))
    });
    std::thread::sleep(Duration::from_secs(1));
    b.kill_agent();
    signal(&primary, Signal::CONT);
    until_within(Duration::from_secs(400), "it is stuck", || shown(m)["status"] == "stuck");
    b.start(m);
    until("it ends by itself", || shown(m)["finished_at"].is_string());
    until("all nodes run", || m.cli(&["cluster", "show", "shop"])["status"] == "running");
}

#[test]
#[ignore = "soak"]
fn hosts_are_upgraded_one_at_a_time_from_the_released_version() {
    let Some(released) =
        unpacked_dir("last-release").map(|dir| dir.join("usr/lib/mainstay/mainstay"))
    else {
        return;
    };
    let Some(mut fleet) = start_fleet_with(released.to_str().unwrap(), &["postgres"], &[], None)
    else {
        return;
    };
    wait_for_candidates(&fleet.m, "postgres", 2);
    fleet.m.cli(&["cluster", "pitr", "on", "postgres"]);
    let checked = CheckedLoad::start(&fleet, "postgres", false);
    let Fleet { m, b, c, .. } = &mut fleet;
    let works = |m: &Mainstay, primary: &str| {
        wait_for_candidates(m, "postgres", 2);
        checked.load.note_fault("a planned promotion");
        until("a planned promotion", || {
            saw(m.try_cli(&["node", "promote", "postgres", primary, "--yes"])).code == 0
        });
        wait_for_candidates(m, "postgres", 2);
        assert_eq!(m.cli(&["backup", "create", "postgres"])["status"], "completed");
        checked.primary();
    };
    let upgrade = |machine: &mut Machine, m: &Mainstay| {
        machine.kill_agent();
        machine.program = binary().into();
        machine.start(m);
    };

    // A newer agent with an older first host, then a newer first host with an older agent.
    upgrade(c, m);
    works(m, "postgres-2");
    m.kill();
    m.program = binary().into();
    m.up();
    works(m, "postgres-1");
    let old = b.show(m);
    assert!(old["protocol"] == mainstay_rpc::OLDEST_PROTOCOL, "{old}");
    assert!(old["status_reason"].as_str().unwrap().contains("older version"), "{old}");
    works(m, "postgres-3");
    upgrade(b, m);

    for host in ["a", "b", "c"] {
        let why = || m.cli(&["host", "show", host])["status_reason"].as_str().map(String::from);
        m.cli(&["host", "replace-gateway", host, "--yes"]);
        until("it is of this version", || saw(why()).is_none());
        wait_for_candidates(m, "postgres", 2);
    }
    works(m, "postgres-1");
    checked.expect_takeover("the primary's host is cut off", || b.set_link_up(false));
    b.set_link_up(true);
    until("it is back", || {
        b.show(m)["status"] == "ready" && !placement(m, "postgres").contains("@b*")
    });
    wait_for_candidates(m, "postgres", 2);
    checked.assert_passes();
}
