//! Restores a backup as a single-node cluster, which the other nodes then join. An empty broker
//! creates the topics and stops. The backup's segments then replace its empty ones, and it rebuilds
//! their indexes at the next start.

use super::{
    Kafka, batches,
    capture::{self, MANIFEST_FORMAT_KEY},
    cluster::Cluster,
    config, groups,
    manifest::{
        LAST_PASS, MANIFEST, Manifest, PARTITIONS_DIR, PartitionLog, RECENT_DIR_PREFIX, Topic,
        pass_folder,
    },
    partition_reader::PartitionReader,
    retention::{self, CLUSTER_RETENTION, TOPIC_RETENTION},
    wire::{Connection, TIMEOUT_MS, check_error, retry, str_bytes},
};
use async_trait::async_trait;
use kafka_protocol::messages::{
    CreateTopicsRequest, TopicName,
    create_topics_request::{CreatableTopic, CreatableTopicConfig},
};
use mainstay_drivers::{
    Result,
    engine::{AccountManager, Backups, Node, TargetCluster},
    files::{self, unblocked},
    progress::Progress,
    runtime::{InstanceId, InstanceState, StopMode},
    storage::SnapshotSource,
    wait::Wait,
};
use mainstay_engine_support::{
    chown_to_node_user, private_file, remove_dir, remove_file, require_backup_not_newer,
};
use mainstay_model::{
    Error, ErrorCode, Sensitive,
    backup::{BackupMetadata, Check},
    error::sanitize,
    text::pluralize,
};
use std::{
    io::{BufReader, Read},
    path::{Path, PathBuf},
    time::Duration,
};
use tokio::runtime::Handle;

/// The base offset and the length, with which each batch begins.
const BATCH_PREFIX_BYTES: u64 = 12;

const HOUR_MS: i64 = 3_600_000;

/// Returns the backup's age in milliseconds, rounded up to whole hours.
fn backup_age_ms(metadata: &BackupMetadata) -> i64 {
    let now_ms = jiff::Timestamp::now().as_millisecond();
    let age_ms = metadata.as_of.map_or(0, |time| (now_ms - time.micros() / 1000).max(0));
    age_ms / HOUR_MS * HOUR_MS + HOUR_MS
}

pub(super) fn restore_warnings(metadata: &BackupMetadata) -> Vec<String> {
    let hours = pluralize(backup_age_ms(metadata) / HOUR_MS, "hour");
    let retention_warning = format!(
        "{TOPIC_RETENTION} of each topic is raised by {hours}, for the age of the backup, or Kafka would delete its oldest messages at once; \
         topics without a retention of their own follow {CLUSTER_RETENTION} again when you lower it, or raise it by at least as much"
    );
    let mut warnings = vec![
        "restart all producers and consumers afterwards: the restored cluster has a new id".into(),
        retention_warning,
    ];
    if let Some((first, others)) = metadata.deleted_meanwhile.split_first() {
        let more =
            if others.is_empty() { String::new() } else { format!(" and {} more", others.len()) };
        warnings.push(format!("deleted during this backup, and so not restored: {first}{more}"));
    }
    if !metadata.tools.contains_key(MANIFEST_FORMAT_KEY) {
        warnings.push(
            "this backup is of an earlier Mainstay, and has no settings of groups and no offsets of share groups; set them before consumers \
             start, or share groups skip the messages that wait"
                .into(),
        );
    }
    warnings
}

/// Reads the manifest from the data directory. The names of partitions and segments become paths,
/// so any that could lead out of that directory is refused.
fn read_manifest(node: &Node) -> Result<Manifest> {
    let bytes = files::read(node.paths.data.join(MANIFEST))
        .map_err(|_| Error::integrity(format!("{MANIFEST} is missing in the backup")))?;
    let manifest: Manifest = serde_json::from_slice(&bytes)
        .map_err(|_| Error::integrity(format!("{MANIFEST} of the backup is not readable")))?;
    let is_valid_name = |name: &String| {
        name.contains(|c| c != '.')
            && name.chars().all(|c| c.is_ascii_alphanumeric() || "._-".contains(c))
    };
    match manifest
        .partitions
        .iter()
        .all(|(name, log)| is_valid_name(name) && log.segments.keys().all(is_valid_name))
    {
        true => Ok(manifest),
        false => Err(Error::integrity(format!(
            "{MANIFEST} of the backup has a name that Kafka does not allow"
        ))),
    }
}

/// Returns the reason why the file is not `size` bytes of intact batches, if there is one.
fn find_damage(path: &Path, size: u64) -> std::io::Result<Option<&'static str>> {
    if files::metadata(path).ok().filter(|file| file.is_file()).map(|file| file.len()) != Some(size)
    {
        return Ok(Some("is missing or has another size"));
    }
    let mut file = BufReader::with_capacity(1 << 20, files::open(path)?);
    let mut batch = vec![];
    while (&mut file).take(BATCH_PREFIX_BYTES).read_to_end(&mut batch)? > 0 {
        (&mut file)
            .take(batches::batch_size(&batch).map_or(0, |size| size - batch.len()) as u64)
            .read_to_end(&mut batch)?;
        if batches::validated_offsets(&batch).is_err() {
            return Ok(Some("has a batch that differs from its checksum"));
        }
        batch.clear();
    }
    Ok(None)
}

fn verify_segments(node: &Node) -> Result<Check> {
    let partitions = read_manifest(node)?.partitions;
    for (partition, log) in &partitions {
        for (segment, size) in &log.segments {
            if let Some(reason) =
                find_damage(&node.paths.data.join(log.path(partition, segment)), *size)?
            {
                return Ok(Check::new(
                    "checksums",
                    false,
                    format!("{partition}/{segment} {reason}"),
                ));
            }
        }
    }
    Ok(Check::new(
        "checksums",
        true,
        format!("every batch of {} matches its checksum", pluralize(partitions.len(), "partition")),
    ))
}

fn creatable_topic(name: &str, topic: &Topic, age_ms: i64) -> CreatableTopic {
    let settings = retention::settings_with_raised_retention(topic, age_ms);
    let settings = settings.iter().map(|(name, value)| {
        CreatableTopicConfig::default()
            .with_name(str_bytes(name))
            .with_value(Some(str_bytes(value)))
    });
    let creatable = CreatableTopic::default()
        .with_name(TopicName(str_bytes(name)))
        .with_configs(settings.collect());
    creatable.with_num_partitions(topic.partitions).with_replication_factor(1)
}

/// Starts the empty broker as `instance`, creates the backup's topics, and stops the broker. The
/// topics' retention is raised by `age_ms`, the backup's age.
async fn create_topics(
    node: &Node,
    instance: &InstanceId,
    manifest: &Manifest,
    age_ms: i64,
) -> Result<()> {
    let mut service = config::service(node);
    service.spec.restarts = 0;
    node.put_files(service.files).await?;
    node.runtime.ensure_running(instance, &service.spec).await?;
    let mut wait = Wait::new(service.ready_within, Duration::from_millis(200));
    while !Cluster::read(node).await.is_ok_and(|cluster| !cluster.brokers.is_empty()) {
        if node.runtime.inspect(instance).await?.state != InstanceState::Running
            || !wait.tick().await
        {
            let log = node.runtime.logs(instance, 5).await.unwrap_or_default().join(" | ");
            return Err(Error::failed(
                ErrorCode::StartFailed,
                format!("Kafka did not start to create the topics: {}", Sensitive(log)),
            ));
        }
    }
    let mut connection = Connection::open_local(node).await?;
    for (name, topic) in &manifest.topics {
        let response = connection
            .send(
                &CreateTopicsRequest::default()
                    .with_timeout_ms(TIMEOUT_MS)
                    .with_topics(vec![creatable_topic(name, topic, age_ms)]),
            )
            .await?;
        let action = format!("creating the topic {}", sanitize(name));
        response.topics.iter().try_for_each(|result| {
            check_error(&action, result.error_code, result.error_message.as_deref())
        })?;
    }
    // This call waits until the broker has created the directory of every partition.
    describe_offset_mismatches(node, manifest).await?;
    node.runtime.stop(instance, StopMode::Graceful).await
}

/// Describes the partitions that have other offsets than in the backup.
async fn describe_offset_mismatches(node: &Node, manifest: &Manifest) -> Result<Option<String>> {
    let ranges = retry(|| async {
        let cluster = Cluster::read(node).await?;
        let ranges = cluster.offset_ranges(node, cluster.user_partitions().collect()).await?;
        let not_ready = || {
            Error::unavailable(
                ErrorCode::EngineBusy,
                "Kafka does not list all partitions of the backup",
            )
        };
        (ranges.len() >= manifest.partitions.len()).then_some(ranges).ok_or_else(not_ready)
    });
    let ranges = ranges.await?;
    let mismatched =
        manifest.partitions.iter().filter(|(name, log)| ranges.get(*name) != Some(&log.offsets));
    let descriptions = mismatched.map(|(name, log)| {
        format!(
            "{name} has the offsets {:?}, but had {:?}",
            ranges.get(name).cloned().unwrap_or_default(),
            log.offsets
        )
    });
    Ok(descriptions.reduce(|joined, description| joined + "; " + &description))
}

/// Replaces the files of each partition with the backup's segments. The broker must be stopped.
async fn install_segments(node: &Node, manifest: &Manifest) -> Result<()> {
    let log_dir = config::log_dir(node);
    // The checkpoint file has its version, a count, and a line `TOPIC INDEX OFFSET` per partition.
    let mut checkpoint = format!("0\n{}\n", manifest.partitions.len());
    for (name, log) in &manifest.partitions {
        // `partition.metadata` stays, because it has the ID of the partition's topic.
        for file in files::read_dir(log_dir.join(name))?
            .flatten()
            .filter(|file| file.file_name() != "partition.metadata")
        {
            remove_file(&file.path()).await?;
        }
        for segment in log.segments.keys() {
            unblocked::rename(
                node.paths.data.join(log.path(name, segment)),
                log_dir.join(name).join(segment),
            )
            .await?;
        }
        // The log start offset is recorded, because a batch may begin before the first message that
        // was not deleted.
        checkpoint += &format!(
            "{} {}\n",
            name.rsplit_once('-')
                .map(|(topic, index)| format!("{topic} {index}"))
                .unwrap_or_default(),
            log.offsets.start
        );
    }
    node.put_files(vec![private_file(log_dir.join("log-start-offset-checkpoint"), checkpoint)])
        .await?;
    for pass in 0..=LAST_PASS {
        remove_dir(&node.paths.data.join(pass_folder(pass))).await?;
    }
    Ok(())
}

#[async_trait]
impl Backups for Kafka {
    fn check_restore_target(
        &self,
        metadata: &BackupMetadata,
        _target: &TargetCluster<'_>,
    ) -> Result<Vec<String>> {
        Ok(restore_warnings(metadata))
    }

    async fn capture(&self, node: &Node, progress: &Progress) -> Result<Box<dyn SnapshotSource>> {
        capture::capture(node, progress).await
    }

    async fn prepare_restore(&self, node: &Node, metadata: &BackupMetadata) -> Result<Vec<Check>> {
        require_backup_not_newer(node, metadata)?;
        let node_copy = node.clone();
        let checksum_check = tokio::task::spawn_blocking(move || verify_segments(&node_copy))
            .await
            .map_err(Error::internal)??;
        if checksum_check.ok {
            chown_to_node_user(node, &node.paths.data).await?;
            config::format_storage(node, None).await?;
            let instance = InstanceId(format!("{}.first-start", node.plan.id));
            let manifest = read_manifest(node)?;
            node.runtime.remove(&instance).await?;
            let created = create_topics(node, &instance, &manifest, backup_age_ms(metadata)).await;
            node.runtime.stop(&instance, StopMode::Kill).await?;
            node.runtime.remove(&instance).await?;
            created?;
            install_segments(node, &manifest).await?;
        }
        Ok(vec![checksum_check])
    }

    /// Sets up the accounts, compares the partitions' offsets with the backup's, and restores the
    /// groups, which needs a running broker.
    async fn check_restore(&self, node: &Node, _metadata: &BackupMetadata) -> Result<Vec<Check>> {
        let manifest = read_manifest(node)?;
        self.ensure(node).await?;
        let mismatches = describe_offset_mismatches(node, &manifest).await?;
        groups::restore(node, &manifest).await?;
        let partitions = pluralize(manifest.partitions.len(), "partition");
        let groups = pluralize(manifest.groups.len(), "consumer group");
        let share_groups = pluralize(manifest.share_groups.len(), "share group");
        let with_settings = pluralize(manifest.group_settings.len(), "group");
        Ok(vec![Check::new(
            "offset_counts",
            mismatches.is_none(),
            mismatches.unwrap_or(format!("{partitions} with the offsets of the source; {groups}; {share_groups}; the settings of {with_settings}")),
        )])
    }

    async fn run_test_checks(&self, node: &Node, _metadata: &BackupMetadata) -> Result<Vec<Check>> {
        let cluster = Cluster::read(node).await?;
        let mut ranges = cluster.offset_ranges(node, cluster.user_partitions().collect()).await?;
        let mut batches = 0;
        for partition in cluster.user_partitions() {
            let log = PartitionLog {
                offsets: ranges.remove(&partition.name()).unwrap_or_default(),
                ..PartitionLog::default()
            };
            let reader = PartitionReader::new(
                Handle::current(),
                node.clone(),
                Progress::default(),
                partition.clone(),
                log,
            );
            batches += tokio::task::spawn_blocking(move || reader.count())
                .await
                .map_err(Error::internal)??;
        }
        let partitions = pluralize(cluster.user_partitions().count(), "partition");
        Ok(vec![Check::new(
            "read_all",
            true,
            format!("{partitions} read to the end as a consumer reads; batches: {batches}"),
        )])
    }

    fn is_damage_report(&self, line: &str) -> bool {
        ["CorruptRecordException", "Found invalid messages", "Corruption found"]
            .iter()
            .any(|phrase| line.contains(phrase))
    }

    async fn finish_restore(&self, node: &Node) -> Result<()> {
        remove_file(&node.paths.data.join(MANIFEST)).await
    }

    fn restored_path(&self, captured: &Path) -> Option<PathBuf> {
        Some(captured.into())
    }

    fn manual_steps(&self, version: &str) -> Vec<String> {
        vec![
            format!("# Kafka {version} or later, one new broker; DIR is the folder to which the backup was restored"),
            format!("# Create each topic of DIR/{MANIFEST} with its partitions and settings, and with {TOPIC_RETENTION}=-1. Stop the broker."),
            format!(
                "# In each of its directories TOPIC-N, delete all files except partition.metadata, and copy DIR/{PARTITIONS_DIR}/TOPIC-N/* there."
            ),
            format!("# If there are folders DIR/{RECENT_DIR_PREFIX}-1, DIR/{RECENT_DIR_PREFIX}-2 and so on, copy their TOPIC-N/* there too, in that order."),
            "# Give the copies to the broker's user (chown), and start it. It reports missing index files, and rebuilds them.".into(),
            format!("# Deleted messages may be back: run kafka-delete-records.sh up to each partition's offsets.start in {MANIFEST}."),
            format!("# Set the offsets of the groups in {MANIFEST} with kafka-consumer-groups.sh --reset-offsets."),
            "# Do the same for its share_groups with kafka-share-groups.sh, and set its group_settings with kafka-configs.sh.".into(),
            format!("# Last, set each topic's {TOPIC_RETENTION} to its retention_ms in {MANIFEST}. Kafka then deletes older messages."),
        ]
    }
}
