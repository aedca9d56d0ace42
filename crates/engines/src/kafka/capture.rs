//! A backup: the segments of every partition at least up to where it ended when the backup began,
//! then a list of topics and groups.
//!
//! The groups' offsets are read first, so after a restore a consumer may get a message again, and
//! skips none.

use super::{
    cluster::{Cluster, Partition},
    groups,
    manifest::{Index, Log, MANIFEST, Manifest, PARTITIONS, Topic},
    partition_reader::PartitionReader,
    resource_settings::{own_settings, settings},
    wire::{Link, retry},
};
use mainstay_drivers::{
    Result,
    engine::Node,
    progress::Progress,
    storage::{BaseReuse, FileOpener, SnapshotSource, SourceEntry, SourceEntryKind},
};
use mainstay_engine_support::staged::facts_now;
use mainstay_model::{Error, ErrorCode, backup::BackupMetadata, error::sanitize};
use parking_lot::Mutex;
use std::{
    collections::VecDeque,
    io::{self, Cursor, Read},
    ops::Range,
    path::PathBuf,
    sync::Arc,
    time::Duration,
};
use tokio::runtime::Handle;

/// Among the tools of a backup that has share groups and the settings of groups.
pub(super) const FORMAT: &str = "manifest";
pub(super) const RETENTION: &str = "retention.ms";
/// Kafka counts the bytes and the offsets of a segment in 31 bits.
const SEGMENT: u64 = 1 << 30;

pub(super) async fn capture(node: &Node, progress: &Progress) -> Result<Box<dyn SnapshotSource>> {
    let mut facts = facts_now(node);
    let (cluster, mut manifest) = retry(|| survey(node)).await?;
    for offsets in manifest.groups.values_mut().chain(manifest.share_groups.values_mut()) {
        offsets.retain(|one| manifest.partitions.contains_key(&one.partition_name()));
    }
    manifest.groups.retain(|_, offsets| !offsets.is_empty());
    manifest.share_groups.retain(|_, offsets| !offsets.is_empty());
    facts.tools.insert(FORMAT.into(), "2".into());
    (facts.history, facts.estimates) =
        (cluster.id.clone(), [("topics".to_string(), manifest.topics.len() as u64)].into());
    let node = node.clone();
    let progress = progress.clone();
    let left = cluster.of_customers().cloned().collect();
    Ok(Box::new(Segments {
        handle: Handle::current(),
        node,
        progress,
        facts,
        manifest,
        left,
        reading: None,
        stage: Stage::New,
    }))
}

async fn survey(node: &Node) -> Result<(Cluster, Manifest)> {
    let cluster = Cluster::read(node).await?;
    let mut manifest = Manifest::default();
    // Also Kafka's own, which have the groups.
    cluster.partitions.iter().try_for_each(|partition| cluster.leader_of(partition).map(drop))?;
    groups::read(node, &cluster, &mut manifest).await?;
    let spans = cluster.spans(node, cluster.of_customers().collect()).await?;
    manifest.partitions = spans
        .into_iter()
        .map(|(name, offsets)| (name, Log { offsets, ..Log::default() }))
        .collect();
    for partition in cluster.of_customers() {
        manifest.topics.entry(partition.topic.clone()).or_default().partitions += 1;
    }
    let mut link = Link::own(node).await?;
    for (name, topic) in &mut manifest.topics {
        describe(&mut link, name, topic).await?;
    }
    Ok((cluster, manifest))
}

async fn describe(link: &mut Link, name: &str, topic: &mut Topic) -> Result<()> {
    const TOPIC: i8 = 2;
    const SET_FOR_TOPIC: i8 = 1;
    /// Of the index by time, which has the larger ones.
    const ENTRY_BYTES: u64 = 12;
    let all = settings(link, TOPIC, name).await?;
    let value = |name: &str| {
        all.iter()
            .find(|one| one.name.as_str() == name)
            .and_then(|one| one.value.as_deref())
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
    topic.retention_ms = value(RETENTION)
        .parse()
        .ok()
        .filter(|ms| *ms >= 0 && value("cleanup.policy").contains("delete"));
    topic.index = Index {
        entries: number("segment.index.bytes")? / ENTRY_BYTES,
        interval: number("index.interval.bytes")?,
    };
    topic.settings = own_settings(&all, SET_FOR_TOPIC);
    Ok(())
}

type Shared = Arc<Mutex<PartitionReader>>;

struct Segment {
    reading: Shared,
    name: String,
    base: i64,
    index: Index,
    batches: u64,
    batch: Cursor<Vec<u8>>,
}

impl Read for Segment {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        if self.batch.position() == self.batch.get_ref().len() as u64 {
            let mut reading = self.reading.lock();
            let size = reading.log.segments[&self.name];
            let has_room = size < SEGMENT && self.index.has_room(self.batches, size);
            let fits = |offsets: &Range<i64>| {
                size == 0 || has_room && ((offsets.end - self.base) as u64) < SEGMENT
            };
            if reading.peek().map_err(io::Error::other)?.as_ref().is_some_and(fits)
                && let Some((offsets, batch)) = reading.ready.pop_front()
            {
                reading.log.segments.insert(self.name.clone(), size + batch.len() as u64);
                (reading.written, self.batch) = (Some(offsets.end), Cursor::new(batch));
                self.batches += 1;
            }
        }
        self.batch.read(buffer)
    }
}

#[derive(PartialEq)]
enum Stage {
    New,
    Partitions,
    Listed,
}

struct Segments {
    handle: Handle,
    node: Node,
    progress: Progress,
    facts: BackupMetadata,
    manifest: Manifest,
    left: VecDeque<Partition>,
    reading: Option<Shared>,
    stage: Stage,
}

fn file(size: Option<u64>, open: FileOpener) -> SourceEntryKind {
    SourceEntryKind::File { size, may_vanish: false, open, reuse: BaseReuse::Nothing }
}

impl Segments {
    /// Where a segment begins is known when the one before it was read. An empty last one says
    /// where the partition ends.
    fn next_segment(&mut self, shared: Shared) -> Result<Option<(PathBuf, SourceEntryKind)>> {
        while Arc::strong_count(&shared) > 1 {
            std::thread::sleep(Duration::from_millis(1));
        }
        let mut reading = shared.lock();
        let next = reading.peek()?;
        let partition = reading.partition.name();
        if next.is_none() && reading.written == Some(reading.log.offsets.end) {
            self.manifest.partitions.insert(partition, reading.log.clone());
            return Ok(None);
        }
        let mut base = next.as_ref().map_or(reading.log.offsets.end, |offsets| offsets.start);
        let start = reading.log.offsets.start;
        // Compaction may have taken the first messages. Their offsets stay in range: a consumer
        // that is out of range skips to the end.
        if reading.written.is_none() && next.is_some() && (0..1 << 30).contains(&(base - start)) {
            base = start;
        }
        let name = format!("{base:020}.log");
        if reading.log.segments.insert(name.clone(), 0).is_some() {
            return Err(Error::failed(
                ErrorCode::NotRead,
                format!("a segment of {partition} was not read"),
            ));
        }
        if reading.written.is_none() {
            reading.log.offsets.start = reading.log.offsets.start.max(base);
        }
        reading.written = next.map_or(Some(base), |_| reading.written);
        let index = self.manifest.topics[&reading.partition.topic].index;
        let path = [PARTITIONS, &partition, &name].iter().collect();
        let segment = Segment {
            reading: shared.clone(),
            name,
            base,
            index,
            batches: 0,
            batch: Cursor::default(),
        };
        self.reading = Some(shared.clone());
        Ok(Some((path, file(None, Box::new(|| Ok(Box::new(segment)))))))
    }

    fn entry(&mut self) -> Result<Option<(PathBuf, SourceEntryKind)>> {
        if self.stage == Stage::New {
            self.stage = Stage::Partitions;
            return Ok(Some((PARTITIONS.into(), SourceEntryKind::Dir)));
        }
        if let Some(segment) =
            self.reading.take().map(|reading| self.next_segment(reading)).transpose()?.flatten()
        {
            return Ok(Some(segment));
        }
        if let Some(partition) = self.left.pop_front() {
            let name = partition.name();
            let handle = self.handle.clone();
            let node = self.node.clone();
            let progress = self.progress.clone();
            let log = self
                .manifest
                .partitions
                .get(&name)
                .cloned()
                .ok_or_else(|| Error::internal("a partition has no offsets"))?;
            self.reading = Some(Arc::new(Mutex::new(PartitionReader::new(
                handle, node, progress, partition, log,
            ))));
            return Ok(Some(([PARTITIONS, &name].iter().collect(), SourceEntryKind::Dir)));
        }
        if std::mem::replace(&mut self.stage, Stage::Listed) == Stage::Listed {
            return Ok(None);
        }
        let list = serde_json::to_vec_pretty(&self.manifest).map_err(Error::internal)?;
        Ok(Some((
            MANIFEST.into(),
            file(Some(list.len() as u64), Box::new(|| Ok(Box::new(Cursor::new(list))))),
        )))
    }
}

impl SnapshotSource for Segments {
    fn next(&mut self) -> Option<Result<SourceEntry>> {
        let entry = |(path, kind)| {
            let mode = if matches!(kind, SourceEntryKind::Dir) { 0o700 } else { 0o600 };
            SourceEntry { path, mode, mtime: jiff::Timestamp::now().into(), kind }
        };
        self.entry().map(|next| next.map(entry)).transpose()
    }

    fn finish(&mut self) -> Result<BackupMetadata> {
        let unread = || {
            Error::failed(
                ErrorCode::NotRead,
                format!(
                    "the partitions of {} were not read completely",
                    self.node.plan.cluster_name
                ),
            )
        };
        (self.stage == Stage::Listed).then(|| self.facts.clone()).ok_or_else(unread)
    }

    fn expected_bytes(&self) -> Option<u64> {
        None
    }
}
