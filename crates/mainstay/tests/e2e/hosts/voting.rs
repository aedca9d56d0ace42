//! Clusters whose nodes vote, on three hosts that cannot see each other's files.

use crate::support::{
    Credentials, Load, Mainstay,
    clients::{Client, Kind, restore, run_when_unlocked, wait_until_running},
    fleet::{FIRST_HOST, Fleet, placement},
    unpacked_dir,
};
use mainstay_testkit::{assert_fast, until};
use rustix::thread::{LinkNameSpaceType, move_into_link_name_space};
use std::{
    collections::BTreeSet,
    fs::File,
    os::fd::AsFd,
    sync::mpsc,
    time::{Duration, Instant},
};

pub fn fleet_with(engines: &[&str]) -> Option<Fleet> {
    let flag = |engine: &&str| Some(format!("--engine-dir={}", unpacked_dir(engine)?.display()));
    let flags: Vec<String> = engines.iter().map(flag).collect::<Option<_>>()?;
    Fleet::start_with(
        &Vec::from_iter(flags.iter().map(String::as_str)),
        &["--endpoint-address", FIRST_HOST],
    )
}

pub fn survives_host_loss(m: &Mainstay, cluster: &str) -> bool {
    m.cli(&["cluster", "show", cluster])["survives_host_loss"] == true
}

/// A new client tries every second, as one may wait long for a host that is gone. Returns the first
/// number that is acknowledged.
fn next_write(client: &Client, first: u64) -> (u64, Duration) {
    let (acknowledge, acknowledged) = mpsc::channel();
    let begun = Instant::now();
    let attempt = |n| {
        let client = client.clone();
        let acknowledge = acknowledge.clone();
        // Kafka's client would first ask the controller for the topic, which a producer does not.
        let write = move || {
            if client.kind == Kind::Kafka {
                client.kafka(&[&format!("publish numbers {n}")]).is_some()
            } else {
                client.write(n)
            }
        };
        std::thread::spawn(move || write() && acknowledge.send(n).is_ok());
        acknowledged.recv_timeout(Duration::from_secs(1)).ok()
    };
    ((first..first + 180).find_map(attempt).expect("no write is acknowledged"), begun.elapsed())
}

fn load(client: &Client, first: u64) -> Load {
    let client = client.clone();
    let load = Load::start(move |n| {
        (client.write(first + n), std::thread::sleep(Duration::from_millis(300))).0
    });
    load.wait_for_writes(2);
    load
}

/// Whether a client on `c` gets a write acknowledged through that host's endpoint.
fn writes_on_c(namespace: &str, client: &Client, n: u64) -> bool {
    let namespace = File::open(namespace).unwrap();
    let (tell, told) = mpsc::channel();
    let client = Client {
        login: Credentials { host: "10.77.0.3".into(), ..client.login.clone() },
        ..client.clone()
    };
    std::thread::spawn(move || {
        move_into_link_name_space(namespace.as_fd(), Some(LinkNameSpaceType::Network)).unwrap();
        tell.send(client.write(n))
    });
    told.recv_timeout(Duration::from_secs(15)).unwrap_or(false)
}

/// `election` is how long the engine itself waits for a silent node, at least 10 s.
fn keeps_its_writes(engine: &str, election: u64) {
    let Some(mut fleet) = fleet_with(&[engine]) else { return };
    let [_, _, of_c] = fleet.namespaces();
    let Fleet { m, b, c, .. } = &mut fleet;
    let is_whole = |m: &Mainstay| {
        (
            wait_until_running(m, "shop", 3),
            until("it would survive", || survives_host_loss(m, "shop")),
        )
    };
    m.cli(&[
        "cluster", "create", "shop", "--engine", engine, "--mode", "cluster", "--hosts", "b,c,c",
    ]);
    let client = Client::for_cluster(m, "shop");
    let mut written = BTreeSet::from([0]);
    // So that no write gets by without the lost node.
    assert!(
        client.kind != Kind::OpenSearch
            || client.http("PUT", "/numbers", r#"{"settings":{"number_of_replicas":2}}"#).is_some()
    );
    until("it serves", || client.write(0));
    assert!(!survives_host_loss(m, "shop"));
    run_when_unlocked(m, &["node", "move", "shop", "shop-3", "--host", "a", "--yes"]);
    assert_eq!(placement(m, "shop").replace('*', ""), "shop-1@b shop-2@c shop-4@a");
    is_whole(m);
    assert!(
        client.kind != Kind::RabbitMq
            || client.amqp(&["declare events stream", "publish events first"]).is_some()
    );
    assert!(
        client.kind != Kind::RabbitMq
            || m.try_cli(&["node", "move", "shop", "shop-1", "--host", "a", "--dry-run"])
                .err
                .contains("events")
    );
    assert!(writes_on_c(&of_c, &client, 1));
    assert!(written.insert(1));

    let writer = load(&client, 1000);
    b.set_link_up(false);
    b.cut_power();
    let (n, took) = next_write(&client, 2000);
    assert_fast(
        &format!("writes after a lost host of {engine}"),
        took,
        Duration::from_secs(election),
    );
    until("it is told", || {
        !survives_host_loss(m, "shop")
            && m.cli(&["cluster", "show", "shop"])["status"] == "degraded"
    });
    b.set_link_up(true);
    b.start(m);
    // MySQL needs 5 s to notice that it does not hear a node that has just joined. Until then, it
    // survives no second failure.
    until("it stays whole", || {
        (0..10)
            .all(|_| (std::thread::sleep(Duration::from_secs(1)), survives_host_loss(m, "shop")).1)
    });

    c.set_link_up(false);
    assert!(!writes_on_c(&of_c, &client, 2), "a minority has acknowledged a write");
    written.extend([n, next_write(&client, 3000).0]);
    c.set_link_up(true);
    is_whole(m);
    writer.wait_for_writes(2);

    let ending = std::thread::spawn(|| writer.end());
    [&mut *b, &mut *c].into_iter().for_each(|host| host.cut_power());
    m.cut_power();
    m.up();
    [&mut *b, &mut *c].into_iter().for_each(|host| host.start(m));
    is_whole(m);
    written.extend(ending.join().unwrap().iter().map(|n| 1000 + n));
    client.assert_contains(&written);
    assert!(
        client.kind != Kind::RabbitMq || client.amqp(&["first events"]).as_deref() == Some("first")
    );

    let backup = until("the start has ended", || {
        Some(m.try_cli(&["backup", "create", "shop"]))
            .filter(|output| !output.err.contains("is locked by"))
    })
    .json();
    client.delete_all();
    restore(m, &backup, "--to", "shop");
    is_whole(m);
    // Its backups of running nodes have the queue, but no messages.
    client.assert_contains(&if client.kind == Kind::RabbitMq { BTreeSet::new() } else { written });
    until("it serves", || client.write(3));
}

macro_rules! engines {
    ($($test:ident: $engine:literal, $election:literal;)*) => {$(
        #[test]
        #[ignore = "it takes minutes; make soak runs it"]
        fn $test() {
            keeps_its_writes($engine, $election);
        }
    )*};
}

engines! {
    galera_keeps_its_writes: "mariadb", 10;
    mysql_keeps_its_writes: "mysql", 10;
    etcd_keeps_its_writes: "etcd", 10;
    rabbitmq_keeps_its_writes: "rabbitmq", 20;
    opensearch_keeps_its_writes: "opensearch", 45;
    kafka_keeps_its_writes: "kafka", 25;
}

#[test]
fn a_cluster_on_one_host_is_spread_and_a_host_is_drained() {
    let Some(fleet) = fleet_with(&["etcd"]) else { return };
    let m = &fleet.m;
    m.cli(&["cluster", "create", "shop", "--engine", "etcd", "--replicas", "2", "--host", "b"]);
    let client = Client::for_cluster(m, "shop");
    let shown = m.cli(&["cluster", "show", "shop"]);
    assert!(shown["mode"] == "multi-primary", "{shown}");
    assert!(shown["mode_label"] == "cluster", "{shown}");
    assert!(shown["survives_host_loss"] == false, "{shown}");
    let writer = load(&client, 0);
    run_when_unlocked(m, &["node", "move", "shop", "shop-2", "--yes"]);
    run_when_unlocked(m, &["node", "move", "shop", "shop-3", "--yes"]);
    until("it would survive", || survives_host_loss(m, "shop"));
    let spare = fleet.add("d", 4);
    run_when_unlocked(m, &["host", "drain", "b", "--yes"]);
    until("it would survive", || survives_host_loss(m, "shop"));
    assert_eq!((fleet.b.node_directories(), spare.node_directories()), (0, 1));
    writer.wait_for_writes(2);
    client.assert_contains(&writer.end().into_iter().collect());
}
