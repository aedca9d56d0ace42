//! Clusters on three hosts, and the durability checker on them.

use crate::support::{
    Mainstay, binary,
    fleet::{FIRST, Fleet},
    unpacked_dir,
};
use mainstay_checker::{
    Engine, Load, Login, NodeAddress, Promise, Report, RunVerdict, Violation, judge, read,
};
use mainstay_testkit::until;
use rustix::process::{Pid, Signal, kill_process};
use serde_json::Value;
use std::{
    io::Write,
    time::{Duration, Instant},
};

/// How long writes may pause, and replicas may lag, before a test gives up.
pub const TAKES_AT_MOST: Duration = Duration::from_secs(60);

/// A cluster of each engine, named after it, with its primary on `b`.
pub fn open(engines: &[&str], disk_of_b: Option<std::path::PathBuf>) -> Option<Fleet> {
    open_with(binary(), engines, &[], disk_of_b)
}

pub fn open_with(
    program: &str,
    engines: &[&str],
    for_up: &[&str],
    disk_of_b: Option<std::path::PathBuf>,
) -> Option<Fleet> {
    let unpacked = ["etcd"]
        .iter()
        .chain(engines)
        .filter(|name| **name != "postgres")
        .map(|name| unpacked_dir(name));
    let flags: Vec<String> = unpacked
        .map(|dir| Some(format!("--engine-dir={}", dir?.display())))
        .collect::<Option<_>>()?;
    let fleet = Fleet::of_program(
        program,
        &Vec::from_iter(flags.iter().map(String::as_str)),
        &[&["--endpoint-address", FIRST], for_up].concat(),
        disk_of_b,
    )?;
    for engine in engines {
        // The recommended redo log grows with the machine, and every failover keeps one aside.
        let small: &[&str] =
            if *engine == "mariadb" { &["--set", "innodb_log_file_size=32MB"] } else { &[] };
        fleet.m.cli(
            &[
                &[
                    "cluster",
                    "create",
                    engine,
                    "--engine",
                    engine,
                    "--replicas",
                    "2",
                    "--host",
                    "b,c,a",
                ],
                small,
            ]
            .concat(),
        );
    }
    Some(fleet)
}

pub fn is_ready(m: &Mainstay, cluster: &str, candidates: usize) {
    let able = |shown: Value| {
        shown["nodes"]
            .as_array()
            .unwrap()
            .iter()
            .filter(|node| node["can_take_over"] == true)
            .count()
    };
    until(&format!("replicas of {cluster} can take over"), || {
        able(m.cli(&["cluster", "show", cluster, "--explain-failover"])) == candidates
    });
    // A rewound node can take over, but a user cannot promote it yet.
    until(&format!("the nodes of {cluster} are verified"), || {
        m.nodes(cluster).iter().all(|node| node["verifying"] != true)
    });
}

pub fn signal(pids: &[Pid], signal: Signal) {
    assert!(!pids.is_empty());
    // One may have ended since it was listed.
    pids.iter().for_each(|pid| _ = kill_process(*pid, signal));
}

/// A client on every host that uses that host's endpoint.
pub struct Checked {
    pub cluster: &'static str,
    pub promise: Promise,
    login: Login,
    endpoints: Vec<NodeAddress>,
    nodes: Vec<NodeAddress>,
    pub load: Load,
}

impl Checked {
    /// With `is_direct`, also a client on every node's own address.
    pub fn start(fleet: &Fleet, cluster: &'static str, is_direct: bool) -> Checked {
        Checked::with_port_on_b(fleet, cluster, is_direct, None)
    }

    /// The client on `b` uses that port in place of the endpoint's.
    pub fn with_port_on_b(
        fleet: &Fleet,
        cluster: &'static str,
        is_direct: bool,
        on_b: Option<u16>,
    ) -> Checked {
        Checked::on_hosts(fleet, cluster, is_direct, on_b, &[0, 1, 2])
    }

    /// Clients use only the endpoints of these of the hosts `a`, `b` and `c`.
    pub fn on_hosts(
        fleet: &Fleet,
        cluster: &'static str,
        is_direct: bool,
        on_b: Option<u16>,
        hosts: &[usize],
    ) -> Checked {
        let c = fleet.m.credentials(cluster);
        let namespaces = fleet.namespaces();
        let (engine, promise) = match cluster {
            "postgres" => (Engine::Postgres, Promise::Sync),
            "mariadb" | "mysql" => (Engine::Mysql, Promise::Async),
            _ => (Engine::Redis, Promise::Async),
        };
        let place = |host: usize, address: String| NodeAddress {
            address: address.parse().unwrap(),
            namespace: Some(namespaces[host].clone().into()),
        };
        let port =
            |host| on_b.filter(|_| host == 1).map_or(c.port.to_string(), |port| port.to_string());
        let endpoints: Vec<_> = hosts
            .iter()
            .map(|&host| place(host, format!("10.77.0.{}:{}", host + 1, port(host))))
            .collect();
        let own = |n: &Value| {
            let host = ["a", "b", "c"].iter().position(|host| n["host"] == *host).unwrap();
            place(host, format!("{}:{}", n["address"].as_str().unwrap(), n["port"]))
        };
        let nodes: Vec<_> = fleet.m.nodes(cluster).iter().map(own).collect();
        let login = Login { engine, user: c.user, password: c.password, database: c.database };
        let load = Load::start(
            &login,
            &endpoints,
            if is_direct { &nodes } else { &[] },
            Duration::from_millis(25),
        )
        .unwrap();
        Checked { cluster, promise, login, endpoints, nodes, load }
    }

    pub fn primary(&self) -> String {
        self.load
            .next_primary(TAKES_AT_MOST)
            .unwrap_or_else(|| panic!("{} takes no writes", self.cluster))
    }

    /// Returns when another node has acknowledged a write.
    pub fn see_takeover(&self, what: &str, fault: impl FnOnce()) {
        let old = self.primary();
        self.load.note_fault(what);
        fault();
        self.wait_for_other_than(&old);
    }

    pub fn wait_for_other_than(&self, old: &str) {
        let began = Instant::now();
        until(&format!("a replica of {} takes over", self.cluster), || {
            mainstay_testkit::saw(self.primary()) != old
        });
        mainstay_testkit::assert_fast("a takeover", began.elapsed(), Duration::from_secs(30));
    }

    /// Of a cluster that is healed. Replicas are given time to catch up.
    pub fn report(self) -> Report {
        let history = self.load.stop().unwrap();
        let began = Instant::now();
        loop {
            let of = |place: &NodeAddress| read(&self.login, place, &history);
            let nodes =
                self.nodes.iter().map(|node| of(node).unwrap_or_default()).collect::<Vec<_>>();
            let report = judge(&history, self.promise, &of(&self.endpoints[0]).unwrap(), &nodes);
            if report.violations.keys().ne([&Violation::ReplicaDiffers])
                || began.elapsed() > TAKES_AT_MOST
            {
                // Past the capture, as these are the figures of the manual.
                let _ = writeln!(std::io::stderr(), "{}: {report}", self.cluster);
                return report;
            }
            std::thread::sleep(Duration::from_millis(500));
        }
    }

    pub fn pass(self) -> Report {
        let report = self.report();
        assert_eq!(report.verdict, RunVerdict::Pass, "{report}");
        report
    }
}
