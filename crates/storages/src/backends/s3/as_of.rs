//! A read-only view of a bucket at an earlier time. It caches which version each object had then.

use super::{listing::ListedObject, versions::ObjectHistory};
use jiff::Timestamp;
use mainstay_model::{Error, Result, Time};
use parking_lot::{Mutex, MutexGuard};
use std::collections::HashMap;

pub struct BucketAsOf {
    time: Timestamp,
    /// The past does not change, and a listing of versions may be a thousand times as long as its
    /// result, so both are cached.
    cache: Mutex<VersionCache>,
}

#[derive(Default)]
pub struct VersionCache {
    /// The version ID of each key.
    pub versions: HashMap<String, String>,
    /// The objects below each prefix that was listed.
    pub lists: HashMap<String, Vec<ListedObject>>,
}

impl BucketAsOf {
    pub fn new(time: Time) -> Result<Self> {
        Ok(BucketAsOf {
            time: Timestamp::from_microsecond(time.micros()).map_err(Error::internal)?,
            cache: Mutex::default(),
        })
    }

    pub fn cache(&self) -> MutexGuard<'_, VersionCache> {
        self.cache.lock()
    }

    /// Caches the version that the object had at this time, and returns it. Returns `None` if the
    /// object did not exist.
    pub fn select_version(&self, history: &ObjectHistory) -> Option<ListedObject> {
        // A deleted pack stays readable, however long ago it was deleted.
        let packs_deleted_since = Timestamp::MIN;
        let version = history.as_of(self.time, packs_deleted_since)?;
        self.cache().versions.insert(history.key.clone(), version.id.clone());
        Some(ListedObject {
            key: history.key.clone(),
            size: version.size(),
            modified: version.at.into(),
        })
    }

    pub fn read_only_message(&self, storage: &str) -> String {
        let time = Time::from(self.time);
        format!(
            "storage {storage} is read-only: it shows the bucket as of {time}; to write to it again: mainstay storage undelete {storage}"
        )
    }
}
