//! The list of changes and the undo in a cluster with shards, judged by all keys of all shards.

use super::{
    key_changes::keys::{Dump, dump},
    key_pitr::{changes, start},
    shard_pitr::primaries,
};
use crate::support::{
    Mainstay,
    clients::run_when_unlocked,
    sharded::{ClusterClient, NAME, create},
};
use redis::cmd;
use serde_json::Value;
use std::{thread::sleep, time::Duration};

fn all_keys(m: &Mainstay, cluster: &str) -> Dump {
    primaries(m, cluster).iter_mut().flat_map(dump).collect()
}

/// Writes keys with and without hash tags, and returns all keys.
fn fill(m: &Mainstay) -> Dump {
    let mut client = ClusterClient::for_cluster(m, NAME);
    for n in 0..300 {
        client.call(&["SET", &format!("mainstay_{n}"), "old", "EX", "9000"]);
        client.call(&["RPUSH", &format!("{{{}}}jobs:{n}", n % 7), "old"]);
        client.call(&["HSET", &format!("{{}}hash:{n}"), "field", "old"]);
    }
    sleep(Duration::from_millis(500));
    all_keys(m, NAME)
}

fn id(change: &Value) -> &str {
    change["id"].as_str().unwrap()
}

#[test]
fn a_flush_is_a_change_in_each_shard_and_keeps_later_writes() {
    let m = start().with_default_protection();
    create(&m, m.redis_engine(), "3", "0");
    let before = fill(&m);
    primaries(&m, NAME).iter_mut().for_each(|primary| cmd("FLUSHALL").exec(primary).unwrap());
    let mut client = ClusterClient::for_cluster(&m, NAME);
    for n in 0..40 {
        client.call(&["SET", &format!("mainstay_{n}"), "new"]);
        client.call(&["RPUSH", &format!("{{{}}}jobs:{n}", n % 7), "new"]);
    }
    let listed = changes(&m, NAME, 3);
    let mut summaries = Vec::from_iter(listed.iter().map(|change| change["summary"].to_string()));
    summaries.sort();
    assert_eq!(summaries, [1, 2, 3].map(|shard| format!("\"emptied shard {shard}\"")));

    let warnings = |change| {
        m.cli(&["restore", "plan", "--before", id(change), "--to", NAME])["warnings"].to_string()
    };
    assert!(warnings(&listed[2]).contains(id(&listed[0])) && !warnings(&listed[0]).contains("ch_"));
    m.cli(&["restore", "run", "--before", id(&listed[0]), "--new", "before", "--expires", "1h"]);
    assert!(all_keys(&m, "before") == before);

    let mut expected = all_keys(&m, NAME);
    for (key, old) in before {
        let prefix = if expected.contains_key(&key) { &b"old:"[..] } else { b"" };
        expected.insert([prefix, &key].concat(), old);
    }
    for change in &listed {
        run_when_unlocked(&m, &["change", "undo", id(change), "--yes", "--old-prefix", "old:"]);
    }
    assert!(all_keys(&m, NAME) == expected);
    assert_eq!(changes(&m, NAME, 0).len(), 3, "an undo deletes no keys");
}

#[test]
fn deleted_keys_come_back_to_the_shards_that_have_their_slots_now() {
    let m = start().with_default_protection();
    create(&m, m.redis_engine(), "2", "1");
    fill(&m);
    let second = &mut primaries(&m, NAME)[1];
    let keys = dump(second);
    let mut deletions = redis::pipe();
    for key in keys.keys() {
        deletions.cmd("del").arg(key);
    }
    deletions.exec(second).unwrap();
    let listed = changes(&m, NAME, 1);
    assert_eq!(listed[0]["summary"], format!("deleted {} keys of shard 2", keys.len()));
    run_when_unlocked(&m, &["cluster", "shards", NAME, "--set", "3", "--yes"]);
    // A move shifts the expiry times of the other keys a little.
    let mut expected = all_keys(&m, NAME);
    expected.extend(keys);
    assert_eq!(expected.len(), 900);
    run_when_unlocked(&m, &["change", "undo", id(&listed[0]), "--yes"]);
    assert!(all_keys(&m, NAME) == expected);
    assert_eq!(changes(&m, NAME, 0).len(), 1, "moved keys are no change");
}
