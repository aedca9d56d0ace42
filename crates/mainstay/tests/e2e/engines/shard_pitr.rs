//! Point-in-time recovery of clusters with shards. A writer appends numbers to keys of all shards,
//! and a restore must have those up to its time, each once.

use super::{
    key_changes::keys::connect,
    key_pitr::{changes, start},
};
use crate::{
    hosts::voting::fleet_with,
    storage::pitr::{format_micros, wait_until_restorable, window},
    support::{
        Credentials, Load, Mainstay,
        clients::{run_when_unlocked, start_with_engine, wait_until_running},
        fleet::Fleet,
        sharded::{ClusterClient, NAME, create, pid, primary, replica, shards},
    },
};
use mainstay_testkit::{saw, until};
use parking_lot::Mutex;
use redis::{Connection, cmd};
use rustix::process::{Signal, kill_process};
use serde_json::Value;
use std::{collections::BTreeSet, sync::Arc, thread::sleep, time::Duration};

/// A write has the time at which the agent has seen it, which on a busy machine is this much later.
const LATE_MICROS: i64 = 400_000;
/// The kernel's clock for files is this much behind.
const EARLY_MICROS: i64 = 20_000;

fn now() -> i64 {
    jiff::Timestamp::now().as_microsecond()
}

fn micros(time: &Value) -> i64 {
    time.as_str().unwrap().parse::<jiff::Timestamp>().unwrap().as_microsecond()
}

/// Connects to each primary of the cluster.
pub fn primaries(m: &Mainstay, cluster: &str) -> Vec<Connection> {
    let login = m.credentials(cluster);
    if m.cli(&["cluster", "show", cluster])["mode"] != "sharded" {
        return vec![connect(&login, 0)];
    }
    let nodes = m.nodes(cluster);
    let to_primary = |shard: &Value| {
        let node = nodes.iter().find(|node| node["name"] == shard["primary"]).unwrap();
        connect(&Credentials { port: node["port"].as_u64().unwrap() as u16, ..login.clone() }, 0)
    };
    shards(m, cluster).iter().map(to_primary).collect()
}

/// When a number was sent, and when it was acknowledged.
type Write = (i64, Option<i64>);

#[derive(Default)]
pub struct Writer(Arc<Mutex<Vec<Write>>>);

impl Writer {
    pub fn start(&self, m: &Mainstay) -> Load {
        let mut client = ClusterClient::for_cluster(m, NAME);
        let writes = Arc::clone(&self.0);
        let load = Load::start(move |_| {
            sleep(Duration::from_millis(2));
            let number = writes.lock().len();
            writes.lock().push((now(), None));
            let append = ["APPEND", &format!("k{}", number % 100), &format!("{number},")];
            let is_written = client.try_call(&append).is_ok_and(|reply| reply.starts_with(':'));
            writes.lock()[number].1 = is_written.then(now);
            is_written
        });
        load.wait_for_writes(100);
        load
    }

    /// Returns the numbers in the cluster, which must include all acknowledged before `time`.
    pub fn assert_has_writes_before(
        &self,
        m: &Mainstay,
        cluster: &str,
        time: i64,
    ) -> BTreeSet<usize> {
        let mut found = BTreeSet::new();
        for mut primary in primaries(m, cluster) {
            for key in cmd("KEYS").arg("*").query::<Vec<String>>(&mut primary).unwrap() {
                let value: String = cmd("GET").arg(&key).query(&mut primary).unwrap();
                for number in value.split_terminator(',').map(|n| n.parse::<usize>().unwrap()) {
                    assert!(
                        key == format!("k{}", number % 100) && found.insert(number),
                        "{number}"
                    );
                }
            }
        }
        assert!(found.len() >= 100, "{found:?}");
        for (number, (_, acknowledged)) in self.0.lock().iter().enumerate() {
            let is_early = acknowledged.is_some_and(|at| at < time);
            assert!(
                !is_early || found.contains(&number),
                "{number} of {acknowledged:?} is missing at {time}"
            );
        }
        found
    }

    /// Asserts that the cluster has exactly the writes up to the moment.
    fn assert_state(&self, m: &Mainstay, cluster: &str, moment: i64) {
        let found = self.assert_has_writes_before(m, cluster, moment - LATE_MICROS);
        let (sent, _) = self.0.lock()[*found.last().unwrap()];
        assert!(sent <= moment + EARLY_MICROS, "a write of {sent} is there at {moment}");
    }

    fn assert_restores(&self, m: &Mainstay, moment: i64, flags: &[&str]) {
        let restore = ["restore", "run", "--until", &format_micros(moment), "--from-cluster", NAME];
        m.cli(&[&restore[..], &["--new", "then", "--expires", "1h"], flags].concat());
        self.assert_state(m, "then", moment);
        run_when_unlocked(m, &["cluster", "delete", "then", "--skip-final-backup", "--yes"]);
    }
}

/// Returns a moment at which archiving works, once that can be restored.
pub fn archived_moment(m: &Mainstay) -> i64 {
    wait_until_restorable(m, NAME, now());
    sleep(Duration::from_millis(500));
    let moment = now();
    wait_until_restorable(m, NAME, moment + 2 * EARLY_MICROS);
    moment
}

fn gaps(m: &Mainstay) -> usize {
    window(m, NAME)["gaps"].as_array().unwrap().len()
}

fn check_window_without_gaps(m: &Mainstay, engine: &str) {
    create(m, engine, "3", "1");
    let writer = Writer::default();
    let load = writer.start(m);
    let first = archived_moment(m);
    run_when_unlocked(m, &["backup", "create", NAME]);
    run_when_unlocked(m, &["node", "promote", NAME, &replica(m, 2), "--yes"]);
    let promoted = archived_moment(m);
    load.end();
    run_when_unlocked(m, &["cluster", "stop", NAME, "--yes"]);
    let last_write = writer.0.lock().last().unwrap().0;
    wait_until_restorable(m, NAME, last_write);
    run_when_unlocked(m, &["cluster", "start", NAME]);
    wait_until_running(m, NAME, 6);
    let load = writer.start(m);
    let restarted = archived_moment(m);
    load.end();
    assert_eq!(gaps(m), 0, "{}", window(m, NAME));
    writer.assert_restores(m, first, &["--shards", "2"]);
    writer.assert_restores(m, promoted, &[]);
    writer.assert_restores(m, restarted, &["--shards", "0"]);

    run_when_unlocked(m, &["backup", "test", "latest", "--from-cluster", NAME]);
    assert!(micros(&window(m, NAME)["replayed_to"]) > restarted);
    let until = format_micros(first);
    run_when_unlocked(m, &["restore", "run", "--until", &until, "--to", NAME, "--yes"]);
    writer.assert_state(m, NAME, first);
    writer.assert_restores(m, promoted, &[]);
    archived_moment(m);
}

#[test]
fn a_window_has_no_gap_at_backups_promotions_and_restarts() {
    let m = start().with_default_protection();
    check_window_without_gaps(&m, m.redis_engine());
}

#[test]
fn the_newest_valkey_has_such_a_window_too() {
    let Some(m) = start_with_engine("valkey9") else { return };
    check_window_without_gaps(&m.with_default_protection(), "valkey");
}

#[test]
fn the_window_waits_for_a_shard_and_survives_its_failover() {
    let m = start().with_default_protection();
    create(&m, m.redis_engine(), "3", "1");
    let writer = Writer::default();
    writer.start(&m).end();
    archived_moment(&m);
    let frozen = [primary(&m, 2), replica(&m, 2)].map(|node| pid(&m, &node));
    frozen.iter().for_each(|pid| kill_process(*pid, Signal::STOP).unwrap());
    let frozen_at = now();
    sleep(Duration::from_secs(4));
    assert!(micros(&window(&m, NAME)["to"]) <= frozen_at);
    kill_process(frozen[1], Signal::CONT).unwrap();
    until("the replica has taken over", || {
        saw(m.cli(&["alert", "list"])).to_string().contains("took over shard")
    });
    kill_process(frozen[0], Signal::KILL).unwrap();
    wait_until_running(&m, NAME, 6);
    let load = writer.start(&m);
    let moment = archived_moment(&m);
    load.end();
    assert_eq!(gaps(&m), 0, "{}", window(&m, NAME));
    writer.assert_restores(&m, moment, &[]);
    until("the former primary keeps no WAL", || {
        let nodes = std::fs::read_dir(m.data().join("nodes")).unwrap();
        nodes.filter(|node| node.as_ref().unwrap().path().join("wal-spool").exists()).count() == 3
    });
}

#[test]
fn a_change_of_shards_leaves_a_gap_and_a_deletion_loses_nothing() {
    let m = start().with_default_protection();
    m.cli(&["cluster", "create", NAME, "--engine", m.redis_engine()]);
    let writer = Writer::default();
    let load = writer.start(&m);
    let mut moments = vec![archived_moment(&m)];
    for count in ["3", "2"] {
        let change = ["cluster", "shards", NAME, "--set", count];
        let warnings = m.cli(&[&change[..], &["--dry-run"]].concat())["warnings"].to_string();
        assert!(warnings.contains("will have a gap"), "{warnings}");
        run_when_unlocked(&m, &[&change[..], &["--yes"]].concat());
        moments.push(archived_moment(&m));
    }
    load.end();
    let shown = window(&m, NAME);
    assert_eq!(gaps(&m), 2, "{shown}");
    let end = micros(&shown["gaps"][1]["from"]);
    let inside = format_micros(end + 1000);
    let refused = m.try_cli(&["restore", "plan", "--until", &inside, "--to", NAME]);
    assert!(refused.code != 0 && refused.err.contains("gap"), "{refused:?}");
    writer.assert_restores(&m, moments[0], &["--shards", "2"]);
    writer.assert_restores(&m, end - 1, &[]);

    writer.start(&m).end();
    run_when_unlocked(&m, &["cluster", "delete", NAME, "--yes"]);
    m.cli(&["cluster", "undelete", NAME]);
    writer.assert_has_writes_before(&m, NAME, now());
    archived_moment(&m);
    writer.assert_restores(&m, moments[2], &[]);
}

#[test]
fn on_three_hosts_the_archive_and_an_undo_reach_every_shard() {
    let Some(mut fleet) = fleet_with(&["valkey"]) else { return };
    let Fleet { m, b, .. } = &mut fleet;
    create(m, "valkey", "3", "1");
    run_when_unlocked(m, &["cluster", "pitr", "on", NAME]);
    let writer = Writer::default();
    let load = writer.start(m);
    let first = archived_moment(m);
    load.end();
    let last_write = now();
    wait_until_restorable(m, NAME, last_write);
    b.cut_power();
    until("a replica has taken over", || {
        saw(m.cli(&["alert", "list"])).to_string().contains("took over shard")
    });
    archived_moment(m);
    b.start(m);
    wait_until_running(m, NAME, 6);
    assert_eq!(gaps(m), 0, "{}", window(m, NAME));
    writer.assert_restores(m, first, &[]);

    let mut client = ClusterClient::for_cluster(m, NAME);
    let values = |client: &mut ClusterClient| {
        Vec::from_iter((0..100).map(|n| client.call(&["GET", &format!("k{n}")])))
    };
    let before = values(&mut client);
    primaries(m, NAME).iter_mut().for_each(|primary| cmd("FLUSHALL").exec(primary).unwrap());
    for change in changes(m, NAME, 3) {
        run_when_unlocked(m, &["change", "undo", change["id"].as_str().unwrap(), "--yes"]);
    }
    assert_eq!(values(&mut client), before);
}
