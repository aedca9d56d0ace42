//! The two directories that Camunda writes a backup to. They are read whole, so their layout does not matter.

use super::{REPOSITORY_DIR, STORE_DIR, setting};
use crate::summed::{Item, below};
use mainstay_drivers::{Result, engine::Node};
use mainstay_model::Error;
use std::{collections::BTreeMap, os::unix::fs::MetadataExt, path::PathBuf};

/// Their names in a backup.
pub(super) const ZEEBE: &str = "zeebe";
pub(super) const SNAPSHOTS: &str = "snapshots";
/// Only who can write to a directory can let Mainstay read it. A mount that is missing has no such file either.
const PERMISSION: &str = "mainstay-may-read";

#[derive(Clone)]
pub(super) struct Stores([(&'static str, PathBuf); 2]);

/// The files of both, with their sizes.
pub(super) type Listing = BTreeMap<PathBuf, u64>;

impl Stores {
    pub fn of(node: &Node) -> Result<Stores> {
        let (zeebe, snapshots) = (directory(node, STORE_DIR)?, directory(node, REPOSITORY_DIR)?);
        if zeebe.starts_with(&snapshots) || snapshots.starts_with(&zeebe) {
            return Err(Error::invalid("settings.store_dir", "must not be inside repository_dir, nor contain it"));
        }
        Ok(Stores([(ZEEBE, zeebe), (SNAPSHOTS, snapshots)]))
    }

    pub fn items(&self) -> Result<BTreeMap<PathBuf, Item>> {
        let mut all = BTreeMap::new();
        for (name, dir) in &self.0 {
            all.insert(PathBuf::from(name), Item::Dir);
            all.extend(below(dir)?.into_iter().map(|(path, item)| (PathBuf::from(name).join(path), item)));
        }
        Ok(all)
    }

    /// A file that goes while it is listed is an error that passes.
    pub async fn listing(&self) -> Result<Listing> {
        let stores = self.clone();
        tokio::task::spawn_blocking(move || Ok(listing(&stores.items()?))).await.map_err(Error::internal)?
    }
}

pub(super) fn listing(items: &BTreeMap<PathBuf, Item>) -> Listing {
    items.iter().filter_map(|(path, item)| if let Item::File { size, .. } = item { Some((path.clone(), *size)) } else { None }).collect()
}

fn directory(node: &Node, name: &str) -> Result<PathBuf> {
    let (dir, refuse) = (PathBuf::from(setting(node, name)), |why: String| Error::invalid(&format!("settings.{name}"), why));
    if !dir.is_absolute() {
        return Err(refuse("must be the full path of a directory on Mainstay's host".into()));
    }
    let dir = dir.canonicalize().map_err(|e| refuse(format!("{} cannot be read: {e}", dir.display())))?;
    if dir.metadata()?.mode() & 0o1000 != 0 {
        return Err(refuse(format!("{} is shared by all users; give Camunda a directory of its own", dir.display())));
    }
    match dir.join(PERMISSION).is_file() {
        true => Ok(dir),
        false => {
            Err(refuse(format!("check that it is mounted, then allow Mainstay to read it with: touch {}", dir.join(PERMISSION).display())))
        }
    }
}
