//! Keeps a control plane that was replaced out of the storages. Before a repository is opened, the
//! claims in its storage are listed.
//!
//! A claim (`LeadershipClaim`) is a fencing token. A control plane that replaces another one, as
//! after a disaster recovery, writes a higher claim to each storage. The old one stops when it sees
//! that claim.

use crate::{OpenStorages, repository::storage_identity, restic::Rank};
use async_trait::async_trait;
use mainstay_drivers::{
    claims::{StorageClaims, Term},
    object_versions::{ExpectedRepository, ForeignDeletion, UndeleteReport},
    progress::Progress,
    storage::{
        ObjectVersions, RepositoryId, RepositoryRef, Storage, StorageReport, StorageSpec, Storages,
    },
    traffic::MeterReading,
};
use mainstay_model::{
    ClusterId, Error, Result, StorageId, Time,
    claim::{LeadershipClaim, ReplacementCause},
};
use parking_lot::Mutex;
use sha2::{Digest, Sha256};
use std::{
    collections::HashMap,
    sync::Arc,
    time::{Duration, Instant, SystemTime},
};

/// How long the storage may be used after its claims were listed. No recovery is this fast.
const MAX_LISTING_AGE: Duration = Duration::from_secs(2);
/// The pause after a background listing has failed, or this Mainstay's claim could not be written.
const RETRY_AFTER: Duration = Duration::from_secs(30);
/// How long a health check waits for the claims. The wait is short, because the check itself
/// reports a storage that does not answer.
const HEALTH_CHECK_WAIT: Duration = Duration::from_secs(3);

/// Wraps the storages, and refuses to use them once a higher leadership claim was seen.
pub struct ClaimGuard {
    inner: OpenStorages,
    /// `None` until `enforce` is called. Claims are not checked before that.
    own_claim: Mutex<Option<OwnClaim>>,
    check_times: Mutex<HashMap<StorageId, CheckTimes>>,
    /// Held while a storage's claims are listed, so that callers share one listing.
    listings: Mutex<HashMap<StorageId, Arc<ListingLock>>>,
    /// Why this Mainstay counts as replaced. Once set, it stays.
    replaced: Mutex<Option<ReplacementCause>>,
}

type ListingLock = tokio::sync::Mutex<Option<FailedListing>>;

/// The error of the last listing. Callers that waited for that listing share the error, so that
/// they do not each wait for a timeout.
struct FailedListing {
    spec: StorageSpec,
    ended_at: Instant,
    error: Error,
}

/// This Mainstay's claim, and the key that signs the claims of its installation.
#[derive(Clone)]
struct OwnClaim {
    claim: LeadershipClaim,
    term: Term,
    key: [u8; 32],
}

/// When a storage's claims were last checked. These are wall-clock times, so they include a
/// suspension of the machine.
#[derive(Default, Clone, Copy)]
struct CheckTimes {
    started_at: Option<SystemTime>,
    /// The start of the last listing that had no higher claim.
    passed_at: Option<SystemTime>,
    write_failed_at: Option<SystemTime>,
}

fn is_within(time: Option<SystemTime>, limit: Duration) -> bool {
    time.and_then(|time| time.elapsed().ok()).is_some_and(|age| age < limit)
}

impl OwnClaim {
    /// Returns the signed file name of `claim`. The signature keeps others who can write to the
    /// storage from stopping Mainstay, and distinguishes installations.
    fn file_name(&self, claim: &LeadershipClaim) -> String {
        let text = claim.encode();
        let signature = Sha256::new().chain_update(self.key).chain_update(&text).finalize();
        format!("{text}_{}", hex::encode(&signature[..16]))
    }

    /// When this Mainstay last took the place of another one, by a claim or as a standby.
    fn took_over_at(&self) -> Option<Time> {
        let claimed_at = (!self.claim.is_original()).then_some(self.claim.at);
        claimed_at.max(self.term.moved_at)
    }

    /// Returns the highest claim among the file names that have a valid signature.
    fn highest_claim(&self, names: &[String]) -> Option<LeadershipClaim> {
        let verified_claim = |name: &String| {
            LeadershipClaim::decode(name.rsplit_once('_')?.0)
                .filter(|claim| self.file_name(claim) == *name)
        };
        names.iter().filter_map(verified_claim).max()
    }
}

/// Returns the spec without its `as_of` time, so that it shows the bucket's current state.
fn current_view(spec: &StorageSpec) -> Result<StorageSpec> {
    Ok(StorageSpec { place: spec.place.clone().with_as_of(None)?, ..spec.clone() })
}

impl ClaimGuard {
    pub fn new(inner: OpenStorages) -> ClaimGuard {
        ClaimGuard {
            inner,
            own_claim: Mutex::default(),
            check_times: Mutex::default(),
            listings: Mutex::default(),
            replaced: Mutex::default(),
        }
    }

    fn check_times(&self, spec: &StorageSpec) -> CheckTimes {
        self.check_times.lock().get(&spec.id).copied().unwrap_or_default()
    }

    fn update_check_times(&self, spec: &StorageSpec, change: impl FnOnce(&mut CheckTimes)) {
        change(self.check_times.lock().entry(spec.id.clone()).or_default());
    }

    fn require_not_replaced(&self) -> Result<()> {
        self.replaced.lock().as_ref().map_or(Ok(()), |replaced| Err(replaced.to_error()))
    }

    /// Fails if the storage has a higher claim, or if its claims cannot be listed. A listing
    /// younger than `max_age` is reused.
    async fn require_highest_claim(&self, spec: &StorageSpec, max_age: Duration) -> Result<()> {
        self.require_not_replaced()?;
        // A view of a bucket at an earlier time is read-only.
        if spec.place.as_of().is_some() || is_within(self.check_times(spec).passed_at, max_age) {
            return Ok(());
        }
        let arrived_at = Instant::now();
        let listing_lock = self.listings.lock().entry(spec.id.clone()).or_default().clone();
        let mut failed = listing_lock.lock().await;
        self.require_not_replaced()?;
        // A listing's age is measured at this caller's arrival, or a slow listing could never be
        // shared.
        if is_within(self.check_times(spec).passed_at, max_age.saturating_add(arrived_at.elapsed()))
        {
            return Ok(());
        }
        if let Some(failed) = failed.as_ref()
            && failed.ended_at > arrived_at
            && failed.spec == storage_identity(spec)
        {
            return Err(failed.error.clone());
        }
        let outcome = self.compare_claims(spec).await;
        *failed = outcome.clone().err().map(|error| FailedListing {
            spec: storage_identity(spec),
            ended_at: Instant::now(),
            error,
        });
        outcome
    }

    /// Lists the storage's claims, and writes this Mainstay's claim if it is higher than all of
    /// them. A higher claim of another Mainstay makes this call fail, and all later ones.
    async fn compare_claims(&self, spec: &StorageSpec) -> Result<()> {
        let Some(own_claim) = self.own_claim.lock().clone() else { return Ok(()) };
        let started_at = Some(SystemTime::now());
        self.update_check_times(spec, |times| times.started_at = started_at);
        let highest =
            own_claim.highest_claim(&self.inner.list_claim_files(spec).await?).unwrap_or_default();
        self.inner.record_own_claim(spec, own_claim.took_over_at(), highest == own_claim.claim);
        if highest > own_claim.claim {
            self.refuse_all(ReplacementCause::By {
                claim: highest,
                source: format!("storage {}", spec.name),
            });
        } else if highest < own_claim.claim {
            self.write_own_claim(spec, &own_claim).await;
        }
        self.require_not_replaced()?;
        self.update_check_times(spec, |times| times.passed_at = started_at);
        Ok(())
    }

    /// Writes this Mainstay's claim. A failure is only logged, as a restore must work with a
    /// read-only key.
    async fn write_own_claim(&self, spec: &StorageSpec, own_claim: &OwnClaim) {
        let failed_at = self.check_times(spec).write_failed_at;
        if is_within(failed_at, RETRY_AFTER) {
            return;
        }
        let Err(e) = self.inner.add_claim_file(spec, own_claim.file_name(&own_claim.claim)).await
        else {
            self.inner.record_own_claim(spec, own_claim.took_over_at(), true);
            return;
        };
        self.update_check_times(spec, |times| times.write_failed_at = Some(SystemTime::now()));
        if failed_at.is_none() {
            let name = &spec.name;
            tracing::warn!(
                inside = e.internal_detail,
                "storage {name} does not say yet that the old Mainstay was replaced; keep that one off: {e}"
            );
        }
    }
}

#[async_trait]
impl StorageClaims for ClaimGuard {
    fn enforce(&self, claim: LeadershipClaim, term: Term, key: [u8; 32]) {
        // Owners of projects can read lock files, so these have only a hash of the key.
        let hash = Sha256::new().chain_update("locks").chain_update(key).finalize();
        let rank =
            Rank { family: hex::encode(&hash[..16]), claim: claim.number, term: term.number };
        self.inner.owner.lock().rank = Some(rank);
        *self.own_claim.lock() = Some(OwnClaim { claim, term, key });
        self.check_times.lock().clear();
    }

    async fn highest(&self, spec: &StorageSpec) -> Result<Option<LeadershipClaim>> {
        let names = self.inner.list_claim_files(&current_view(spec)?).await?;
        Ok(self.own_claim.lock().as_ref().and_then(|own_claim| own_claim.highest_claim(&names)))
    }

    async fn refresh(&self, spec: &StorageSpec, max_age: Duration) -> Result<()> {
        if is_within(self.check_times(spec).started_at, RETRY_AFTER.min(max_age)) {
            return Ok(());
        }
        self.require_highest_claim(spec, max_age).await
    }

    fn refuse_all(&self, replaced: ReplacementCause) {
        self.replaced.lock().get_or_insert(replaced);
    }

    fn replaced(&self) -> Option<ReplacementCause> {
        self.replaced.lock().clone()
    }
}

#[async_trait]
#[deny(
    clippy::missing_trait_methods,
    reason = "a default method would pass by the storages inside"
)]
impl Storages for ClaimGuard {
    fn kinds(&self) -> Vec<&'static str> {
        self.inner.kinds()
    }

    /// Lists the claims only of a storage that is in use, not of one that is being added or tested.
    async fn check(&self, spec: &StorageSpec) -> Result<StorageReport> {
        if self.check_times(spec).started_at.is_some() {
            // A higher claim is remembered, and fails below. Other errors are left to the check.
            let _ = tokio::time::timeout(
                HEALTH_CHECK_WAIT,
                self.require_highest_claim(spec, MAX_LISTING_AGE),
            )
            .await;
        }
        self.require_not_replaced()?;
        self.inner.check(spec).await
    }

    async fn discover(&self, spec: &StorageSpec) -> Result<Vec<RepositoryId>> {
        self.inner.discover(spec).await
    }

    async fn open(&self, repository: &RepositoryRef, create: bool) -> Result<Arc<dyn Storage>> {
        self.require_highest_claim(&repository.storage, MAX_LISTING_AGE).await?;
        self.inner.open(repository, create).await
    }

    async fn reopen(&self, repository: &RepositoryRef, create: bool) -> Result<Arc<dyn Storage>> {
        self.require_highest_claim(&repository.storage, MAX_LISTING_AGE).await?;
        self.inner.reopen(repository, create).await
    }

    fn set_limits(&self, spec: &StorageSpec) {
        self.inner.set_limits(spec);
    }

    fn newly_damaged(&self) -> Vec<(StorageId, ClusterId)> {
        self.inner.newly_damaged()
    }

    fn traffic(&self) -> Vec<MeterReading> {
        self.inner.traffic()
    }

    fn versions(&self) -> Option<&dyn ObjectVersions> {
        Some(self)
    }

    async fn remove(&self, repository: &RepositoryRef) -> Result<()> {
        self.require_highest_claim(&repository.storage, MAX_LISTING_AGE).await?;
        self.inner.remove(repository).await
    }
}

#[async_trait]
impl ObjectVersions for ClaimGuard {
    async fn find_deletions(
        &self,
        spec: &StorageSpec,
        expected: Option<Vec<ExpectedRepository>>,
    ) -> Result<Option<Vec<ForeignDeletion>>> {
        self.inner.find_deletions(spec, expected).await
    }

    async fn undelete(
        &self,
        spec: &StorageSpec,
        as_of: Time,
        progress: &Progress,
    ) -> Result<UndeleteReport> {
        self.require_highest_claim(&current_view(spec)?, MAX_LISTING_AGE).await?;
        self.inner.undelete(spec, as_of, progress).await
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_claims_with_the_installations_signature_count() {
        let own_claim =
            OwnClaim { claim: LeadershipClaim::default(), term: Term::default(), key: [1; 32] };
        let stranger = OwnClaim { key: [2; 32], ..own_claim.clone() };
        let [low, high] = [9, 10].map(|number| LeadershipClaim::new(number, Time(5), "db-1"));
        let rows = [
            (vec![], None),
            (vec![own_claim.file_name(&high), own_claim.file_name(&low)], Some(&high)),
            (vec![own_claim.file_name(&low), stranger.file_name(&high)], Some(&low)),
            (
                vec![own_claim.file_name(&low).replacen('9', "99", 1), high.encode(), "tmp".into()],
                None,
            ),
        ];
        for (names, expected) in rows {
            assert_eq!(own_claim.highest_claim(&names).as_ref(), expected, "{names:?}");
        }
    }
}
