//! The claim files in `mainstay-claims`, next to the projects' directories in a storage. Only their
//! names matter, so one listing reads all claims. The files are never changed or deleted, which
//! suits buckets with object lock and append-only servers.
//!
//! A claim (`LeadershipClaim`) is a fencing token. A control plane that replaces another one, as
//! after a disaster recovery, writes a higher claim to each storage. The old one stops when it sees
//! that claim.

use crate::{
    OpenStorages,
    backends::{S3, Sftp, local},
    pool::PoolLane,
};
use bytes::Bytes;
use mainstay_drivers::storage::{StorageLocation, StorageSpec};
use mainstay_model::{Error, Result, Time};
use std::{
    fs::{self, OpenOptions},
    io::{ErrorKind, Write},
    path::Path,
};

pub(crate) const CLAIMS_DIRECTORY: &str = "mainstay-claims";
const CLAIM_FILE_TEXT: &[u8] = b"The name of this file tells a Mainstay that was replaced not to change this storage. Do not delete it.\n";

impl OpenStorages {
    /// Returns the names of the storage's claim files, without checking their signatures.
    pub(crate) async fn list_claim_files(&self, spec: &StorageSpec) -> Result<Vec<String>> {
        self.require_on_this_host(spec)?;
        if let Some(root) = spec.place.directory() {
            let dir = root.join(CLAIMS_DIRECTORY);
            return self.pool.run(PoolLane::Quick, move |_| list_directory(&dir)).await;
        }
        match &spec.place {
            StorageLocation::S3(location) => {
                let s3 = S3::new(self.s3_client(spec, location)?, CLAIMS_DIRECTORY);
                let list = move |_| {
                    let objects = s3.client.block_on(s3.list_objects(&s3.prefix))?;
                    Ok(objects
                        .iter()
                        .filter_map(|object| object.key.strip_prefix(&s3.prefix))
                        .map(String::from)
                        .collect())
                };
                self.pool.run(PoolLane::Quick, list).await
            }
            StorageLocation::Sftp(location) => {
                let sftp = Sftp::new(self.sftp_client(spec, location)?, CLAIMS_DIRECTORY);
                let files = self
                    .pool
                    .run(PoolLane::Quick, move |_| sftp.client.block_on(sftp.list_dir(&sftp.root)))
                    .await?;
                Ok(files.into_iter().flatten().map(|file| file.filename).collect())
            }
            StorageLocation::Borg(location) => {
                self.borg(&spec.place)?.list_claims(spec, location).await
            }
            // These are directories, which were handled above.
            StorageLocation::Local { .. } | StorageLocation::Reflink { .. } => Ok(vec![]),
        }
    }

    /// Tells the Borg backend if this Mainstay has replaced another one, so that it can break that
    /// one's locks, which never expire. `is_written` is whether the storage has the claim.
    pub(crate) fn record_own_claim(
        &self,
        spec: &StorageSpec,
        took_over_at: Option<Time>,
        is_written: bool,
    ) {
        if let (StorageLocation::Borg(location), Some(borg)) = (&spec.place, &self.borg)
            && let Some(at) = took_over_at
        {
            borg.record_takeover(location, at, is_written);
        }
    }

    pub(crate) async fn add_claim_file(&self, spec: &StorageSpec, name: String) -> Result<()> {
        if let Some(root) = spec.place.directory().map(Path::to_owned) {
            return self.pool.run(PoolLane::Quick, move |_| add_to_directory(&root, &name)).await;
        }
        let content = [Bytes::from_static(CLAIM_FILE_TEXT)];
        match &spec.place {
            StorageLocation::S3(location) => {
                let s3 = S3::new(self.s3_client(spec, location)?, CLAIMS_DIRECTORY);
                let key = format!("{}{name}", s3.prefix);
                self.pool
                    .run(PoolLane::Quick, move |_| {
                        s3.client.block_on(s3.put(&key, &content, None)).map(drop)
                    })
                    .await
            }
            StorageLocation::Sftp(location) => {
                let sftp = Sftp::new(self.sftp_client(spec, location)?, CLAIMS_DIRECTORY);
                let add = move |_| {
                    // `put` writes each file to `tmp` first, and then renames it.
                    sftp.client.block_on(sftp.make_dirs(&format!("{}/tmp", sftp.root)))?;
                    sftp.client
                        .block_on(sftp.put(&format!("{}/{name}", sftp.root), &content))
                        .map(drop)
                };
                self.pool.run(PoolLane::Quick, add).await
            }
            StorageLocation::Borg(location) => {
                self.borg(&spec.place)?.add_claim(spec, location, &name).await
            }
            // These are directories, which were handled above.
            StorageLocation::Local { .. } | StorageLocation::Reflink { .. } => Ok(()),
        }
    }
}

fn list_directory(dir: &Path) -> Result<Vec<String>> {
    let names = fs::read_dir(dir).and_then(|entries| {
        entries.map(|entry| Ok(entry?.file_name().to_string_lossy().into_owned())).collect()
    });
    match names {
        Err(e) if matches!(e.kind(), ErrorKind::NotFound | ErrorKind::NotADirectory) => Ok(vec![]),
        names => names.map_err(|e| local::io_error("listing", dir, e)),
    }
}

/// Writes a claim file in a local storage. A missing `root` is not created, as it may be on a disk
/// that is not mounted. Such a storage has no backups to protect.
fn add_to_directory(root: &Path, name: &str) -> Result<()> {
    if !root.is_dir() {
        return Ok(());
    }
    let dir = root.join(CLAIMS_DIRECTORY);
    if dir.is_symlink() {
        return Err(Error::forbidden(format!(
            "{} is not a directory; move it away",
            dir.display()
        )));
    }
    local::make_dir(&dir)?;
    let path = dir.join(name);
    let written =
        OpenOptions::new().write(true).create_new(true).open(&path).and_then(|mut file| {
            file.write_all(CLAIM_FILE_TEXT)?;
            file.sync_all()
        });
    match written {
        Err(e) if e.kind() != ErrorKind::AlreadyExists => Err(local::io_error("writing", &path, e)),
        _ => local::sync_dir(&dir).and_then(|()| local::sync_dir(root)),
    }
}
