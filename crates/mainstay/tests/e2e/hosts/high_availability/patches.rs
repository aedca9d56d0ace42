//! Mainstay restarts its own PostgreSQL and etcd after their packages were updated.

use super::{HOSTS, Installation, packages::Packages};
use crate::support::durability::{CheckedLoad, wait_for_candidates};
use jiff::{Timestamp, tz::TimeZone};
use mainstay_testkit::until;

#[test]
fn its_own_postgres_and_etcd_are_restarted_in_the_window() {
    let Some(packages) = Packages::copy(&[]) else { return };
    let Some(installation) = Installation::with_packages(&packages, None) else { return };
    let m = &installation.fleet.m;
    let create = "cluster create postgres --engine postgres --version 15 --replicas 2 --host b,c,a";
    m.cli(&Vec::from_iter(create.split(' ')));
    wait_for_candidates(m, "postgres", 2);
    installation.add_storage("vault", &installation.minio);
    let hour = Timestamp::now().to_zoned(TimeZone::UTC).hour();
    let window = |from: i8| format!("--window={}-{}", (hour + from) % 24, (hour + from + 3) % 24);
    let shown = m.cli(&["control-plane", "ha", "on", &window(5), "--time-zone=UTC"]);
    assert!(shown["version"].as_str().unwrap().starts_with("17."), "{shown}");
    let checked = CheckedLoad::start(&installation.fleet, "postgres", false);

    packages.update();
    assert_eq!(packages.count_outdated()[0], HOSTS.len());
    m.cli(&["control-plane", "ha", "on", &window(0)]);
    let last = until("the window has a result", || {
        let shown = installation.json(installation.leader(), "control-plane ha show");
        Some(shown["last_maintenance"].clone()).filter(|last| last.is_object())
    });
    assert_eq!(last["result"], "done", "{last}");
    assert_eq!(packages.count_outdated()[1], 0);
    until("every member of etcd has restarted", || packages.count_outdated()[0] == 0);
    let leader = installation.wait_until_ready();
    let alerts = installation.json(leader, "alert list --state=all").to_string();
    assert!(!alerts.contains("primary_lost") && !alerts.contains("maintenance_"), "{alerts}");
    checked.assert_passes();
}
