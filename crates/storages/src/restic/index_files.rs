//! Reads and writes index files.

use super::{
    Repo,
    blobs::{damaged, read_object},
    seal::{OVERHEAD, name_of},
    table::IndexBlob,
};
use jiff::Timestamp;
use mainstay_model::{Error, Result};
use rustic_core::{FileType, Id};
use serde::{Deserialize, Deserializer, Serialize};

const MOST_BLOBS: usize = 50_000;
/// Files below this size are merged. A full one has more, as the IDs alone take 32 bytes for each blob.
pub const SMALL: u64 = 1 << 20;

#[derive(Default, Clone, Serialize, Deserialize)]
pub struct IndexFile {
    #[serde(default, deserialize_with = "or_default")]
    pub packs: Vec<IndexPack>,
    /// Packs that no snapshot needed at their `time`. This list is rustic's; to restic they are files that no index names.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub packs_to_delete: Vec<IndexPack>,
}

#[derive(Clone, Serialize, Deserialize)]
pub struct IndexPack {
    pub id: Id,
    #[serde(default, deserialize_with = "or_default")]
    pub blobs: Vec<IndexBlob>,
    #[serde(default, deserialize_with = "any_time", skip_serializing_if = "Option::is_none")]
    pub time: Option<Timestamp>,
}

/// restic writes an empty list as `null`.
fn or_default<'de, D: Deserializer<'de>, T: Deserialize<'de> + Default>(json: D) -> Result<T, D::Error> {
    Ok(Option::deserialize(json)?.unwrap_or_default())
}

/// Another tool's way to write a time is no damage.
fn any_time<'de, D: Deserializer<'de>>(json: D) -> Result<Option<Timestamp>, D::Error> {
    Ok(Option::<String>::deserialize(json)?.and_then(|text| text.parse().ok()))
}

impl IndexPack {
    /// The blobs, the sealed header with a line for each, and the header's length.
    pub fn size(&self) -> u64 {
        let with_line = |blob: &IndexBlob| u64::from(blob.length) + if blob.uncompressed_length.is_some() { 41 } else { 37 };
        self.blobs.iter().map(with_line).sum::<u64>() + OVERHEAD as u64 + 4
    }
}

impl IndexFile {
    pub fn read(repo: &Repo, id: &Id) -> Result<IndexFile> {
        let damaged = |why: &str| damaged(&repo.objects.name(FileType::Index, id), why);
        let sealed = repo.reading(|| repo.objects.read(FileType::Index, id))?;
        let plain = repo.seal.open_object(&sealed).map_err(|e| damaged(&e.message))?;
        serde_json::from_slice(&plain).map_err(|e| damaged(&e.to_string()))
    }

    /// Returns its name and size. A file that does not read back is deleted again, as restic reads no repository with such a file.
    pub fn write(&self, repo: &Repo) -> Result<(Id, u64)> {
        let sealed = repo.seal.close_object(&serde_json::to_vec(self).map_err(Error::internal)?)?;
        let (id, size) = (name_of(&sealed), sealed.len() as u64);
        let write = || {
            repo.objects.write(FileType::Index, &id, &[sealed.into()]).map_err(|e| e.context("writing to the repository"))?;
            read_object(repo.objects.as_ref(), FileType::Index, &id).inspect_err(|e| {
                if !e.is_transient() {
                    let _ = repo.objects.remove(FileType::Index, &id);
                }
            })
        };
        // Until it was read back, no merge or prune replaces it.
        repo.site.uploads.begin(id);
        let written = write();
        repo.site.uploads.end([id].iter());
        written.map(|_| (id, size))
    }

    pub fn is_full(&self) -> bool {
        self.packs.iter().chain(&self.packs_to_delete).map(|pack| pack.blobs.len()).sum::<usize>() >= MOST_BLOBS
    }
}

/// Writes any number of packs to as few files as possible.
pub struct IndexWriter<'a> {
    repo: &'a Repo,
    file: IndexFile,
    blobs: usize,
}

impl<'a> IndexWriter<'a> {
    pub fn new(repo: &'a Repo) -> Self {
        IndexWriter { repo, file: IndexFile::default(), blobs: 0 }
    }

    pub fn add(&mut self, pack: IndexPack, is_to_delete: bool) -> Result<()> {
        self.blobs += pack.blobs.len().max(1);
        if is_to_delete { &mut self.file.packs_to_delete } else { &mut self.file.packs }.push(pack);
        if self.blobs >= MOST_BLOBS { self.flush() } else { Ok(()) }
    }

    pub fn flush(&mut self) -> Result<()> {
        let file = std::mem::take(&mut self.file);
        if std::mem::take(&mut self.blobs) > 0 {
            self.repo.with_reserve(|| file.write(self.repo))?;
        }
        Ok(())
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
        assert_eq!(file.packs_to_delete[0].time.unwrap().to_string(), "2026-12-18T17:49:50.123456789Z");
        assert!(serde_json::from_str::<IndexFile>(r#"{"packs":null}"#).unwrap().packs.is_empty());
    }
}
