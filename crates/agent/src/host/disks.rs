//! Measures disks, and keeps a reserve file. On a full disk, the reserve provides the space that a
//! database needs to start and that a user needs to delete data.

use crate::{
    agent::{Agent, CallContext},
    host::files::{blocking, error_at},
};
use mainstay_drivers::disk_limits::DiskSpace;
use mainstay_model::{NodeId, Result};
use mainstay_rpc::verbs::{
    AllocateReserve, DiskStatus, Done, ListDisks, ReleaseReserve, ReleasedBytes,
};
use rustix::fs::{FallocateFlags, fallocate};
use std::{
    fs::OpenOptions,
    io::ErrorKind,
    os::unix::fs::{MetadataExt, OpenOptionsExt},
    path::{Path, PathBuf},
    time::Duration,
};

/// The time limit for finding the disks of storage directories, as a network drive may never
/// answer.
const MOUNT_LOOKUP_TIMEOUT: Duration = Duration::from_secs(5);
const MIN_RESERVE_BYTES: u64 = 32 << 20;
const MAX_RESERVE_BYTES: u64 = 256 << 20;
/// How much of the reserve is released at a time, so that Mainstay can delete something.
const RELEASE_STEP_BYTES: u64 = 2 << 20;
/// How much of the reserve Mainstay may release in all without a user's request.
const MAX_AUTOMATIC_RELEASE_BYTES: u64 = 16 << 20;
/// The reserve is allocated only if more than this fraction of the disk stays free.
const MIN_FREE_FRACTION: f64 = 0.3;

/// What a directory on a disk is used for.
enum DiskOccupant {
    Node(NodeId),
    Storage(PathBuf),
    DataDir,
}

impl Agent {
    /// Lists the file systems that have nodes, storages or the data directory, each once and with
    /// what it holds. One that cannot be measured is left out.
    pub(crate) async fn list_disks(
        &self,
        verb: ListDisks,
        _: &CallContext,
    ) -> Result<Vec<DiskStatus>> {
        let nodes = self
            .registry
            .all()
            .into_iter()
            .map(|r| (self.volumes.root_path(&r.plan.id), DiskOccupant::Node(r.plan.id)));
        let directories =
            nodes.chain([(self.config.data_dir.clone(), DiskOccupant::DataDir)]).collect();
        let mut mounts = blocking(move || Ok(mount_points(directories))).await?;
        // The field `places` has the directories of backup storages, in the request and in the
        // reply.
        mounts.extend(self.storage_mount_points(verb.places).await);
        let mut disks: Vec<DiskStatus> = vec![];
        for (mount, occupant) in mounts {
            let disk = match disks.iter().position(|d| d.path == mount) {
                Some(index) => &mut disks[index],
                None => {
                    let Ok(host) = self.config.runtime.host_resources(&mount).await else {
                        continue;
                    };
                    let total_bytes = host.disk_total_bytes;
                    let free_bytes = host.disk_free_bytes;
                    disks.push(DiskStatus {
                        path: mount,
                        total_bytes,
                        free_bytes,
                        nodes: vec![],
                        places: vec![],
                        reserve_bytes: 0,
                    });
                    let last = disks.len() - 1;
                    &mut disks[last]
                }
            };
            match occupant {
                DiskOccupant::Node(node) => disk.nodes.push(node),
                DiskOccupant::Storage(path) => disk.places.push(path),
                DiskOccupant::DataDir => disk.reserve_bytes = allocated_bytes(&self.reserve_file()),
            }
        }
        Ok(disks)
    }

    /// Returns nothing if a disk does not answer in time, or if an earlier lookup still hangs.
    async fn storage_mount_points(&self, paths: Vec<PathBuf>) -> Vec<(PathBuf, DiskOccupant)> {
        let Ok(guard) = self.directory_check_lock.0.clone().try_lock_owned() else { return vec![] };
        let lookup = blocking(move || {
            let _guard = guard;
            Ok(mount_points(
                paths.into_iter().map(|path| (path.clone(), DiskOccupant::Storage(path))).collect(),
            ))
        });
        tokio::time::timeout(MOUNT_LOOKUP_TIMEOUT, lookup)
            .await
            .ok()
            .and_then(Result::ok)
            .unwrap_or_default()
    }

    fn reserve_file(&self) -> PathBuf {
        self.config.data_dir.join("agent/reserve")
    }

    /// Brings the reserve file to its full size, unless that would leave too little space free.
    pub(crate) async fn allocate_reserve(
        &self,
        _: AllocateReserve,
        _: &CallContext,
    ) -> Result<Done> {
        let file = self.reserve_file();
        let host = self.config.runtime.host_resources(&self.config.data_dir).await?;
        let wanted = reserve_size(host.disk_total_bytes);
        if file.metadata().is_ok_and(|metadata| metadata.len() >= wanted) {
            return Ok(Done {});
        }
        let has_room = host.disk_free_bytes.saturating_sub(wanted) as f64
            > host.disk_total_bytes as f64 * MIN_FREE_FRACTION;
        if has_room {
            blocking(move || allocate_reserve_file(&file, wanted)).await?;
        }
        Ok(Done {})
    }

    pub(crate) async fn release_reserve(
        &self,
        verb: ReleaseReserve,
        _: &CallContext,
    ) -> Result<ReleasedBytes> {
        let file = self.reserve_file();
        blocking(move || {
            shrink_reserve_file(&file, verb.bytes).map(|bytes| ReleasedBytes { bytes })
        })
        .await
    }

    /// Releases a part of the reserve on a full disk, as deleting logs or replaced data needs some
    /// space itself. Most of the reserve is left for the user, unless the user has requested the
    /// deletion.
    pub(crate) async fn make_room_to_delete(&self, is_requested: bool) -> Result<()> {
        let file = self.reserve_file();
        let space =
            DiskSpace::from(&self.config.runtime.host_resources(&self.config.data_dir).await?);
        // The second condition holds while less than the automatic share has been released.
        let may_release = is_requested
            || allocated_bytes(&file) + MAX_AUTOMATIC_RELEASE_BYTES
                > reserve_size(space.total_bytes);
        if space.is_full() && may_release {
            blocking(move || shrink_reserve_file(&file, Some(RELEASE_STEP_BYTES))).await?;
        }
        Ok(())
    }
}

/// Returns the full size of the reserve: 1 % of the disk, within fixed limits.
fn reserve_size(total_bytes: u64) -> u64 {
    (total_bytes / 100).clamp(MIN_RESERVE_BYTES, MAX_RESERVE_BYTES)
}

/// Replaces each path by its mount point. Missing paths are left out.
fn mount_points(directories: Vec<(PathBuf, DiskOccupant)>) -> Vec<(PathBuf, DiskOccupant)> {
    directories
        .into_iter()
        .filter_map(|(path, occupant)| Some((mount_point(&path)?, occupant)))
        .collect()
}

/// Returns the topmost ancestor of the path that is on the same device.
fn mount_point(path: &Path) -> Option<PathBuf> {
    let path = path.canonicalize().ok()?;
    let device = |p: &Path| p.metadata().map(|m| m.dev()).ok();
    let own_device = device(&path)?;
    path.ancestors()
        .take_while(|ancestor| device(ancestor) == Some(own_device))
        .last()
        .map(Path::to_path_buf)
}

/// Returns the disk space that the file takes. The kernel counts it in blocks of 512 bytes.
fn allocated_bytes(file: &Path) -> u64 {
    file.metadata().map_or(0, |m| m.blocks() * 512)
}

/// Allocates real blocks, as an empty file would free nothing.
fn allocate_reserve_file(file: &Path, bytes: u64) -> Result<()> {
    let reserve = OpenOptions::new()
        .write(true)
        .create(true)
        .truncate(false)
        .mode(0o600)
        .open(file)
        .map_err(|e| error_at(file, e))?;
    if let Err(e) = fallocate(&reserve, FallocateFlags::empty(), 0, bytes) {
        // Some file systems do not support this, and a partial reserve would not help.
        tracing::debug!("no space is kept aside in {}: {e}", file.display());
        std::fs::remove_file(file).map_err(|e| error_at(file, e))?;
    }
    Ok(())
}

/// Shortens the reserve by `bytes`, or deletes it for `None`. Returns the bytes that became free.
fn shrink_reserve_file(file: &Path, bytes: Option<u64>) -> Result<u64> {
    let before = allocated_bytes(file);
    let length = match file.metadata() {
        Ok(metadata) => metadata.len(),
        Err(e) if e.kind() == ErrorKind::NotFound => return Ok(0),
        Err(e) => return Err(error_at(file, e)),
    };
    let new_length = length.saturating_sub(bytes.unwrap_or(length));
    let shorten = || OpenOptions::new().write(true).open(file)?.set_len(new_length);
    shorten().map_err(|e| error_at(file, e))?;
    if new_length == 0 {
        std::fs::remove_file(file).map_err(|e| error_at(file, e))?;
    }
    Ok(before.saturating_sub(allocated_bytes(file)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_is_kept_aside_is_real_and_given_back_in_parts_or_whole() {
        let dir = tempfile::tempdir().unwrap();
        let file = dir.path().join("reserve");
        assert_eq!(shrink_reserve_file(&file, None).unwrap(), 0);
        for _ in 0..2 {
            allocate_reserve_file(&file, 4 << 20).unwrap();
            assert_eq!(allocated_bytes(&file), 4 << 20);
        }
        assert_eq!(
            (shrink_reserve_file(&file, Some(1 << 20)).unwrap(), allocated_bytes(&file)),
            (1 << 20, 3 << 20)
        );
        allocate_reserve_file(&file, 4 << 20).unwrap();
        assert_eq!((shrink_reserve_file(&file, None).unwrap(), file.exists()), (4 << 20, false));
    }

    #[test]
    fn a_directory_lies_on_the_file_system_it_is_in() {
        let dir = tempfile::tempdir().unwrap();
        let inner = dir.path().join("a/b");
        std::fs::create_dir_all(&inner).unwrap();
        let found = mount_point(&inner).unwrap();
        assert!(inner.canonicalize().unwrap().starts_with(&found));
        assert!(mount_point(dir.path()) == Some(found));
        assert_eq!(mount_point(&dir.path().join("gone")), None);
    }
}
