//! Tests a single node of each quorum-based engine. Clusters of several nodes are tested with the
//! whole product, which starts them.

use crate::conformance::{fixture::*, load::Load};
use mainstay_drivers::{
    engine::{ConfigureOutcome, Node},
    progress::Progress,
    runtime::StopMode,
    storage::StoredSnapshot,
};
use mainstay_model::{Secret, node::EngineState};
use rustix::process::Signal;
use std::collections::BTreeSet;

/// Takes a backup of all data, and stops the node for that if the engine needs it.
async fn whole_backup(fixture: &Fixture, node: &Node) -> StoredSnapshot {
    let Some(stopped) = fixture.backups().cold_backups() else { return fixture.backup(node).await };
    fixture.stop(node).await;
    let progress = Progress::default();
    let stored = fixture
        .store_snapshot(node, stopped.capture(node, &progress).await.unwrap(), &progress)
        .await
        .unwrap();
    let overtaken = stopped.capture(node, &progress).await.unwrap();
    fixture.start(node).await;
    expect_error(
        fixture.store_snapshot(node, overtaken, &progress).await,
        "a backup of a node that started meanwhile",
    );
    stored
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn what_was_acknowledged_outlives_a_crash_and_comes_back_in_another_cluster() {
    on_voting(async |fixture| {
        let node = fixture.primary("source").await;
        let load = Load::start(fixture, &node, 1).await;
        // RabbitMQ writes the name of a new queue to its disk only after a moment.
        tokio::time::sleep(DURABLE_AFTER).await;
        load.wait_for_writes(30).await;
        fixture.signal(&node, Signal::KILL).await;
        load.wait_for_writes(10).await;
        let before = load.acknowledged();
        let stored = whole_backup(fixture, &node).await;
        let after = load.next_number();
        load.wait_for_writes(10).await;
        let written = load.finish().await;
        assert!(fixture.numbers(&node).await.is_superset(&written));

        let copy = fixture.restore_to_new_cluster("copy", &stored.snapshot).await;
        assert!(
            fixture.profile.login(&copy, &node.plan.accounts.user).await.is_err(),
            "the old cluster's password opens the new one"
        );
        let found = fixture.numbers(&copy).await;
        assert!(found.is_superset(&before), "{found:?} is not between {before:?} and {after}");
        assert!(found.last() < Some(&after), "{found:?} is not between {before:?} and {after}");
        fixture.client(&copy).await.write(1_000_000).await.unwrap();
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_says_what_it_is_and_never_starts_empty() {
    on_voting(async |fixture| {
        let node = fixture.primary("states").await;
        fixture.signal(&node, Signal::STOP).await;
        let frozen = fixture.observe(&node).await;
        fixture.signal(&node, Signal::CONT).await;
        assert_eq!(frozen.state, EngineState::Unknown, "{frozen:?}");
        fixture.wait_for(&node, &served_instance(&node), is_primary).await;
        fixture.runtime.stop(&served_instance(&node), StopMode::Kill).await.unwrap();
        assert_eq!(fixture.observe(&node).await.state, EngineState::Stopped);
        std::fs::remove_dir_all(&node.paths.data).unwrap();
        fixture.create_dirs(&node).await;
        assert_eq!(
            expect_error(
                fixture.engine.server().unwrap().prepare_start(&node).await,
                "a start without data"
            )
            .code,
            "data_lost"
        );
    })
    .await;
}

/// Other values for all parameters of each engine. With them, an engine that has a disk limit soon
/// refuses writes.
const SMALL: [(&str, &[(&str, &str)]); 5] = [
    (
        "clickhouse",
        &[
            ("fsync_after_insert", "off"),
            ("max_concurrent_queries", "20"),
            ("max_server_memory_usage", "2GB"),
        ],
    ),
    (
        "kafka",
        &[
            ("advertised.host", ""),
            ("auto.create.topics.enable", "off"),
            ("heap_size", "300MB"),
            ("log.flush.interval.messages", "1000"),
            ("log.retention.ms", "1h"),
            ("message.max.bytes", "2MB"),
            ("num.partitions", "2"),
        ],
    ),
    (
        "opensearch",
        &[
            ("cluster.max_shards_per_node", "50"),
            ("disk_free_limit", "500TB"),
            ("heap_size", "400MB"),
            ("http.max_content_length", "5MB"),
            ("indices.query.bool.max_clause_count", "10"),
        ],
    ),
    (
        "rabbitmq",
        &[
            ("channel_max", "10"),
            ("consumer_timeout", "2min"),
            ("default_queue_type", "classic"),
            ("disk_free_limit.absolute", "500TB"),
            ("heartbeat", "30"),
            ("max_message_size", "1MB"),
            ("vm_memory_high_watermark.absolute", "1GB"),
        ],
    ),
    (
        "etcd",
        &[
            ("auto-compaction-retention", "0"),
            ("max-request-bytes", "2MB"),
            ("max-txn-ops", "16"),
            ("quota-backend-bytes", "2MB"),
        ],
    ),
];

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn settings_and_passwords_change_and_a_full_node_says_so() {
    on_voting(async |fixture| {
        let mut node = fixture.primary("tuned").await;
        let old = node.plan.accounts.user.clone();
        node.plan.accounts.user.password = Secret::new("n'ew \\pass\"word");
        fixture.account_manager().ensure(&node).await.unwrap();
        assert_eq!(fixture.engine.configure(&node).await.unwrap(), ConfigureOutcome::Unchanged);
        let small =
            SMALL.iter().find(|(name, _)| *name == node.plan.engine).expect("a row in SMALL").1;
        node.plan.settings =
            small.iter().map(|(name, value)| (name.to_string(), value.to_string())).collect();
        assert_eq!(fixture.engine.configure(&node).await.unwrap(), ConfigureOutcome::RestartNeeded);
        assert_eq!(
            fixture.observe(&node).await.pending_settings.len(),
            small.iter().filter(|(_, value)| !value.is_empty()).count()
        );
        assert_eq!(small.len(), fixture.engine.parameters(&fixture.installed.version).len());
        fixture.restart(&node).await;
        assert_eq!(fixture.engine.current_settings(&node).await.unwrap(), node.plan.settings);
        assert!(fixture.profile.login(&node, &old).await.is_err(), "the old password is back");

        if !small
            .iter()
            .any(|(name, _)| name.starts_with("disk_free_limit") || name.starts_with("quota"))
        {
            return fixture.client(&node).await.set_up().await.unwrap();
        }
        eventually("it is full", async || {
            fixture.client(&node).await.fill(1).await.is_err()
                && fixture.observe(&node).await.blocked.is_some()
        })
        .await;
        // Old revisions fill etcd, and a restart removes them.
        node.plan.settings.retain(|name, _| !name.starts_with("disk_free_limit"));
        fixture.restart(&node).await;
        let mut client = fixture.client(&node).await;
        // OpenSearch looks at its disk every ten seconds.
        eventually("it has room", async || client.set_up().await.is_ok()).await;
        client.write(1).await.unwrap();
        assert_eq!(
            (fixture.observe(&node).await.blocked, fixture.numbers(&node).await),
            (None, BTreeSet::from([1]))
        );
    })
    .await;
}
