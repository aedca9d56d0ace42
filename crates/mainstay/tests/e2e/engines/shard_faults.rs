//! Shards, with nodes and hosts that fail.

use crate::{
    hosts::voting::{fleet_with, survives_host_loss},
    support::{
        Load, Mainstay,
        clients::{restore, run_when_unlocked, start_with_engine, wait_until_running},
        fleet::{Fleet, placement},
        sharded::{
            ClusterClient, IOREDIS, NAME, REDIS_PY, create, key_count, load, node, pid, primary,
            replica, session, shards,
        },
    },
};
use mainstay_testkit::{assert_fast, until};
use rustix::process::{Signal, kill_process};
use std::{
    os::unix::process::CommandExt,
    process::Command,
    thread::sleep,
    time::{Duration, Instant},
};

/// Hash tags in the first, second and third of three shards.
const TAGS: [&str; 3] = ["b", "c", "a"];
const KEYS: u64 = 200_000;
/// Counts the keys that lack the value which `fill` gave them, apart from what was appended.
const WRONG_VALUES: &str = "local wrong = 0 for n = 1, ARGV[1] do \
    if string.match(redis.call('GET', KEYS[1] .. n) or '', '^%d+') ~= tostring(n) then wrong = wrong + 1 end end return wrong";

fn total(m: &Mainstay) -> u64 {
    (1..=shards(m, NAME).len()).map(|shard| key_count(&mut session(m, &primary(m, shard)))).sum()
}

fn in_sync(m: &Mainstay, shard: usize) {
    until("the replica has the keys", || {
        key_count(&mut session(m, &replica(m, shard)))
            == key_count(&mut session(m, &primary(m, shard)))
    });
}

/// Begins to empty the third shard, whose keys are all in one slot. Returns when the first have
/// arrived: the operation, and their shard.
fn begin_move(m: &Mainstay, engine: &str) -> (String, usize) {
    create(m, engine, "3", "1");
    ClusterClient::for_cluster(m, NAME).fill(TAGS[2], KEYS);
    in_sync(m, 3);
    let mut targets = [1, 2].map(|shard| session(m, &primary(m, shard)));
    let operation = m.cli(&["cluster", "shards", NAME, "--set", "2", "--no-wait"])["id"]
        .as_str()
        .unwrap()
        .into();
    (
        operation,
        1 + until("keys arrive", || targets.iter_mut().position(|target| key_count(target) > 0)),
    )
}

fn finish_move(m: &Mainstay, operation: &str) {
    let ended = m.try_cli(&["operation", "watch", operation]);
    assert_eq!(ended.code, 0, "{ended:?}");
    wait_until_running(m, NAME, 4);
    assert_eq!(total(m), KEYS);
    assert_eq!(
        ClusterClient::for_cluster(m, NAME).call(&[
            "EVAL",
            WRONG_VALUES,
            "1",
            "{a}",
            &KEYS.to_string()
        ]),
        ":0"
    );
}

/// Adds `+` to the value of one key after the other, whether it has moved or not. Appending to a
/// key that was lost leaves only `+`.
fn append(m: &Mainstay) -> Load {
    let mut client = ClusterClient::for_cluster(m, NAME);
    Load::start(move |n| {
        client
            .try_call(&["APPEND", &format!("{{a}}{}", n % KEYS + 1), "+"])
            .is_ok_and(|reply| reply.starts_with(':'))
    })
}

fn tells_of_a_failover(m: &Mainstay) {
    until("the failover is told", || {
        m.cli(&["alert", "list"]).to_string().contains("took over shard")
    });
}

/// Redis 7.0 forgets the open slot at the failover, and Valkey remembers it.
fn survives_a_failover_of_the_source(m: &Mainstay, engine: &str) {
    let (operation, _) = begin_move(m, engine);
    let source = pid(m, &primary(m, 3));
    let mut successor = session(m, &replica(m, 3));
    kill_process(source, Signal::STOP).unwrap();
    assert!(key_count(&mut successor) > 0, "the move had ended");
    until("the replica takes over", || {
        successor.call(&["GET", "{a}none"]).is_ok_and(|reply| !reply.starts_with("-MOVED"))
    });
    // Some of these keys have moved.
    for n in (1..=KEYS).step_by(40) {
        successor.call(&["APPEND", &format!("{{a}}{n}"), "+"]).unwrap();
    }
    tells_of_a_failover(m);
    kill_process(source, Signal::KILL).unwrap();
    finish_move(m, &operation);
}

#[test]
fn a_move_under_writes_survives_a_failover_of_its_target() {
    let m = Mainstay::start();
    let (operation, target) = begin_move(&m, "redis");
    let lost = pid(&m, &primary(&m, target));
    let writes = append(&m);
    writes.wait_for_writes(1);
    kill_process(lost, Signal::STOP).unwrap();
    tells_of_a_failover(&m);
    kill_process(lost, Signal::KILL).unwrap();
    assert_eq!(m.try_cli(&["operation", "watch", &operation]).code, 0);
    writes.end();
    finish_move(&m, &operation);
}

#[test]
fn a_large_key_is_named_in_the_plan_and_moves_without_a_failover() {
    let m = Mainstay::start();
    create(&m, "redis", "3", "1");
    let mut client = ClusterClient::for_cluster(&m, NAME);
    // In pieces: one long script would be taken for a failure of its node.
    let fill = "for n = ARGV[1] + 1, ARGV[1] + 10000 do redis.call('HSET', KEYS[1], n, string.format('%048d', n)) end return 'filled'";
    for first in (0..300_000).step_by(10_000) {
        assert_eq!(client.call(&["EVAL", fill, "1", "{a}large", &first.to_string()]), "filled");
    }
    assert!(
        m.cli(&["cluster", "shards", NAME, "--set", "2", "--dry-run"])["warnings"]
            .to_string()
            .contains("{a}large")
    );
    run_when_unlocked(&m, &["cluster", "shards", NAME, "--set", "2"]);
    let mut client = ClusterClient::for_cluster(&m, NAME);
    assert_eq!(
        (client.call(&["HLEN", "{a}large"]), client.call(&["HGET", "{a}large", "7"])),
        (":300000".into(), format!("{:048}", 7))
    );
    assert!(!m.cli(&["alert", "list"]).to_string().contains("primary_lost"));
}

#[test]
fn a_move_of_valkey_survives_a_failover_of_its_source() {
    start_with_engine("valkey").iter().for_each(|m| survives_a_failover_of_the_source(m, "valkey"));
}

#[test]
fn a_move_of_redis_survives_a_failover_of_its_source() {
    survives_a_failover_of_the_source(&Mainstay::start(), "redis");
}

#[test]
fn keys_leave_their_shard_no_faster_than_the_replica_of_the_target_gets_them() {
    let Some(m) = start_with_engine("valkey") else { return };
    let (operation, target) = begin_move(&m, "valkey");
    let mut source = session(&m, &primary(&m, 3));
    let behind = pid(&m, &replica(&m, target));
    kill_process(behind, Signal::STOP).unwrap();
    let before = key_count(&mut source);
    sleep(Duration::from_secs(2));
    let after = key_count(&mut source);
    kill_process(behind, Signal::CONT).unwrap();
    assert!(after > 0, "{before} keys became {after}");
    assert!(before - after <= 128, "{before} keys became {after}");
    finish_move(&m, &operation);
}

#[test]
fn a_primary_without_its_log_does_not_empty_its_replica_and_only_people_force_a_takeover() {
    let Some(m) = start_with_engine("valkey") else { return };
    create(&m, "valkey", "2", "1");
    let mut client = ClusterClient::for_cluster(&m, NAME);
    client.fill(TAGS[0], 100);
    in_sync(&m, 1);
    let old = primary(&m, 1);
    let new = replica(&m, 1);
    let data = m.data().join("nodes").join(node(&m, &old)["id"].as_str().unwrap()).join("data");
    let process = pid(&m, &old);
    for file in
        crate::support::files(&data).iter().filter(|file| file.to_string_lossy().contains(".aof"))
    {
        std::fs::remove_file(file).unwrap();
    }
    kill_process(process, Signal::KILL).unwrap();
    // The primary that is left is no majority of two.
    until("it is told", || {
        m.cli(&["cluster", "repair", NAME])["remedies"].to_string().contains("--allow-data-loss")
    });
    assert_ne!(m.try_cli(&["node", "restart", NAME, &old, "--yes"]).code, 0);
    sleep(Duration::from_secs(6));
    assert_eq!((primary(&m, 1), key_count(&mut session(&m, &new))), (old.clone(), 100));
    run_when_unlocked(&m, &["node", "promote", NAME, &new, "--allow-data-loss", "--yes"]);
    run_when_unlocked(&m, &["cluster", "resync", NAME, "--node", &old, "--yes"]);
    wait_until_running(&m, NAME, 4);
    assert_eq!(ClusterClient::for_cluster(&m, NAME).call(&["GET", "{b}100"]), "100");

    // With its log, a crashed primary comes back by itself.
    let crashed = pid(&m, &new);
    kill_process(crashed, Signal::KILL).unwrap();
    assert_eq!(ClusterClient::for_cluster(&m, NAME).call(&["GET", "{b}100"]), "100");
    assert_ne!(pid(&m, &new), crashed);
}

#[test]
fn other_users_of_the_host_cannot_join_the_cluster_bus() {
    if !Command::new("nft")
        .args(["list", "tables"])
        .output()
        .is_ok_and(|listed| listed.status.success())
    {
        return mainstay_testkit::skipped(
            "the firewall needs root, nft and a kernel with nftables",
        );
    }
    let Some(m) = start_with_engine("valkey") else { return };
    create(&m, "valkey", "1", "1");
    let first = node(&m, "cache-1");
    let connects = |uid, offset| {
        let open = format!(
            "exec 3<>/dev/tcp/{}/{}",
            first["address"].as_str().unwrap(),
            first["port"].as_u64().unwrap() + offset
        );
        Command::new("bash")
            .args(["-c", &open])
            .uid(uid)
            .current_dir("/")
            .output()
            .unwrap()
            .status
            .success()
    };
    assert_eq!(
        [connects(0, 10_000), connects(54_321, 0), connects(54_321, 10_000)],
        [true, true, false]
    );

    // The next cluster gets the address and the port of a removed node.
    run_when_unlocked(&m, &["node", "remove", NAME, "cache-2", "--yes"]);
    m.cli(&["cluster", "create", "next", "--engine", "valkey", "--shards", "2", "--replicas", "0"]);
}

#[test]
fn on_three_hosts_one_is_lost_and_the_primaries_are_spread_again() {
    let Some(mut fleet) = fleet_with(&["valkey"]) else { return };
    let Fleet { m, b, .. } = &mut fleet;
    create(m, "valkey", "3", "1");
    let is_spread = |m: &Mainstay| {
        ["@a*", "@b*", "@c*"].iter().all(|primary| placement(m, NAME).contains(primary))
    };
    until("it would survive", || survives_host_loss(m, NAME) && is_spread(m));
    let loads = [("py", load(m, REDIS_PY, "py", true)), ("js", load(m, IOREDIS, "js", true))];
    let backup = m.cli(&["backup", "create", NAME]);
    run_when_unlocked(m, &["cluster", "shards", NAME, "--set", "4"]);
    run_when_unlocked(m, &["cluster", "shards", NAME, "--set", "3"]);
    let written = loads.map(|(prefix, load)| (prefix, load.end()));
    (1..=3).for_each(|shard| in_sync(m, shard));

    let loads = [load(m, REDIS_PY, "later-py", false), load(m, IOREDIS, "later-js", false)];
    let lost = Instant::now();
    b.set_link_up(false);
    b.cut_power();
    // More than the keys of other shards that follow each other.
    loads.iter().for_each(|load| load.wait_for_writes(40));
    assert_fast(
        "writes after a lost host of three shards",
        lost.elapsed(),
        Duration::from_secs(10),
    );
    until("it is told", || {
        m.cli(&["alert", "list"]).to_string().contains("primaries_on_one_host")
            && !survives_host_loss(m, NAME)
    });
    until("the failover is told", || {
        m.cli(&["alert", "list"]).to_string().contains("took over shard")
    });
    b.set_link_up(true);
    b.start(m);
    until("the primaries are spread", || is_spread(m) && survives_host_loss(m, NAME));
    until("the alert ends", || {
        !m.cli(&["alert", "list"]).to_string().contains("primaries_on_one_host")
    });
    loads.into_iter().for_each(|load| _ = load.end());
    written.iter().for_each(|(prefix, numbers)| {
        ClusterClient::for_cluster(m, NAME).assert_contains(prefix, numbers)
    });

    run_when_unlocked(m, &["host", "drain", "b", "--yes"]);
    assert!(!placement(m, NAME).contains("@b"), "{}", placement(m, NAME));
    assert!(b.node_directories() == 0, "{}", placement(m, NAME));
    written.iter().for_each(|(prefix, numbers)| {
        ClusterClient::for_cluster(m, NAME).assert_contains(prefix, numbers)
    });
    assert_eq!(m.cli(&["backup", "test", backup["id"].as_str().unwrap()])["drill"]["ok"], true);
    restore(m, &backup, "--to", NAME);
    wait_until_running(m, NAME, 6);
    let mut client = ClusterClient::for_cluster(m, NAME);
    assert_eq!(
        (client.call(&["GET", "py:10"]), client.call(&["GET", "later-py:10"])),
        ("10".into(), "$-1".into())
    );
}
