//! Off-site storages that outlive every machine, and one machine's view of them.

use async_trait::async_trait;
use mainstay_drivers::{
    claims::StorageClaims,
    storage::{RepositoryId, RepositoryRef, Storage, StorageReport, StorageSpec, Storages},
};
use mainstay_model::{
    Error, ErrorCode, Result,
    claim::{LeadershipClaim, ReplacementCause},
};
use mainstay_testkit::{FakeStorages, Faults};
use parking_lot::Mutex;
use std::{
    collections::BTreeMap,
    path::PathBuf,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

pub struct Buckets {
    pub repositories: FakeStorages,
    /// Each bucket is an empty directory here.
    pub root: tempfile::TempDir,
    pub are_down: AtomicBool,
    claims: Mutex<BTreeMap<PathBuf, LeadershipClaim>>,
}

impl Buckets {
    pub fn new() -> Buckets {
        Buckets {
            repositories: FakeStorages::new(Faults::default()),
            root: tempfile::tempdir().unwrap(),
            are_down: AtomicBool::new(false),
            claims: Mutex::default(),
        }
    }
}

pub struct MachineStorages {
    local: Arc<FakeStorages>,
    buckets: Arc<Buckets>,
    claim: Mutex<Option<LeadershipClaim>>,
    replaced: Mutex<Option<ReplacementCause>>,
}

impl MachineStorages {
    pub fn new(local: Arc<FakeStorages>, buckets: Arc<Buckets>) -> MachineStorages {
        MachineStorages { local, buckets, claim: Mutex::default(), replaced: Mutex::default() }
    }

    /// A restart forgets this.
    pub fn forget_replacement(&self) {
        *self.replaced.lock() = None;
    }

    /// `None` for a storage on the machine's own disk.
    fn bucket(&self, spec: &StorageSpec) -> Result<Option<PathBuf>> {
        let bucket = spec.place.directory().filter(|dir| dir.starts_with(self.buckets.root.path()));
        if bucket.is_some() && self.buckets.are_down.load(Ordering::Relaxed) {
            let why = format!("storage {} does not answer", spec.name);
            return Err(Error::unavailable(ErrorCode::StorageUnreachable, why));
        }
        Ok(bucket.map(PathBuf::from))
    }

    fn route(&self, spec: &StorageSpec) -> Result<&FakeStorages> {
        Ok(if self.bucket(spec)?.is_some() { &self.buckets.repositories } else { &self.local })
    }
}

#[async_trait]
impl Storages for MachineStorages {
    fn kinds(&self) -> Vec<&'static str> {
        self.local.kinds()
    }

    async fn check(&self, spec: &StorageSpec) -> Result<StorageReport> {
        self.route(spec)?.check(spec).await
    }

    async fn discover(&self, spec: &StorageSpec) -> Result<Vec<RepositoryId>> {
        self.route(spec)?.discover(spec).await
    }

    async fn open(&self, repository: &RepositoryRef, create: bool) -> Result<Arc<dyn Storage>> {
        self.refresh(&repository.storage, Duration::ZERO).await?;
        self.route(&repository.storage)?.open(repository, create).await
    }

    async fn remove(&self, repository: &RepositoryRef) -> Result<()> {
        self.route(&repository.storage)?.remove(repository).await
    }
}

#[async_trait]
impl StorageClaims for MachineStorages {
    fn enforce(&self, own: LeadershipClaim, _: mainstay_drivers::claims::Term, _: [u8; 32]) {
        *self.claim.lock() = Some(own);
    }

    async fn highest(&self, spec: &StorageSpec) -> Result<Option<LeadershipClaim>> {
        Ok(self.bucket(spec)?.and_then(|bucket| self.buckets.claims.lock().get(&bucket).cloned()))
    }

    async fn refresh(&self, spec: &StorageSpec, _: Duration) -> Result<()> {
        let own = self.claim.lock().clone();
        if let Some((bucket, own)) = self.bucket(spec)?.zip(own) {
            let before = self.buckets.claims.lock().insert(bucket, own.clone());
            assert!(before <= Some(own), "a control plane that was replaced uses {}", spec.name);
        }
        Ok(())
    }

    fn refuse_all(&self, replaced: ReplacementCause) {
        *self.replaced.lock() = Some(replaced);
    }

    fn replaced(&self) -> Option<ReplacementCause> {
        self.replaced.lock().clone()
    }
}
