//! Claims on a Borg server. It stores no plain files, so each claim is an empty archive in a
//! repository without encryption.

use super::{Repositories, address::Address, unencrypted::UnencryptedRepo};
use crate::claim_files::DIRECTORY;
use mainstay_drivers::storage::{BorgLocation, StorageSpec};
use mainstay_model::{ErrorCode, ErrorKind, Result, Time};
use std::sync::Arc;

impl Repositories {
    fn claims(&self, spec: &StorageSpec, place: &BorgLocation) -> Result<UnencryptedRepo> {
        let address = Address::parse(place)?;
        let url = address.url(DIRECTORY);
        Ok(UnencryptedRepo {
            borg: self.borg.clone(),
            pool: self.pool.clone(),
            address: Arc::new(address),
            login: spec.secret.clone(),
            url,
        })
    }

    pub fn note_takeover(&self, place: &BorgLocation, at: Time, is_claimed: bool) {
        if let Ok(address) = Address::parse(place) {
            self.borg.takeovers.note(&address, &address.url(DIRECTORY), at, is_claimed);
        }
    }

    pub async fn list_claims(
        &self,
        spec: &StorageSpec,
        place: &BorgLocation,
    ) -> Result<Vec<String>> {
        match self.claims(spec, place)?.archives().await {
            // If the server does not allow this path, a recovered Mainstay cannot have written
            // there either.
            Err(e) if e.kind == ErrorKind::NotFound || e.code == ErrorCode::Forbidden => Ok(vec![]),
            archives => Ok(archives?.into_iter().map(|archive| archive.name).collect()),
        }
    }

    pub async fn add_claim(
        &self,
        spec: &StorageSpec,
        place: &BorgLocation,
        name: &str,
    ) -> Result<()> {
        let claims = self.claims(spec, place)?;
        claims.make().await?;
        // Restores wait for this, so a lock is not waited for. The caller tries again later.
        claims
            .run_once(
                &["create", "--files-cache=disabled"],
                &[claims.archive(name), ".".into()],
                "",
            )
            .await
            .map(drop)
    }
}
