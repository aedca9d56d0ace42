//! Tests a single node of each quorum-based engine. Clusters of several nodes are tested with the
//! whole product, which starts them.

use crate::{fixture::*, load::Load};
use mainstay_drivers::{
    engine::{ConfigureOutcome, Node},
    progress::Progress,
    runtime::StopMode,
    storage::StoredSnapshot,
};
use mainstay_model::{Secret, node::EngineState};
use rustix::process::Signal;
use std::collections::BTreeSet;

/// A backup of all data, also where that takes a stop.
async fn whole_backup(bed: &Bed, node: &Node) -> StoredSnapshot {
    let Some(stopped) = bed.backups().cold_backups() else { return bed.backup(node).await };
    bed.stop(node).await;
    let progress = Progress::default();
    let stored =
        bed.put(node, stopped.capture(node, &progress).await.unwrap(), &progress).await.unwrap();
    let overtaken = stopped.capture(node, &progress).await.unwrap();
    bed.start(node).await;
    refused(bed.put(node, overtaken, &progress).await, "a backup of a node that started meanwhile");
    stored
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn what_was_acknowledged_outlives_a_crash_and_comes_back_in_another_cluster() {
    on_voting(async |bed| {
        let node = bed.primary("source").await;
        let load = Load::on(bed, &node, 1).await;
        // RabbitMQ writes the name of a new queue to its disk only after a moment.
        tokio::time::sleep(DURABLE_AFTER).await;
        load.more(30).await;
        bed.signal(&node, Signal::KILL).await;
        load.more(10).await;
        let before = load.acknowledged();
        let stored = whole_backup(bed, &node).await;
        let after = load.not_sent();
        load.more(10).await;
        let written = load.end().await;
        assert!(bed.numbers(&node).await.is_superset(&written));

        let copy = bed.restored("copy", &stored.snapshot).await;
        assert!(
            bed.probe.login(&copy, &node.plan.accounts.user).await.is_err(),
            "the old cluster's password opens the new one"
        );
        let found = bed.numbers(&copy).await;
        assert!(found.is_superset(&before), "{found:?} is not between {before:?} and {after}");
        assert!(found.last() < Some(&after), "{found:?} is not between {before:?} and {after}");
        bed.client(&copy).await.write(1_000_000).await.unwrap();
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_says_what_it_is_and_never_starts_empty() {
    on_voting(async |bed| {
        let node = bed.primary("states").await;
        bed.signal(&node, Signal::STOP).await;
        let frozen = bed.look(&node).await;
        bed.signal(&node, Signal::CONT).await;
        assert_eq!(frozen.state, EngineState::Unknown, "{frozen:?}");
        bed.wait(&node, &served(&node), is_primary).await;
        bed.runtime.stop(&served(&node), StopMode::Kill).await.unwrap();
        assert_eq!(bed.look(&node).await.state, EngineState::Stopped);
        std::fs::remove_dir_all(&node.paths.data).unwrap();
        bed.prepare(&node).await;
        assert_eq!(
            refused(
                bed.engine.server().unwrap().prepare_start(&node).await,
                "a start without data"
            )
            .code,
            "data_lost"
        );
    })
    .await;
}

/// For each engine: other values of all its parameters, with which it soon refuses writes if it has
/// a limit.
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
    on_voting(async |bed| {
        let mut node = bed.primary("tuned").await;
        let old = node.plan.accounts.user.clone();
        node.plan.accounts.user.password = Secret::new("n'ew \\pass\"word");
        bed.keeper().ensure(&node).await.unwrap();
        assert_eq!(bed.engine.configure(&node).await.unwrap(), ConfigureOutcome::Unchanged);
        let small =
            SMALL.iter().find(|(name, _)| *name == node.plan.engine).expect("a row in SMALL").1;
        node.plan.settings =
            small.iter().map(|(name, value)| (name.to_string(), value.to_string())).collect();
        assert_eq!(bed.engine.configure(&node).await.unwrap(), ConfigureOutcome::RestartNeeded);
        assert_eq!(
            bed.look(&node).await.pending_settings.len(),
            small.iter().filter(|(_, value)| !value.is_empty()).count()
        );
        assert_eq!(small.len(), bed.engine.parameters(&bed.installed.version).len());
        bed.restart(&node).await;
        assert_eq!(bed.engine.current_settings(&node).await.unwrap(), node.plan.settings);
        assert!(bed.probe.login(&node, &old).await.is_err(), "the old password is back");

        if !small
            .iter()
            .any(|(name, _)| name.starts_with("disk_free_limit") || name.starts_with("quota"))
        {
            return bed.client(&node).await.set_up().await.unwrap();
        }
        eventually("it is full", async || {
            bed.client(&node).await.fill(1).await.is_err()
                && bed.look(&node).await.blocked.is_some()
        })
        .await;
        // Old revisions fill etcd, and go at a restart.
        node.plan.settings.retain(|name, _| !name.starts_with("disk_free_limit"));
        bed.restart(&node).await;
        let mut client = bed.client(&node).await;
        // OpenSearch looks at its disk every ten seconds.
        eventually("it has room", async || client.set_up().await.is_ok()).await;
        client.write(1).await.unwrap();
        assert_eq!(
            (bed.look(&node).await.blocked, bed.numbers(&node).await),
            (None, BTreeSet::from([1]))
        );
    })
    .await;
}
