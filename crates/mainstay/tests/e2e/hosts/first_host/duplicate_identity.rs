//! Two machines have the identity of one host: the old first host after a recovery, or a clone.

use super::{alert, on_node, query, sentence};
use crate::{
    storage::recover::{RecoveryStorage, back_up_control_plane},
    support::{
        CommandOutput, decode_output,
        durability::wait_for_candidates,
        fleet::{Fleet, Machine, placement, token},
        unpacked_dir,
    },
};
use mainstay_testkit::{saw, until};
use std::{path::Path, process::Command};

fn with_etcd(for_up: &[&str]) -> Option<Fleet> {
    Fleet::start_with(&[&format!("--engine-dir={}", unpacked_dir("etcd")?.display())], for_up)
}

fn on(machine: &Machine, args: &[&str]) -> CommandOutput {
    decode_output(machine.mainstay().args(args).args(["--output", "json"]).output().unwrap())
}

fn copy(from: &Path, to: &Path) {
    assert!(Command::new("cp").arg("-a").arg(from).arg(to).status().unwrap().success());
}

/// Waits until the replica on one of the machines has replaced `shop-1`, and the others follow it.
fn wait_for_takeover(machines: &[&Machine]) {
    for machine in machines {
        until("a replica takes over", || {
            let status = saw(on(machine, &["status"])).json();
            let primary = &status["primaries"][0];
            let seen = &status["nodes"][0]["seen"];
            let has_role = seen["role"] == "primary" || seen["link_up"] == true;
            primary["replaced"][0] == "shop-1" && primary["is_open"] == true && has_role
        });
    }
}

/// The first host is lost, and recovered on `d` from the storage as it was at the last `copied`.
fn recover_on(d: &mut Machine, kept: &RecoveryStorage) {
    let back = kept.recovered(&d.data, &["--control-plane"]);
    assert_eq!(back.code, 0, "{back:?}");
    d.spawn(&["up", "--host-address", "10.77.0.4", "--task-period=unknown_nodes=1s"], &[]);
    until("etcd runs anew", || {
        saw(on(d, &["coordination", "show"])).out.contains("etcd runs on three hosts")
    });
}

#[test]
fn a_take_over_keeps_a_new_primary_of_which_etcd_does_not_tell() {
    let Some(mut fleet) = with_etcd(&[]) else { return };
    let mut d = fleet.add_empty("d", 4);
    let m = &mut fleet.m;
    // A second replica with later writes would hold the old primary back.
    m.cli(&["cluster", "create", "shop", "--engine=postgres", "--replicas=1", "--host=a,b"]);
    wait_for_candidates(m, "shop", 1);
    let kept = RecoveryStorage::create(m);
    back_up_control_plane(m);
    m.cut_power();
    wait_for_takeover(&[&fleet.b]);
    recover_on(&mut d, &kept);
    // This pauses the leader record.
    until("failover is off", || saw(on(&d, &["cluster", "failover", "shop", "off"])).code == 0);
    let login = on(&d, &["cluster", "credentials", "shop"]).json();
    until("the new primary takes a write", || {
        let mut psql = d.command("psql");
        psql.args([login["url"].as_str().unwrap(), "-c", "create table late as select 1 n"]);
        saw(decode_output(psql.output().unwrap())).code == 0
    });

    m.spawn();
    until("it knows", || alert(m, "control_plane_replaced"));
    m.cli(&["host", "take-over", "--yes"]);
    until("the failover is recorded", || !saw(placement(m, "shop")).contains("@a*"));
    until("the cluster serves, with that write", || {
        saw(m.credentials("shop").psql("insert into late values (2)")).code == 0
    });
}

#[test]
fn the_hosts_refuse_the_old_first_host_until_it_takes_over() {
    let Some(mut fleet) = with_etcd(&[]) else { return };
    let mut d = fleet.add_empty("d", 4);
    let m = &mut fleet.m;
    m.cli(&[
        "cluster",
        "create",
        "shop",
        "--engine",
        "postgres",
        "--replicas",
        "2",
        "--host",
        "a,b,c",
    ]);
    wait_for_candidates(m, "shop", 2);
    m.psql("shop", "create table t as select 1 n");
    let kept = RecoveryStorage::create(m);
    back_up_control_plane(m);
    m.cut_power();
    wait_for_takeover(&[&fleet.b, &fleet.c]);
    recover_on(&mut d, &kept);

    // Only the hosts can tell it.
    std::fs::remove_dir_all(kept.storage.join("mainstay-claims")).unwrap();
    std::fs::remove_dir_all(m.data().join("storages/local/mainstay-claims")).unwrap();
    m.spawn();
    let told = until("it knows", || alert(m, "control_plane_replaced"));
    assert!(told.contains("according to host"), "{told}");
    assert_eq!(
        m.try_cli(&["node", "promote", "shop", "shop-2", "--allow-data-loss", "--yes"]).code,
        4
    );
    assert_eq!(query(&on_node(m, "open-node", "shop-1"), "select n from t"), "1");
    assert_eq!(on_node(m, "stop-node", "shop-1").code, 0);

    m.cli(&["host", "take-over", "--yes"]);
    until("the recovered one knows", || {
        sentence(&on(&d, &["alert", "list"]), "control_plane_replaced")
    });
    until("the failover is recorded", || !saw(placement(m, "shop")).contains("@a*"));
    until("the cluster serves", || {
        saw(m.credentials("shop").psql("insert into t values (2)")).code == 0
    });
}

#[test]
fn a_cluster_that_the_recovery_lacks_keeps_serving_and_can_be_saved() {
    let Some(mut fleet) = with_etcd(&["--disable-task=self_backup"]) else { return };
    let mut d = fleet.add_empty("d", 4);
    let Fleet { m, b, c, .. } = &mut fleet;
    let kept = RecoveryStorage::create(m);
    back_up_control_plane(m);
    m.cli(&[
        "cluster",
        "create",
        "late",
        "--engine",
        "postgres",
        "--replicas",
        "1",
        "--host",
        "b,c",
    ]);
    wait_for_candidates(m, "late", 1);
    m.psql("late", "create table t as select 1 n");
    m.cut_power();
    recover_on(&mut d, &kept);
    let told =
        until("the nodes are an alert", || sentence(&on(&d, &["alert", "list"]), "unknown_nodes"));
    assert!(told.contains("agent open-node"), "{told}");
    assert!(!told.contains("recover --control-plane"), "{told}");

    let [primary, replica] = [(&*b, "late-1"), (&*c, "late-2")]
        .map(|(host, node)| on(host, &["agent", "open-node", node]).json());
    let url = primary["url"].as_str().unwrap();
    let password = primary["password"].as_str().unwrap();
    let on_c = |url: &str, sql| {
        decode_output(
            c.command("psql")
                .args(["-XAtq", url, "-c", sql])
                .env("PGPASSWORD", password)
                .output()
                .unwrap(),
        )
    };
    assert_eq!(saw(on_c(url, "insert into t values (2)")).code, 0);
    until("the replica follows", || {
        saw(on_c(replica["url"].as_str().unwrap(), "select count(*) from t")).out.trim() == "2"
    });

    let file = m.dir.join("password");
    std::fs::write(&file, password).unwrap();
    let source =
        ["--from", url, "--password-file", file.to_str().unwrap(), "--tls=off", "--trust-source"];
    let migrate = [&["migration", "start", "saved", "--cutover", "--yes"][..], &source].concat();
    for verb in [&["cluster", "create", "saved", "--engine", "postgres"][..], &migrate] {
        let done = on(&d, verb);
        assert_eq!(done.code, 0, "{done:?}");
    }
    let saved = on(&d, &["cluster", "credentials", "saved"]).json();
    let rows = decode_output(
        d.command("psql")
            .args(["-XAtq", saved["url"].as_str().unwrap(), "-c", "select count(*) from t"])
            .output()
            .unwrap(),
    );
    assert_eq!(rows.out.trim(), "2", "{rows:?}");
    for (host, node) in [(&*b, "late-1"), (&*c, "late-2")] {
        assert_eq!(on(host, &["agent", "stop-node", node]).code, 0);
    }
    until("the alert is resolved", || {
        sentence(&on(&d, &["alert", "list"]), "unknown_nodes").is_none()
    });
}

#[test]
fn clones_stay_out_and_are_named() {
    let Some(fleet) = with_etcd(&[]) else { return };
    let m = &fleet.m;
    until("etcd runs", || {
        saw(m.cli(&["coordination", "show"]))["sentence"] == "etcd runs on three hosts"
    });
    let [mut of_b, mut of_a] =
        [("d", 4, fleet.b.data.clone()), ("e", 5, m.data())].map(|(name, n, original)| {
            let clone = fleet.add_empty(name, n);
            copy(&original, &clone.data);
            // A boot ends all processes. Here the clone would find those of the original.
            std::fs::remove_dir_all(clone.data.join("agent/instances")).unwrap();
            clone
        });

    of_b.spawn(&["agent", "run"], &[]);
    let told = until("the clone is an alert", || alert(m, "host_cloned"));
    assert!(told.contains("10.77.0.4"), "{told}");
    assert!(told.contains("host b"), "{told}");
    let status = on(&of_b, &["status"]).json();
    assert!(status["missing_address"] == "10.77.0.2", "{status}");
    assert!(status["etcd_answers"] == false, "{status}");
    assert!(of_b.pids_by_name("etcd").is_empty(), "{status}");
    let joined = of_b.join(&token(m, "eu"));
    assert!(joined.code != 0, "{joined:?}");
    assert!(joined.err.contains("clone of host b"), "{joined:?}");
    let down =
        decode_output(of_b.mainstay().args(["down", "--engines", "--hand-over"]).output().unwrap());
    assert!(down.err.contains("may be a clone"), "{down:?}");

    of_a.spawn(&["up", "--host-address", "10.77.0.5"], &[]);
    let told = until("the clone of the first host knows", || {
        sentence(&on(&of_a, &["alert", "list"]), "control_plane_replaced")
    });
    assert!(told.contains("clone of the one that runs at 10.77.0.1"), "{told}");
    assert_eq!(fleet.b.show(m)["status"], "ready");
}
