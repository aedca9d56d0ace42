//! Every failure that can be made on one machine, against PostgreSQL, MariaDB and MySQL in `sync`
//! mode and Valkey in `async` mode at once, and again against MariaDB and MySQL with lagging replicas.
//! `make soak` runs them. `MAINSTAY_ROUNDS` says how often (once). `MAINSTAY_FAILURES` and
//! `MAINSTAY_ENGINES` say which: parts of their names, with commas between.

use super::lag::{Lag, prepare_lag};
use crate::support::{
    binary, decode_output,
    durability::{CheckedLoad, signal, start_fleet, wait_for_candidates},
    fleet::{FIRST_HOST, Fleet, placement},
    lose_data_dir,
};
use mainstay_checker::RunVerdict;
use mainstay_testkit::until;
use rustix::process::{Pid, Signal};
use std::{io::Write, path::Path, process::Command, thread::sleep, time::Duration};

const CLUSTERS: [&str; 4] = ["postgres", "valkey", "mariadb", "mysql"];
const SERVERS: [&str; 4] = ["postgres", "valkey-server", "mariadbd", "mysqld"];

/// The write loads on all clusters during one failure. At the start, the primaries are on `b`.
pub struct Run<'a> {
    pub fleet: &'a mut Fleet,
    pub all: Vec<CheckedLoad>,
    primaries: Vec<String>,
}

impl Run<'_> {
    pub fn wait_for_takeovers(&self) {
        self.all
            .iter()
            .zip(&self.primaries)
            .for_each(|(checked, old)| checked.wait_for_other_than(old));
    }

    /// Asserts that the primaries stay the same for longer than a takeover takes.
    fn stays(&self) {
        wait(12);
        assert_eq!(Vec::from_iter(self.all.iter().map(CheckedLoad::primary)), self.primaries);
    }

    fn then(&self, fault: &str) {
        self.all.iter().for_each(|checked| checked.load.note_fault(fault));
    }

    /// Suspends the processes while `meanwhile` runs.
    pub fn while_suspended(&self, pids: &[Pid], meanwhile: fn(&Self)) {
        signal(pids, Signal::STOP);
        meanwhile(self);
        signal(pids, Signal::CONT);
    }

    fn filtered(&self, ports: &str, meanwhile: fn(&Self)) {
        self.fleet.b.drop_packets(Some(ports));
        meanwhile(self);
        self.fleet.b.drop_packets(None);
    }
}

pub fn wait(seconds: u64) {
    sleep(Duration::from_secs(seconds));
}

/// Its name; whether the primaries are on `b` afterwards, if that is certain; and what makes and
/// heals it.
type Failure = (&'static str, Option<bool>, fn(&mut Run));

const FAILURES: &[Failure] = &[
    ("the primary's host is lost", Some(false), |run| {
        run.fleet.b.cut_power();
        run.wait_for_takeovers();
        run.fleet.b.start(&run.fleet.m);
    }),
    ("the engine is killed", None, |run| {
        signal(&SERVERS.map(|name| run.fleet.b.pids_by_name(name)).concat(), Signal::KILL);
        wait(10);
    }),
    ("the engine hangs", Some(false), |run| {
        signal(&SERVERS.map(|name| run.fleet.b.pids_by_name(name)).concat(), Signal::STOP);
        run.wait_for_takeovers();
    }),
    ("the agent is killed", Some(true), |run| {
        run.fleet.b.kill_agent();
        run.fleet.b.start(&run.fleet.m);
        run.stays();
    }),
    ("the agent is stopped", Some(false), |run| {
        run.while_suspended(&run.fleet.b.pids("agent run"), Run::wait_for_takeovers)
    }),
    (PAUSED, Some(false), |run| {
        run.while_suspended(&run.fleet.b.pids(""), |run| {
            run.wait_for_takeovers();
            wait(10);
        });
    }),
    ("the primary is cut off from all", Some(false), |run| {
        run.fleet.b.set_link_up(false);
        run.wait_for_takeovers();
        run.fleet.b.set_link_up(true);
    }),
    ("the primary is cut off from etcd only", Some(true), |run| {
        run.filtered("8422, 8423", Run::stays)
    }),
    ("the primary is cut off from its replicas only", Some(true), |run| {
        run.filtered("8424", Run::stays)
    }),
    ("a replica's host is lost", Some(true), |run| {
        run.fleet.c.cut_power();
        run.stays();
        run.fleet.c.start(&run.fleet.m);
    }),
    ("a member of etcd is lost", Some(true), |run| {
        run.while_suspended(&run.fleet.b.pids("bin/etcd"), Run::stays)
    }),
    ("the majority of etcd is lost", Some(true), |run| {
        run.while_suspended(
            &[run.fleet.b.pids("bin/etcd"), run.fleet.c.pids("bin/etcd")].concat(),
            Run::stays,
        );
    }),
    ("two hosts are lost at once", Some(true), |run| {
        run.fleet.c.cut_power();
        run.fleet.m.cut_power();
        wait(12);
        assert!(
            run.all
                .iter()
                .all(|checked| checked.load.next_primary(Duration::from_secs(1)).is_none())
        );
        run.fleet.m.up();
        run.fleet.c.start(&run.fleet.m);
    }),
    ("both other hosts are cut off at once", None, |run| {
        run.fleet.b.set_link_up(false);
        run.fleet.c.set_link_up(false);
        wait(12);
        run.fleet.b.set_link_up(true);
        run.fleet.c.set_link_up(true);
    }),
    ("two hosts are lost one after the other", Some(true), |run| {
        run.fleet.c.cut_power();
        wait(15);
        run.fleet.m.cut_power();
        wait(12);
        run.fleet.m.up();
        run.fleet.c.start(&run.fleet.m);
    }),
    ("the disk of the primary and of a member of etcd is full", None, |run| {
        let filler = run.fleet.b.data.with_extension("filler");
        let zeros = [0; 4096];
        let mut file = std::fs::File::create(&filler).unwrap();
        while file.write_all(&zeros).is_ok() {}
        // The agent's log has no room either, and it has something to say.
        let mut log = std::fs::File::options()
            .append(true)
            .open(run.fleet.b.data.with_extension("log"))
            .unwrap();
        while log.write_all(b"\n").is_ok() {}
        signal(&run.fleet.b.pids("bin/etcd --name"), Signal::KILL);
        wait(12);
        file.set_len(0).unwrap();
        // MariaDB tries a full disk again only once a minute.
        wait(45);
    }),
    ("etcd is set back to a copy", Some(true), |run| {
        let Fleet { m, b, c, .. } = &*run.fleet;
        let with_etcd_stopped = |work: fn(&Path, &Path), then| {
            let first = m
                .processes()
                .into_iter()
                .filter(|(_, line)| line.contains("bin/etcd --name"))
                .filter_map(|(pid, _)| Pid::from_raw(pid));
            let all =
                [first.collect(), b.pids("bin/etcd --name"), c.pids("bin/etcd --name")].concat();
            signal(&all, Signal::STOP);
            [&m.data(), &b.data, &c.data]
                .iter()
                .for_each(|data| work(&data.join("agent/etcd"), &data.with_extension("etcd")));
            signal(&all, then);
        };
        with_etcd_stopped(
            |etcd, copy| {
                assert!(Command::new("cp").arg("-a").args([etcd, copy]).status().unwrap().success())
            },
            Signal::CONT,
        );
        wait(5);
        with_etcd_stopped(
            |etcd, copy| {
                std::fs::remove_dir_all(etcd).and_then(|()| std::fs::rename(copy, etcd)).unwrap()
            },
            Signal::KILL,
        );
        run.stays();
        until("it is told", || {
            m.cli(&["coordination", "show"])["sentence"].as_str().unwrap().contains("was set back")
        });
        m.cli(&["coordination", "rebuild"]);
    }),
    ("the time of day jumps for the primary's agent", Some(true), |run| {
        let library =
            format!("/usr/lib/{}-linux-gnu/faketime/libfaketimeMT.so.1", std::env::consts::ARCH);
        let offset = run.fleet.b.data.with_extension("offset");
        std::fs::write(&offset, "+0").unwrap();
        run.fleet.b.kill_agent();
        let faked =
            [("LD_PRELOAD", &*library), ("FAKETIME_TIMESTAMP_FILE", offset.to_str().unwrap())];
        run.fleet.b.start_with(
            &run.fleet.m,
            &[faked, [("FAKETIME_CACHE_DURATION", "1"), ("FAKETIME_DONT_FAKE_MONOTONIC", "1")]]
                .concat(),
        );
        let maps = |pid: &Pid| {
            std::fs::read_to_string(format!("/proc/{}/maps", pid.as_raw_nonzero()))
                .unwrap_or_default()
        };
        assert!(
            run.fleet.b.pids("agent run").iter().any(|pid| maps(pid).contains("libfaketime")),
            "install libfaketime"
        );
        for jump in ["+2h", "-10m"] {
            std::fs::write(&offset, jump).unwrap();
            run.stays();
        }
        run.fleet.b.kill_agent();
        run.fleet.b.start(&run.fleet.m);
    }),
    ("the control plane is killed", Some(true), |run| {
        run.fleet.m.kill();
        run.stays();
        run.fleet.m.up();
    }),
    ("all hosts lose power", None, |run| {
        run.fleet.b.cut_power();
        run.fleet.c.cut_power();
        run.fleet.m.cut_power();
        run.fleet.m.up();
        run.fleet.c.start(&run.fleet.m);
        run.fleet.b.start(&run.fleet.m);
    }),
    ("the new primary's host is lost right after", Some(false), |run| {
        run.fleet.b.cut_power();
        run.wait_for_takeovers();
        run.then("and the next");
        run.fleet.c.cut_power();
        wait(5);
        run.fleet.b.start(&run.fleet.m);
        run.fleet.c.start(&run.fleet.m);
    }),
];

/// After this, a program on the old primary's host that connects to the node's own address can
/// write to it for a moment.
const PAUSED: &str = "the machine is paused";

/// Waits until all nodes serve, and moves the primary back to `b`.
pub fn reset_cluster(fleet: &Fleet, cluster: &str) {
    wait_for_candidates(&fleet.m, cluster, 2);
    let node = format!("{cluster}-1");
    let is_there = || placement(&fleet.m, cluster).contains("@b*");
    until("the primary is on b", || {
        is_there() || fleet.m.try_cli(&["node", "promote", cluster, &node, "--yes"]).code == 0
    });
    wait_for_candidates(&fleet.m, cluster, 2);
}

/// Resets the clusters, starts a load on each, and notes `fault` in its history.
pub fn start_run<'a>(
    fleet: &'a mut Fleet,
    clusters: &[&'static str],
    fault: &str,
    is_direct: fn(&str, &str) -> bool,
) -> Run<'a> {
    let run = start_loads(fleet, clusters, |cluster| is_direct(cluster, fault));
    run.then(fault);
    run
}

fn start_loads<'a>(
    fleet: &'a mut Fleet,
    clusters: &[&'static str],
    is_direct: impl Fn(&str) -> bool,
) -> Run<'a> {
    clusters.iter().for_each(|cluster| reset_cluster(fleet, cluster));
    let all: Vec<_> = clusters
        .iter()
        .map(|cluster| CheckedLoad::start(fleet, cluster, is_direct(cluster)))
        .collect();
    wait(2);
    Run { primaries: all.iter().map(CheckedLoad::primary).collect(), fleet, all }
}

/// Whether the environment variable is absent, or lists a part of the name.
fn is_selected(variable: &str, name: &str) -> bool {
    std::env::var(variable).map_or(true, |parts| parts.split(',').any(|part| name.contains(part)))
}

#[test]
#[ignore = "a round takes a quarter of an hour; make soak runs it"]
fn every_failure_keeps_the_promise() {
    assert_promise_is_kept(&CLUSTERS, false);
}

#[test]
#[ignore = "a round takes a quarter of an hour; make soak runs it"]
fn lagging_replicas_and_a_consumer_change_no_promise() {
    assert_promise_is_kept(&["mariadb", "mysql"], true);
}

fn assert_promise_is_kept(engines: &[&'static str], has_lag: bool) {
    let clusters = Vec::from_iter(
        engines.iter().copied().filter(|name| is_selected("MAINSTAY_ENGINES", name)),
    );
    let Some(disk) = mainstay_testkit::Disk::mount("ext4", 8000) else { return };
    std::fs::set_permissions(
        disk.path().parent().unwrap(),
        std::os::unix::fs::PermissionsExt::from_mode(0o711),
    )
    .unwrap();
    let Some(mut fleet) = start_fleet(&clusters, Some(disk.path())) else { return };
    let lagging = clusters.iter().filter(|_| has_lag);
    let feeds = Vec::from_iter(lagging.map(|engine| (*engine, prepare_lag(&fleet, engine))));
    let rounds = std::env::var("MAINSTAY_ROUNDS").map_or(1, |n| n.parse().unwrap());
    let is_wanted = |(name, ..): &&Failure| is_selected("MAINSTAY_FAILURES", name);
    let mut wrong = vec![];
    for (name, stays, make) in (0..rounds).flat_map(|_| FAILURES.iter().filter(is_wanted)) {
        let mut run =
            start_loads(&mut fleet, &clusters, |cluster| cluster != "valkey" || *name != PAUSED);
        let mut lags =
            Vec::from_iter(feeds.iter().map(|(engine, feed)| Lag::start(run.fleet, engine, feed)));
        if has_lag {
            Lag::grow(&mut lags);
        }
        run.then(name);
        make(&mut run);
        drop(lags);
        for checked in &run.all {
            checked.primary();
            wait_for_candidates(&run.fleet.m, checked.cluster, 2);
        }
        for checked in run.all {
            let cluster = checked.cluster;
            let report = checked.report();
            let is_on_b = placement(&fleet.m, cluster).contains("@b*");
            if report.verdict != RunVerdict::Pass || stays.is_some_and(|stays| stays != is_on_b) {
                wrong.push(format!("{cluster}, {}: {report}", placement(&fleet.m, cluster)));
                let _ = writeln!(std::io::stderr(), "wrong: {}", placement(&fleet.m, cluster));
            }
        }
    }
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));
}

#[test]
#[ignore = "it takes minutes; make soak runs it"]
fn clusters_serve_whatever_becomes_of_the_control_plane() {
    let Some(mut fleet) = start_fleet(&["postgres"], None) else { return };
    let Run { all, .. } =
        start_run(&mut fleet, &["postgres"], "the control plane is replaced", |_, _| false);
    let Fleet { m, b, c, .. } = &mut fleet;
    let checked = all.into_iter().next().unwrap();
    let copy = |from: &std::path::Path, to: &std::path::Path, names: &[&str]| {
        std::fs::create_dir_all(to).unwrap();
        assert!(
            Command::new("cp")
                .arg("-a")
                .args(names.iter().map(|name| from.join(name)))
                .arg(to)
                .status()
                .unwrap()
                .success()
        );
    };
    let old = m.dir.join("old");
    m.kill();
    let _ = Command::new("cp").arg("-a").arg(m.data()).arg(&old).output();
    m.up();
    m.cli(&[
        "cluster",
        "create",
        "later",
        "--engine",
        "postgres",
        "--replicas",
        "1",
        "--host",
        "b,c",
    ]);
    m.cli(&["node", "promote", "postgres", "postgres-2", "--yes"]);
    wait_for_candidates(m, "postgres", 2);
    let later = crate::support::Credentials { host: "10.77.0.2".into(), ..m.credentials("later") };
    let serve = || {
        assert_eq!(
            (
                &*checked.primary(),
                later.psql("select 1").code,
                b.node_directories(),
                c.node_directories()
            ),
            ("postgres-2", 0, 2, 2)
        )
    };

    let second = decode_output(
        Command::new(binary())
            .args(["up", "--listen", "127.0.0.1:0", "--host-address", FIRST_HOST, "--data-dir"])
            .arg(&old)
            .output()
            .unwrap(),
    );
    assert_ne!(second.code, 0, "a second control plane runs");
    serve();

    m.kill();
    let _ = std::fs::remove_file(m.data().join("mainstay.db-shm"));
    copy(&old, &m.data(), &["mainstay.db", "mainstay.db-wal"]);
    m.up();
    until("the primary is adopted", || placement(m, "postgres").contains("postgres-2@c*"));
    wait_for_candidates(m, "postgres", 2);
    wait(20);
    serve();
    assert!(m.cli(&["audit", "list"]).to_string().contains("databaseSetBack"));
    checked.assert_passes();

    let on_c =
        crate::support::Credentials { host: "10.77.0.3".into(), ..m.credentials("postgres") };
    lose_data_dir(m);
    m.up();
    wait(20);
    assert_eq!(
        [
            on_c.psql("create table after_the_loss()").code,
            later.psql("create table after_the_loss()").code
        ],
        [0, 0]
    );
    assert_eq!([b.node_directories(), c.node_directories()], [2, 2]);
}
