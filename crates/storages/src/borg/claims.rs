//! Claims on a Borg server. It stores no plain files, so each claim is an empty archive in a
//! repository without encryption.
//!
//! A claim is a fencing token: a Mainstay that sees a higher one than its own was replaced, and
//! stops using the storage.

use super::{Repositories, address::Address, unencrypted::UnencryptedRepo};
use crate::claim_files::CLAIMS_DIRECTORY;
use mainstay_drivers::storage::{BorgLocation, StorageSpec};
use mainstay_model::{ErrorCode, ErrorKind, Result, Time};
use std::sync::Arc;

impl Repositories {
    fn claims_repo(&self, spec: &StorageSpec, location: &BorgLocation) -> Result<UnencryptedRepo> {
        let address = Address::parse(location)?;
        let url = address.url(CLAIMS_DIRECTORY);
        Ok(UnencryptedRepo {
            borg: self.borg.clone(),
            pool: self.pool.clone(),
            address: Arc::new(address),
            login: spec.secret.clone(),
            url,
        })
    }

    /// Records that this Mainstay replaced another one at the time `at`, so that the other one's
    /// locks can be bypassed or broken. `is_claimed` is whether the storage has this one's claim.
    pub fn record_takeover(&self, location: &BorgLocation, at: Time, is_claimed: bool) {
        if let Ok(address) = Address::parse(location) {
            self.borg.takeovers.record(&address, &address.url(CLAIMS_DIRECTORY), at, is_claimed);
        }
    }

    pub async fn list_claims(
        &self,
        spec: &StorageSpec,
        location: &BorgLocation,
    ) -> Result<Vec<String>> {
        match self.claims_repo(spec, location)?.list_archives().await {
            // If the server does not allow this path, a recovered Mainstay cannot have written
            // there either.
            Err(e) if e.kind == ErrorKind::NotFound || e.code == ErrorCode::Forbidden => Ok(vec![]),
            archives => Ok(archives?.into_iter().map(|archive| archive.name).collect()),
        }
    }

    pub async fn add_claim(
        &self,
        spec: &StorageSpec,
        location: &BorgLocation,
        name: &str,
    ) -> Result<()> {
        let claims = self.claims_repo(spec, location)?;
        claims.create().await?;
        // Restores wait for this call, so it does not wait for a lock. The caller tries again
        // later. The path `.` is the new, empty working directory of this run of Borg.
        claims
            .run_once(
                &["create", "--files-cache=disabled"],
                &[claims.archive_url(name), ".".into()],
                "",
            )
            .await
            .map(drop)
    }
}
