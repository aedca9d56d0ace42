//! Pairs of failures on real engines and three hosts. The test knows nothing but the commands that
//! `cluster repair` prints. `make test` has one fixed pair. `make soak` has ten for each engine,
//! which `MAINSTAY_SEED` chooses; `MAINSTAY_PAIRS` sets another number. Kafka, RabbitMQ and
//! OpenSearch start slowly, so one cluster of each goes through five fixed pairs. MariaDB and MySQL get
//! both kinds, in `sync` and in `strict` mode.

use crate::{
    hosts::voting::fleet_with,
    support::{
        Mainstay,
        clients::Client,
        durability::signal,
        files,
        fleet::{Fleet, Machine},
    },
};
use mainstay_testkit::{saw, until};
use rand::{RngExt, SeedableRng, rngs::StdRng};
use rustix::process::{Pid, Signal};
use serde_json::Value;
use std::{
    collections::BTreeSet,
    sync::mpsc,
    thread::sleep,
    time::{Duration, Instant},
};

const MAX_REMEDIES: usize = 10;
/// For all remedies of a pair and their waits.
const TIMEOUT: Duration = Duration::from_secs(600);
const SMALL_REDO_LOG: [&str; 2] = ["--set", "innodb_log_file_size=32MB"];
const SLOW: [&str; 3] = ["kafka", "rabbitmq", "opensearch"];

#[derive(Debug, Clone, Copy, PartialEq)]
enum Failure {
    Crash,
    Hang,
    LoseData,
    /// Until the operator brings the host back.
    PowerCut,
    LoseHost,
    RestartControlPlane,
}

const FAILURES: [Failure; 6] = [
    Failure::Crash,
    Failure::Hang,
    Failure::LoseData,
    Failure::PowerCut,
    Failure::LoseHost,
    Failure::RestartControlPlane,
];

/// A failure and its host. The first node is on `b`.
type Pair = [(Failure, &'static str); 2];

/// The cluster that gets the failures.
#[derive(Debug, Clone, Copy)]
struct Setup {
    engine: &'static str,
    /// Further options of `cluster create`.
    options: &'static [&'static str],
    /// The mode of replication that is in force before each pair.
    replication: Option<&'static str>,
}

impl Setup {
    fn new(engine: &'static str) -> Setup {
        Setup { engine, options: &[], replication: None }
    }
}

struct Run {
    fleet: Fleet,
    engine: &'static str,
    pair: Pair,
    written: BTreeSet<u64>,
}

impl Run {
    fn host(&mut self, name: &str) -> (&mut Machine, &Mainstay) {
        (if name == "b" { &mut self.fleet.b } else { &mut self.fleet.c }, &self.fleet.m)
    }

    fn inject(&mut self, (failure, host): (Failure, &str)) {
        let (machine, _) = self.host(host);
        let nodes = machine.data.join("nodes");
        let works_there = |pid: &Pid| {
            std::fs::read_link(format!("/proc/{}/cwd", pid.as_raw_nonzero()))
                .is_ok_and(|cwd| cwd.starts_with(&nodes))
        };
        let mut servers = machine.pids(nodes.to_str().unwrap());
        servers.extend(machine.pids("").into_iter().filter(works_there));
        // The first failure may have ended them.
        let send = |kind| {
            if !servers.is_empty() {
                signal(&servers, kind)
            }
        };
        match failure {
            Failure::Crash => send(Signal::KILL),
            Failure::Hang => send(Signal::STOP),
            Failure::LoseData => {
                send(Signal::STOP);
                for node in std::fs::read_dir(&nodes).unwrap().flatten() {
                    files(&node.path().join("data"))
                        .iter()
                        .for_each(|file| std::fs::remove_file(file).unwrap());
                }
                send(Signal::KILL);
            }
            Failure::PowerCut | Failure::LoseHost => machine.cut_power(),
            Failure::RestartControlPlane => {
                self.fleet.m.kill();
                self.fleet.m.up();
            }
        }
    }

    /// A write that is acknowledged gets a second to reach asynchronous replicas.
    fn write(&mut self, n: u64) -> bool {
        let client = Client::for_cluster(&self.fleet.m, "shop");
        let is_postgres = self.engine == "postgres";
        let (tell, told) = mpsc::channel();
        let sql =
            format!("create table if not exists numbers (n int); insert into numbers values ({n})");
        std::thread::spawn(move || {
            tell.send(if is_postgres { client.login.psql(&sql).code == 0 } else { client.write(n) })
        });
        let timeout = Duration::from_secs(if SLOW.contains(&self.engine) { 15 } else { 5 });
        let is_written = told.recv_timeout(timeout).unwrap_or(false);
        if is_written {
            self.written.insert(n);
            sleep(Duration::from_secs(1));
        }
        is_written
    }

    fn numbers(&self) -> BTreeSet<u64> {
        match self.engine {
            "postgres" => self
                .fleet
                .m
                .psql("shop", "select n from numbers")
                .split_whitespace()
                .map(|n| n.parse().unwrap())
                .collect(),
            _ => Client::for_cluster(&self.fleet.m, "shop").numbers().unwrap(),
        }
    }

    /// Takes the first remedy that it has not tried, until the cluster is healthy.
    fn repair(&mut self) {
        let mut tried = Vec::<Value>::new();
        let begun = Instant::now();
        loop {
            let repair = self.fleet.m.cli(&["cluster", "repair", "shop"]);
            let offered = repair["remedies"].as_array().unwrap();
            if offered.is_empty() {
                return assert_eq!(repair["status"], "running");
            }
            assert!(tried.len() <= MAX_REMEDIES, "the remedies do not end: {repair:#}");
            assert!(begun.elapsed() < TIMEOUT, "the remedies do not end: {repair:#}");
            let is_lost = |host: &Value| {
                self.pair
                    .iter()
                    .any(|(failure, name)| *failure == Failure::LoseHost && host == name)
            };
            let is_declined = |remedy: &Value| {
                remedy["action"] == "manual"
                    && (remedy["target"].is_null() || is_lost(&remedy["target"]))
            };
            let is_tried = |remedy: &Value| {
                tried.iter().any(|earlier| {
                    ["action", "target", "reason"].iter().all(|key| earlier[key] == remedy[key])
                })
            };
            let next = offered.iter().find(|remedy| !is_declined(remedy) && !is_tried(remedy));
            match next.filter(|remedy| remedy["action"] != "wait") {
                Some(remedy) => tried.extend(self.follow(remedy).then(|| remedy.clone())),
                None => sleep(Duration::from_secs(1)),
            }
        }
    }

    /// Returns `false` if the state had changed before the command came.
    fn follow(&mut self, remedy: &Value) -> bool {
        eprintln!("{} ({}): {}", remedy["title"], remedy["loss"], remedy["reason"]);
        let Some(command) = remedy["command"].as_str() else {
            let (machine, m) = self.host(remedy["target"].as_str().unwrap());
            machine.start(m);
            return true;
        };
        let answer =
            self.fleet.m.try_cli(&command.split(' ').skip(1).chain(["--yes"]).collect::<Vec<_>>());
        eprintln!("  exit {}: {}", answer.code, answer.err.lines().last().unwrap_or_default());
        // An operation that fails was not refused.
        if answer.code > 1 && !answer.err.contains("the operation is stuck") {
            let again = self.fleet.m.cli(&["cluster", "repair", "shop"]);
            let is_busy = answer.err.contains("to follow the running operation");
            assert!(
                is_busy || !again["remedies"].as_array().unwrap().contains(remedy),
                "{command} was refused: {answer:?}"
            );
            return false;
        }
        // Only the write before the backup is certain after that. No pair destroys all copies of
        // it. RabbitMQ's backup has no messages.
        if remedy["loss"] != "none" && remedy["action"] == "restore" {
            self.written.retain(|n| *n == 0 && self.engine != "rabbitmq");
        }
        true
    }
}

/// The pairs follow each other on one cluster, so only the last one may lose a host.
fn survives(setup: Setup, pairs: &[Pair], repair: fn(&mut Run)) {
    let Setup { engine, options, replication } = setup;
    let unpacked = BTreeSet::from(["etcd", engine]).into_iter().filter(|name| *name != "postgres");
    let Some(fleet) = fleet_with(&Vec::from_iter(unpacked)) else { return };
    fleet.m.cli(
        &[
            &[
                "cluster",
                "create",
                "shop",
                "--engine",
                engine,
                "--replicas",
                "2",
                "--host",
                "b,c,a",
            ],
            options,
        ]
        .concat(),
    );
    if let Some(mode) = replication {
        fleet.m.cli(&["cluster", "replication", "shop", mode]);
    }
    let mut run = Run { fleet, engine, pair: pairs[0], written: BTreeSet::new() };
    until("it serves", || run.write(0));
    run.fleet.m.cli(&["backup", "create", "shop"]);
    for (first, pair) in (1..).step_by(3).zip(pairs) {
        eprintln!("{setup:?}: {pair:?}");
        if let Some(mode) = replication {
            until("the mode is in force", || {
                let shown = saw(run.fleet.m.cli(&["cluster", "show", "shop"]));
                shown["host_failover"]["replication_in_force"] == mode
            });
        }
        run.pair = *pair;
        for (n, failure) in (first..).zip(*pair) {
            run.write(n);
            run.inject(failure);
        }
        sleep(Duration::from_secs(3));
        repair(&mut run);
        until("it serves again", || run.write(first + 2));
        let numbers = run.numbers();
        assert!(numbers.is_superset(&run.written), "{numbers:?} of {:?}", run.written);
    }
}

fn survives_five_pairs(setup: Setup) {
    use Failure::{Crash, Hang, LoseData, LoseHost, PowerCut, RestartControlPlane};
    let pairs = [
        [(Crash, "b"), (Hang, "c")],
        [(LoseData, "c"), (RestartControlPlane, "c")],
        [(PowerCut, "b"), (PowerCut, "c")],
        [(PowerCut, "c"), (LoseData, "b")],
        [(LoseHost, "b"), (Crash, "c")],
    ];
    survives(setup, &pairs, |run| {
        let written = run.written.clone();
        run.repair();
        assert_eq!(run.written, written, "another node has the data, so no restore is needed");
    });
}

fn survives_random_pairs(setup: Setup) {
    let salt =
        setup.engine.len() + setup.options.len() + setup.replication.map_or(0, str::len) * 10;
    let mut random = StdRng::seed_from_u64(mainstay_testkit::next_seed() * 100 + salt as u64);
    let usual = if mainstay_testkit::soaks() { 10 } else { 1 };
    for _ in 0..std::env::var("MAINSTAY_PAIRS").map_or(usual, |n| n.parse().unwrap()) {
        survives(
            setup,
            &[[(); 2].map(|()| {
                (
                    FAILURES[random.random_range(0..FAILURES.len())],
                    ["b", "c"][random.random_range(0..2)],
                )
            })],
            Run::repair,
        );
    }
}

fn survives_with_semi_sync(engine: &'static str, mode: &'static str) {
    let options: &[&str] = if engine == "mariadb" { &SMALL_REDO_LOG } else { &[] };
    let setup = Setup { engine, options, replication: Some(mode) };
    survives_five_pairs(setup);
    survives_random_pairs(setup);
}

#[test]
fn a_replica_loses_its_data_and_the_control_plane_restarts() {
    survives(
        Setup::new("valkey"),
        &[[(Failure::LoseData, "c"), (Failure::RestartControlPlane, "c")]],
        |run| {
            assert_eq!(
                run.fleet.m.cli(&["cluster", "repair", "shop", "--yes"])["status"],
                "running"
            );
        },
    );
}

#[test]
#[ignore = "it takes minutes; make soak runs it"]
fn pairs_of_postgres() {
    survives_random_pairs(Setup::new("postgres"));
}

#[test]
#[ignore = "it takes minutes; make soak runs it"]
fn pairs_of_mariadb_in_sync_mode() {
    survives_with_semi_sync("mariadb", "sync");
}

#[test]
#[ignore = "it takes minutes; make soak runs it"]
fn pairs_of_mariadb_in_strict_mode() {
    survives_with_semi_sync("mariadb", "strict");
}

#[test]
#[ignore = "it takes minutes; make soak runs it"]
fn pairs_of_mysql_in_sync_mode() {
    survives_with_semi_sync("mysql", "sync");
}

#[test]
#[ignore = "it takes minutes; make soak runs it"]
fn pairs_of_mysql_in_strict_mode() {
    survives_with_semi_sync("mysql", "strict");
}

#[test]
#[ignore = "it takes minutes; make soak runs it"]
fn pairs_of_galera() {
    let options = &["--set", "innodb_log_file_size=32MB", "--mode", "multi-primary"];
    survives_random_pairs(Setup { options, ..Setup::new("mariadb") });
}

#[test]
#[ignore = "it takes minutes; make soak runs it"]
fn pairs_of_valkey() {
    survives_random_pairs(Setup::new("valkey"));
}

#[test]
#[ignore = "it takes minutes; make soak runs it"]
fn pairs_of_etcd() {
    survives_random_pairs(Setup::new("etcd"));
}

#[test]
#[ignore = "it takes minutes; make soak runs it"]
fn pairs_of_kafka() {
    survives_five_pairs(Setup::new("kafka"));
}

#[test]
#[ignore = "it takes minutes; make soak runs it"]
fn pairs_of_rabbitmq() {
    survives_five_pairs(Setup::new("rabbitmq"));
}

#[test]
#[ignore = "it takes minutes; make soak runs it"]
fn pairs_of_opensearch() {
    survives_five_pairs(Setup::new("opensearch"));
}
