//! Kafka and RabbitMQ go to their next minor version on three nodes under a writer. No confirmed
//! message is lost, and only `--finalize` raises the feature level.

use crate::support::{
    Mainstay,
    clients::{Client, Kind, repository_root, restore, run_when_unlocked, wait_until_running},
};
use mainstay_testkit::{missing, until};
use serde_json::Value;
use std::{
    collections::BTreeSet,
    sync::{
        Arc, Mutex,
        atomic::{AtomicBool, AtomicU64, Ordering},
    },
    thread,
    time::Duration,
};

const KAFKA: [&str; 6] = ["--engine", "kafka", "--version", "4.3", "--set", "heap_size=384MB"];
const KAFKA_LEVELS: [&str; 2] = ["4.3-IV0", "4.4-IV2"];
const RABBITMQ: [&str; 4] = ["--engine", "rabbitmq", "--version", "4.1"];
const RABBITMQ_LEVELS: [&str; 2] = ["khepri_db", "khepri_db rabbitmq_4.2.0"];
const FINALIZE: [&str; 5] = ["cluster", "upgrade", "shop", "--finalize", "--yes"];

/// Starts Mainstay with both versions of an engine, or returns `None` if one is not unpacked.
fn with_both(names: [&str; 2]) -> Option<Mainstay> {
    let mut flags = vec![];
    for name in names {
        let Ok(dir) = repository_root().join(".deps").join(name).canonicalize() else {
            missing(&format!("{name} is not unpacked; scripts/setup.sh test {name} fetches it"));
            return None;
        };
        flags.push(format!("--engine-dir={}", dir.display()));
    }
    Some(Mainstay::start_with(&Vec::from_iter(flags.iter().map(String::as_str))))
}

/// Publishes ten new numbers, and returns them if the cluster has confirmed all.
fn publish(client: &Client) -> Option<Vec<u64>> {
    static NEXT: AtomicU64 = AtomicU64::new(1);
    let first = NEXT.fetch_add(10, Ordering::Relaxed);
    let numbers = Vec::from_iter(first..first + 10);
    let command = numbers.iter().fold("publish numbers".to_string(), |all, n| format!("{all} {n}"));
    let commands = ["declare numbers", command.as_str()];
    let confirmed =
        if client.kind == Kind::Kafka { client.kafka(&commands) } else { client.amqp(&commands) };
    confirmed.map(|_| numbers)
}

/// Runs the command while a client publishes. Returns the confirmed messages, and how many
/// of them were confirmed while the command ran.
fn under_writer(m: &Mainstay, client: &Client, args: &[&str]) -> (BTreeSet<u64>, usize) {
    let written = Arc::new(Mutex::new(BTreeSet::<u64>::new()));
    let is_done = Arc::new(AtomicBool::new(false));
    let writer = thread::spawn({
        let client = client.clone();
        let written = written.clone();
        let is_done = is_done.clone();
        move || {
            while !is_done.load(Ordering::Relaxed) {
                let confirmed = publish(&client).unwrap_or_default();
                written.lock().unwrap().extend(confirmed);
                thread::sleep(Duration::from_millis(500));
            }
        }
    });
    let count = || written.lock().unwrap().len();
    until("messages are confirmed before", || count() > 0);
    let before = count();
    run_when_unlocked(m, args);
    let after = count();
    until("messages are confirmed afterwards", || count() > after);
    is_done.store(true, Ordering::Relaxed);
    writer.join().unwrap();
    wait_until_running(m, "shop", 3);
    let confirmed = written.lock().unwrap().clone();
    (confirmed, after - before)
}

/// Kafka's `metadata.version`, or which flags RabbitMQ's nodes have enabled, of the one that all
/// clusters get and the one of 4.2.
fn level(m: &Mainstay, client: &Client) -> String {
    if client.kind == Kind::Kafka {
        return until("Kafka tells its level", || client.kafka(&["level"]).ok_or("no answer"));
    }
    let enabled = |node: &Value| {
        let home = m.data().join("nodes").join(node["id"].as_str().unwrap());
        let file = std::fs::read_to_string(home.join("data/feature_flags")).unwrap();
        let new = ["khepri_db", "rabbitmq_4.2.0"].into_iter().filter(|flag| file.contains(*flag));
        Vec::from_iter(new).join(" ")
    };
    let distinct: BTreeSet<String> = m.nodes("shop").iter().map(enabled).collect();
    Vec::from_iter(distinct).join(" | ")
}

#[track_caller]
fn shown_with(m: &Mainstay, series: &str) -> Value {
    let shown = m.cli(&["cluster", "show", "shop"]);
    assert!(shown["version"].as_str().unwrap().starts_with(series), "{shown}");
    shown
}

/// Upgrades three nodes and finalizes that, under a writer. `levels` are those before and after.
fn upgrade_and_finalize(m: &Mainstay, client: &Client, to: &str, levels: [&str; 2]) {
    let upgrade = ["cluster", "upgrade", "shop", "--to", to, "--yes"];
    let (mut written, meanwhile) = under_writer(m, client, &upgrade);
    assert!(meanwhile > 0, "no message was confirmed during the upgrade");
    client.assert_contains(&written);
    let shown = shown_with(m, to);
    assert_eq!(shown["pending_upgrade"]["can_finalize"], true, "{shown}");
    assert_eq!(shown["pending_upgrade"]["can_undo"], client.kind == Kind::Kafka, "{shown}");
    assert!(shown["notes"].to_string().contains("--finalize"), "{shown}");
    let unconfirmed = m.try_cli(&["cluster", "upgrade", "shop", "--finalize"]);
    assert!(unconfirmed.err.contains("--yes"), "{unconfirmed:?}");
    assert_eq!(level(m, client), levels[0], "after the upgrade");

    written.extend(under_writer(m, client, &FINALIZE).0);
    client.assert_contains(&written);
    assert_eq!(level(m, client), levels[1], "after finalizing");
    let shown = shown_with(m, to);
    assert!(shown["pending_upgrade"].is_null(), "{shown}");
    for flag in ["--undo", "--finalize"] {
        let refused = m.try_cli(&["cluster", "upgrade", "shop", flag, "--yes"]);
        assert!(refused.err.contains("has no upgrade"), "{flag}: {refused:?}");
    }
}

/// The first node gets new files, and any others join it without data.
fn restore_in_place(m: &Mainstay, nodes: usize) {
    let backup = m.cli(&["backup", "create", "shop"]);
    restore(m, &backup, "--to", "shop");
    wait_until_running(m, "shop", nodes);
}

fn create(m: &Mainstay, nodes: usize, options: &[&str]) -> Client {
    let replicas = (nodes - 1).to_string();
    let create = ["cluster", "create", "shop", "--replicas", replicas.as_str()];
    m.cli(&[create.as_slice(), options].concat());
    wait_until_running(m, "shop", nodes);
    Client::for_cluster(m, "shop")
}

#[test]
fn kafka_goes_from_4_3_to_4_4() {
    let Some(m) = with_both(["kafka43", "kafka"]) else { return };
    let client = create(&m, 3, &KAFKA);
    upgrade_and_finalize(&m, &client, "4.4", KAFKA_LEVELS);
}

#[test]
fn rabbitmq_goes_from_4_1_to_4_2() {
    let Some(m) = with_both(["rabbitmq41", "rabbitmq42"]) else { return };
    let client = create(&m, 3, &RABBITMQ);
    m.cli(&["backup", "create", "shop"]);
    upgrade_and_finalize(&m, &client, "4.2", RABBITMQ_LEVELS);
}

#[test]
#[ignore = "it takes minutes; make soak runs it"]
fn kafka_returns_to_4_3_after_a_restore() {
    let Some(m) = with_both(["kafka43", "kafka"]) else { return };
    let client = create(&m, 1, &KAFKA);
    let mut written = BTreeSet::from_iter(until("it confirms messages", || publish(&client)));
    run_when_unlocked(&m, &["cluster", "upgrade", "shop", "--to", "4.4", "--yes"]);
    restore_in_place(&m, 1);
    assert_eq!(level(&m, &client), KAFKA_LEVELS[0], "after a restore");

    written.extend(until("it confirms messages", || publish(&client)));
    run_when_unlocked(&m, &["cluster", "upgrade", "shop", "--undo", "--yes"]);
    let shown = shown_with(&m, "4.3");
    assert!(shown["pending_upgrade"].is_null(), "{shown}");
    client.assert_contains(&written);
}

/// It has three nodes, because a node that joins must not enable the flags either.
#[test]
#[ignore = "it takes minutes; make soak runs it"]
fn rabbitmq_keeps_its_flags_disabled_in_a_restore() {
    let Some(m) = with_both(["rabbitmq41", "rabbitmq42"]) else { return };
    let client = create(&m, 3, &RABBITMQ);
    m.cli(&["backup", "create", "shop"]);
    run_when_unlocked(&m, &["cluster", "upgrade", "shop", "--to", "4.2", "--yes"]);
    let undo = m.try_cli(&["cluster", "upgrade", "shop", "--undo", "--yes"]);
    assert!(undo.err.contains("cannot use the data"), "{undo:?}");
    restore_in_place(&m, 3);
    assert_eq!(level(&m, &client), RABBITMQ_LEVELS[0], "after a restore");
    run_when_unlocked(&m, &FINALIZE);
    assert_eq!(level(&m, &client), RABBITMQ_LEVELS[1], "after finalizing");
}
