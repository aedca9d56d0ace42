//! Measures disks, and reserves some space: when the disk is full, a database needs some to start,
//! and a user needs some to delete data.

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

/// A network drive may never answer.
const WAIT: Duration = Duration::from_secs(5);
const LEAST_RESERVE: u64 = 32 << 20;
const MOST_RESERVE: u64 = 256 << 20;
/// How much of the reserve is released at a time, and in all, so that Mainstay can delete something
/// by itself.
const SPACE_TO_DELETE: u64 = 2 << 20;
const MOST_TO_DELETE: u64 = 16 << 20;
/// Space is reserved if more than this part of the disk is free.
const FREE_PART: f64 = 0.3;

/// What is on a disk.
enum DiskOccupant {
    Node(NodeId),
    Place(PathBuf),
    Own,
}

impl Agent {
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
        let own = nodes.chain([(self.config.data_dir.clone(), DiskOccupant::Own)]).collect();
        let mut found = blocking(move || Ok(mounts(own))).await?;
        found.extend(self.mounts_of_places(verb.places).await);
        let mut disks: Vec<DiskStatus> = vec![];
        for (mount, item) in found {
            let disk = match disks.iter().position(|d| d.path == mount) {
                Some(known) => &mut disks[known],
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
            match item {
                DiskOccupant::Node(node) => disk.nodes.push(node),
                DiskOccupant::Place(place) => disk.places.push(place),
                DiskOccupant::Own => disk.reserve_bytes = kept(&self.reserve()),
            }
        }
        Ok(disks)
    }

    async fn mounts_of_places(&self, places: Vec<PathBuf>) -> Vec<(PathBuf, DiskOccupant)> {
        let Ok(turn) = self.directory_check_lock.0.clone().try_lock_owned() else { return vec![] };
        let look = blocking(move || {
            let _turn = turn;
            Ok(mounts(
                places
                    .into_iter()
                    .map(|place| (place.clone(), DiskOccupant::Place(place)))
                    .collect(),
            ))
        });
        tokio::time::timeout(WAIT, look).await.ok().and_then(Result::ok).unwrap_or_default()
    }

    fn reserve(&self) -> PathBuf {
        self.config.data_dir.join("agent/reserve")
    }

    pub(crate) async fn allocate_reserve(
        &self,
        _: AllocateReserve,
        _: &CallContext,
    ) -> Result<Done> {
        let file = self.reserve();
        let host = self.config.runtime.host_resources(&self.config.data_dir).await?;
        let wanted = wanted_reserve(host.disk_total_bytes);
        if file.metadata().is_ok_and(|found| found.len() >= wanted) {
            return Ok(Done {});
        }
        let is_free = host.disk_free_bytes.saturating_sub(wanted) as f64
            > host.disk_total_bytes as f64 * FREE_PART;
        if is_free {
            blocking(move || keep(&file, wanted)).await?;
        }
        Ok(Done {})
    }

    pub(crate) async fn release_reserve(
        &self,
        verb: ReleaseReserve,
        _: &CallContext,
    ) -> Result<ReleasedBytes> {
        let file = self.reserve();
        blocking(move || give(&file, verb.bytes).map(|bytes| ReleasedBytes { bytes })).await
    }

    /// Deleting logs or replaced data needs some space itself. On a full disk it comes from the
    /// reserve, of which most is left for the user unless the user has asked.
    pub(crate) async fn make_room_to_delete(&self, is_asked_for: bool) -> Result<()> {
        let file = self.reserve();
        let space =
            DiskSpace::from(&self.config.runtime.host_resources(&self.config.data_dir).await?);
        let may_take =
            is_asked_for || kept(&file) + MOST_TO_DELETE > wanted_reserve(space.total_bytes);
        if space.is_full() && may_take {
            blocking(move || give(&file, Some(SPACE_TO_DELETE))).await?;
        }
        Ok(())
    }
}

fn wanted_reserve(total_bytes: u64) -> u64 {
    (total_bytes / 100).clamp(LEAST_RESERVE, MOST_RESERVE)
}

/// The mount points of these paths. Missing paths are ignored.
fn mounts(all: Vec<(PathBuf, DiskOccupant)>) -> Vec<(PathBuf, DiskOccupant)> {
    all.into_iter().filter_map(|(path, item)| Some((mount(&path)?, item))).collect()
}

fn mount(path: &Path) -> Option<PathBuf> {
    let path = path.canonicalize().ok()?;
    let device = |p: &Path| p.metadata().map(|m| m.dev()).ok();
    let own = device(&path)?;
    path.ancestors().take_while(|above| device(above) == Some(own)).last().map(Path::to_path_buf)
}

fn kept(file: &Path) -> u64 {
    file.metadata().map_or(0, |m| m.blocks() * 512)
}

/// Allocates real blocks, as an empty file would free nothing.
fn keep(file: &Path, bytes: u64) -> Result<()> {
    let reserve = OpenOptions::new()
        .write(true)
        .create(true)
        .truncate(false)
        .mode(0o600)
        .open(file)
        .map_err(|e| error_at(file, e))?;
    if let Err(e) = fallocate(&reserve, FallocateFlags::empty(), 0, bytes) {
        // Not supported by some file systems, and part of it would not help.
        tracing::debug!("no space is kept aside in {}: {e}", file.display());
        std::fs::remove_file(file).map_err(|e| error_at(file, e))?;
    }
    Ok(())
}

fn give(file: &Path, bytes: Option<u64>) -> Result<u64> {
    let before = kept(file);
    let length = match file.metadata() {
        Ok(found) => found.len(),
        Err(e) if e.kind() == ErrorKind::NotFound => return Ok(0),
        Err(e) => return Err(error_at(file, e)),
    };
    let rest = length.saturating_sub(bytes.unwrap_or(length));
    let shorten = || OpenOptions::new().write(true).open(file)?.set_len(rest);
    shorten().map_err(|e| error_at(file, e))?;
    if rest == 0 {
        std::fs::remove_file(file).map_err(|e| error_at(file, e))?;
    }
    Ok(before.saturating_sub(kept(file)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_is_kept_aside_is_real_and_given_back_in_parts_or_whole() {
        let dir = tempfile::tempdir().unwrap();
        let file = dir.path().join("reserve");
        assert_eq!(give(&file, None).unwrap(), 0);
        for _ in 0..2 {
            keep(&file, 4 << 20).unwrap();
            assert_eq!(kept(&file), 4 << 20);
        }
        assert_eq!((give(&file, Some(1 << 20)).unwrap(), kept(&file)), (1 << 20, 3 << 20));
        keep(&file, 4 << 20).unwrap();
        assert_eq!((give(&file, None).unwrap(), file.exists()), (4 << 20, false));
    }

    #[test]
    fn a_directory_lies_on_the_file_system_it_is_in() {
        let dir = tempfile::tempdir().unwrap();
        let inner = dir.path().join("a/b");
        std::fs::create_dir_all(&inner).unwrap();
        let found = mount(&inner).unwrap();
        assert!(inner.canonicalize().unwrap().starts_with(&found));
        assert!(mount(dir.path()) == Some(found));
        assert_eq!(mount(&dir.path().join("gone")), None);
    }
}
