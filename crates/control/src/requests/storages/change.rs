//! Changes the credentials, the off-site flag, the region and the limits of a storage.

use super::{
    StoragePurpose, change_row, check, deleted, health, health_check_of,
    input::{s3_secret, stored_secret, validate_region},
    locations,
    lookup::{self, storage_etag},
    require_healthy, validate_limits, validate_offsite, view,
};
use crate::{
    App,
    plan::storages::location,
    requests::call::{Call, Reply},
    services::{
        backups::cover::cover_with_first_offsite,
        storages::{self, CREDENTIALS_SECRET, LOCAL_STORAGE_NAME},
    },
};
use mainstay_api_types as dto;
use mainstay_drivers::storage::{
    BorgLocation, S3Location, SftpLocation, StorageLocation, StorageSpec,
};
use mainstay_model::{Error, ErrorCode, Result, Secret, storage_limits::StorageLimits};
use mainstay_rpc::verbs::{CheckStorage, LimitStorage};
use mainstay_store::{self as store, storages::StorageRow};

/// Makes the changes one after the other. If one fails, the earlier ones stay.
pub async fn set_storage(call: Call, id: String, request: dto::PatchStorage) -> Result<Reply> {
    let app = &call.app;
    let mut row = lookup::find_unchanged(&call, &id).await?;
    let new_region = request.region.map(validate_region).transpose()?;
    if request.password.is_some() && row.kind != "sftp" {
        let why = format!("a storage of kind {} has no password", row.kind);
        return Err(Error::invalid("password", why));
    }
    let host_key = request.host_key.as_deref().map(locations::normalize_host_key).transpose()?;
    if request.session_token.is_some() && row.kind != "s3" {
        let why = format!("a storage of kind {} has no session token", row.kind);
        return Err(Error::invalid("session_token", why));
    }
    let secret_key = s3_secret(request.secret_key.as_ref(), request.session_token.as_ref())?;
    let login = Login {
        access_key: request.access_key,
        secret: stored_secret(secret_key, request.ssh_key, request.password)?,
        ca: request.ca,
        host_key,
    };
    let changes_login = login.access_key.is_some()
        || login.secret.is_some()
        || login.ca.is_some()
        || login.host_key.is_some();
    if changes_login {
        row = set_login(app, &row, login).await?;
    }
    if let Some(offsite) = request.offsite {
        row = set_offsite(app, &row, offsite).await?;
    }
    if let Some(region) = new_region {
        row = change_row(app, &row, |row| row.region = region).await?;
    }
    let change = |now: StorageLimits| StorageLimits {
        bandwidth: request.bandwidth.unwrap_or(now.bandwidth),
        parallel: request.parallel.unwrap_or(now.parallel),
        read_budget: request.read_budget.unwrap_or(now.read_budget),
    };
    let row = set_limits(app, &row, change).await?;
    let row = health::one_with_uploads(app, row).await?;
    Reply::tagged(storage_etag(&row), view::storage(&row))
}

/// New credentials; `None` changes nothing. The server cannot be changed, so that secrets are never
/// sent to another one.
#[derive(Debug, Clone, Default)]
pub struct Login {
    pub access_key: Option<String>,
    pub secret: Option<Secret>,
    pub ca: Option<String>,
    pub host_key: Option<String>,
}

impl Login {
    /// Returns the location with the new settings, and the new secret if there is one. Fails for a
    /// setting that this kind of storage does not have.
    fn apply_to(self, place: StorageLocation) -> Result<(StorageLocation, Option<Secret>)> {
        let no_such_setting = |field: &str, kind: &str| {
            Err(Error::invalid(field, format!("a storage of kind {kind} has no setting {field}")))
        };
        let place = match place {
            StorageLocation::S3(_) if self.host_key.is_some() => {
                return no_such_setting("host_key", "s3");
            }
            StorageLocation::S3(_) if self.access_key.is_some() && self.secret.is_none() => {
                let why = "a new access key needs its secret key";
                return Err(Error::invalid("secret_key", why).with_code(ErrorCode::SecretRequired));
            }
            StorageLocation::S3(at) => StorageLocation::S3(S3Location {
                access_key: self.access_key.unwrap_or(at.access_key),
                ca: self.ca.or(at.ca),
                ..at
            }),
            other if self.access_key.is_some() => {
                return no_such_setting("access_key", other.kind());
            }
            other if self.ca.is_some() => return no_such_setting("ca", other.kind()),
            StorageLocation::Sftp(at) => StorageLocation::Sftp(SftpLocation {
                host_key: self.host_key.unwrap_or(at.host_key),
                ..at
            }),
            StorageLocation::Borg(at) => StorageLocation::Borg(BorgLocation {
                host_key: self.host_key.or(at.host_key),
                ..at
            }),
            other => {
                return no_such_setting(
                    if self.secret.is_some() { "ssh_key" } else { "host_key" },
                    other.kind(),
                );
            }
        };
        Ok((place, self.secret))
    }
}

/// Saves new credentials after a check with them has passed.
pub async fn set_login(app: &App, row: &StorageRow, login: Login) -> Result<StorageRow> {
    let old = storages::spec_with_credentials(&app.store, row).await?;
    let (place, secret) = login.apply_to(old.place)?;
    let secret = secret.or(old.secret);
    locations::validate(&place, secret.as_ref())?;
    // With `holds_backups`, the check refuses an empty location as the wrong one. But a bucket is
    // the same for every key, and its key must be replaceable after an attacker has emptied it.
    let holds_backups = old.holds_backups && !matches!(place, StorageLocation::S3(_));
    let storage = StorageSpec {
        place: place.clone(),
        secret: secret.clone(),
        holds_backups,
        ..storages::spec_with_credentials(&app.store, row).await?
    };
    let mut report = app.agent.call(&CheckStorage { storage }).await?;
    require_healthy(&place, &report, StoragePurpose::OldBackups)?;
    report.rows.extend(deleted::last_failed_check(row));
    let mut tx = app.store.begin_write().await?;
    let row = store::storages::get(&mut tx, &row.id).await?;
    let row = StorageRow {
        place: serde_json::to_value(&place).map_err(Error::internal)?,
        last_check: Some(health_check_of(app, &report)),
        ..row
    };
    store::storages::update(&mut tx, &row).await?;
    if let Some(secret) = &secret {
        store::secrets::put(
            &mut tx,
            app.store.sealer(),
            row.id.as_str(),
            CREDENTIALS_SECRET,
            secret,
        )
        .await?;
    }
    crate::services::restores::kits::note_login_changed(&mut tx, &row.id, app.now()).await?;
    store::commit(tx).await?;
    // The check above was only about the credentials. This one also knows which backups the storage
    // should have. It saves its own result, also a failure.
    let _recorded = check(app, &row).await;
    app.storage(&row.id).await
}

/// Records whether the storage survives the loss of this machine. If that makes it the project's
/// first off-site storage, the clusters use it too.
async fn set_offsite(app: &App, row: &StorageRow, offsite: bool) -> Result<StorageRow> {
    validate_offsite(&location::location_of(row)?, Some(offsite))?;
    if offsite && row.name.as_str() == LOCAL_STORAGE_NAME {
        let why = "the storage \"local\" is in Mainstay's data directory, so it cannot be off-site; add another storage";
        return Err(Error::invalid("offsite", why));
    }
    let mut tx = app.store.begin_write().await?;
    let mut row = store::storages::get(&mut tx, &row.id).await?;
    let was_offsite = location::is_offsite(&row);
    row.offsite = Some(offsite);
    store::storages::update(&mut tx, &row).await?;
    if !was_offsite {
        cover_with_first_offsite(app, &mut tx, &row).await?;
    }
    store::commit(tx).await.map(|()| row)
}

/// Changes the limits. They also apply to running and waiting backups.
pub async fn set_limits(
    app: &App,
    row: &StorageRow,
    change: impl FnOnce(StorageLimits) -> StorageLimits,
) -> Result<StorageRow> {
    let mut tx = app.store.begin_write().await?;
    let row = store::storages::get(&mut tx, &row.id).await?;
    let row = StorageRow { limits: change(row.limits), ..row };
    validate_limits(&location::location_of(&row)?, &row.limits)?;
    store::storages::update(&mut tx, &row).await?;
    store::commit(tx).await?;
    app.write_queue.set_limit(&row);
    // If this fails, the agent gets the limits with the next request.
    if let Err(e) = app
        .agent
        .call(&LimitStorage { storage: storages::spec_with_credentials(&app.store, &row).await? })
        .await
    {
        tracing::warn!("running transfers to storage {} keep their previous speed: {e}", row.name);
    }
    Ok(row)
}
