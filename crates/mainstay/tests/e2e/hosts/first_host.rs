//! Loss of the first host: an alert is sent, nodes on other hosts stay accessible through their
//! agents, and a recovery on a new machine adopts those hosts.

mod duplicate_identity;
mod replaced;

use crate::{
    faults::webhooks::Receiver,
    storage::recover::{RecoveryStorage, back_up_control_plane},
    support::{
        CommandOutput, Mainstay, binary, decode_output,
        durability::{CheckedLoad, start_fleet_with, wait_for_candidates},
        fleet::{FIRST_HOST, Fleet, placement},
        lose_data_dir,
    },
};
use mainstay_testkit::{saw, until};
use serde_json::Value;
use std::process::Command;

fn alert(m: &Mainstay, kind: &str) -> Option<String> {
    sentence(&m.try_cli(&["alert", "list"]), kind)
}

/// `None` also if the list failed, as it does while Mainstay restarts.
fn sentence(alerts: &CommandOutput, kind: &str) -> Option<String> {
    let all: Value = serde_json::from_str(&alerts.out).ok()?;
    Some(all.as_array()?.iter().find(|alert| alert["kind"] == kind)?["sentence"].as_str()?.into())
}

/// `mainstay agent VERB NODE` on the machine of `m`.
fn on_node(m: &Mainstay, verb: &str, node: &str) -> CommandOutput {
    decode_output(
        Command::new(binary())
            .args(["agent", verb, node, "--output", "json", "--data-dir"])
            .arg(m.data())
            .output()
            .unwrap(),
    )
}

/// Asks at the URL that `agent open-node` has printed.
fn query(opened: &CommandOutput, sql: &str) -> String {
    assert_eq!(opened.code, 0, "{opened:?}");
    let login = opened.json();
    let mut psql = Command::new("psql");
    psql.args(["-XAtq", login["url"].as_str().unwrap(), "-c", sql])
        .env("PGPASSWORD", login["password"].as_str().unwrap());
    let answer = decode_output(psql.output().unwrap());
    assert_eq!(answer.code, 0, "{answer:?}");
    answer.out.trim().into()
}

#[test]
fn its_loss_is_told_and_a_recovery_restarts_no_database() {
    let periods = ["--task-period=heartbeat=1s", "--task-period=first_host_backups=1s"];
    let Some(mut fleet) = start_fleet_with(binary(), &[], &periods, None) else { return };
    let alerts = Receiver::at(FIRST_HOST, 0, false);
    let heartbeats = Receiver::at(FIRST_HOST, 0, false);
    fleet.m.cli(&[
        "notifier",
        "add",
        "ops",
        "--kind",
        "webhook",
        "--url",
        &alerts.url(),
        "--events",
        "all",
    ]);
    fleet.m.cli(&[
        "notifier",
        "add",
        "ping",
        "--kind",
        "webhook",
        "--url",
        &heartbeats.url(),
        "--events",
        "heartbeat",
    ]);
    for cluster in ["postgres", "second"] {
        fleet.m.cli(&["cluster", "create", cluster, "--engine", "postgres", "--replicas", "2"]);
        wait_for_candidates(&fleet.m, cluster, 2);
    }
    assert!(placement(&fleet.m, "postgres").contains("@a*"), "primaries are spread");
    assert!(placement(&fleet.m, "second").contains("@b*"), "primaries are spread");
    let checked = CheckedLoad::start(&fleet, "postgres", false);
    let Fleet { m, b, c, .. } = &mut fleet;
    m.cli(&["backup", "create", "second"]);
    let named =
        until("the backups on the first host are named", || alert(m, "backups_on_first_host"));
    assert!(named.contains("second"), "{named}");
    until("heartbeats come", || heartbeats.count("heartbeat") >= 2);
    assert_eq!(alerts.count("Mainstay is running"), 0);
    let kept = RecoveryStorage::create(m);
    back_up_control_plane(m);
    let servers = || [b.pids("bin/postgres"), c.pids("bin/postgres")];
    let before = servers();

    checked.expect_takeover("the first host is lost", || lose_data_dir(m));
    until("another host tells of it", || alerts.count("has not heard from Mainstay") > 0);
    let status = decode_output(b.mainstay().arg("status").output().unwrap());
    assert!(status.code == 0, "{status:?}");
    assert!(status.out.contains("has been silent"), "{status:?}");
    assert!(status.out.contains("took over from postgres-1"), "{status:?}");
    // The second host that watches has had its turn.
    std::thread::sleep(std::time::Duration::from_secs(13));
    assert_eq!(alerts.count("has not heard from Mainstay"), 1);

    let back = kept.recovered(&m.data(), &["--control-plane"]);
    assert!(back.code == 0, "{back:?}");
    assert!(back.err.contains("are taken back"), "{back:?}");
    m.up();
    let primary = checked.primary();
    until("etcd runs anew", || {
        saw(m.cli(&["coordination", "show"]))["sentence"] == "etcd runs on three hosts"
    });
    until("the alert is resolved", || alerts.count("hears from") > 0);
    assert_eq!(
        [alerts.count("hears from a new Mainstay on"), alerts.count("hears from Mainstay again")],
        [1, 0]
    );
    until("the takeover is recorded", || !placement(m, "postgres").contains("@a*"));
    for (cluster, node) in [("postgres", "postgres-1"), ("second", "second-3")] {
        assert!(placement(m, cluster).contains(&format!("{node}@a")), "{}", placement(m, cluster));
        until("no operation is in the way", || {
            saw(m.try_cli(&["cluster", "resync", cluster, "--node", node, "--yes"])).code == 0
        });
        wait_for_candidates(m, cluster, 2);
    }
    assert_eq!((servers(), checked.primary()), (before, primary));
    checked.assert_passes();
}

#[test]
fn nodes_that_run_without_a_known_cluster_are_an_alert() {
    let mut m = Mainstay::start_with(&["--task-period=unknown_nodes=1s"]);
    m.cli(&["cluster", "create", "memo", "--engine", m.redis_engine()]);
    assert_eq!(alert(&m, "unknown_nodes"), None);
    m.kill();
    for name in ["mainstay.db", "mainstay.db-wal", "mainstay.db-shm"] {
        let _ = std::fs::remove_file(m.data().join(name));
    }
    m.up();
    let sentence = until("it is told", || alert(&m, "unknown_nodes"));
    assert!(sentence.contains("memo-1"), "{sentence}");
    assert!(sentence.contains("recover --control-plane"), "{sentence}");
}

#[test]
fn a_replica_that_became_writable_is_not_resynced() {
    let m = Mainstay::start();
    m.cli(&["cluster", "create", "shop", "--engine", "postgres", "--replicas", "1"]);
    let replica = m.nodes("shop").into_iter().find(|node| node["role"] == "replica").unwrap();
    let data = m.data().join("nodes").join(replica["id"].as_str().unwrap()).join("data");
    // This is what `pg_ctl promote` does.
    std::fs::write(data.join("promote"), "").unwrap();
    let pid = std::fs::read_to_string(data.join("postmaster.pid"))
        .unwrap()
        .lines()
        .next()
        .unwrap()
        .parse()
        .unwrap();
    rustix::process::kill_process(
        rustix::process::Pid::from_raw(pid).unwrap(),
        rustix::process::Signal::USR1,
    )
    .unwrap();
    let opened = on_node(&m, "open-node", "shop-2");
    until("the replica is writable", || query(&opened, "select pg_is_in_recovery()") == "f");
    query(&opened, "create table only_here as select 1 n");

    let refused = m.try_cli(&["cluster", "resync", "shop", "--yes"]);
    assert!(refused.code != 0, "{refused:?}");
    assert!(refused.err.contains("agent open-node shop-2"), "{refused:?}");
    assert_eq!(query(&opened, "select n from only_here"), "1");
    assert_eq!(m.try_cli(&["node", "remove", "shop", "shop-2", "--yes"]).code, 4);
    m.cli(&["node", "remove", "shop", "shop-2", "--allow-data-loss", "--yes"]);
}
