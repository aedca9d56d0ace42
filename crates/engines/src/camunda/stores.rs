//! The two stores that Camunda writes a backup to. Each is a directory or a path in a bucket.
//!
//! The whole snapshot repository is read. Zeebe's store has each backup below
//! `[contents/|manifests/]PARTITION/ID/`.

use super::{REPOSITORY_DIR, STORE_DIR, buckets, setting, tenants};
use crate::http::{elements, text};
use mainstay_drivers::{
    Result,
    attached::{BucketReader, OpenBucket},
    engine::Node,
};
use mainstay_engine_support::{
    checksummed_source::{ChecksummedItem, list_tree},
    host_files,
};
use mainstay_model::{Error, ErrorCode, error::sanitize};
use serde_json::Value;
use std::{
    collections::BTreeMap,
    os::unix::fs::MetadataExt,
    path::{Path, PathBuf},
    sync::Arc,
    time::Duration,
};

/// The mode bit of a directory that all users share, such as `/tmp`.
const STICKY_BIT: u32 = 0o1000;

/// The names of the stores' directories in a backup.
pub(super) const ZEEBE_DIR: &str = "zeebe";
pub(super) const SNAPSHOTS_DIR: &str = "snapshots";
/// Mainstay reads a directory only if it has this file, so only somebody who can write there can
/// permit that. A directory that is not mounted also lacks the file.
const PERMISSION_FILE: &str = "mainstay-may-read";
const SUPPORTED_STORES: &str = "Mainstay reads directories and S3; Google Cloud Storage, Azure and other stores are not supported";

#[derive(Clone)]
enum Store {
    Directory(PathBuf),
    Bucket(Arc<dyn BucketReader>),
}

/// Zeebe's backup store and the snapshot repository, each with its directory's name in a backup.
#[derive(Clone)]
pub(super) struct Stores([(&'static str, Store); 2]);

pub(super) type Items = BTreeMap<PathBuf, ChecksummedItem>;
/// The files of both stores, with their sizes.
pub(super) type Listing = BTreeMap<PathBuf, u64>;

impl Stores {
    /// Opens the stores that the node's settings name. Fails if one is inside the other. `timeout`
    /// applies to buckets.
    pub fn for_node(node: &Node, open_bucket: OpenBucket, timeout: Duration) -> Result<Stores> {
        let open = |name: &str| -> Result<(PathBuf, Store)> {
            let value = setting(node, name);
            match value.strip_prefix(buckets::SCHEME) {
                Some(location) => Ok((
                    location.into(),
                    Store::Bucket(buckets::open(node, name, location, open_bucket, timeout)?),
                )),
                None if value.contains("://") => {
                    Err(Error::invalid(&format!("settings.{name}"), SUPPORTED_STORES))
                }
                None => {
                    permitted_directory(node, name).map(|dir| (dir.clone(), Store::Directory(dir)))
                }
            }
        };
        let (zeebe_path, zeebe) = open(STORE_DIR)?;
        let (repository_path, snapshots) = open(REPOSITORY_DIR)?;
        if zeebe_path.starts_with(&repository_path) || repository_path.starts_with(&zeebe_path) {
            return Err(Error::invalid(
                "settings.store_dir",
                "must not be inside repository_dir, nor contain it",
            ));
        }
        Ok(Stores([(ZEEBE_DIR, zeebe), (SNAPSHOTS_DIR, snapshots)]))
    }

    /// Lists the files and directories of both stores. With `zeebe_id`, it skips Zeebe's other
    /// backups.
    pub fn items_blocking(&self, zeebe_id: Option<u64>) -> Result<Items> {
        let mut items = Items::new();
        let id = zeebe_id.map(|id| id.to_string());
        for (name, store) in &self.0 {
            let mut store_items = match store {
                Store::Directory(dir) => list_tree(dir)?,
                Store::Bucket(bucket) => buckets::list_items(bucket)?,
            };
            store_items.retain(|path, _| {
                *name != ZEEBE_DIR
                    || id.as_deref().is_none_or(|id| path.iter().any(|part| part == id))
            });
            items.insert(PathBuf::from(name), ChecksummedItem::Dir);
            for (path, item) in store_items {
                // A bucket lists no directories, so the parents of each item are added.
                for dir in path.ancestors().skip(1).filter(|dir| !dir.as_os_str().is_empty()) {
                    let parent =
                        items.entry(Path::new(name).join(dir)).or_insert(ChecksummedItem::Dir);
                    if !matches!(parent, ChecksummedItem::Dir) {
                        let reason = format!(
                            "{} is both an object and a folder; move it out of the store",
                            sanitize(&dir.to_string_lossy())
                        );
                        return Err(Error::failed(ErrorCode::UnexpectedFile, reason));
                    }
                }
                items.insert(Path::new(name).join(path), item);
            }
        }
        Ok(items)
    }

    /// Lists the items on a thread that may block. A file that is deleted during the listing causes
    /// a transient error.
    pub async fn items(&self, zeebe_id: Option<u64>) -> Result<Items> {
        let stores = self.clone();
        tokio::task::spawn_blocking(move || stores.items_blocking(zeebe_id))
            .await
            .map_err(Error::internal)?
    }
}

pub(super) fn file_sizes(items: &Items) -> Listing {
    let size = |item: &ChecksummedItem| {
        if let ChecksummedItem::File { size, .. } | ChecksummedItem::Remote { size, .. } = item {
            Some(*size)
        } else {
            None
        }
    };
    items.iter().filter_map(|(path, item)| Some((path.clone(), size(item)?))).collect()
}

/// Fails unless the store has a manifest for every partition of this Zeebe backup.
pub(super) fn require_all_partitions(files: &Listing, report: &Value) -> Result<()> {
    tenants::require_one_tenant_in_backup(report)?;
    let id = &report["backupId"];
    let manifests = || {
        files.keys().filter(|path| path.starts_with(ZEEBE_DIR) && path.ends_with("manifest.json"))
    };
    let has_manifest = |partition: &&Value| {
        manifests().any(|path| path.to_string_lossy().contains(&format!("/{partition}/{id}/")))
    };
    let Some(missing) = elements(&report["details"])
        .map(|part| &part["partitionId"])
        .find(|partition| !has_manifest(partition))
    else {
        return Ok(());
    };
    let reason = format!(
        "{STORE_DIR} does not have partition {missing} of Zeebe's backup {id}; check that all brokers write there"
    );
    Err(Error::failed(ErrorCode::WrongDirectory, reason).with_hint(SUPPORTED_STORES))
}

/// Fails unless the repository has the snapshot's files: one for the snapshot, and one for each
/// shard.
pub(super) fn require_all_shards(files: &Listing, snapshot: &Value) -> Result<()> {
    let file = format!("snap-{}.dat", text(&snapshot["uuid"]));
    let name = sanitize(text(&snapshot["snapshot"]));
    let file_count = files
        .keys()
        .filter(|path| path.starts_with(SNAPSHOTS_DIR) && path.ends_with(&file))
        .count() as u64;
    // Without the snapshot's own file, the count is that of the shards.
    let reason = match file_count.checked_sub(1) {
        Some(shards) if Some(shards) >= snapshot["shards"]["total"].as_u64() => return Ok(()),
        Some(_) => format!(
            "lacks shards of the snapshot {name}; in OpenSearch, register the repository with shard_path_type FIXED"
        ),
        None => format!("does not have the snapshot {name}; check that setting"),
    };
    Err(Error::failed(ErrorCode::WrongDirectory, format!("{REPOSITORY_DIR} {reason}")))
}

/// Fails if the search server's description of the repository shows that Mainstay cannot read it at
/// `repository_dir`.
pub(super) fn validate_repository(node: &Node, repository: &Value) -> Result<()> {
    let configured = setting(node, REPOSITORY_DIR);
    let kind = text(&repository["type"]);
    let settings = &repository["settings"];
    let location =
        format!("{}/{}", text(&settings["bucket"]), text(&settings["base_path"]).trim_matches('/'));
    let reason = match (kind, configured.strip_prefix(buckets::SCHEME)) {
        // The directory may be a mounted bucket.
        ("fs" | "s3", None) => return Ok(()),
        ("s3", Some(configured)) if Path::new(configured) == Path::new(&location) => return Ok(()),
        ("s3", Some(_)) => format!(
            "must be {}{}, where the search server has the repository",
            buckets::SCHEME,
            sanitize(&location)
        ),
        ("fs", Some(_)) => "must be a directory, as the repository has the type fs".into(),
        _ => format!("cannot be a repository of the type {}: {SUPPORTED_STORES}", sanitize(kind)),
    };
    Err(Error::invalid("settings.repository_dir", reason))
}

/// Returns the directory in the setting `name`, if Mainstay is permitted to read it.
fn permitted_directory(node: &Node, name: &str) -> Result<PathBuf> {
    let dir = PathBuf::from(setting(node, name));
    let invalid = |reason: String| Error::invalid(&format!("settings.{name}"), reason);
    if !dir.is_absolute() {
        return Err(invalid(
            "must be the full path of a directory on Mainstay's host, or s3://BUCKET/PATH".into(),
        ));
    }
    let dir = host_files::canonicalize(&dir)
        .map_err(|e| invalid(format!("{} cannot be read: {e}", dir.display())))?;
    if host_files::metadata(&dir)?.mode() & STICKY_BIT != 0 {
        return Err(invalid(format!(
            "{} is shared by all users; give Camunda a directory of its own",
            dir.display()
        )));
    }
    match host_files::is_file(dir.join(PERMISSION_FILE)) {
        true => Ok(dir),
        false => Err(invalid(format!(
            "check that it is mounted, then allow Mainstay to read it with: touch {}",
            dir.join(PERMISSION_FILE).display()
        ))),
    }
}
