//! Each seed has a database with random writers, and makes one random mistake in it. The list of
//! changes, the restore before a change and the undo are compared with a model.

pub mod keys;

use super::key_pitr::{changes, create_cache, start};
use crate::support::{Mainstay, clients::run_when_unlocked};
use keys::{Dump, connect, dump, write};
use mainstay_testkit::{next_seed, saw, until};
use rand::{RngExt, SeedableRng, rngs::StdRng, seq::SliceRandom};
use redis::{Connection, cmd};
use serde_json::{Value, json};
use std::{
    collections::BTreeSet,
    process::Stdio,
    sync::atomic::{AtomicBool, Ordering},
    thread::{scope, sleep},
    time::{Duration, Instant},
};

const DATABASES: usize = 16;
const UNDOS_AT_ONCE: usize = 4;
/// Longer than the pause that ends a burst of deletions.
const PAUSE: Duration = Duration::from_millis(1700);
const PREFIX: &str = "old:";

struct Seed {
    number: u64,
    database: usize,
    random: StdRng,
    connection: Connection,
    before: Dump,
    /// The keys that the mistake has deleted.
    lost: BTreeSet<Vec<u8>>,
    /// The effect that the list must have.
    effect: Value,
}

impl Seed {
    fn new(m: &Mainstay, cluster: &str, database: usize) -> Seed {
        let number = next_seed();
        let random = StdRng::seed_from_u64(number);
        let connection = connect(&m.credentials(cluster), database);
        let (before, lost, effect) = Default::default();
        Seed { number, database, random, connection, before, lost, effect }
    }

    fn make_mistake(&mut self) {
        let mut keys = Vec::from_iter(self.before.keys().cloned());
        let database = self.database.to_string();
        if self.random.random_bool(0.3) {
            let mode = if self.random.random() { "SYNC" } else { "ASYNC" };
            cmd("FLUSHDB").arg(mode).exec(&mut self.connection).unwrap();
            self.effect = json!({"kind": "emptied", "database": database});
        } else {
            keys.shuffle(&mut self.random);
            keys.truncate(self.random.random_range(100..=keys.len()));
            let name = ["DEL", "UNLINK", "del", "unlink"][self.random.random_range(0..4)];
            for batch in keys.chunks([1, 9, 1000][self.random.random_range(0..3)]) {
                cmd(name).arg(batch).exec(&mut self.connection).unwrap();
            }
            self.effect = json!({"kind": "deleted", "database": database, "rows": keys.len()});
        }
        self.lost = keys.into_iter().collect();
    }

    /// Returns the keys after an undo, and how many it restores and how many it finds.
    fn model(&mut self, has_prefix: bool) -> (Dump, u64, u64) {
        let mut keys = dump(&mut self.connection);
        let existing = keys.len();
        let found = self.lost.iter().filter(|key| keys.contains_key(*key)).count();
        for key in &self.lost {
            let old = self.before[key].clone();
            match keys.get(key) {
                None => drop(keys.insert(key.clone(), old)),
                Some(now) if has_prefix && *now != old => {
                    keys.insert([PREFIX.as_bytes(), key].concat(), old);
                }
                Some(_) => {}
            }
        }
        let restored = keys.len() - existing;
        (keys, restored as u64, found as u64)
    }
}

#[track_caller]
fn assert_same(actual: &Dump, expected: &Dump, context: &str) {
    for key in actual.keys().chain(expected.keys()) {
        assert_eq!(actual.get(key), expected.get(key), "{context}: {}", key.escape_ascii());
    }
}

fn promote(m: &Mainstay, cluster: &str, seeds: &mut [Seed]) {
    run_when_unlocked(m, &["node", "promote", cluster, &format!("{cluster}-2"), "--yes"]);
    let login = m.credentials(cluster);
    seeds.iter_mut().for_each(|seed| seed.connection = connect(&login, seed.database));
}

/// All seeds write at once, while the replica is backed up if `has_backup`.
fn write_all(m: &Mainstay, cluster: &str, seeds: &mut [Seed], has_backup: bool) {
    let is_backing_up = &AtomicBool::new(has_backup);
    scope(|scope| {
        for seed in seeds {
            scope.spawn(move || {
                write(&mut seed.connection, &mut seed.random, 400, true);
                while is_backing_up.load(Ordering::Relaxed) {
                    write(&mut seed.connection, &mut StdRng::seed_from_u64(seed.number), 3, false);
                    sleep(Duration::from_millis(2));
                }
            });
        }
        let backup = has_backup.then(|| m.try_cli(&["backup", "create", cluster]));
        is_backing_up.store(false, Ordering::Relaxed);
        if let Some(backup) = backup {
            // Without a position in the archive, restores would use an older backup.
            let position = backup.json()["position"].to_string();
            assert_eq!(position.split('-').count(), 3, "{backup:?}");
        }
    });
}

/// Undoes a change of these seeds, and compares their keys with the model.
fn check_undo(m: &Mainstay, change: &Value, seeds: &mut [Seed]) {
    let has_prefix = seeds[0].random.random();
    let models = Vec::from_iter(seeds.iter_mut().map(|seed| seed.model(has_prefix)));
    let mut undo = vec!["change", "undo", change["id"].as_str().unwrap(), "--yes"];
    undo.extend(if has_prefix { &["--old-prefix", PREFIX][..] } else { &[] });
    let result = m.cli(&undo);
    assert_eq!(result["tables"].as_array().unwrap().len(), seeds.len(), "{result}");
    for (index, (seed, (keys, restored, found))) in seeds.iter_mut().zip(models).enumerate() {
        let context = format!("the undo of seed {}", seed.number);
        assert_same(&dump(&mut seed.connection), &keys, &context);
        let count = |name: &str| result["tables"][index][name].as_u64().unwrap();
        let counts = (count("restored"), count("kept") + count("unchanged"));
        assert_eq!(counts, (restored, found), "{context}");
    }
}

/// Restores to the moment before the mistake of the seed `chosen`, and compares all databases.
fn check_restore(m: &Mainstay, change: &Value, seeds: &[Seed], chosen: usize) {
    let id = change["id"].as_str().unwrap();
    m.cli(&["restore", "run", "--before", id, "--new", "before", "--expires", "1h"]);
    let login = m.credentials("before");
    for seed in seeds {
        let mut expected = seed.before.clone();
        expected.retain(|key, _| seed.database >= chosen || !seed.lost.contains(key));
        let context = format!("seed {} before the mistake in database {chosen}", seed.number);
        assert_same(&dump(&mut connect(&login, seed.database)), &expected, &context);
    }
    run_when_unlocked(m, &["cluster", "delete", "before", "--skip-final-backup", "--yes"]);
}

/// Runs `count` seeds in a new cluster. The first one also decides about backups and promotions.
fn run_seeds(m: &Mainstay, cluster: &str, count: usize) {
    create_cache(m, cluster, &["--replicas", "1"]);
    m.cli(&["cluster", "backup-policy", cluster, "--from", "replica"]);
    let mut seeds = Vec::from_iter((0..count).map(|database| Seed::new(m, cluster, database)));
    let variant = seeds[0].number + seeds[0].number / DATABASES as u64;
    let is_flushall = variant.is_multiple_of(4);
    write_all(m, cluster, &mut seeds, variant % 2 == 1);
    if variant.is_multiple_of(3) {
        promote(m, cluster, &mut seeds);
        write_all(m, cluster, &mut seeds, false);
    }
    sleep(Duration::from_millis(350));
    seeds.iter_mut().for_each(|seed| seed.before = dump(&mut seed.connection));
    sleep(PAUSE);

    let expected = if is_flushall {
        cmd("FLUSHALL").exec(&mut seeds[0].connection).unwrap();
        seeds.iter_mut().for_each(|seed| seed.lost = seed.before.keys().cloned().collect());
        vec![json!([{"kind": "emptied", "database": null}])]
    } else {
        seeds.iter_mut().for_each(Seed::make_mistake);
        Vec::from_iter(seeds.iter().map(|seed| json!([seed.effect])))
    };
    for seed in &mut seeds {
        write(&mut seed.connection, &mut seed.random, 60, false);
    }
    if variant % 3 == 1 {
        promote(m, cluster, &mut seeds);
    }
    let listed = changes(m, cluster, expected.len());
    assert_eq!(Vec::from_iter(listed.iter().map(|change| change["effects"].clone())), expected);

    let chosen = seeds[0].random.random_range(0..listed.len());
    check_restore(m, &listed[chosen], &seeds, chosen);
    let mut undos = Vec::from_iter(listed.iter().zip(seeds.chunks_mut(count / listed.len())));
    for undos in undos.chunks_mut(UNDOS_AT_ONCE) {
        scope(|scope| {
            for (change, seeds) in undos {
                scope.spawn(move || check_undo(m, change, seeds));
            }
        });
    }
    assert_eq!(changes(m, cluster, 0).len(), listed.len(), "an undo deletes no keys");
    run_when_unlocked(m, &["cluster", "delete", cluster, "--skip-final-backup", "--yes"]);
}

#[test]
fn a_few_seeds() {
    run_seeds(&start(), "cache", 3);
}

#[test]
fn many_seeds() {
    let m = start();
    for round in 0..if mainstay_testkit::soaks() { 13 } else { 4 } {
        run_seeds(&m, &format!("cache{round}"), DATABASES);
        eprintln!("{} seeds have passed", (round + 1) * DATABASES);
    }
}

/// A worker takes the first jobs that come back, and Mainstay is killed before the others have.
#[test]
fn an_undo_that_is_killed_brings_each_key_back_once() {
    const JOBS: usize = 120_000;
    let mut m = start();
    create_cache(&m, "queue", &[]);
    let mut client = connect(&m.credentials("queue"), 0);
    let fill = "for n = 1, ARGV[1] do redis.call('SET', 'job:' .. n, n) end \
                redis.call('SETRANGE', 'large', 20000000, 'end')";
    cmd("EVAL").arg(fill).arg(0).arg(JOBS).exec(&mut client).unwrap();
    cmd("FLUSHALL").exec(&mut client).unwrap();
    let id = changes(&m, "queue", 1)[0]["id"].as_str().unwrap().to_string();
    let mut undo = m.command(&["change", "undo", &id, "--yes"]);
    let mut undo = undo.stdout(Stdio::null()).stderr(Stdio::null()).spawn().unwrap();
    let watched = Vec::from_iter((1..=500).map(|n| format!("job:{n}")));
    let started_at = Instant::now();
    while cmd("EXISTS").arg(&watched).query::<usize>(&mut client).unwrap() == 0 {
        assert!(started_at.elapsed().as_secs() < 120 && undo.try_wait().unwrap().is_none());
        sleep(Duration::from_millis(5));
    }
    m.kill();
    undo.kill().unwrap();
    undo.wait().unwrap();
    let taken: usize = cmd("DEL").arg(&watched).query(&mut client).unwrap();
    assert!(taken < watched.len(), "the undo had ended");
    m.up();
    until("the undo has ended", || saw(m.cli(&["change", "show", &id]))["undone_by"].is_string());
    assert_eq!(cmd("DBSIZE").query(&mut client), Ok(JOBS + 1 - taken));
    assert_eq!(cmd("EXISTS").arg(&watched).query(&mut client), Ok(watched.len() - taken));
    assert_eq!(m.redis("queue", &["getrange", "large", "20000000", "-1"]), "end");
}

#[test]
fn an_undo_overwrites_and_evicts_nothing() {
    let m = start();
    // The replication backlog takes 16 MB, and each `fill` 10 MB.
    create_cache(
        &m,
        "cache",
        &["--set", "maxmemory=36MB", "--set", "maxmemory-policy=allkeys-lru"],
    );
    let run = |command: &str| m.redis("cache", &Vec::from_iter(command.split(' ')));
    let fill = |name: &str, expiry: &str| {
        let script = "for n = 1, 1000 do \
                      redis.call('SET', ARGV[1] .. n, string.rep('x', 10000), 'PX', ARGV[2]) end";
        m.redis("cache", &["eval", script, "0", name, expiry])
    };
    for _ in 0..4 {
        fill(&run("incr evicted"), "500");
    }
    until("all have expired", || run("dbsize").parse::<u32>().unwrap() <= 1);
    fill("first", "9000000");
    run("rpush jobs old");
    run("set brief 1 px 300");
    run("flushdb sync");
    fill("second", "9000000");
    run("rpush jobs new");
    run("set taken:jobs 1");
    let listed = changes(&m, "cache", 1);
    assert_eq!(listed.len(), 1, "expiry and eviction are no changes: {listed:?}");
    let undo = ["change", "undo", listed[0]["id"].as_str().unwrap(), "--yes", "--old-prefix"];
    let keys = run("dbsize");
    for (prefix, reason) in [("old:", "maxmemory"), ("taken:", "another prefix")] {
        let refused = m.try_cli(&[&undo[..], &[prefix]].concat());
        assert!(refused.code != 0 && refused.err.contains(reason), "{refused:?}");
        assert_eq!(run("dbsize"), keys);
    }
    run_when_unlocked(&m, &["cluster", "settings", "cache", "--set", "maxmemory=80MB"]);
    let result = m.cli(&[&undo[..], &["old:"]].concat());
    assert_eq!(result["kept_rows"][0]["key"], "jobs", "{result}");
    let after = ["lpop jobs", "lpop old:jobs", "exists brief first1 first1000 second1"].map(run);
    assert_eq!(after, ["new", "old", "3"]);
}

/// The application goes on writing between the deletions.
#[test]
fn each_key_of_a_burst_comes_back_as_it_was_before_its_own_deletion() {
    let m = start();
    create_cache(&m, "cache", &[]);
    let mut client = connect(&m.credentials("cache"), 2);
    let names = |kind: &str| Vec::from_iter((0..100).map(|n| format!("{kind}{n}")));
    let long = format!("{}\r\n", "long".repeat(40));
    let [early, changed, created] = ["mainstay_jobs:", "changed", &long].map(names);
    let mut commands = redis::pipe();
    for key in early.iter().chain(&changed) {
        commands.cmd("RPUSH").arg(key).arg("old");
    }
    commands.cmd("DEL").arg(&early);
    for key in changed.iter().chain(&created) {
        commands.cmd("RPUSH").arg(key).arg("new");
    }
    commands.cmd("PEXPIREAT").arg(&created[0]).arg(4_000_000_000_000u64);
    commands.cmd("DEL").arg(&changed).arg("absent");
    commands.cmd("MULTI").cmd("DEL").arg(&created).cmd("SET").arg("later").arg(1).cmd("EXEC");
    commands.exec(&mut client).unwrap();
    let listed = changes(&m, "cache", 1);
    let id = listed[0]["id"].as_str().unwrap();
    assert_eq!(listed[0]["effects"][0]["rows"], 301);
    let result = m.cli(&["change", "undo", id, "--yes"]);
    assert_eq!(result["tables"][0]["restored"], 300, "{result}");
    for (keys, expected) in [(early, "old"), (changed, "old new"), (created.clone(), "new")] {
        for key in keys {
            let list: Vec<String> =
                cmd("LRANGE").arg(&key).arg(0).arg(-1).query(&mut client).unwrap();
            assert_eq!(list.join(" "), expected, "{key}");
        }
    }
    assert_eq!(cmd("PEXPIRETIME").arg(&created[0]).query(&mut client), Ok(4_000_000_000_000u64));
    assert_eq!(cmd("DBSIZE").query(&mut client), Ok(301));
}
