//! Deletes snapshots and objects, and measures a repository.

use super::{repo::Repo, snapshots};
use mainstay_drivers::storage::StorageUsage;
use mainstay_model::{ErrorCode, Result};
use rustic_core::{ALL_FILE_TYPES, FileType, Id};
use std::sync::atomic::Ordering;

pub fn delete(repo: &Repo, ids: &[String]) -> Result<()> {
    let ids: Vec<Id> = ids.iter().filter_map(|id| snapshots::parse_id(id).ok()).collect();
    repo.objects.remove_all(FileType::Snapshot, &ids)?;
    // A deletion has succeeded, so lock files can be deleted again too.
    if !ids.is_empty() {
        repo.state.cannot_remove_locks.store(false, Ordering::Relaxed);
    }
    Ok(())
}

/// Deletes objects, and returns those that object lock protects for now. A later prune finds them
/// again.
pub fn remove_unlocked(repo: &Repo, kind: FileType, ids: &[Id]) -> Result<Vec<Id>> {
    match repo.objects.remove_all(kind, ids) {
        Err(e) if e.code == ErrorCode::ObjectLocked => tracing::info!("{e}"),
        result => return result.map(|()| vec![]),
    }
    let mut locked = Vec::new();
    for id in ids {
        match repo.objects.remove(kind, id) {
            Err(e) if e.code == ErrorCode::ObjectLocked => locked.push(*id),
            result => result?,
        }
    }
    Ok(locked)
}

pub fn usage(repo: &Repo) -> Result<StorageUsage> {
    let mut usage = StorageUsage::default();
    for kind in ALL_FILE_TYPES.into_iter().chain([FileType::Config]) {
        let objects = repo.objects.list(kind)?;
        usage.repository_bytes += objects.iter().map(|object| object.size).sum::<u64>();
        if kind == FileType::Snapshot {
            usage.snapshots = objects.len() as u64;
        }
    }
    Ok(usage)
}
