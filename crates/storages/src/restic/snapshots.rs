//! Reads restic's snapshot files. They alone define which backups exist.

use super::{
    blobs::Blobs,
    checked_read::{damaged_error, read_object},
    crypto::Cipher,
    repo::Repo,
};
use crate::{
    backends::Objects,
    record::{self, Record},
    workers::Workers,
};
use mainstay_drivers::storage::{Snapshot, SnapshotLabel, SnapshotListing};
use mainstay_model::{BackupId, ClusterId, Error, ErrorKind, Result, Time};
use rustic_core::{FileType, Id, repofile::SnapshotFile};
use std::collections::HashSet;

pub struct ParsedSnapshot {
    pub id: Id,
    pub file: SnapshotFile,
    /// `None` for a snapshot that another tool made.
    pub label: Option<SnapshotLabel>,
}

/// Returns the tags of a snapshot. With its label, description and time they make up the whole
/// [`SnapshotLabel`], so that a listing needs only the snapshot files.
pub fn tags(label: &SnapshotLabel) -> String {
    format!("backup={},cluster={},kind={}", label.backup, label.cluster, label.kind)
}

fn parse_label(file: &SnapshotFile) -> Option<SnapshotLabel> {
    let tag = |key: &str| file.tags.iter().find_map(|tag| tag.strip_prefix(key)?.strip_prefix('='));
    Some(SnapshotLabel {
        backup: BackupId::parse(tag("backup")?)?,
        cluster: ClusterId::parse(tag("cluster")?)?,
        cluster_name: file.label.clone(),
        kind: tag("kind")?.to_owned(),
        description: file.description.clone().unwrap_or_default(),
        created_at: Time::from(file.time.timestamp()),
    })
}

fn read(objects: &dyn Objects, cipher: &Cipher, id: &Id) -> Result<ParsedSnapshot> {
    let sealed = read_object(objects, FileType::Snapshot, id)?;
    let name = || objects.name(FileType::Snapshot, id);
    let plain = cipher.open_object(&sealed).map_err(|e| damaged_error(&name(), &e.message))?;
    let file: SnapshotFile =
        serde_json::from_slice(&plain).map_err(|e| damaged_error(&name(), &e.to_string()))?;
    Ok(ParsedSnapshot { id: *id, label: parse_label(&file), file })
}

/// The result of reading several snapshot files.
#[derive(Default)]
pub struct SnapshotFiles {
    pub sound: Vec<ParsedSnapshot>,
    pub damaged: Vec<(Id, Error)>,
}

/// Reads these snapshot files. Those that were deleted meanwhile are left out. A damaged file is
/// part of the result; a file that is unreadable for another reason is an error.
pub fn read_all(repo: &Repo, ids: impl IntoIterator<Item = Id>) -> Result<SnapshotFiles> {
    let reader_repo = repo.clone();
    let readers = repo.readers();
    let mut records = SnapshotFiles::default();
    let read = move |id: &Id| {
        Ok((
            *id,
            reader_repo.track_read(|| read(reader_repo.objects.as_ref(), &reader_repo.cipher, id)),
        ))
    };
    Workers::new(readers, 2 * readers, read)?.for_each(ids, |(id, parsed)| {
        match parsed {
            Ok(parsed) => records.sound.push(parsed),
            Err(e) if e.is_transient() => return Err(e),
            Err(e) => records.damaged.push((id, e)),
        }
        Ok(())
    })?;
    if !records.damaged.is_empty() {
        let existing: HashSet<Id> = list_ids(repo)?.into_iter().collect();
        records.damaged.retain(|(id, _)| existing.contains(id));
    }
    match records.damaged.iter().find(|(_, e)| e.kind != ErrorKind::Integrity) {
        Some((_, unreadable)) => Err(unreadable.clone()),
        None => {
            repo.state.damage.lock().record_bad_files(records.damaged.iter().map(|(id, _)| *id));
            Ok(records)
        }
    }
}

pub fn list_ids(repo: &Repo) -> Result<Vec<Id>> {
    Ok(repo.objects.list(FileType::Snapshot)?.into_iter().map(|object| object.id).collect())
}

/// Reads all snapshot files, including those of other tools.
pub fn read_all_listed(repo: &Repo) -> Result<SnapshotFiles> {
    read_all(repo, list_ids(repo)?)
}

/// Lists Mainstay's snapshots, oldest first, with the errors of the damaged snapshot files.
pub fn list(repo: &Repo) -> Result<SnapshotListing> {
    let records = read_all_listed(repo)?;
    let ours = records.sound.into_iter().filter_map(|parsed| {
        let label = parsed.label?;
        let time = parsed
            .file
            .summary
            .map_or(label.created_at, |summary| summary.backup_end.timestamp().into());
        Some(Snapshot { id: parsed.id.to_hex().to_string(), label, time })
    });
    let mut snapshots: Vec<_> = ours.collect();
    snapshots.sort_by(|a, b| {
        (a.label.created_at, &a.label.backup).cmp(&(b.label.created_at, &b.label.backup))
    });
    Ok(SnapshotListing {
        snapshots,
        damaged: records.damaged.into_iter().map(|(_, e)| e).collect(),
    })
}

pub fn parse_id(snapshot: &str) -> Result<Id> {
    match snapshot.len() == 64 {
        true => snapshot.parse().map_err(|_| Error::not_found("snapshot", snapshot)),
        false => Err(Error::not_found("snapshot", snapshot)),
    }
}

/// Reads one snapshot file. Returns `NotFound` only if the listing lacks it too.
pub fn get(repo: &Repo, snapshot: &str) -> Result<ParsedSnapshot> {
    let id = parse_id(snapshot)?;
    match read(repo.objects.as_ref(), &repo.cipher, &id) {
        Err(e) if !e.is_transient() && !list_ids(repo)?.contains(&id) => {
            Err(Error::not_found("snapshot", snapshot))
        }
        parsed => parsed,
    }
}

/// Reads the snapshot's `mainstay.json`.
pub fn read_record(blobs: &Blobs, parsed: &ParsedSnapshot) -> Result<Record> {
    let root = blobs.tree(&parsed.file.tree)?;
    let (_, content) =
        root.nodes().find(|(node, _)| node.name == record::NAME).ok_or_else(|| {
            Error::integrity(format!(
                "snapshot {} has no {}: it was not made by Mainstay",
                &parsed.id.to_hex()[..8],
                record::NAME
            ))
        })?;
    Record::from_json(&blobs.read_file_exactly(content)?)
}
