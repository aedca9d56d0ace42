//! The JSON format of restic's index files.

use super::{crypto::SEAL_OVERHEAD_BYTES, table::IndexBlob};
use jiff::Timestamp;
use rustic_core::Id;
use serde::{Deserialize, Deserializer, Serialize};

pub const MAX_BLOBS_PER_FILE: usize = 50_000;
/// A pack ends with the length of its encrypted header, as a `u32`.
pub const LENGTH_FIELD_BYTES: usize = 4;
/// The size of a blob's entry in a pack's header: its type, its stored length and its ID.
const PLAIN_ENTRY_BYTES: u64 = 1 + 4 + 32;
/// The entry of a compressed blob also has its uncompressed length.
const COMPRESSED_ENTRY_BYTES: u64 = PLAIN_ENTRY_BYTES + 4;

#[derive(Default, Clone, Serialize, Deserialize)]
pub struct IndexFile {
    #[serde(default, deserialize_with = "null_as_default")]
    pub packs: Vec<IndexPack>,
    /// The packs that no snapshot needed at their `time`. Only rustic knows this list; to restic,
    /// these packs are unindexed.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub packs_to_delete: Vec<IndexPack>,
}

#[derive(Clone, Serialize, Deserialize)]
pub struct IndexPack {
    pub id: Id,
    #[serde(default, deserialize_with = "null_as_default")]
    pub blobs: Vec<IndexBlob>,
    #[serde(default, deserialize_with = "lenient_time", skip_serializing_if = "Option::is_none")]
    pub time: Option<Timestamp>,
}

/// restic writes an empty list as `null`.
fn null_as_default<'de, D: Deserializer<'de>, T: Deserialize<'de> + Default>(
    json: D,
) -> Result<T, D::Error> {
    Ok(Option::deserialize(json)?.unwrap_or_default())
}

/// Ignores a time that cannot be parsed. Another tool's format is not damage.
fn lenient_time<'de, D: Deserializer<'de>>(json: D) -> Result<Option<Timestamp>, D::Error> {
    Ok(Option::<String>::deserialize(json)?.and_then(|text| text.parse().ok()))
}

impl IndexPack {
    /// Returns the pack's size: the blobs, the sealed header with an entry for each, and the
    /// header's length.
    pub fn size(&self) -> u64 {
        let with_header_entry = |blob: &IndexBlob| {
            u64::from(blob.length)
                + if blob.uncompressed_length.is_some() {
                    COMPRESSED_ENTRY_BYTES
                } else {
                    PLAIN_ENTRY_BYTES
                }
        };
        self.blobs.iter().map(with_header_entry).sum::<u64>()
            + SEAL_OVERHEAD_BYTES as u64
            + LENGTH_FIELD_BYTES as u64
    }
}

impl IndexFile {
    pub fn is_full(&self) -> bool {
        self.packs.iter().chain(&self.packs_to_delete).map(|pack| pack.blobs.len()).sum::<usize>()
            >= MAX_BLOBS_PER_FILE
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn files_of_restic_and_rustic_are_read() {
        let id = "ab".repeat(32);
        let blob = format!(r#"{{"id":"{id}","type":"data","offset":0,"length":40}}"#);
        let text = format!(
            r#"{{"supersedes":["{id}"],"packs":[{{"id":"{id}","blobs":[{blob}]}}],
                "packs_to_delete":[{{"id":"{id}","blobs":[],"size":9,"time":"2026-12-18T18:49:50.123456789+01:00"}}]}}"#
        );
        let file: IndexFile = serde_json::from_str(&text).unwrap();
        assert_eq!((file.packs[0].size(), file.packs[0].time), (40 + 37 + 36, None));
        assert_eq!(
            file.packs_to_delete[0].time.unwrap().to_string(),
            "2026-12-18T17:49:50.123456789Z"
        );
        assert!(serde_json::from_str::<IndexFile>(r#"{"packs":null}"#).unwrap().packs.is_empty());
    }
}
