//! A backup's manifest, `topics.json`: its topics, partitions and groups.

use serde::{Deserialize, Serialize};
use std::{
    collections::BTreeMap,
    ops::Range,
    path::{Path, PathBuf},
};

/// The folder of the first pass. A pass is one round in which a backup reads the partitions (see
/// [`super::capture`]).
pub(super) const PARTITIONS_DIR: &str = "partitions";
/// The folders of later passes are `recent-1`, `recent-2` and so on.
pub(super) const RECENT_DIR_PREFIX: &str = "recent";
/// The most passes over the partitions that follow the first one.
pub(super) const LAST_PASS: u8 = 9;

/// Returns the folder with the segments of a pass. The names sort by pass, and before the manifest.
pub(super) fn pass_folder(pass: u8) -> String {
    if pass == 0 { PARTITIONS_DIR.into() } else { format!("{RECENT_DIR_PREFIX}-{pass}") }
}

pub(super) const MANIFEST: &str = "topics.json";

#[derive(Default, Serialize, Deserialize)]
pub(super) struct Manifest {
    pub topics: BTreeMap<String, Topic>,
    /// The partitions by their names.
    pub partitions: BTreeMap<String, PartitionLog>,
    pub groups: BTreeMap<String, Vec<CommittedOffset>>,
    #[serde(default)]
    pub share_groups: BTreeMap<String, Vec<CommittedOffset>>,
    #[serde(default)]
    pub group_settings: BTreeMap<String, BTreeMap<String, String>>,
}

impl Manifest {
    /// Removes the topic with its partitions, and the offsets that groups have in them.
    pub fn remove_topic(&mut self, topic: &str) {
        self.topics.remove(topic);
        // A partition is named `TOPIC-INDEX`.
        self.partitions.retain(|name, _| {
            name.rsplit_once('-').is_none_or(|(its_topic, _)| its_topic != topic)
        });
        for groups in [&mut self.groups, &mut self.share_groups] {
            for offsets in groups.values_mut() {
                offsets.retain(|offset| offset.topic != topic);
            }
            groups.retain(|_, offsets| !offsets.is_empty());
        }
    }
}

#[derive(Default, Serialize, Deserialize)]
pub(super) struct Topic {
    pub partitions: i32,
    /// The settings that the topic overrides.
    pub settings: BTreeMap<String, String>,
    /// The effective retention, wherever it was set. It is `None` if messages are not deleted by
    /// their age.
    pub retention_ms: Option<i64>,
    #[serde(skip)]
    pub index: IndexLimits,
}

/// The limits of a segment's indexes. Kafka does not start if an index that it rebuilds is larger
/// than the topic allows.
#[derive(Default, Clone, Copy)]
pub(super) struct IndexLimits {
    pub entries: u64,
    /// The number of bytes in a segment after which the index gets another entry.
    pub interval: u64,
}

impl IndexLimits {
    /// Whether the index of a segment with this many batches and bytes has room for another entry.
    /// It gets at most one entry for each batch, and one for each `interval`.
    pub(crate) fn has_room(self, batches: u64, bytes: u64) -> bool {
        // Kafka keeps the last entry for the end of the segment.
        batches.min(bytes / (self.interval + 1)) + 1 < self.entries
    }
}

/// The range of offsets and the segment files that a backup has of one partition.
#[derive(Default, Clone, Serialize, Deserialize)]
pub(super) struct PartitionLog {
    pub offsets: Range<i64>,
    /// The sizes of the segments, by their file names.
    pub segments: BTreeMap<String, u64>,
    /// The pass of each segment that is not from the first pass.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub passes: BTreeMap<String, u8>,
}

impl PartitionLog {
    pub fn pass_of(&self, segment: &str) -> u8 {
        self.passes.get(segment).copied().unwrap_or(0)
    }

    /// Returns the path of one of this partition's segments in the backup.
    pub fn path(&self, partition: &str, segment: &str) -> PathBuf {
        Path::new(&pass_folder(self.pass_of(segment))).join(partition).join(segment)
    }
}

#[derive(PartialEq, Serialize, Deserialize)]
pub(super) struct CommittedOffset {
    pub topic: String,
    pub partition: i32,
    /// For a share group, this is the first unfinished message, or -1 if Kafka has stored none.
    pub offset: i64,
    pub metadata: Option<String>,
}

impl CommittedOffset {
    pub fn partition_name(&self) -> String {
        format!("{}-{}", self.topic, self.partition)
    }

    /// Raises the offset to the partition's start. A consumer whose offset is out of range, or that
    /// has none, would skip to the end.
    pub(crate) fn clamped(&self, manifest: &Manifest) -> CommittedOffset {
        let start =
            manifest.partitions.get(&self.partition_name()).map_or(0, |log| log.offsets.start);
        CommittedOffset {
            topic: self.topic.clone(),
            partition: self.partition,
            offset: self.offset.max(start),
            metadata: self.metadata.clone(),
        }
    }
}
