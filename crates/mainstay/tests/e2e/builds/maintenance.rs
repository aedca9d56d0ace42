//! Patches in a maintenance window, from a channel that gains releases.

use super::{
    accepting,
    channel::{Channel, Release},
    words,
};
use crate::support::{Mainstay, clients, redis_load};
use mainstay_testkit::{saw, until, until_within};
use serde_json::Value;
use std::{collections::BTreeSet, time::Duration};

/// With their numbers of nodes.
const CLUSTERS: [(&str, usize); 2] = [("pair", 2), ("solo", 1)];

/// Gives both clusters a window that is open for about `hours`, and waits for its result.
fn pass_window(m: &Mainstay, hours: i8, result: &str) {
    let hour = jiff::Timestamp::now().to_zoned(jiff::tz::TimeZone::UTC).hour();
    let window = format!("{hour}-{}", (hour + hours) % 24);
    for (name, _) in CLUSTERS {
        m.cli(&words(&format!(
            "cluster maintenance {name} --window {window} --time-zone UTC --auto-upgrade on"
        )));
    }
    for (name, nodes) in CLUSTERS {
        let last = || m.cli(&["cluster", "maintenance", name])["last_maintenance"].clone();
        until_within(Duration::from_secs(240), "the window has its result", || {
            saw(last())["result"] == result
        });
        clients::wait_until_running(m, name, nodes);
    }
}

fn alerts(m: &Mainstay, cluster: &str) -> Vec<Value> {
    let shown = m.cli(&["cluster", "show", cluster]);
    shown["alerts"]
        .as_array()
        .unwrap()
        .iter()
        .filter(|alert| alert["kind"] == "maintenance_failed")
        .cloned()
        .collect()
}

#[track_caller]
fn serves(m: &Mainstay, cluster: &str, version: &str) {
    assert_eq!(m.cli(&["cluster", "show", cluster])["version"], version);
    let info = m.redis(cluster, &["info", "server"]);
    assert!(info.contains(&format!("valkey_version:{version}")), "{info}");
}

#[test]
fn a_window_takes_back_a_broken_build_and_applies_the_next() {
    let mut channel = Channel::start();
    let first = channel.version.clone();
    let m = Mainstay::start_with(&["--engine-mirror", channel.url()]);
    m.cli(&accepting("cluster create pair --engine valkey --version 9 --replicas 1 --yes"));
    m.cli(&accepting("cluster create solo --engine valkey --version 9"));
    let loads = CLUSTERS.map(|(name, _)| (name, redis_load(m.credentials(name))));

    let broken = channel.publish(Release::Broken);
    pass_window(&m, 3, "failed");
    for (name, load) in &loads {
        load.wait_for_writes(20);
        serves(&m, name, &first);
        until("the alert names the build", || {
            saw(alerts(&m, name))
                .iter()
                .any(|alert| alert["sentence"].to_string().contains(&broken))
        });
    }
    pass_window(&m, 4, "skipped");

    let patched = channel.publish(Release::Patch);
    pass_window(&m, 5, "done");
    for (name, load) in loads {
        load.wait_for_writes(20);
        serves(&m, name, &patched);
        let acknowledged = load.end();
        let keys = m.redis(name, &["keys", "w:*"]);
        let keys: BTreeSet<&str> = keys.split_whitespace().collect();
        let lost: Vec<u64> = acknowledged
            .into_iter()
            .filter(|n| !keys.contains(format!("w:{n}").as_str()))
            .collect();
        assert_eq!(lost, [0u64; 0], "{name}");
        assert!(m.cli(&["backup", "list", name]).to_string().contains("before maintenance"));
        until("the alert is over", || saw(alerts(&m, name)).is_empty());
    }
}
