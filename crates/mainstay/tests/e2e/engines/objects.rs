//! Topics, queues and indices of real engines, in the CLI and in `/metrics`.

use crate::support::{
    Mainstay,
    clients::{Client, run_when_unlocked, start_with_engine},
    decode_output,
};
use mainstay_testkit::{saw, until};
use serde_json::{Value, json};
use std::process::Command;

/// The value of a series of the cluster `shop` whose labels end with `labels`.
fn metric(m: &Mainstay, name: &str, labels: &str) -> Option<f64> {
    let url = format!("{}/metrics", m.url);
    let output = Command::new("curl").args(["-fsS", "--noproxy", "*", &url]).output().unwrap();
    assert!(output.status.success(), "{output:?}");
    let text = String::from_utf8(output.stdout).unwrap();
    let start = format!("mainstay_{name}{{project=\"default\",cluster=\"shop\",");
    let end = format!("{labels}}} ");
    let lines: Vec<&str> = saw(text.lines().filter(|line| line.starts_with(&start)).collect());
    lines.iter().find_map(|line| line.split_once(&end)?.1.parse().ok())
}

/// Waits until the entry of `list` whose `key` is `name` has these fields, and returns it.
fn wait_for(m: &Mainstay, verb: &str, list: &str, (key, name): (&str, &str), has: Value) -> Value {
    until(&format!("{name} has {has}"), || {
        let shown = m.try_cli(&["cluster", verb, "shop"]);
        let all = (shown.code == 0).then(|| shown.json())?;
        let entry = all[list].as_array()?.iter().find(|entry| entry[key] == name)?;
        let is_equal = has.as_object()?.iter().all(|(field, value)| entry[field] == *value);
        is_equal.then(|| entry.clone())
    })
}

/// The words of the table's row that begins with `name`.
fn row(m: &Mainstay, verb: &str, name: &str) -> Vec<String> {
    let shown =
        decode_output(m.command(&["cluster", verb, "shop", "--output", "table"]).output().unwrap());
    let line = shown.out.lines().find(|line| line.trim_start().starts_with(name));
    let line = line.unwrap_or_else(|| panic!("no row for {name}: {} {}", shown.out, shown.err));
    line.split_whitespace().map(String::from).collect()
}

#[test]
fn kafka_shows_lag_that_reaches_zero_after_transactions() {
    let Some(m) = start_with_engine("kafka") else { return };
    m.cli(&["cluster", "create", "shop", "--engine", "kafka", "--set", "heap_size=384MB"]);
    let shop = Client::for_cluster(&m, "shop");
    // The topic `paid` gets a message, its marker, an aborted message and its marker.
    let commands = [
        "declare orders 1",
        "publish orders a b c d e",
        "commit bill\"ing orders 2",
        "declare paid 1",
        "transaction commit paid first",
        "transaction abort paid second",
        "commit done paid 1",
        "commit behind paid 0",
    ];
    assert!(shop.kafka(&commands).is_some());
    let topic = |name, has| wait_for(&m, "topics", "topics", ("name", name), has);
    let group = |name, has| wait_for(&m, "topics", "consumer_lags", ("group", name), has);
    topic("orders", json!({ "messages": 5, "partitions": 1, "offline_partitions": 0 }));
    topic("paid", json!({ "messages": 4 }));
    group("bill\"ing", json!({ "topic": "orders", "lag": 3 }));
    group("done", json!({ "topic": "paid", "lag": 0 }));
    group("behind", json!({ "topic": "paid", "lag": 3 }));
    assert_eq!(row(&m, "topics", "done")[..3], ["done", "paid", "0"]);

    let filtered = m.cli(&["cluster", "topics", "shop", "--filter", "ORD"]);
    assert_eq!(filtered["topics"].as_array().unwrap().len(), 1, "{filtered}");
    let wrong = m.try_cli(&["cluster", "queues", "shop"]);
    assert!(wrong.err.contains("cluster topics shop"), "{} {}", wrong.out, wrong.err);

    let lag = |labels| metric(&m, "consumer_group_lag", labels);
    until("the lag is 0 in /metrics", || lag(r#"group="done",topic="paid""#) == Some(0.0));
    assert_eq!(lag(r#"group="bill\"ing",topic="orders""#), Some(3.0));
    assert_eq!(metric(&m, "topic_messages", r#"topic="orders""#), Some(5.0));
    assert_eq!(metric(&m, "objects_omitted", r#"list="consumer_lags""#), Some(0.0));
    assert_eq!(metric(&m, "objects_read_successful", ""), Some(1.0));
}

#[test]
fn rabbitmq_shows_depth_and_drops_it_when_stopped() {
    let Some(m) = start_with_engine("rabbitmq") else { return };
    m.cli(&["cluster", "create", "shop", "--engine", "rabbitmq"]);
    let shop = Client::for_cluster(&m, "shop");
    let commands = ["declare jobs", "publish jobs a b c", "declare id\"le classic"];
    assert!(shop.amqp(&commands).is_some());
    let queue = |name, has| wait_for(&m, "queues", "queues", ("name", name), has);
    let jobs = queue("jobs", json!({ "messages": 3, "ready": 3, "consumers": 0 }));
    assert_eq!(jobs["state"], "running", "{jobs}");
    assert_eq!(row(&m, "queues", "jobs")[2..], ["quorum", "running", "3", "3", "0", "0"]);
    queue("id\"le", json!({ "messages": 0, "queue_type": "classic" }));

    let depth = |labels| metric(&m, "queue_messages", labels);
    until("the depth is in /metrics", || depth(r#"queue="jobs""#) == Some(3.0));
    until("the name is escaped", || depth(r#"queue="id\"le""#) == Some(0.0));
    assert_eq!(metric(&m, "queue_consumers", r#"queue="jobs""#), Some(0.0));

    run_when_unlocked(&m, &["cluster", "stop", "shop", "--yes"]);
    let stopped = m.try_cli(&["cluster", "queues", "shop"]);
    assert!(stopped.err.contains("is stopped"), "{} {}", stopped.out, stopped.err);
    until("the series are gone", || depth("").is_none());
}

#[test]
fn opensearch_shows_size_and_health() {
    let Some(m) = start_with_engine("opensearch") else { return };
    m.cli(&["cluster", "create", "shop", "--engine", "opensearch"]);
    let shop = Client::for_cluster(&m, "shop");
    until("a document is written", || shop.write(1));
    // No node has this name, so the primary shard stays unassigned.
    let nowhere = r#"{"settings": {"index.routing.allocation.require._name": "nowhere"}}"#;
    assert!(shop.http("PUT", "/lost?wait_for_active_shards=0", nowhere).is_some());
    let index = |name, has| wait_for(&m, "indices", "indices", ("name", name), has);
    let numbers = index("numbers", json!({ "documents": 1, "closed": false }));
    assert!(numbers["size_bytes"].as_u64() > Some(0), "{numbers}");
    index("lost", json!({ "health": "red", "documents": null, "size_bytes": null }));
    assert_eq!(row(&m, "indices", "lost")[..5], ["lost", "red", "open", "unknown", "unknown"]);
    let internal = m.cli(&["cluster", "indices", "shop", "--filter", "opendistro"]);
    assert_eq!(internal["indices"], json!([]));

    until("the health is in /metrics", || {
        metric(&m, "index_health", r#"index="lost",health="red""#) == Some(1.0)
    });
    assert_eq!(metric(&m, "index_documents", r#"index="numbers""#), Some(1.0));
    assert_eq!(metric(&m, "index_size_bytes", r#"index="lost""#), None);
}
