//! A cache of the labels of a repository's archives, one file for each. Borg needs a round trip for
//! each label, during which no WAL can be stored. A label that is missing here is read from the
//! repository again, so errors only cost time.
//!
//! A label is Mainstay's description of a backup (ID, cluster, kind, time). Borg stores it as the
//! archive's comment.

use super::run_directory::create_private_dir;
use mainstay_drivers::storage::Snapshot;
use sha2::{Digest, Sha256};
use std::{
    collections::{HashMap, HashSet},
    fs,
    path::PathBuf,
};

#[derive(Clone)]
pub struct LabelCache {
    dir: PathBuf,
}

impl LabelCache {
    pub fn new(cache_dir: PathBuf, url: &str) -> LabelCache {
        LabelCache { dir: cache_dir.join(hex::encode(&Sha256::digest(url)[..16])) }
    }

    pub fn write(&self, snapshot: &Snapshot) {
        if let (Ok(()), Ok(json)) = (create_private_dir(&self.dir), serde_json::to_vec(snapshot)) {
            let _ = fs::write(self.dir.join(&snapshot.id), json);
        }
    }

    /// Returns the labels of these archives, and removes all others.
    pub fn load_and_prune(&self, names: &[String]) -> HashMap<String, Snapshot> {
        let names: HashSet<&String> = names.iter().collect();
        let mut snapshots = HashMap::new();
        for file in fs::read_dir(&self.dir).into_iter().flatten().flatten() {
            let snapshot = fs::read(file.path())
                .ok()
                .and_then(|json| serde_json::from_slice::<Snapshot>(&json).ok());
            match snapshot.filter(|snapshot| names.contains(&snapshot.id)) {
                Some(snapshot) => drop(snapshots.insert(snapshot.id.clone(), snapshot)),
                None => drop(fs::remove_file(file.path())),
            }
        }
        snapshots
    }

    pub fn remove(&self, name: &str) {
        let _ = fs::remove_file(self.dir.join(name));
    }

    pub fn remove_all(&self) {
        let _ = fs::remove_dir_all(&self.dir);
    }
}
