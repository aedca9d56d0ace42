//! The optional capabilities of the fake storage: keys, incremental bases, object lock and
//! versioning.

use super::*;
use mainstay_drivers::{
    object_versions::{ExpectedRepository, ForeignDeletion, UndeleteReport},
    storage::ObjectVersions,
};
use mainstay_model::ErrorCode;

#[async_trait]
impl KeyManager for FakeStorage {
    async fn ensure_keys(&self, keys: &RepositoryKeys) -> Result<()> {
        self.faults.before("storage.ensure_keys").await?;
        *self.repository.keys.lock() = all_keys(keys);
        self.faults.after("storage.ensure_keys")
    }

    async fn add_keys(&self, keys: &RepositoryKeys) -> Result<()> {
        self.faults.before("storage.add_keys").await?;
        let mut stored = self.repository.keys.lock();
        let missing: Vec<Secret> =
            all_keys(keys).into_iter().filter(|k| !stored.contains(k)).collect();
        stored.extend(missing);
        drop(stored);
        self.faults.after("storage.add_keys")
    }

    async fn try_key(&self, key: &Secret) -> Result<()> {
        self.faults.before("storage.try_key").await?;
        match self.repository.keys.lock().contains(key) {
            true => Ok(()),
            false => Err(Error::forbidden("the key does not open the repository")
                .with_code(ErrorCode::WrongKey)),
        }
    }
}

#[async_trait]
impl BaseSnapshots for FakeStorage {
    async fn load_base(&self, snapshot: &str, lists: &[&str]) -> Result<BaseSnapshot> {
        self.faults.before("storage.base").await?;
        let found = self.find(snapshot)?;
        let mut base = BaseSnapshot {
            facts: found.stored.facts,
            files: HashMap::new(),
            manifests: HashMap::new(),
        };
        for item in found.entries.iter().filter(|item| check_hash(item).is_ok()) {
            let SnapshotEntryKind::File { size } = item.entry.kind else { continue };
            if lists.iter().any(|list| item.entry.path == Path::new(list)) {
                base.manifests.insert(item.entry.path.clone(), item.bytes.to_vec());
            }
            base.files.insert(
                item.entry.path.clone(),
                BaseFile { size, mtime: item.entry.mtime, chunk_size: None },
            );
        }
        Ok(base)
    }
}

#[async_trait]
impl ObjectLocks for FakeStorage {
    async fn lock(&self, snapshot: &str, duration: Duration) -> Result<Option<Time>> {
        self.faults.before("storage.lock").await?;
        if !self.faults.is_on(&format!("storage.locks.{}", self.name)) {
            return Ok(None);
        }
        let until = now().plus_seconds(duration.as_secs() as i64);
        let mut snapshots = self.repository.snapshots.lock();
        let record =
            snapshots.get_mut(snapshot).ok_or_else(|| Error::not_found("snapshot", snapshot))?;
        record.locked_until = record.locked_until.max(Some(until));
        Ok(record.locked_until)
    }
}

#[async_trait]
impl ObjectVersions for FakeStorages {
    async fn find_deletions(
        &self,
        _: &StorageSpec,
        _: Option<Vec<ExpectedRepository>>,
    ) -> Result<Option<Vec<ForeignDeletion>>> {
        Ok(None)
    }

    async fn undelete(&self, _: &StorageSpec, _: Time, _: &Progress) -> Result<UndeleteReport> {
        self.faults.before("storage.undelete").await?;
        self.faults.after("storage.undelete").map(|()| UndeleteReport::default())
    }
}
