//! Many clusters on three hosts: the CPU cost of maintaining their roles, and simultaneous
//! failovers when a host is lost. `make soak` runs it. `MAINSTAY_CLUSTERS` sets the number of
//! clusters (default 45, because two cores run all three hosts).

use crate::support::{fleet::Fleet, unpacked_dir};
use mainstay_testkit::until;
use serde_json::Value;
use std::{
    collections::BTreeMap,
    io::Write,
    time::{Duration, Instant},
};

const KINDS: [&str; 5] =
    ["bin/etcd", "agent run", "mainstay up", "mainstay gateway", "valkey-server"];

/// Seconds of processor time so far, of each kind of process on all hosts.
fn used(fleet: &Fleet) -> BTreeMap<&'static str, f64> {
    let of = |kind: &'static str| {
        let first = fleet
            .m
            .processes()
            .into_iter()
            .filter(|(_, line)| line.contains(kind))
            .map(|(pid, _)| pid);
        let others = [&fleet.b, &fleet.c]
            .into_iter()
            .flat_map(|host| host.pids(kind))
            .map(|pid| pid.as_raw_nonzero().get());
        let ticks = |pid: i32| {
            let stat = std::fs::read_to_string(format!("/proc/{pid}/stat")).unwrap_or_default();
            stat.rsplit(") ")
                .next()
                .unwrap()
                .split(' ')
                .skip(11)
                .take(2)
                .map(|ticks| ticks.parse::<f64>().unwrap())
                .sum::<f64>()
        };
        (kind, first.chain(others).map(ticks).sum::<f64>() / 100.0)
    };
    KINDS.map(of).into()
}

fn primary_host(cluster: &Value) -> &Value {
    &cluster["nodes"].as_array().unwrap().iter().find(|node| node["role"] == "primary").unwrap()["host"]
}

#[test]
#[ignore = "it takes minutes; make soak runs it"]
fn many_clusters_keep_their_roles_and_fail_over_together() {
    let count: usize = std::env::var("MAINSTAY_CLUSTERS").map_or(45, |n| n.parse().unwrap());
    let flags = ["etcd", "valkey"]
        .map(|name| Some(format!("--engine-dir={}", unpacked_dir(name)?.display())));
    let [Some(etcd), Some(valkey)] = &flags else { return };
    let Some(mut fleet) = Fleet::start(&[etcd, valkey]) else { return };
    let m = &fleet.m;
    let begun = Instant::now();
    std::thread::scope(|scope| {
        for (lane, hosts) in ["a,b", "b,c", "c,a"].into_iter().enumerate() {
            scope.spawn(move || {
                for n in (lane..count).step_by(3) {
                    m.cli(&[
                        "cluster",
                        "create",
                        &format!("kv-{n}"),
                        "--engine",
                        "valkey",
                        "--replicas",
                        "1",
                        "--host",
                        hosts,
                    ]);
                }
            });
        }
    });
    let created = begun.elapsed();
    (count - 3..count)
        .for_each(|n| crate::support::durability::wait_for_candidates(m, &format!("kv-{n}"), 1));

    let before = used(&fleet);
    let since = Instant::now();
    std::thread::sleep(Duration::from_secs(20));
    let cores: Vec<_> = used(&fleet)
        .iter()
        .map(|(kind, now)| {
            format!("{kind} {:.2}", (now - before[kind]) / since.elapsed().as_secs_f64())
        })
        .collect();
    // Past the capture, as these are the figures of the manual.
    let _ = writeln!(
        std::io::stderr(),
        "{count} clusters, created in {created:.0?}; cores at rest: {}",
        cores.join(", ")
    );
    let on_b = |fleet: &Fleet| {
        let all = fleet.m.cli(&["cluster", "list"]);
        assert_eq!(all.as_array().unwrap().len(), count);
        all.as_array().unwrap().iter().filter(|cluster| primary_host(cluster) == "b").count()
    };
    let primaries = on_b(&fleet);
    let alerts = m.cli(&["alert", "list"]).to_string();
    assert!(
        primaries == (1..count).step_by(3).count(),
        "roles changed without a failure: {alerts}"
    );
    assert!(!alerts.contains("primary_lost"), "roles changed without a failure: {alerts}");

    let cut = Instant::now();
    fleet.b.cut_power();
    until("all primaries of the lost host are replaced", || on_b(&fleet) == 0);
    let _ = writeln!(
        std::io::stderr(),
        "{primaries} primaries lost at once are shown as replaced after {:.1?}",
        cut.elapsed()
    );
}
