//! Shards: each key belongs to a hash slot, and each slot to one shard, which has a primary and
//! replicas of its own.

use crate::{Error, NodeId, Result, backup::BackupMetadata};
use serde::{Deserialize, Serialize};
use std::{collections::BTreeSet, fmt, ops::RangeInclusive, str::FromStr};

/// The number of hash slots that the shards of a cluster divide among them.
pub const SLOT_COUNT: u16 = 16384;
/// The maximum number of shards of a cluster.
pub const MAX_SHARDS: u32 = 32;

/// A set of hash slots, written as ranges: `0-5460,7000`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(into = "String", try_from = "String")]
pub struct HashSlots(Vec<RangeInclusive<u16>>);

impl HashSlots {
    /// The set of all 16,384 hash slots.
    pub fn all() -> HashSlots {
        HashSlots(vec![0..=SLOT_COUNT - 1])
    }

    /// Splits all slots evenly into `parts` ranges.
    pub fn split_evenly(parts: usize) -> Vec<HashSlots> {
        let border = |n: usize| (usize::from(SLOT_COUNT) * n / parts) as u16;
        (0..parts).map(|n| HashSlots(vec![border(n)..=border(n + 1) - 1])).collect()
    }

    /// The ranges in ascending order. They neither overlap nor adjoin.
    pub fn ranges(&self) -> &[RangeInclusive<u16>] {
        &self.0
    }

    /// Each slot number in the set, in ascending order.
    pub fn iter(&self) -> impl Iterator<Item = u16> + '_ {
        self.0.iter().cloned().flatten()
    }

    /// The number of slots in the set, not of its ranges.
    pub fn len(&self) -> usize {
        self.0.iter().map(ExactSizeIterator::len).sum()
    }

    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub fn contains(&self, slot: u16) -> bool {
        self.0
            .get(self.0.partition_point(|range| *range.end() < slot))
            .is_some_and(|range| range.contains(&slot))
    }

    pub fn intersection(&self, other: &HashSlots) -> HashSlots {
        self.iter().filter(|slot| other.contains(*slot)).collect()
    }

    /// The slots of this set that are not in `other`.
    pub fn without(&self, other: &HashSlots) -> HashSlots {
        self.iter().filter(|slot| !other.contains(*slot)).collect()
    }

    /// Whether each slot is in exactly one of the sets.
    pub fn is_partition<'a>(sets: impl Iterator<Item = &'a HashSlots>) -> bool {
        let mut ranges: Vec<_> = sets.flat_map(HashSlots::ranges).collect();
        ranges.sort_by_key(|range| range.start());
        // Each range must begin right after the previous one, and the last must end the slots.
        ranges.iter().try_fold(0, |next, range| (*range.start() == next).then(|| range.end() + 1))
            == Some(SLOT_COUNT)
    }

    /// Sorts the ranges, and merges those that overlap or adjoin.
    fn from_ranges(mut ranges: Vec<RangeInclusive<u16>>) -> HashSlots {
        ranges.sort_by_key(|range| *range.start());
        let mut merged: Vec<RangeInclusive<u16>> = vec![];
        for range in ranges {
            match merged.last_mut() {
                Some(last) if *range.start() <= last.end() + 1 => {
                    *last = *last.start()..=*last.end().max(range.end())
                }
                _ => merged.push(range),
            }
        }
        HashSlots(merged)
    }
}

impl FromIterator<u16> for HashSlots {
    fn from_iter<I: IntoIterator<Item = u16>>(slots: I) -> HashSlots {
        HashSlots::from_ranges(
            slots.into_iter().filter(|slot| *slot < SLOT_COUNT).map(|slot| slot..=slot).collect(),
        )
    }
}

impl fmt::Display for HashSlots {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let format_range = |r: &RangeInclusive<u16>| {
            if r.len() == 1 { r.start().to_string() } else { format!("{}-{}", r.start(), r.end()) }
        };
        f.write_str(&self.0.iter().map(format_range).collect::<Vec<_>>().join(","))
    }
}

impl FromStr for HashSlots {
    type Err = Error;

    fn from_str(text: &str) -> Result<HashSlots> {
        let range = |part: &str| {
            let (first, last) = part.split_once('-').unwrap_or((part, part));
            let first = first.parse().ok()?;
            let last = last.parse().ok()?;
            (first <= last && last < SLOT_COUNT).then_some(first..=last)
        };
        let ranges =
            text.split(',').filter(|part| !part.is_empty()).map(range).collect::<Option<_>>();
        ranges.map(HashSlots::from_ranges).ok_or_else(|| {
            Error::malformed(format!("\"{}\" is no list of slots", crate::error::sanitize(text)))
        })
    }
}

impl From<HashSlots> for String {
    fn from(slots: HashSlots) -> String {
        slots.to_string()
    }
}

impl TryFrom<String> for HashSlots {
    type Error = Error;

    fn try_from(text: String) -> Result<HashSlots> {
        text.parse()
    }
}

/// The stored shard. The engine decides which slots it has and which node is its primary.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Shard {
    /// The shard's number in its cluster, from 1.
    pub number: u32,
    /// The shard's primary as last observed.
    pub primary: NodeId,
    /// All nodes of the shard, including its primary.
    pub nodes: Vec<NodeId>,
}

/// The state of a node in a sharded cluster, as a probe saw it.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ShardState {
    /// The node's hash slots. For a replica: the slots that it believes its primary to have.
    pub slots: HashSlots,
    /// The hash slots that are being migrated to or from the node.
    pub open: HashSlots,
    /// The node's configuration epoch. If two nodes claim a slot, the higher epoch wins.
    pub epoch: u64,
    /// The number of keys that the node holds.
    pub keys: u64,
    /// The memory that the node uses, rounded up to whole MiB.
    pub memory_bytes: u64,
    /// The node's memory limit (`maxmemory`). `None` if it has none.
    pub memory_limit_bytes: Option<u64>,
    /// Whether the node serves keys. It does not while it cannot reach a majority of the primaries.
    pub is_up: bool,
    /// A digest of the topology as this node sees it. It is equal on nodes that agree on the nodes,
    /// their roles and their hash slots.
    pub view: String,
    /// Whether the node still lists nodes that were removed or rebuilt.
    pub knows_former_nodes: bool,
    /// Whether the node has the temporary settings that apply only while hash slots are migrated.
    /// They must be reset afterwards.
    #[serde(default)]
    pub has_move_settings: bool,
}

/// The backup metadata of one shard.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct ShardMetadata {
    /// The shard's number in its cluster.
    pub number: u32,
    /// What the backup recorded about this shard, such as its hash slots and key counts.
    #[serde(rename = "facts")]
    pub metadata: BackupMetadata,
}

impl ShardMetadata {
    /// Where the files of shard `number` are in the snapshot.
    pub fn directory(number: u32) -> String {
        format!("shard-{number:02}")
    }

    /// The hash slots that the shard had in the backup. Empty if none were recorded.
    pub fn slots(&self) -> HashSlots {
        self.metadata.slots.clone().unwrap_or_default()
    }
}

/// Combines the results that each shard gave to one query: numbers are added, equal texts are given
/// once, and others are listed.
pub fn combine_results(answers: &[String]) -> String {
    match answers.iter().map(|answer| answer.trim().parse::<u64>()).collect::<Result<Vec<_>, _>>() {
        Ok(numbers) => numbers.into_iter().fold(0, u64::saturating_add).to_string(),
        Err(_) if answers.iter().collect::<BTreeSet<_>>().len() == 1 => answers[0].clone(),
        Err(_) => answers.join("\n"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn slots(text: &str) -> HashSlots {
        text.parse().unwrap()
    }

    #[test]
    fn sets_of_slots_are_read_and_written_as_ranges() {
        for (text, written, len) in
            [("", "", 0), ("7,3-5,6", "3-7", 5), ("0-16383,9", "0-16383", 16384), ("9,1", "1,9", 2)]
        {
            assert_eq!((slots(text).to_string(), slots(text).len()), (written.into(), len));
        }
        for wrong in ["16384", "5-4", "a", "1-", "-1", "[5->-abc]"] {
            assert!(wrong.parse::<HashSlots>().is_err(), "{wrong}");
        }
        assert_eq!(slots("0-9,20").intersection(&slots("5-30")), slots("5-9,20"));
        assert_eq!(slots("0-9,20").without(&slots("5-6")), slots("0-4,7-9,20"));
    }

    #[test]
    fn a_partition_has_every_slot_once() {
        for parts in 1..=MAX_SHARDS as usize {
            assert!(HashSlots::is_partition(HashSlots::split_evenly(parts).iter()), "{parts}");
        }
        for sets in
            [["0-9", "11-16383"], ["0-9", "9-16383"], ["0-9", "10-16382"], ["1-9", "10-16383"]]
        {
            assert!(!HashSlots::is_partition(sets.map(slots).iter()), "{sets:?}");
        }
    }

    #[test]
    fn numbers_of_shards_are_added() {
        for (answers, all) in
            [(["2", "40"], "42"), (["PONG", "PONG"], "PONG"), (["a", "1"], "a\n1")]
        {
            assert_eq!(combine_results(&answers.map(String::from)), all);
        }
    }
}
