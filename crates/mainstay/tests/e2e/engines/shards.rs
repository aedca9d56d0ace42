//! The life cycle of sharded Valkey and Redis clusters: resharding, backups, restores and access.

use crate::{
    faults::killed_at_each_step::wait_for_step,
    hosts::voting::fleet_with,
    support::{
        Credentials, Load, Mainstay, Resp,
        clients::{restore, run_when_unlocked, start_with_engine, wait_until_running},
        durability::signal,
        sharded::{
            ClusterClient, IOREDIS, NAME, REDIS_PY, create, key_count, library_client, load,
            primary, replica, session, shards,
        },
    },
};
use mainstay_testkit::{assert_fast, until};
use rustix::process::Signal;
use serde_json::Value;
use std::{
    io::Write,
    process::Stdio,
    sync::atomic::{AtomicBool, Ordering::Relaxed},
    time::{Duration, Instant},
};

const FUNCTION: &str = "#!lua name=shop\nredis.register_function('peek', function(keys) return redis.call('GET', keys[1]) end)";

fn fill(m: &Mainstay, keys: u64) -> Vec<u64> {
    let mut client = ClusterClient::for_cluster(m, NAME);
    (0..keys)
        .inspect(|n| assert_eq!(client.call(&["SET", &format!("key:{n}"), &n.to_string()]), "+OK"))
        .collect()
}

fn load_function(m: &Mainstay) {
    for shard in 1..=shards(m, NAME).len() {
        assert_eq!(
            session(m, &primary(m, shard)).call(&["FUNCTION", "LOAD", FUNCTION]).unwrap(),
            "$4"
        );
    }
}

/// Every shard has the function.
fn calls_function(m: &Mainstay, cluster: &str) {
    let mut client = ClusterClient::for_cluster(m, cluster);
    (0..50).for_each(|n| {
        assert_eq!(client.call(&["FCALL", "peek", "1", &format!("key:{n}")]), n.to_string())
    });
}

#[track_caller]
fn is_balanced(m: &Mainstay, cluster: &str, count: u64) {
    let slots: Vec<u64> =
        shards(m, cluster).iter().map(|shard| shard["slot_count"].as_u64().unwrap()).collect();
    assert!(slots.len() as u64 == count);
    assert!(slots.iter().sum::<u64>() == 16384);
    assert!(slots.iter().all(|n| n.abs_diff(16384 / count) <= 1));
}

/// Kills Mainstay in each step, and three times while slots move.
fn set_with_kills(m: &mut Mainstay, count: &str) {
    let set = ["cluster", "shards", NAME, "--set", count];
    let plan = m.cli(&[&set[..], &["--dry-run"]].concat());
    let operation = m.cli(&[&set[..], &["--no-wait"]].concat())["id"].as_str().unwrap().to_string();
    for step in plan["steps"].as_array().unwrap().iter().map(|step| step["name"].as_str().unwrap())
    {
        for _ in 0..if step == "move" { 3 } else { 1 } {
            let seen = wait_for_step(m, &operation, step);
            std::thread::sleep(Duration::from_millis(if step == "move" { 300 } else { 0 }));
            m.kill();
            eprintln!("to {count} shards: killed for {step}, in {seen}");
            m.up();
        }
    }
    assert_eq!(m.cli(&["operation", "watch", &operation])["status"], "succeeded");
}

#[test]
fn three_become_five_and_three_again_under_two_clients_and_kills() {
    let Some(mut m) = start_with_engine("valkey") else { return };
    create(&m, "valkey", "3", "1");
    let filled = fill(&m, 5000);
    load_function(&m);
    let loads = [("py", load(&m, REDIS_PY, "py", false)), ("js", load(&m, IOREDIS, "js", true))];
    for count in [5, 3] {
        set_with_kills(&mut m, &count.to_string());
        loads.iter().for_each(|(_, load)| load.wait_for_writes(50));
        wait_until_running(&m, NAME, count as usize * 2);
        is_balanced(&m, NAME, count);
        calls_function(&m, NAME);
    }
    let mut client = ClusterClient::for_cluster(&m, NAME);
    loads.into_iter().for_each(|(prefix, load)| client.assert_contains(prefix, &load.end()));
    client.assert_contains("key", &filled);
    assert_eq!(m.node_and_tmp_entries().len(), 6, "{:?}", m.node_and_tmp_entries());
}

/// Runs `work` while the client sets `n:0`, `n:1` and so on. Returns also its longest wait.
fn while_counting<T>(mut client: ClusterClient, work: impl FnOnce() -> T) -> (T, Duration) {
    struct Stop<'a>(&'a AtomicBool);
    impl Drop for Stop<'_> {
        fn drop(&mut self) {
            self.0.store(true, Relaxed);
        }
    }
    let stop = AtomicBool::new(false);
    (0..20).for_each(|n| _ = client.call(&["GET", &n.to_string()]));
    let mut write = |n: u64| {
        let begun = Instant::now();
        assert_eq!(client.try_call(&["SET", &format!("n:{n}"), "1"]).unwrap(), "+OK");
        begun.elapsed()
    };
    std::thread::scope(|scope| {
        let writer = scope
            .spawn(|| (0..).take_while(|_| !stop.load(Relaxed)).map(&mut write).max().unwrap());
        let done = (Stop(&stop), work()).1;
        (done, writer.join().unwrap())
    })
}

/// The agent of one host is slow, as on a busy machine. Otherwise the snapshots begin so close
/// together that even without the pause hardly any write falls between them.
#[test]
fn twenty_backups_under_a_writer_of_consecutive_numbers_have_no_hole() {
    const HIGHEST: &str = "local top = -1 for _, key in ipairs(redis.call('KEYS', 'n:*')) do top = math.max(top, key:sub(3)) end return top";
    let Some(fleet) = fleet_with(&["valkey"]) else { return };
    let m = &fleet.m;
    create(m, "valkey", "3", "0");
    let agent = fleet.c.pids("agent run");
    let stuttering = Load::start(move |_| {
        signal(&agent, Signal::STOP);
        std::thread::sleep(Duration::from_millis(30));
        signal(&agent, Signal::CONT);
        std::thread::sleep(Duration::from_millis(10));
        true
    });
    let (backups, _) = while_counting(ClusterClient::for_cluster(m, NAME), || {
        (0..20).map(|_| m.cli(&["backup", "create", NAME])).collect::<Vec<_>>()
    });
    stuttering.end();
    run_when_unlocked(
        m,
        &[
            "restore",
            "run",
            backups[0]["id"].as_str().unwrap(),
            "--new",
            "whole",
            "--shards",
            "0",
            "--yes",
        ],
    );
    let counted = backups.iter().map(|backup| {
        restore(m, backup, "--to", "whole");
        [m.redis("whole", &["DBSIZE"]), m.redis("whole", &["EVAL", HIGHEST, "0"])]
            .map(|number| number.parse::<i64>().unwrap())
    });
    let counted: Vec<_> = counted.collect();
    let holes: Vec<i64> = counted.iter().map(|[keys, highest]| highest + 1 - keys).collect();
    assert_eq!(holes, [0; 20]);
    assert!(
        counted.is_sorted_by(|[earlier, _], [later, _]| earlier < later),
        "the writer stood still: {counted:?}"
    );
}

#[test]
fn a_backup_of_100000_keys_pauses_writes_briefly() {
    let Some(m) = start_with_engine("valkey") else { return };
    create(&m, "valkey", "3", "1");
    let mut client = ClusterClient::for_cluster(&m, NAME);
    (0..100).for_each(|tag| client.fill(&tag.to_string(), 1000));
    let mut waits: Vec<_> = (0..5)
        .map(|_| {
            while_counting(ClusterClient::for_cluster(&m, NAME), || {
                m.cli(&["backup", "create", NAME])
            })
            .1
        })
        .collect();
    waits.sort();
    assert_fast(
        "the longest wait of a writer during a backup of three shards",
        waits[2],
        Duration::from_millis(100),
    );
    assert_eq!(m.cli(&["backup", "list", NAME])[0]["shards"], 3);
}

fn comes_back(m: &Mainstay, engine: &str) {
    create(m, engine, "3", "1");
    let filled = fill(m, 500);
    let mut client = ClusterClient::for_cluster(m, NAME);
    load_function(m);
    client.call(&["SET", "größe", "1", "EX", "5000"]);
    m.cli(&[
        "cluster",
        "assertions",
        NAME,
        "--add",
        "all",
        "--query",
        "DBSIZE",
        "--expect",
        "equals 501",
    ]);
    m.cli(&[
        "cluster",
        "assertions",
        NAME,
        "--add",
        "one",
        "--query",
        "GET key:7",
        "--expect",
        "equals 7",
    ]);
    let backup = m.cli(&["backup", "create", NAME]);
    let id = backup["id"].as_str().unwrap();
    assert_eq!(m.cli(&["backup", "test", id])["drill"]["ok"], true);
    client.call(&["DEL", "key:1"]);
    client.call(&["SET", "later", "1"]);

    for (name, count) in [("same", 3), ("fewer", 2), ("more", 5)] {
        run_when_unlocked(
            m,
            &["restore", "run", id, "--new", name, "--shards", &count.to_string(), "--yes"],
        );
        let mut copy = ClusterClient::for_cluster(m, name);
        copy.assert_contains("key", &filled);
        assert!(copy.call(&["TTL", "größe"])[1..].parse::<u32>().unwrap() > 4000);
        assert!(copy.call(&["GET", "later"]) == "$-1");
        is_balanced(m, name, count);
        calls_function(m, name);
        run_when_unlocked(m, &["cluster", "delete", name, "--skip-final-backup", "--yes"]);
    }
    m.cli(&["cluster", "create", "plain", "--engine", engine]);
    run_when_unlocked(m, &["restore", "extract", id, "--keys", "key:1?", "--to", "plain", "--yes"]);
    assert_eq!(m.redis("plain", &["DBSIZE"]), "10");
    run_when_unlocked(m, &["cluster", "delete", "plain", "--skip-final-backup", "--yes"]);
    // A copy that knew the nodes of its source would have joined them.
    assert_eq!(
        (client.call(&["GET", "key:1"]), client.call(&["GET", "later"])),
        ("$-1".into(), "1".into())
    );

    run_when_unlocked(m, &["node", "promote", NAME, &replica(m, 2), "--yes"]);
    restore(m, &backup, "--to", NAME);
    client.assert_contains("key", &filled);
    assert_eq!(client.call(&["GET", "later"]), "$-1");
    wait_until_running(m, NAME, 6);
    run_when_unlocked(
        m,
        &["restore", "undo", m.cli(&["restore", "list"])[0]["id"].as_str().unwrap(), "--yes"],
    );
    assert_eq!(client.call(&["GET", "later"]), "1");

    run_when_unlocked(m, &["cluster", "delete", NAME, "--yes"]);
    run_when_unlocked(m, &["cluster", "undelete", NAME, "--yes"]);
    assert_eq!(ClusterClient::for_cluster(m, NAME).call(&["GET", "later"]), "1");
    wait_until_running(m, NAME, 6);
    run_when_unlocked(m, &["cluster", "delete", NAME, "--skip-final-backup", "--yes"]);
    assert_eq!(m.node_and_tmp_entries(), Vec::<String>::new());
}

#[test]
fn valkey_comes_back_in_any_number_of_shards() {
    start_with_engine("valkey").iter().for_each(|m| comes_back(m, "valkey"));
}

#[test]
fn redis_comes_back_in_any_number_of_shards() {
    comes_back(&Mainstay::start(), "redis");
}

#[test]
fn another_installation_recovers_the_shards_from_the_storage_alone() {
    let m = Mainstay::start();
    let other = Mainstay::start();
    let storage = m.data().join("storages/local");
    let key = m.dir.join("recovery.key");
    m.cli(&["project", "recovery-key", "default", "--file", key.to_str().unwrap()]);
    create(&m, "redis", "3", "0");
    let filled = fill(&m, 100);
    m.cli(&["backup", "create", NAME]);
    other.cli(&[
        "recover",
        "--from",
        storage.to_str().unwrap(),
        "--key",
        key.to_str().unwrap(),
        "--cluster",
        NAME,
        "--yes",
    ]);
    is_balanced(&other, NAME, 3);
    ClusterClient::for_cluster(&other, NAME).assert_contains("key", &filled);
}

fn terminal(m: &Mainstay, input: &str) -> String {
    let mut console = m
        .command(&["cluster", "connect", NAME])
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn()
        .unwrap();
    console.stdin.take().unwrap().write_all(input.as_bytes()).unwrap();
    let output = crate::support::decode_output(console.wait_with_output().unwrap());
    output.out + &output.err
}

fn endpoints(m: &Mainstay) -> Vec<Credentials> {
    let at = |node: &Value| Credentials {
        port: node["port"].as_u64().unwrap() as u16,
        ..m.credentials(NAME)
    };
    m.nodes(NAME).iter().map(at).collect()
}

#[test]
fn nodes_users_and_access_work_as_without_shards() {
    let Some(mut m) = start_with_engine("valkey") else { return };
    create(&m, "valkey", "3", "1");
    let filled = fill(&m, 300);
    let load = load(&m, REDIS_PY, "py", true);
    let old = primary(&m, 2);
    let new = replica(&m, 2);
    run_when_unlocked(&m, &["node", "promote", NAME, &new, "--yes"]);
    assert_eq!(primary(&m, 2), new);
    run_when_unlocked(&m, &["cluster", "resync", NAME, "--node", &old, "--yes"]);
    run_when_unlocked(&m, &["node", "add", NAME, "--shard", "2"]);
    run_when_unlocked(&m, &["node", "remove", NAME, &old, "--yes"]);
    assert_eq!(replica(&m, 2), "cache-7");
    assert!(m.try_cli(&["node", "remove", NAME, &new, "--yes"]).err.contains("promote"));
    assert!(
        m.cli(&["node", "remove", NAME, "cache-7", "--dry-run"])["warnings"]
            .to_string()
            .contains("shard 2 will have no replica")
    );
    run_when_unlocked(&m, &["cluster", "restart", NAME, "--yes"]);
    assert!(
        !m.cli(&["alert", "list"]).to_string().contains("primary_lost"),
        "planned promotions are no failover"
    );
    load.wait_for_writes(20);
    let written = load.end();
    until("the replica has the keys", || {
        key_count(&mut session(&m, "cache-7")) == key_count(&mut session(&m, &primary(&m, 2)))
    });

    let output = terminal(&m, "GET key:101\nGET key:102\nGET key:103\nGET key:104\nDBSIZE\n");
    assert!(
        ["101", "102", "103", "104", "only the shard of"]
            .iter()
            .all(|value| output.contains(value)),
        "{output}"
    );

    assert!(m.cli(&["cluster", "activity", NAME])["sessions"].is_array());
    run_when_unlocked(&m, &["db-user", "create", NAME, "reader", "--access", "read-only"]);
    let mut reader =
        std::process::Command::new(crate::support::clients::repository_root().join(IOREDIS));
    reader.env(
        "CLIENT_URL",
        m.cli(&["db-user", "credentials", NAME, "reader"])["url"].as_str().unwrap(),
    );
    let mut reader = crate::support::Session::spawn(reader);
    (0..10)
        .for_each(|n| assert_eq!(reader.query(&format!("GET key:{n}")), Some(format!("ok {n}"))));
    assert!(reader.query("SET key:1 2").unwrap().contains("NOPERM"));

    run_when_unlocked(&m, &["cluster", "allow", NAME, "--set", "192.0.2.0/24", "--yes"]);
    assert!(endpoints(&m).iter().all(|endpoint| Resp::connect(endpoint).is_err()));
    run_when_unlocked(&m, &["cluster", "allow", NAME, "--clear"]);
    run_when_unlocked(&m, &["cluster", "rotate", NAME]);
    assert!(endpoints(&m).iter().all(|endpoint| Resp::connect(endpoint).is_ok()));

    m.cut_power();
    m.up();
    wait_until_running(&m, NAME, 6);
    let mut client = ClusterClient::for_cluster(&m, NAME);
    client.assert_contains("key", &filled);
    client.assert_contains("py", &written);
    assert_eq!(library_client(&m, REDIS_PY, false)().query("GET key:5").as_deref(), Some("ok 5"));
}

#[test]
fn a_conversion_keeps_the_keys_although_the_log_has_emptied_another_database() {
    let Some(m) = start_with_engine("valkey") else { return };
    m.cli(&["cluster", "create", NAME, "--engine", "valkey", "--replicas", "1"]);
    let filled = fill(&m, 300);
    let set = ["cluster", "shards", NAME, "--set", "3", "--yes"];
    m.redis(NAME, &["-n", "1", "SET", "elsewhere", "1"]);
    let refused = m.try_cli(&set);
    assert!(refused.code != 0, "{refused:?}");
    assert!(refused.err.contains("database"), "{refused:?}");
    m.redis(NAME, &["-n", "1", "FLUSHDB"]);
    assert!(m.try_cli(&set[..5]).err.contains("--yes"));
    let limit =
        |m: &Mainstay| m.cli(&["cluster", "settings", NAME])["settings"]["maxmemory"].clone();
    let whole = limit(&m);
    let converted = m.try_cli(&set);
    assert!(converted.code == 0, "{converted:?}");
    assert!(converted.err.contains("cluster client"), "{converted:?}");
    assert_ne!(limit(&m), whole, "six nodes share the machine now");
    wait_until_running(&m, NAME, 6);
    is_balanced(&m, NAME, 3);
    ClusterClient::for_cluster(&m, NAME).assert_contains("key", &filled);
}
