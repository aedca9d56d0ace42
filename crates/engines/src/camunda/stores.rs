//! The two places that Camunda writes a backup to, each a directory or a path in a bucket.
//!
//! The snapshot repository is read whole. Zeebe's store has each backup below
//! `[contents/|manifests/]PARTITION/NUMBER/`.

use super::{REPOSITORY_DIR, STORE_DIR, buckets, setting, tenants};
use crate::http::{elements, text};
use mainstay_drivers::{
    Result,
    attached::{BucketReader, OpenBucket},
    engine::Node,
};
use mainstay_engine_support::{
    checksummed_source::{ChecksummedItem, below},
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

/// Their names in a backup.
pub(super) const ZEEBE: &str = "zeebe";
pub(super) const SNAPSHOTS: &str = "snapshots";
/// Only who can write to a directory can let Mainstay read it. A mount that is missing has no such
/// file either.
const PERMISSION: &str = "mainstay-may-read";
const SUPPORTED: &str = "Mainstay reads directories and S3; Google Cloud Storage, Azure and other stores are not supported";

#[derive(Clone)]
enum Store {
    Directory(PathBuf),
    Bucket(Arc<dyn BucketReader>),
}

#[derive(Clone)]
pub(super) struct Stores([(&'static str, Store); 2]);

pub(super) type Items = BTreeMap<PathBuf, ChecksummedItem>;
/// The files of both, with their sizes.
pub(super) type Listing = BTreeMap<PathBuf, u64>;

impl Stores {
    pub fn of(node: &Node, open_bucket: OpenBucket, timeout: Duration) -> Result<Stores> {
        let open = |name: &str| -> Result<(PathBuf, Store)> {
            let value = setting(node, name);
            match value.strip_prefix(buckets::SCHEME) {
                Some(location) => Ok((
                    location.into(),
                    Store::Bucket(buckets::open(node, name, location, open_bucket, timeout)?),
                )),
                None if value.contains("://") => {
                    Err(Error::invalid(&format!("settings.{name}"), SUPPORTED))
                }
                None => directory(node, name).map(|dir| (dir.clone(), Store::Directory(dir))),
            }
        };
        let (one, zeebe) = open(STORE_DIR)?;
        let (other, snapshots) = open(REPOSITORY_DIR)?;
        if one.starts_with(&other) || other.starts_with(&one) {
            return Err(Error::invalid(
                "settings.store_dir",
                "must not be inside repository_dir, nor contain it",
            ));
        }
        Ok(Stores([(ZEEBE, zeebe), (SNAPSHOTS, snapshots)]))
    }

    /// Of Zeebe's backups only the one with this number, if one is given. Blocks.
    pub fn items_now(&self, zeebe_id: Option<u64>) -> Result<Items> {
        let mut all = Items::new();
        let id = zeebe_id.map(|id| id.to_string());
        for (name, store) in &self.0 {
            let mut found = match store {
                Store::Directory(dir) => below(dir)?,
                Store::Bucket(bucket) => buckets::items(bucket)?,
            };
            found.retain(|path, _| {
                *name != ZEEBE || id.as_deref().is_none_or(|id| path.iter().any(|part| part == id))
            });
            all.insert(PathBuf::from(name), ChecksummedItem::Dir);
            for (path, item) in found {
                for dir in path.ancestors().skip(1).filter(|dir| !dir.as_os_str().is_empty()) {
                    if !matches!(
                        all.entry(Path::new(name).join(dir)).or_insert(ChecksummedItem::Dir),
                        ChecksummedItem::Dir
                    ) {
                        let why = format!(
                            "{} is both an object and a folder; move it out of the store",
                            sanitize(&dir.to_string_lossy())
                        );
                        return Err(Error::failed(ErrorCode::UnexpectedFile, why));
                    }
                }
                all.insert(Path::new(name).join(path), item);
            }
        }
        Ok(all)
    }

    /// A file that goes while it is listed is an error that passes.
    pub async fn items(&self, zeebe_id: Option<u64>) -> Result<Items> {
        let stores = self.clone();
        tokio::task::spawn_blocking(move || stores.items_now(zeebe_id))
            .await
            .map_err(Error::internal)?
    }
}

pub(super) fn listing(items: &Items) -> Listing {
    let size = |item: &ChecksummedItem| {
        if let ChecksummedItem::File { size, .. } | ChecksummedItem::Remote { size, .. } = item {
            Some(*size)
        } else {
            None
        }
    };
    items.iter().filter_map(|(path, item)| Some((path.clone(), size(item)?))).collect()
}

/// An error unless every partition of this backup of Zeebe is there.
pub(super) fn has_partitions(listed: &Listing, report: &Value) -> Result<()> {
    tenants::check_backup(report)?;
    let id = &report["backupId"];
    let manifests =
        || listed.keys().filter(|path| path.starts_with(ZEEBE) && path.ends_with("manifest.json"));
    let is_there = |partition: &&Value| {
        manifests().any(|path| path.to_string_lossy().contains(&format!("/{partition}/{id}/")))
    };
    let Some(missing) = elements(&report["details"])
        .map(|part| &part["partitionId"])
        .find(|partition| !is_there(partition))
    else {
        return Ok(());
    };
    let why = format!(
        "{STORE_DIR} does not have partition {missing} of Zeebe's backup {id}; check that all brokers write there"
    );
    Err(Error::failed(ErrorCode::WrongDirectory, why).with_hint(SUPPORTED))
}

/// An error unless the snapshot is there: one file for itself, and one for each shard.
pub(super) fn has_shards(listed: &Listing, snapshot: &Value) -> Result<()> {
    let file = format!("snap-{}.dat", text(&snapshot["uuid"]));
    let name = sanitize(text(&snapshot["snapshot"]));
    let found =
        listed.keys().filter(|path| path.starts_with(SNAPSHOTS) && path.ends_with(&file)).count()
            as u64;
    let why = match found.checked_sub(1) {
        Some(shards) if Some(shards) >= snapshot["shards"]["total"].as_u64() => return Ok(()),
        Some(_) => format!(
            "lacks shards of the snapshot {name}; in OpenSearch, register the repository with shard_path_type FIXED"
        ),
        None => format!("does not have the snapshot {name}; check that setting"),
    };
    Err(Error::failed(ErrorCode::WrongDirectory, format!("{REPOSITORY_DIR} {why}")))
}

/// An error if the search server's description of the repository shows that Mainstay could not read
/// it at `repository_dir`.
pub(super) fn is_readable(node: &Node, repository: &Value) -> Result<()> {
    let given = setting(node, REPOSITORY_DIR);
    let kind = text(&repository["type"]);
    let settings = &repository["settings"];
    let location =
        format!("{}/{}", text(&settings["bucket"]), text(&settings["base_path"]).trim_matches('/'));
    let why = match (kind, given.strip_prefix(buckets::SCHEME)) {
        // A bucket may be mounted.
        ("fs" | "s3", None) => return Ok(()),
        ("s3", Some(given)) if Path::new(given) == Path::new(&location) => return Ok(()),
        ("s3", Some(_)) => format!(
            "must be {}{}, where the search server has the repository",
            buckets::SCHEME,
            sanitize(&location)
        ),
        ("fs", Some(_)) => "must be a directory, as the repository has the type fs".into(),
        _ => format!("cannot be a repository of the type {}: {SUPPORTED}", sanitize(kind)),
    };
    Err(Error::invalid("settings.repository_dir", why))
}

fn directory(node: &Node, name: &str) -> Result<PathBuf> {
    let dir = PathBuf::from(setting(node, name));
    let refuse = |why: String| Error::invalid(&format!("settings.{name}"), why);
    if !dir.is_absolute() {
        return Err(refuse(
            "must be the full path of a directory on Mainstay's host, or s3://BUCKET/PATH".into(),
        ));
    }
    let dir = host_files::canonicalize(&dir)
        .map_err(|e| refuse(format!("{} cannot be read: {e}", dir.display())))?;
    if host_files::metadata(&dir)?.mode() & 0o1000 != 0 {
        return Err(refuse(format!(
            "{} is shared by all users; give Camunda a directory of its own",
            dir.display()
        )));
    }
    match host_files::is_file(dir.join(PERMISSION)) {
        true => Ok(dir),
        false => Err(refuse(format!(
            "check that it is mounted, then allow Mainstay to read it with: touch {}",
            dir.join(PERMISSION).display()
        ))),
    }
}
