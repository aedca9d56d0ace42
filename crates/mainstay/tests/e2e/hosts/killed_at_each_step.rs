//! Node operations on three hosts, under load, with the control plane and an agent killed at each
//! step. Each operation is finished or undone, and nothing is lost or left over.

use crate::{
    faults::{
        killed_at_each_step::{wait_for_end, wait_for_step},
        nodes::assert_none_lost,
    },
    support::{
        Mainstay,
        durability::{start_fleet, wait_for_candidates},
        fleet::{Fleet, placement},
        sql_load,
    },
};
use mainstay_testkit::until;
use std::{io::Write, time::Duration};

const CLUSTER: &str = "postgres";

/// A node that is not the primary, on one of the other hosts if there is one.
fn replica(m: &Mainstay) -> String {
    let replicas = m.nodes(CLUSTER).into_iter().filter(|node| node["role"] == "replica");
    replicas.max_by_key(|node| (node["host"] == "b", node["host"] == "c")).unwrap()["name"]
        .as_str()
        .unwrap()
        .into()
}

fn at_each_step(fleet: &mut Fleet, verb: &str, before: impl Fn(&Mainstay)) {
    let Fleet { m, b, c, .. } = fleet;
    let words =
        |m: &Mainstay, last: &str| format!("{} --yes {last}", verb.replace("NODE", &replica(m)));
    let cli = |m: &Mainstay, words: String| m.cli(&Vec::from_iter(words.split(' ')));
    before(m);
    let plan = cli(m, words(m, "--dry-run"));
    for step in plan["steps"].as_array().unwrap().iter().map(|step| step["name"].as_str().unwrap())
    {
        before(m);
        let operation = cli(m, words(m, "--no-wait"))["id"].as_str().unwrap().to_string();
        wait_for_step(m, &operation, step);
        m.kill();
        b.kill_agent();
        m.up();
        b.start(m);
        let ended = wait_for_end(m, &operation);
        let _ = writeln!(
            std::io::stderr(),
            "{verb}, killed at {step}: {}; {}",
            ended["status"],
            placement(m, CLUSTER)
        );
        until("all nodes run", || m.nodes(CLUSTER).iter().all(|node| node["status"] == "running"));
        let directories =
            || m.node_and_tmp_entries().len() + b.node_directories() + c.node_directories();
        until("nothing is left over", || directories() == m.nodes(CLUSTER).len());
    }
}

/// Once no operation is under way.
fn with_nodes(m: &Mainstay, count: usize) {
    until("it has so many nodes", || match m.nodes(CLUSTER).len().cmp(&count) {
        std::cmp::Ordering::Less => m.try_cli(&["node", "add", CLUSTER]).code < 0,
        std::cmp::Ordering::Greater => {
            m.try_cli(&["node", "remove", CLUSTER, &replica(m), "--yes"]).code < 0
        }
        std::cmp::Ordering::Equal => m
            .cli(&["operation", "list"])
            .as_array()
            .unwrap()
            .iter()
            .all(|o| !o["finished_at"].is_null()),
    });
}

#[test]
#[ignore = "it takes minutes; make soak runs it"]
fn every_step_ends() {
    let Some(mut fleet) = start_fleet(&[CLUSTER], None) else { return };
    fleet.m.psql(CLUSTER, "create table w(n bigint primary key)");
    let load = sql_load(fleet.m.credentials(CLUSTER));
    // A drain is a move of each node.
    for (verb, nodes) in [
        ("node promote postgres NODE", 3),
        ("node restart postgres NODE", 3),
        ("cluster resync postgres --node NODE", 3),
        ("node remove postgres NODE", 3),
        ("node add postgres", 2),
        ("node move postgres NODE", 2),
    ] {
        at_each_step(&mut fleet, verb, |m| with_nodes(m, nodes));
    }
    wait_for_candidates(&fleet.m, CLUSTER, 1);
    assert_none_lost(
        &load.end(),
        &fleet.m.psql(CLUSTER, "select n from w").lines().map(|n| n.parse().unwrap()).collect(),
    );
}

#[test]
#[ignore = "it takes minutes; make soak runs it"]
fn nobody_takes_over_under_a_restore() {
    let Some(Fleet { m, b, .. }) = &mut start_fleet(&[CLUSTER], None) else { return };
    wait_for_candidates(m, CLUSTER, 2);
    m.psql(CLUSTER, "create table w as select 1 n");
    let backup = m.cli(&["backup", "create", CLUSTER]);
    m.psql(CLUSTER, "update w set n = 2");
    let restore =
        ["restore", "run", backup["id"].as_str().unwrap(), "--to", CLUSTER, "--yes", "--no-wait"];
    let operation = m.cli(&restore)["id"].as_str().unwrap().to_string();
    wait_for_step(m, &operation, "swap");
    b.cut_power();
    std::thread::sleep(Duration::from_secs(12));
    assert!(placement(m, CLUSTER).contains("@b*"));
    b.start(m);
    // It may have waited for a decision meanwhile.
    until("it has ended", || {
        m.try_cli(&["operation", "retry", &operation]).code >= 0
            && !m.cli(&["operation", "show", &operation])["finished_at"].is_null()
    });
    let expected = if wait_for_end(m, &operation)["status"] == "succeeded" { "1" } else { "2" };
    until("it serves", || m.credentials(CLUSTER).psql("select n from w").out.trim() == expected);
    assert!(placement(m, CLUSTER).contains("@b*"));
}
