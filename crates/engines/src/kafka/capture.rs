//! Takes a backup: the segments of every partition, at least up to the partition's end when the
//! backup began, and then a manifest of topics and groups.
//!
//! The groups' offsets are read first, so after a restore a consumer may get a message again, but
//! skips none.
//!
//! A cut is a set of partition offsets that divides no transaction. Its floor is the offset up to
//! which a partition is copied unchanged, and a tail is the few batches between the floor and the
//! cut's end.
//!
//! The first pass copies each partition up to the floor of a [cut](super::cut). If compaction or
//! retention has moved a partition's end past that floor, a later cut is made, and another pass
//! catches up with it. The last pass adds the tails. They come last, because an abort marker cannot
//! be taken back once it is stored.
//!
//! A topic that is deleted before it was read is left out of the manifest, so a restore ignores the
//! segments that were stored of it.

use super::{
    cluster::{Cluster, Partition},
    groups,
    manifest::{IndexLimits, LAST_PASS, MANIFEST, Manifest, PartitionLog, Topic, pass_folder},
    partition_reader::{PartitionReader, overtaken_error},
    resource_settings::{describe_settings, overridden_settings},
    retention::{self, TOPIC_RETENTION},
    transactions::{Brokers, Tail},
    wire::{Connection, retry},
};
use mainstay_drivers::{
    Result,
    engine::Node,
    progress::Progress,
    storage::{SnapshotSource, SourceEntry, SourceEntryKind},
};
use mainstay_engine_support::staged::new_backup_metadata;
use mainstay_model::{Error, ErrorCode, backup::BackupMetadata, error::sanitize};
use parking_lot::Mutex;
use std::{
    collections::{BTreeMap, BTreeSet, VecDeque},
    io::{self, Cursor, Read},
    ops::Range,
    path::PathBuf,
    sync::Arc,
    time::Duration,
};
use tokio::runtime::Handle;

/// A key in the `tools` of a backup that has share groups and the settings of groups. A restore
/// warns if the key is missing, and does not read its value.
pub(super) const MANIFEST_FORMAT_KEY: &str = "manifest";
/// The limit for the bytes and for the offsets of a segment. Kafka counts both in 31 bits.
const MAX_SEGMENT_SIZE: u64 = 1 << 30;

/// Makes the first cut, and returns a source that fetches the messages while its entries are read.
pub(super) async fn capture(node: &Node, progress: &Progress) -> Result<Box<dyn SnapshotSource>> {
    let mut metadata = new_backup_metadata(node);
    let state = retry(|| read_cluster_state(node)).await?;
    metadata.tools.insert(MANIFEST_FORMAT_KEY.into(), "2".into());
    metadata.history = state.cluster.id.clone();
    metadata.estimates = [("topics".to_string(), state.manifest.topics.len() as u64)].into();
    let mut segments = SegmentSource {
        handle: Handle::current(),
        node: node.clone(),
        progress: progress.clone(),
        metadata,
        manifest: Manifest::default(),
        readers: BTreeMap::new(),
        pass: 0,
        pending: VecDeque::new(),
        current: None,
        stage: Stage::NotStarted,
    };
    segments.extend_to(state)?;
    Ok(Box::new(segments))
}

/// The cluster's topics, groups and partition ends at one cut.
struct ClusterState {
    cluster: Cluster,
    manifest: Manifest,
    /// The tails by the name of their partition.
    tails: BTreeMap<String, Tail>,
}

/// Makes a cut, and reads the groups and topics that belong to it. Offsets that groups have in
/// partitions outside the backup are dropped.
async fn read_cluster_state(node: &Node) -> Result<ClusterState> {
    let cluster = Cluster::read(node).await?;
    let mut manifest = Manifest::default();
    // Every partition needs a leader, including the internal ones that store the groups.
    cluster.partitions.iter().try_for_each(|partition| cluster.leader_of(partition).map(drop))?;
    let brokers = Brokers::connect(node, &cluster).await?;
    groups::read(node, &cluster, &mut manifest).await?;
    let offset_ranges = cluster.offset_ranges(node, cluster.user_partitions().collect()).await?;
    manifest.partitions = offset_ranges
        .into_iter()
        .map(|(name, offsets)| (name, PartitionLog { offsets, ..PartitionLog::default() }))
        .collect();
    let tails = brokers.read_tails(node, &cluster, &mut manifest).await?;
    for offsets in manifest.groups.values_mut().chain(manifest.share_groups.values_mut()) {
        offsets.retain(|offset| manifest.partitions.contains_key(&offset.partition_name()));
    }
    manifest.groups.retain(|_, offsets| !offsets.is_empty());
    manifest.share_groups.retain(|_, offsets| !offsets.is_empty());
    for partition in cluster.user_partitions() {
        manifest.topics.entry(partition.topic.clone()).or_default().partitions += 1;
    }
    let mut connection = Connection::open_local(node).await?;
    for (name, topic) in &mut manifest.topics {
        describe_topic(&mut connection, name, topic).await?;
    }
    Ok(ClusterState { cluster, manifest, tails })
}

/// Fills in the topic's retention, index limits and overridden settings.
async fn describe_topic(connection: &mut Connection, name: &str, topic: &mut Topic) -> Result<()> {
    const TOPIC: i8 = 2;
    const DYNAMIC_TOPIC_CONFIG: i8 = 1;
    /// The size of an entry in the time index, which is larger than one in the offset index.
    const ENTRY_BYTES: u64 = 12;
    let configs = describe_settings(connection, TOPIC, name).await?;
    let value = |name: &str| {
        configs
            .iter()
            .find(|config| config.name.as_str() == name)
            .and_then(|config| config.value.as_deref())
            .unwrap_or("")
    };
    let number = |key: &str| {
        value(key).parse::<u64>().map_err(|_| {
            Error::failed(
                ErrorCode::EngineRefused,
                format!("Kafka does not tell {key} of {}", sanitize(name)),
            )
        })
    };
    topic.retention_ms = value(TOPIC_RETENTION)
        .parse()
        .ok()
        .filter(|ms| *ms >= 0 && value("cleanup.policy").contains("delete"));
    topic.index = IndexLimits {
        entries: number("segment.index.bytes")? / ENTRY_BYTES,
        interval: number("index.interval.bytes")?,
    };
    topic.settings = overridden_settings(&configs, DYNAMIC_TOPIC_CONFIG);
    retention::remove_raised_retention(&mut topic.settings);
    Ok(())
}

type SharedReader = Arc<Mutex<PartitionReader>>;

/// Reads a partition's batches as one segment file, until the segment is full.
struct SegmentReader {
    reader: SharedReader,
    /// The segment's file name.
    name: String,
    base_offset: i64,
    index: IndexLimits,
    /// How many batches the segment has so far.
    batches: u64,
    /// The batch whose bytes are being returned.
    batch: Cursor<Vec<u8>>,
}

impl Read for SegmentReader {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        if self.batch.position() == self.batch.get_ref().len() as u64 {
            let mut reader = self.reader.lock();
            let size = reader.log.segments[&self.name];
            let has_room = size < MAX_SEGMENT_SIZE && self.index.has_room(self.batches, size);
            // An empty segment takes any batch. A batch that does not fit stays in the partition's
            // reader for the next segment, and this one ends.
            let fits = |offsets: &Range<i64>| {
                size == 0
                    || has_room && ((offsets.end - self.base_offset) as u64) < MAX_SEGMENT_SIZE
            };
            if reader.peek_offsets().map_err(io::Error::other)?.as_ref().is_some_and(fits)
                && let Some((offsets, batch)) = reader.ready.pop_front()
            {
                reader.log.segments.insert(self.name.clone(), size + batch.len() as u64);
                reader.written_end = Some(offsets.end);
                self.batch = Cursor::new(batch);
                self.batches += 1;
            }
        }
        self.batch.read(buffer)
    }
}

#[derive(PartialEq)]
enum Stage {
    /// No entry has been returned yet.
    NotStarted,
    /// The passes are copying the partitions up to the floor of the cut.
    CopyingToFloor,
    /// The last pass is adding the tails.
    CopyingTails,
    /// The manifest has been returned.
    Finished,
}

/// The backup's source, which yields the folders, the segments and at last the manifest.
struct SegmentSource {
    handle: Handle,
    node: Node,
    progress: Progress,
    metadata: BackupMetadata,
    manifest: Manifest,
    /// The readers by the name of their partition.
    readers: BTreeMap<String, SharedReader>,
    pass: u8,
    /// The partitions that this pass still has to read.
    pending: VecDeque<String>,
    /// The partition that is being read.
    current: Option<String>,
    stage: Stage,
}

impl SegmentSource {
    /// Makes the backup end at the cut of `state`.
    fn extend_to(&mut self, state: ClusterState) -> Result<()> {
        let ClusterState { cluster, manifest, mut tails } = state;
        let partitions: BTreeMap<String, &Partition> =
            cluster.user_partitions().map(|partition| (partition.name(), partition)).collect();
        for (name, reader) in &self.readers {
            let mut reader = reader.lock();
            if partitions
                .get(name)
                .is_none_or(|current| current.fetch_topic != reader.partition.fetch_topic)
            {
                reader.is_deleted = true;
            }
        }
        let deleted_topics = self.deleted_topics();
        for (name, partition) in partitions {
            // A new topic of the same name is left to the next backup.
            if deleted_topics.contains(&partition.topic) {
                continue;
            }
            let log_and_tail = manifest.partitions.get(&name).cloned().zip(tails.remove(&name));
            let (log, tail) =
                log_and_tail.ok_or_else(|| Error::internal("a partition has no offsets"))?;
            let reader = self.readers.entry(name).or_insert_with(|| {
                let handle = self.handle.clone();
                let node = self.node.clone();
                let progress = self.progress.clone();
                let reader = PartitionReader::new(handle, node, progress, partition.clone(), log);
                Arc::new(Mutex::new(reader))
            });
            reader.lock().extend_to(tail);
        }
        self.manifest = manifest;
        Ok(())
    }

    fn deleted_topics(&self) -> BTreeSet<String> {
        let topic_if_deleted = |reader: &SharedReader| {
            let reader = reader.lock();
            reader.is_deleted.then(|| reader.partition.topic.clone())
        };
        self.readers.values().filter_map(topic_if_deleted).collect()
    }

    /// Starts a pass, and returns the entry of its folder.
    fn begin_pass(&mut self) -> (PathBuf, SourceEntryKind) {
        let unwritten = self.readers.iter().filter(|(_, reader)| !reader.lock().is_fully_written());
        self.pending = unwritten.map(|(name, _)| name.clone()).collect();
        (pass_folder(self.pass).into(), SourceEntryKind::Dir)
    }

    /// Prepares the next pass: it reads up to a later cut if a partition has passed this one, and
    /// otherwise adds the tails. Fails if no pass is left for a later cut.
    fn end_pass(&mut self) -> Result<()> {
        self.pass += 1;
        let past_cut = self.readers.iter().find(|(_, reader)| reader.lock().has_passed_cut());
        match past_cut.map(|(name, _)| name.clone()) {
            Some(name) if self.pass == LAST_PASS => Err(overtaken_error(&name)),
            Some(_) => {
                let later = self.handle.block_on(retry(|| read_cluster_state(&self.node)))?;
                self.extend_to(later)
            }
            None => {
                for reader in self.readers.values() {
                    reader.lock().finish();
                }
                self.stage = Stage::CopyingTails;
                Ok(())
            }
        }
    }

    /// Returns the partition's next segment. Its base offset is known only when the previous
    /// segment has been read. An empty last segment records where the partition ends. Returns
    /// `None` when the segments reach the partition's end.
    fn next_segment(&mut self, partition: String) -> Result<Option<(PathBuf, SourceEntryKind)>> {
        let shared = &self.readers[&partition];
        // The previous segment holds the other reference until it has been read.
        while Arc::strong_count(shared) > 1 {
            std::thread::sleep(Duration::from_millis(1));
        }
        let mut reader = shared.lock();
        let next_batch = reader.peek_offsets()?;
        let is_empty = next_batch.is_none();
        if is_empty && reader.is_fully_written() {
            return Ok(None);
        }
        let is_first = reader.written_end.is_none();
        let mut base_offset = next_batch.map_or(reader.log.offsets.end, |offsets| offsets.start);
        let start = reader.log.offsets.start;
        // Compaction may have removed the first messages. Their offsets must stay in range, because
        // a consumer whose offset is out of range skips to the end.
        if is_first && !is_empty && (0..MAX_SEGMENT_SIZE as i64).contains(&(base_offset - start)) {
            base_offset = start;
        }
        let name = format!("{base_offset:020}.log");
        // A segment may replace the empty last one of an earlier pass.
        let replaced = reader.log.segments.insert(name.clone(), 0);
        if replaced.is_some_and(|size| size > 0 || reader.log.pass_of(&name) == self.pass) {
            return Err(Error::failed(
                ErrorCode::NotRead,
                format!("a segment of {partition} was not read"),
            ));
        }
        if self.pass > 0 {
            reader.log.passes.insert(name.clone(), self.pass);
        }
        if is_first {
            reader.log.offsets.start = reader.log.offsets.start.max(base_offset);
        }
        // For any other segment, `SegmentReader` advances the end with each batch.
        if is_empty {
            reader.written_end = Some(base_offset);
        }
        let index = self.manifest.topics[&reader.partition.topic].index;
        let path = reader.log.path(&partition, &name);
        let segment = SegmentReader {
            reader: shared.clone(),
            name,
            base_offset,
            index,
            batches: 0,
            batch: Cursor::default(),
        };
        self.current = Some(partition);
        Ok(Some((path, SourceEntryKind::whole_file(None, Box::new(|| Ok(Box::new(segment)))))))
    }

    /// Returns the backup's next entry. Each pass yields its folder, and then each partition's
    /// folder followed by its segments. The manifest comes last.
    fn next_entry(&mut self) -> Result<Option<(PathBuf, SourceEntryKind)>> {
        if self.stage == Stage::NotStarted {
            self.stage = Stage::CopyingToFloor;
            return Ok(Some(self.begin_pass()));
        }
        if let Some(segment) =
            self.current.take().map(|partition| self.next_segment(partition)).transpose()?.flatten()
        {
            return Ok(Some(segment));
        }
        if let Some(partition) = self.pending.pop_front() {
            let path = PathBuf::from(pass_folder(self.pass)).join(&partition);
            self.current = Some(partition);
            return Ok(Some((path, SourceEntryKind::Dir)));
        }
        if self.stage == Stage::CopyingToFloor {
            self.end_pass()?;
            let folder_entry = self.begin_pass();
            // A pass with nothing to read gets no folder.
            return if self.pending.is_empty() {
                self.next_entry()
            } else {
                Ok(Some(folder_entry))
            };
        }
        if self.stage == Stage::Finished {
            return Ok(None);
        }
        self.stage = Stage::Finished;
        for (name, reader) in &self.readers {
            self.manifest.partitions.insert(name.clone(), reader.lock().log.clone());
        }
        for topic in self.deleted_topics() {
            self.manifest.remove_topic(&topic);
            self.metadata.deleted_meanwhile.push(format!("the topic {}", sanitize(&topic)));
        }
        let manifest = serde_json::to_vec_pretty(&self.manifest).map_err(Error::internal)?;
        Ok(Some((
            MANIFEST.into(),
            SourceEntryKind::whole_file(
                Some(manifest.len() as u64),
                Box::new(|| Ok(Box::new(Cursor::new(manifest)))),
            ),
        )))
    }
}

impl SnapshotSource for SegmentSource {
    fn next(&mut self) -> Option<Result<SourceEntry>> {
        let entry = |(path, kind)| {
            let mode = if matches!(kind, SourceEntryKind::Dir) { 0o700 } else { 0o600 };
            SourceEntry { path, mode, mtime: jiff::Timestamp::now().into(), kind }
        };
        self.next_entry().map(|next| next.map(entry)).transpose()
    }

    fn finish(&mut self) -> Result<BackupMetadata> {
        let incomplete = || {
            Error::failed(
                ErrorCode::NotRead,
                format!(
                    "the partitions of {} were not read completely",
                    self.node.plan.cluster_name
                ),
            )
        };
        (self.stage == Stage::Finished).then(|| self.metadata.clone()).ok_or_else(incomplete)
    }

    fn expected_bytes(&self) -> Option<u64> {
        None
    }
}
