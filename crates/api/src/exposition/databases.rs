//! The series with the labels `engine`, `host` and `shard`: status and info of clusters and nodes,
//! their counters and their backups.
//!
//! No series has the label `role`, so that a failover does not split a series.

use super::{
    families::{Families, Labels},
    objects::add_objects,
};
use crate::shared::ApiState;
use mainstay_control::requests::clusters::{ClusterView, view::host_name};
use mainstay_model::{
    Error, Result, backup::Backup, fleet::Host, node::NodeRole, workload::ActivityCounters,
};

pub(super) async fn add_cluster(
    shared: &ApiState,
    view: &ClusterView,
    hosts: &[Host],
    families: &mut Families,
) -> Result<()> {
    let cluster = &view.cluster;
    let labels: Labels = vec![
        ("project", view.project.clone()),
        ("cluster", cluster.name.to_string()),
        ("engine", cluster.engine.clone()),
    ];
    let status = serde_json::to_value(view.status).map_err(Error::internal)?;
    let with_status = with_label(&labels, "status", status.as_str().unwrap_or_default());
    families.set("cluster_status", "The current status of the cluster", &with_status, 1.0);
    families.set(
        "cluster_info",
        "Engine and version of the cluster",
        &with_label(&labels, "version", &cluster.version),
        1.0,
    );
    for node in &view.nodes {
        let host = host_name(&node.node, hosts).to_string();
        let shard = node.shard.map(|number| number.to_string()).unwrap_or_default();
        let labels = [
            labels.clone(),
            vec![("node", node.node.name.clone()), ("host", host), ("shard", shard)],
        ]
        .concat();
        families.set("node_info", "Engine, host and shard of the node", &labels, 1.0);
        families.set(
            "node_primary",
            "Whether the node is a primary",
            &labels,
            f64::from(node.role == NodeRole::Primary),
        );
        if let Some(counters) = shared.app.metrics.counters(&node.node.id, shared.app.now()) {
            add_counters(&counters, &labels, families);
        }
    }
    for slot in shared.app.slots.get(&cluster.id).unwrap_or_default() {
        if let Some(bytes) = slot.retained_bytes {
            let labels = with_label(&labels, "slot", &slot.name);
            families.set(
                "slot_retained_bytes",
                "WAL that the primary keeps for the replication slot",
                &labels,
                bytes as f64,
            );
        }
    }
    if let Some(reading) = shared.app.objects.get(&cluster.id) {
        add_objects(reading.current(shared.app.now()), &labels, families);
    }
    let last_good = shared.app.last_good_backup(&cluster.id).await?;
    if let Some(backup) = last_good {
        add_backup(&backup, &labels, families);
    }
    Ok(())
}

fn with_label(labels: &Labels, name: &'static str, value: &str) -> Labels {
    [labels.clone(), vec![(name, value.to_string())]].concat()
}

fn add_counters(counters: &ActivityCounters, labels: &Labels, families: &mut Families) {
    let all = [
        (
            "node_operations",
            "Transactions, statements or commands, depending on the engine",
            Some(counters.operations),
        ),
        ("node_cache_hits", "Reads that the cache answered", Some(counters.cache_hits)),
        ("node_cache_misses", "Reads that the cache did not answer", Some(counters.cache_misses)),
        ("node_evictions", "Keys that were evicted at the memory limit", counters.evictions),
        ("node_expirations", "Keys that expired", counters.expirations),
        ("node_rollbacks", "Transactions that were rolled back", counters.rollbacks),
        ("node_deadlocks", "Deadlocks that the server detected", counters.deadlocks),
        ("node_lock_waits", "Waits for a row lock", counters.lock_waits),
        (
            "node_temp_file_bytes",
            "Bytes that queries wrote to temporary files",
            counters.temp_file_bytes,
        ),
        (
            "node_rejected_connections",
            "Connections that the server rejected at its connection limit",
            counters.rejected_connections,
        ),
    ];
    for (name, help, total) in all {
        if let Some(total) = total {
            families.set_counter(name, help, labels, total);
        }
    }
}

fn add_backup(backup: &Backup, labels: &Labels, families: &mut Families) {
    let help = "When the last good backup started, as a Unix timestamp";
    families.set("backup_timestamp_seconds", help, labels, backup.created_at.micros() as f64 / 1e6);
    if let Some(finished_at) = backup.finished_at {
        families.set(
            "backup_duration_seconds",
            "Duration of the last good backup",
            labels,
            finished_at.seconds_since(backup.created_at),
        );
    }
    if let Some(bytes) = backup.data_bytes {
        families.set(
            "backup_size_bytes",
            "Size of the data in the last good backup",
            labels,
            bytes as f64,
        );
    }
    for copy in backup.copies.iter().filter(|copy| copy.is_good()) {
        if let Some(bytes) = copy.added_bytes {
            let labels = with_label(labels, "storage", &copy.storage_name);
            families.set(
                "backup_added_bytes",
                "New data that the last good backup added to the storage",
                &labels,
                bytes as f64,
            );
        }
    }
}
