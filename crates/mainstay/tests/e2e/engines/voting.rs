//! The life cycle of clusters whose nodes vote (etcd, Kafka, OpenSearch, RabbitMQ): node failures,
//! backups and restores.

use crate::support::{
    Load, Mainstay,
    clients::{
        Client, Kind, amqp, curl, etcdctl, kafka, kill_node, node_id, restore, run_when_unlocked,
        start_with_engine, wait_until_running,
    },
};
use mainstay_testkit::until;
use std::collections::BTreeSet;

/// Nothing that was acknowledged is lost by a drain, a crash, a power cut, a lost disk, or by
/// leaving one node of three.
fn three_nodes_keep_their_writes(engine: &str) {
    let Some(mut m) = start_with_engine(engine) else { return };
    m.cli(&[
        "cluster",
        "create",
        "shop",
        "--engine",
        engine,
        "--replicas",
        if engine == "rabbitmq" { "0" } else { "2" },
    ]);
    let client = Client::for_cluster(&m, "shop");
    if client.kind == Kind::RabbitMq {
        // What was there before them has to get to the other nodes too.
        assert!(
            client
                .amqp(&["declare größe stream", "publish größe early", "declare numbers"])
                .is_some()
        );
        (0..2).for_each(|_| run_when_unlocked(&m, &["node", "add", "shop"]));
    }
    assert_eq!(m.cli(&["cluster", "show", "shop"])["mode"], "multi-primary");
    let load = Load::start({
        let client = client.clone();
        move |n| (client.write(n), std::thread::sleep(std::time::Duration::from_millis(400))).0
    });
    load.wait_for_writes(2);
    run_when_unlocked(&m, &["node", "restart", "shop", "shop-1", "--yes"]);
    load.wait_for_writes(2);
    kill_node(&m, &node_id(&m, "shop", "shop-2"));
    load.wait_for_writes(2);
    wait_until_running(&m, "shop", 3);
    let mut written: BTreeSet<u64> = load.end().into_iter().collect();

    let first = node_id(&m, "shop", "shop-1");
    m.cut_power();
    std::fs::remove_dir_all(m.data().join("nodes").join(first).join("data")).unwrap();
    m.up();
    client.assert_contains(&written);
    let refused = || {
        m.try_cli(&["node", "restart", "shop", "shop-2", "--yes"])
            .err
            .contains("would have no majority")
    };
    until("the majority is protected", refused);
    until("the node is rebuilt", || {
        m.try_cli(&["cluster", "resync", "shop", "--node", "shop-1", "--yes"]).code == 0
    });
    wait_until_running(&m, "shop", 3);

    if client.kind == Kind::RabbitMq {
        until("the stream is read", || client.amqp(&["first größe"]).as_deref() == Some("early"));
        assert!(
            m.try_cli(&["node", "remove", "shop", "shop-2", "--dry-run"]).err.contains("größe")
        );
        assert!(client.amqp(&["delete größe"]).is_some());
    }
    run_when_unlocked(&m, &["cluster", "resync", "shop", "--node", "shop-2", "--yes"]);
    if client.kind == Kind::OpenSearch {
        // Every node has shards that no other one has.
        assert!(
            client
                .http(
                    "PUT",
                    "/once",
                    r#"{"settings":{"number_of_shards":6,"number_of_replicas":0}}"#
                )
                .is_some()
        );
        (0..20)
            .for_each(|_| assert!(client.http("POST", "/once/_doc?refresh=true", "{}").is_some()));
        assert!(
            m.try_cli(&["cluster", "resync", "shop", "--node", "shop-2", "--yes"])
                .err
                .contains("only it has all of")
        );
        m.cli(&[
            "cluster",
            "assertions",
            "shop",
            "--add",
            "all",
            "--query",
            "count once",
            "--expect",
            "equals 20",
        ]);
        assert_eq!(
            m.cli(&[
                "backup",
                "test",
                m.cli(&["backup", "create", "shop"])["id"].as_str().unwrap()
            ])["drill"]["ok"],
            true
        );
    }
    for node in ["shop-2", "shop-3"] {
        run_when_unlocked(&m, &["node", "remove", "shop", node, "--yes"]);
        written.insert(written.last().unwrap() + 1);
        until("it serves", || client.write(*written.last().unwrap()));
    }
    client.assert_contains(&written);
    assert!(
        client.kind != Kind::OpenSearch
            || client.http("GET", "/once/_count", "").unwrap()["count"] == 20
    );
}

#[test]
#[ignore = "it takes minutes; make soak runs it"]
fn three_nodes_of_opensearch_keep_their_writes() {
    three_nodes_keep_their_writes("opensearch");
}

#[test]
#[ignore = "it takes minutes; make soak runs it"]
fn three_nodes_of_kafka_keep_their_writes() {
    three_nodes_keep_their_writes("kafka");
}

#[test]
fn three_nodes_of_etcd_keep_their_writes() {
    three_nodes_keep_their_writes("etcd");
}

#[test]
fn an_etcd_above_its_quota_has_an_alert_until_that_is_raised() {
    let Some(m) = start_with_engine("etcd") else { return };
    m.cli(&["cluster", "create", "shop", "--engine", "etcd"]);
    let shop = Client::for_cluster(&m, "shop");
    let value = "x".repeat(120_000);
    (0..20).for_each(|n| {
        assert!(etcdctl(&shop.login, "http", &["put", &format!("large/{n}"), &value]).is_some())
    });
    let set_quota = |quota: &str, is_full: bool| {
        run_when_unlocked(
            &m,
            &[
                "cluster",
                "settings",
                "shop",
                "--set",
                &format!("quota-backend-bytes={quota}"),
                "--yes",
            ],
        );
        run_when_unlocked(&m, &["cluster", "restart", "shop", "--yes"]);
        assert_eq!(
            m.cli(&["cluster", "show", "shop"])["status"],
            if is_full { "degraded" } else { "running" }
        );
        assert_eq!(shop.write(1), !is_full);
        until("the alert follows", || {
            m.cli(&["alert", "list"]).to_string().contains("writes_blocked") == is_full
        });
    };
    set_quota("2MB", true);
    let while_full = m.cli(&["backup", "create", "shop"]);
    set_quota("64MB", false);
    restore(&m, &while_full, "--new", "copy");
    assert!(Client::for_cluster(&m, "copy").write(1), "the alarm came back with the data");
}

/// The operation goes on with the start of one node, which alone has no majority.
#[test]
fn a_power_cut_in_the_middle_of_a_restart_leaves_no_voter_waiting() {
    let Some(mut m) = start_with_engine("etcd") else { return };
    m.cli(&["cluster", "create", "shop", "--engine", "etcd", "--replicas", "2"]);
    assert!(Client::for_cluster(&m, "shop").write(1));
    let second = node_id(&m, "shop", "shop-2");
    let process = |m: &Mainstay| {
        m.processes().into_iter().find(|(_, line)| line.contains(&second)).map(|(pid, _)| pid)
    };
    let before = process(&m);
    m.cli(&["node", "restart", "shop", "shop-2", "--yes", "--no-wait"]);
    until("it has stopped", || process(&m) != before);
    m.cut_power();
    m.up();
    mainstay_testkit::wait::until_within(std::time::Duration::from_secs(60), "it serves", || {
        Client::for_cluster(&m, "shop").numbers() == Some([1].into())
    });
    wait_until_running(&m, "shop", 3);
}

#[test]
#[ignore = "it takes minutes; make soak runs it"]
fn three_nodes_of_rabbitmq_keep_their_writes() {
    three_nodes_keep_their_writes("rabbitmq");
}

/// The current revision, or `None` for another engine.
fn etcd_revision(client: &Client) -> Option<u64> {
    (client.kind == Kind::Etcd).then(|| {
        let get = ["get", "n/1", "--write-out=json"];
        let reply = until("it answers", || etcdctl(&client.login, "http", &get));
        let reply: serde_json::Value = serde_json::from_str(&reply).unwrap();
        reply["header"]["revision"].as_u64().unwrap()
    })
}

/// The backup of `shop` has 1 and 2. It comes back in a new cluster, which grows, and there in
/// place, and that is undone.
fn comes_back(m: &Mainstay, backup: &serde_json::Value) {
    Client::for_cluster(m, "shop").delete_all();
    assert_eq!(m.cli(&["backup", "test", backup["id"].as_str().unwrap()])["drill"]["ok"], true);
    restore(m, backup, "--new", "copy");
    run_when_unlocked(m, &["cluster", "delete", "shop", "--yes"]);
    let copy = Client::for_cluster(m, "copy");
    assert_eq!(copy.numbers(), Some([1, 2].into()));
    run_when_unlocked(m, &["node", "add", "copy"]);
    run_when_unlocked(m, &["node", "add", "copy"]);
    assert!(copy.write(3));
    restore(m, backup, "--to", "copy");
    assert_eq!(copy.numbers(), Some([1, 2].into()));
    wait_until_running(m, "copy", 3);
    let restored_revision = etcd_revision(&copy);
    run_when_unlocked(
        m,
        &["restore", "undo", m.cli(&["restore", "list"])[0]["id"].as_str().unwrap(), "--yes"],
    );
    copy.assert_contains(&[1, 2, 3].into());
    if restored_revision.is_some() {
        assert!(etcd_revision(&copy) > restored_revision, "the revision has gone back");
        wait_until_running(m, "copy", 3);
    }
    run_when_unlocked(m, &["cluster", "delete", "copy", "--skip-final-backup", "--yes"]);
    assert_eq!(m.node_and_tmp_entries(), Vec::<String>::new());
}

#[test]
fn etcd_comes_back_to_one_node_and_to_three() {
    let Some(m) = start_with_engine("etcd") else { return };
    m.cli(&["cluster", "create", "shop", "--engine", "etcd"]);
    let client = Client::for_cluster(&m, "shop");
    let ca = m.data().join("tls/ca.pem");
    assert!(client.write(1));
    assert!(
        etcdctl(&client.login, "https", &["--cacert", ca.to_str().unwrap(), "put", "n/2", "2"])
            .is_some()
    );
    comes_back(&m, &m.cli(&["backup", "create", "shop"]));
}

#[test]
#[ignore = "it takes minutes; make soak runs it"]
fn opensearch_comes_back_to_one_node_and_to_three() {
    let Some(m) = start_with_engine("opensearch") else { return };
    m.cli(&["cluster", "create", "shop", "--engine", "opensearch"]);
    assert!(Client::for_cluster(&m, "shop").write(1));
    assert!(Client::for_cluster(&m, "shop").write(2));
    comes_back(&m, &m.cli(&["backup", "create", "shop"]));
}

#[test]
fn opensearch_comes_back_with_what_people_keep_beside_documents() {
    let Some(m) = start_with_engine("opensearch") else { return };
    m.cli(&["cluster", "create", "shop", "--engine", "opensearch"]);
    let shop = Client::for_cluster(&m, "shop");
    let ca = m.data().join("tls/ca.pem");
    let tls = m.cli(&["cluster", "credentials", "shop"])["tls_url"].as_str().unwrap().to_string();
    assert!(shop.write(1));
    assert!(
        curl(&tls, "PUT", "/numbers/_doc/2", &["--json", "{}", "--cacert", ca.to_str().unwrap()])
            .is_some()
    );
    for (method, path, body) in [
        ("PUT", "/_index_template/logs", r#"{"index_patterns":["logs*"],"data_stream":{}}"#),
        ("POST", "/logs/_doc", r#"{"@timestamp":1}"#),
        ("PUT", "/_ingest/pipeline/tidy", r#"{"processors":[]}"#),
        ("PUT", "/gr%C3%B6%C3%9Fe", r#"{"aliases":{"sizes":{}}}"#),
        ("POST", "/sizes/_close", ""),
        ("PUT", "/numbers/_settings", r#"{"index.routing.allocation.require._name":"shop-1"}"#),
    ] {
        assert!(shop.http(method, path, body).is_some(), "{path}");
    }
    let backup = m.cli(&["backup", "create", "shop"]);
    run_when_unlocked(&m, &["cluster", "delete", "shop", "--skip-final-backup", "--yes"]);
    restore(&m, &backup, "--new", "copy");
    let copy = Client::for_cluster(&m, "copy");
    assert_eq!(copy.numbers(), Some([1, 2].into()));
    assert!(
        ["/_data_stream/logs", "/_ingest/pipeline/tidy"]
            .iter()
            .all(|path| copy.http("GET", path, "").is_some())
    );
    assert_eq!(copy.http("GET", "/logs/_count", "").unwrap()["count"], 1);
    assert_eq!(
        copy.http("GET", "/_cat/indices/sizes?format=json", "").unwrap()[0]["status"],
        "close"
    );
}

#[test]
#[ignore = "it takes minutes; make soak runs it"]
fn kafka_comes_back_to_one_node_and_to_three() {
    let Some(m) = start_with_engine("kafka") else { return };
    m.cli(&["cluster", "create", "shop", "--engine", "kafka"]);
    assert!(Client::for_cluster(&m, "shop").write(1));
    assert!(Client::for_cluster(&m, "shop").write(2));
    m.cli(&[
        "cluster",
        "assertions",
        "shop",
        "--add",
        "all",
        "--query",
        "offsets numbers",
        "--expect",
        "equals 2",
    ]);
    comes_back(&m, &m.cli(&["backup", "create", "shop"]));
}

/// A consumer whose offset is out of range would skip to the end.
#[test]
#[ignore = "it waits for Kafka to compact; make soak runs it"]
fn kafka_comes_back_with_the_offsets_that_compaction_took() {
    let Some(m) = start_with_engine("kafka") else { return };
    m.cli(&["cluster", "create", "shop", "--engine", "kafka"]);
    let shop = Client::for_cluster(&m, "shop");
    let topic =
        "declare users 1 cleanup.policy=compact segment.ms=1000 min.cleanable.dirty.ratio=0.01";
    assert!(
        shop.kafka(&[topic, "publish users a", "publish users a", "commit lagging users 0"])
            .is_some()
    );
    std::thread::sleep(std::time::Duration::from_secs(2));
    assert!(shop.kafka(&["publish users z"]).is_some());
    until("it is compacted", || shop.kafka(&["offsets users"]).as_deref() == Some("1:a 2:z"));
    restore(&m, &m.cli(&["backup", "create", "shop"]), "--to", "shop");
    assert_eq!(shop.kafka(&["offsets users"]).as_deref(), Some("1:a 2:z"));
    assert_eq!(shop.kafka(&["committed lagging users"]).as_deref(), Some("0"));
}

#[test]
fn kafka_comes_back_with_its_offsets_groups_and_transactions() {
    let Some(m) = start_with_engine("kafka") else { return };
    m.cli(&["cluster", "create", "shop", "--engine", "kafka"]);
    let shop = Client::for_cluster(&m, "shop");
    let ca = m.data().join("tls/ca.pem");
    let tls = m.cli(&["cluster", "credentials", "shop"])["tls_url"].as_str().unwrap().to_string();
    let login = m.cli(&["cluster", "credentials", "shop"]);
    let note = login["note"].as_str().unwrap();
    assert!(note.contains("SCRAM-SHA-512"), "{note}");
    assert!(
        note.contains(&format!("{}:{}", login["host"].as_str().unwrap(), login["port"])),
        "{note}"
    );
    let filled = [
        "declare orders 1 retention.ms=-1",
        "declare empty 3 retention.ms=60000",
        "publish orders größe",
        "transaction commit orders paid",
        "transaction abort orders refused",
        "transaction open orders undecided",
        "publish orders last",
        "commit billing orders 2",
        "fill 20",
    ];
    assert!(kafka(&tls, Some(&ca), &filled).is_some());
    let backup = m.cli(&["backup", "create", "shop"]);
    assert!(shop.kafka(&["delete orders", "delete empty"]).is_some());
    restore(&m, &backup, "--to", "shop");
    // The first producer of the restored cluster has the id of the first one before. Offset 7
    // aborts what was open.
    assert_eq!(
        shop.kafka(&["publish orders new", "offsets orders"]).as_deref(),
        Some("0:größe 1:paid 6:last 8:new")
    );
    let kept = [("setting orders retention.ms", "-1"), ("setting empty retention.ms", "3660000")];
    for (question, answer) in
        [("committed billing orders", "2"), ("read empty", "")].into_iter().chain(kept)
    {
        assert_eq!(shop.kafka(&[question]).as_deref(), Some(answer), "{question}");
    }
}

#[test]
fn rabbitmq_comes_back_with_and_without_its_messages() {
    let Some(m) = start_with_engine("rabbitmq") else { return };
    m.cli(&["cluster", "create", "shop", "--engine", "rabbitmq"]);
    let client = Client::for_cluster(&m, "shop");
    let ca = m.data().join("tls/ca.pem");
    let tls = m.cli(&["cluster", "credentials", "shop"])["tls_url"].as_str().unwrap().to_string();
    assert!(client.write(1));
    assert!(
        amqp(
            &tls,
            Some(&ca),
            &["publish numbers 2", "declare events stream", "publish events a b c"]
        )
        .is_some()
    );
    let online = m.try_cli(&["backup", "create", "shop"]);
    assert!(online.err.contains("but no messages"), "{}", online.err);
    assert!(online.json()["contents"] == "definitions only, no messages", "{}", online.err);
    assert!(
        m.cli(&["cluster", "show", "shop"])["recoverability"]["sentence"]
            .as_str()
            .unwrap()
            .contains("(definitions only, no messages)")
    );
    run_when_unlocked(&m, &["cluster", "stop", "shop", "--yes"]);
    m.cli(&[
        "cluster",
        "assertions",
        "shop",
        "--add",
        "kept",
        "--query",
        "messages numbers",
        "--expect",
        "equals 2",
    ]);
    m.cli(&[
        "cluster",
        "assertions",
        "shop",
        "--add",
        "streamed",
        "--query",
        "messages events",
        "--expect",
        "equals 3",
    ]);
    let tested = m.cli(&["backup", "test", online.json()["id"].as_str().unwrap()]);
    assert!(
        tested["checks"].to_string().contains(
            "kept, streamed: not run, because the backup has definitions only, no messages"
        ),
        "{tested}"
    );
    let whole = m.cli(&["backup", "create", "shop"]);
    assert_eq!(
        (&whole["contents"], &whole["proof"]),
        (&"definitions and messages".into(), &"verified".into())
    );

    let plan = m.cli(&["restore", "plan", online.json()["id"].as_str().unwrap(), "--to", "shop"]);
    assert!(plan["warnings"].to_string().contains("all queues are empty afterwards"), "{plan}");
    restore(&m, &online.json(), "--to", "shop");
    assert_eq!(client.numbers(), Some(BTreeSet::new()));
    comes_back(&m, &whole);
}
