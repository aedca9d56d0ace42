//! Point-in-time recovery of Valkey and Redis: a restore has the elements that were pushed to a list
//! up to its time, each once.

use crate::{
    storage::pitr::{format_micros, wait_until_restorable, window},
    support::{
        Mainstay, Resp,
        clients::{kill_node, node_id, run_when_unlocked, start_with_engine, wait_until_running},
    },
};
use mainstay_testkit::{saw, until, until_within};
use serde_json::Value;
use std::{thread::sleep, time::Duration};

const SMALL_FILES: [&str; 2] = ["--set", "auto-aof-rewrite-min-size=1MB"];

pub fn start() -> Mainstay {
    Mainstay::start_with(&["--task-period=archive_wal=1s"])
}

pub fn create_cache(m: &Mainstay, name: &str, flags: &[&str]) {
    create(m, name, m.redis_engine(), flags);
}

fn create(m: &Mainstay, name: &str, engine: &str, flags: &[&str]) {
    m.cli(&[&["cluster", "create", name, "--engine", engine], flags].concat());
    m.cli(&["cluster", "pitr", "on", name]);
}

/// Waits until at least `count` changes are listed, and returns them, oldest first.
pub fn changes(m: &Mainstay, cluster: &str, count: usize) -> Vec<Value> {
    until_within(Duration::from_secs(40), "the changes are listed", || {
        let listed = saw(m.cli(&["change", "list", cluster]));
        let listed = Vec::from_iter(listed.as_array().unwrap().iter().rev().cloned());
        (listed.len() >= count).then_some(listed)
    })
}

/// A time, and the length of the list then.
type Moment = (i64, String);

/// Pushes an element, and returns a moment shortly after that.
fn push(m: &Mainstay) -> Moment {
    let margin = Duration::from_millis(150);
    let length = m.redis("cache", &["rpush", "list", "1"]);
    sleep(margin);
    let now = jiff::Timestamp::now().as_microsecond();
    sleep(margin);
    (now, length)
}

/// Writes enough that the server rewrites its append-only file `times` times.
fn force_rewrites(login: &mut Resp, times: usize) {
    let script = "return string.match(redis.call('INFO', 'persistence'), ARGV[1] .. ':(%d+)') + 0";
    let number = |login: &mut Resp, name| login.call(&["EVAL", script, "0", name]).unwrap();
    for _ in 0..times {
        let before = number(login, "aof_rewrites");
        assert_eq!(login.call(&["SET", "filler", &"x".repeat(1_100_000)]).unwrap(), "+OK");
        until("the file is rewritten", || {
            number(login, "aof_rewrites") != before
                && number(login, "aof_rewrite_in_progress") == ":0"
        });
    }
}

fn assert_restores(m: &Mainstay, (moment, length): &Moment) {
    wait_until_restorable(m, "cache", *moment);
    let restore = ["restore", "run", "--until", &format_micros(*moment), "--from-cluster", "cache"];
    m.cli(&[&restore[..], &["--new", "then", "--expires", "1h"]].concat());
    assert_eq!(&m.redis("then", &["llen", "list"]), length, "{restore:?}");
    run_when_unlocked(m, &["cluster", "delete", "then", "--skip-final-backup", "--yes"]);
}

fn gaps(m: &Mainstay) -> usize {
    window(m, "cache")["gaps"].as_array().unwrap().len()
}

fn check_window_without_gaps(unpacked: &str, engine: &str) {
    let Some(mut m) = start_with_engine(unpacked) else { return };
    create(&m, "cache", engine, &[&SMALL_FILES[..], &["--replicas", "1"]].concat());
    let login = m.credentials("cache");
    let mut moments = vec![push(&m)];
    assert!(m.redis("cache", &["info", "replication"]).contains("connected_slaves:1"));
    force_rewrites(&mut Resp::connect(&login).unwrap(), 3);
    moments.push(push(&m));
    wait_until_restorable(&m, "cache", moments[1].0);
    run_when_unlocked(&m, &["node", "promote", "cache", "cache-2", "--yes"]);
    moments.push(push(&m));
    run_when_unlocked(&m, &["cluster", "stop", "cache", "--yes"]);
    run_when_unlocked(&m, &["cluster", "start", "cache"]);
    let (time, _) = push(&m);
    wait_until_restorable(&m, "cache", time);

    // Without Mainstay, times have only whole seconds.
    m.kill();
    let mut client = Resp::connect(&login).unwrap();
    let length = client.call(&["RPUSH", "list", "1"]).unwrap();
    sleep(Duration::from_millis(1100));
    moments.push((jiff::Timestamp::now().as_microsecond(), length[1..].into()));
    client.call(&["RPUSH", "list", "1"]).unwrap();
    force_rewrites(&mut client, 1);
    m.up();
    moments.push(push(&m));
    push(&m);
    moments.iter().for_each(|moment| assert_restores(&m, moment));
    assert_eq!(gaps(&m), 0, "{}", window(&m, "cache"));

    run_when_unlocked(&m, &["backup", "test", "latest", "--from-cluster", "cache"]);
    let until = format_micros(moments[2].0);
    let extract = ["restore", "extract", "--until", &until, "--keys", "list", "--replace"];
    run_when_unlocked(&m, &[&extract[..], &["--to", "cache", "--yes"]].concat());
    assert_eq!(m.redis("cache", &["llen", "list"]), moments[2].1);
    let until = format_micros(moments[0].0);
    run_when_unlocked(&m, &["restore", "run", "--until", &until, "--to", "cache", "--yes"]);
    assert_eq!(m.redis("cache", &["llen", "list"]), moments[0].1);
    wait_for_new_window(&m);
    assert_restores(&m, &push(&m));
}

fn wait_for_new_window(m: &Mainstay) {
    wait_until_restorable(m, "cache", jiff::Timestamp::now().as_microsecond());
}

#[test]
fn valkey_has_no_gap_at_rewrites_promotions_and_restarts() {
    check_window_without_gaps("valkey9", "valkey");
}

#[test]
fn redis_has_no_gap_at_rewrites_promotions_and_restarts() {
    check_window_without_gaps("redis8", "redis");
}

#[test]
fn a_crash_of_the_server_is_no_gap_and_lost_files_are_one() {
    let mut m = start();
    create_cache(&m, "cache", &SMALL_FILES);
    let first = push(&m);
    kill_node(&m, &node_id(&m, "cache", "cache-1"));
    let login = m.credentials("cache");
    until("the server is back", || login.redis(&["llen", "list"]).out.trim() == "1");
    wait_until_running(&m, "cache", 1);
    let second = push(&m);
    wait_until_restorable(&m, "cache", second.0);
    assert_eq!(gaps(&m), 0);

    m.kill();
    let mut client = Resp::connect(&login).unwrap();
    force_rewrites(&mut client, 1);
    client.call(&["RPUSH", "list", "1"]).unwrap();
    let lost = jiff::Timestamp::now().to_string();
    force_rewrites(&mut client, 1);
    m.up();
    wait_for_new_window(&m);
    assert_eq!(gaps(&m), 1, "{}", window(&m, "cache"));
    let refused = m.try_cli(&["restore", "plan", "--until", &lost, "--to", "cache"]);
    assert!(refused.code != 0 && refused.err.contains("gap"), "{refused:?}");
    [first, second, push(&m)].iter().for_each(|moment| assert_restores(&m, moment));
}
