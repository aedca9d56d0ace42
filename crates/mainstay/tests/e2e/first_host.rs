//! The first host dies: somebody is told, the other hosts can be asked, and a new machine takes them back.

use crate::{
    checked::{Checked, is_ready, open_with},
    fleet::{FIRST, Fleet, placed},
    notices::Receiver,
    recover::{Kept, copied},
    support::{Mainstay, binary, lose, said},
};
use mainstay_testkit::{saw, until};

fn alert(m: &Mainstay, kind: &str) -> Option<String> {
    let all = m.cli(&["alert", "list"]);
    Some(all.as_array()?.iter().find(|alert| alert["kind"] == kind)?["sentence"].as_str()?.into())
}

#[test]
fn its_loss_is_told_and_a_recovery_restarts_no_database() {
    let periods = ["--task-period=heartbeat=1s", "--task-period=first_host_backups=1s"];
    let Some(mut fleet) = open_with(binary(), &[], &periods, None) else { return };
    let (alerts, heartbeats) = (Receiver::at(FIRST, 0, false), Receiver::at(FIRST, 0, false));
    fleet.m.cli(&["notifier", "add", "ops", "--kind", "webhook", "--url", &alerts.url(), "--events", "all"]);
    fleet.m.cli(&["notifier", "add", "ping", "--kind", "webhook", "--url", &heartbeats.url(), "--events", "heartbeat"]);
    for cluster in ["postgres", "second"] {
        fleet.m.cli(&["cluster", "create", cluster, "--engine", "postgres", "--replicas", "2"]);
        is_ready(&fleet.m, cluster, 2);
    }
    assert!(placed(&fleet.m, "postgres").contains("@a*") && placed(&fleet.m, "second").contains("@b*"), "primaries are spread");
    let checked = Checked::start(&fleet, "postgres", false);
    let Fleet { m, b, c, .. } = &mut fleet;
    m.cli(&["backup", "create", "second"]);
    let named = until("the backups on the first host are named", || alert(m, "backups_on_first_host"));
    assert!(named.contains("second"), "{named}");
    until("heartbeats come", || heartbeats.count("heartbeat") >= 2);
    assert_eq!(alerts.count("Mainstay is running"), 0);
    let kept = Kept::of(m);
    copied(m);
    let servers = || [b.pids("bin/postgres"), c.pids("bin/postgres")];
    let before = servers();

    checked.see_takeover("the first host is lost", || lose(m));
    until("another host tells of it", || alerts.count("has not heard from Mainstay") > 0);
    let status = said(b.mainstay().arg("status").output().unwrap());
    assert!(status.code == 0 && status.out.contains("has been silent") && status.out.contains("took over from postgres-1"), "{status:?}");
    // The second host that watches has had its turn.
    std::thread::sleep(std::time::Duration::from_secs(13));
    assert_eq!(alerts.count("has not heard from Mainstay"), 1);

    let back = kept.recovered(&m.data(), &["--control-plane"]);
    assert!(back.code == 0 && back.err.contains("are taken back"), "{back:?}");
    m.up();
    let primary = checked.primary();
    until("etcd runs anew", || saw(m.cli(&["coordination", "show"]))["sentence"] == "etcd runs on three hosts");
    until("the alert is resolved", || alerts.count("hears from Mainstay on") == 1);
    until("the takeover is recorded", || !placed(m, "postgres").contains("@a*"));
    for (cluster, node) in [("postgres", "postgres-1"), ("second", "second-3")] {
        assert!(placed(m, cluster).contains(&format!("{node}@a")), "{}", placed(m, cluster));
        until("no operation is in the way", || saw(m.say(&["cluster", "resync", cluster, "--node", node, "--yes"])).code == 0);
        is_ready(m, cluster, 2);
    }
    assert_eq!((servers(), checked.primary()), (before, primary));
    checked.pass();
}

#[test]
fn nodes_that_run_without_a_known_cluster_are_an_alert() {
    let mut m = Mainstay::start_with(&["--task-period=unknown_nodes=1s"]);
    m.cli(&["cluster", "create", "memo", "--engine", m.kv()]);
    assert_eq!(alert(&m, "unknown_nodes"), None);
    m.kill();
    for name in ["mainstay.db", "mainstay.db-wal", "mainstay.db-shm"] {
        let _ = std::fs::remove_file(m.data().join(name));
    }
    m.up();
    let sentence = until("it is told", || alert(&m, "unknown_nodes"));
    assert!(sentence.contains("memo-1") && sentence.contains("recover --control-plane"), "{sentence}");
}
