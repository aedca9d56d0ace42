//! The handlers for backup storages.

use crate::{
    audit::check_response,
    auth::Caller,
    body::{Json as Body, Query},
    problem::Answer,
    routes::answers::{DryRunPlan, accepted, etag, part, still, with_etag},
    shared::ApiState,
    views,
};
use axum::{
    Extension, Json,
    extract::{Path, State},
    http::{HeaderMap, StatusCode},
    response::IntoResponse,
};
use mainstay_api_types as dto;
use mainstay_control::{
    ops::storages::{
        rekey_storage::RekeyStorage, repair_storage::RepairStorage,
        undelete_storage::UndeleteStorage,
    },
    plan::storages::{location::is_remote, read_budget::Reader},
    requests::{
        self,
        storages::{Login, NewStorage, deleted, health, reads},
    },
    services,
};
use mainstay_drivers::storage::{
    BorgLocation, PASSWORD_PREFIX, PathStyle, S3Location, SftpLocation, StorageLocation,
};
use mainstay_model::{
    Error, Result, Secret,
    backup::Check,
    error::sanitize,
    host_name,
    storage_limits::{self, StorageLimits},
};
use mainstay_store::storages::StorageRow;

pub(crate) async fn list(
    State(shared): State<ApiState>,
    Extension(caller): Extension<Caller>,
    query: Query,
) -> Answer {
    let rows = health::with_uploads(
        &shared.app,
        services::storages::list(&shared.app, &caller.project.id).await?,
    )
    .await?;
    Ok(part(&query, rows.iter().map(views::storage).collect(), |r: &dto::Storage| &r.id)?
        .into_response())
}

/// The fields that every kind of storage has.
const COMMON_FIELDS: &[&str] =
    &["name", "kind", "region", "offsite", "cover", "bandwidth", "parallel", "read_budget"];

/// Converts the request. Fields of other kinds are refused, as they are mistakes.
pub fn new_storage(body: dto::AddStorage) -> Result<NewStorage> {
    let allowed_fields: &[&str] = match body.kind.as_str() {
        "local" => &["path"],
        "s3" => &[
            "endpoint",
            "bucket",
            "prefix",
            "access_key",
            "secret_key",
            "session_token",
            "s3_region",
            "path_style",
            "ca",
        ],
        "sftp" => &["host", "port", "user", "path", "host_key", "ssh_key", "password"],
        "borg" => &["repository", "host_key", "ssh_key"],
        "snapshot" => &["path"],
        other => {
            return Err(Error::invalid(
                "kind",
                format!(
                    "\"{}\" is not a kind of storage; use local, s3, sftp, borg or snapshot",
                    sanitize(other)
                ),
            ));
        }
    };
    // Fields that are not set are not serialised, so the keys are the fields that were given.
    let given = serde_json::to_value(&body).map_err(Error::internal)?;
    let fields = given.as_object().into_iter().flatten().map(|(name, _)| name.as_str());
    if let Some(unknown_field) = fields
        .filter(|field| !COMMON_FIELDS.contains(field))
        .find(|field| !allowed_fields.contains(field))
    {
        return Err(Error::invalid(
            unknown_field,
            format!(
                "a storage of kind {} has no {unknown_field}; it has {}",
                body.kind,
                allowed_fields.join(", ")
            ),
        ));
    }
    let region = region(body.region.clone())?;
    let secret = stored_secret(
        s3_secret(body.secret_key.as_ref(), body.session_token.as_ref())?,
        body.ssh_key.clone(),
        body.password.clone(),
    )?;
    let place = parse_location(&body)?;
    let read_budget = body.read_budget.unwrap_or_else(|| {
        storage_limits::default_read_budget(body.offsite.unwrap_or_else(|| is_remote(&place)))
    });
    let limits = StorageLimits { bandwidth: body.bandwidth, parallel: body.parallel, read_budget };
    Ok(NewStorage { place, name: body.name, region, secret, limits, offsite: body.offsite })
}

/// Joins an S3 secret key and its optional session token into the one secret that is stored.
fn s3_secret(key: Option<&Secret>, token: Option<&Secret>) -> Result<Option<Secret>> {
    match key {
        None if token.is_some() => {
            Err(Error::invalid("secret_key", "a session token needs its secret key"))
        }
        Some(key) if key.reveal().contains('\n') => {
            Err(Error::invalid("secret_key", "the secret key must be one line"))
        }
        key => Ok(key.map(|key| S3Location::join_secret(key, token))),
    }
}

/// The credentials in the form in which they are stored.
fn stored_secret(
    secret_key: Option<Secret>,
    ssh_key: Option<Secret>,
    password: Option<Secret>,
) -> Result<Option<Secret>> {
    match (secret_key, ssh_key, password) {
        (_, Some(_), Some(_)) => {
            Err(Error::invalid("password", "ssh_key and password cannot be combined"))
        }
        (Some(_), Some(_), _) => Err(Error::invalid(
            "ssh_key",
            "a storage has either a secret key or an SSH key, not both",
        )),
        (Some(_), _, Some(_)) => {
            Err(Error::invalid("password", "secret_key and password cannot be combined"))
        }
        (_, _, Some(password)) => {
            Ok(Some(Secret::new(format!("{PASSWORD_PREFIX}{}", password.reveal()))))
        }
        (secret_key, ssh_key, None) => Ok(secret_key.or(ssh_key)),
    }
}

fn parse_location(body: &dto::AddStorage) -> Result<StorageLocation> {
    let required = |field: &str, value: &Option<String>, description: &str| {
        value.clone().ok_or_else(|| {
            Error::invalid(field, format!("a storage of kind {} requires {description}", body.kind))
        })
    };
    Ok(match body.kind.as_str() {
        "s3" => StorageLocation::S3(S3Location {
            endpoint: required("endpoint", &body.endpoint, "the URL of the server")?
                .trim_end_matches('/')
                .into(),
            bucket: required("bucket", &body.bucket, "a bucket")?,
            prefix: body.prefix.clone().unwrap_or_default(),
            s3_region: body.s3_region.clone(),
            path_style: parse_path_style(body.path_style.as_deref())?,
            access_key: required("access_key", &body.access_key, "an access key")?,
            ca: body.ca.clone(),
            as_of: None,
        }),
        "sftp" => StorageLocation::Sftp(SftpLocation {
            host: host_name::parse("host", required("host", &body.host, "a host")?.trim())?,
            port: body.port.unwrap_or(22),
            user: required("user", &body.user, "a user")?,
            path: requests::storages::normalize_sftp_path(&required(
                "path",
                &body.path,
                "a directory on the server",
            )?),
            host_key: requests::storages::normalize_host_key(&required(
                "host_key",
                &body.host_key,
                "the public key of the server",
            )?)?,
        }),
        "borg" => StorageLocation::Borg(BorgLocation {
            repository: required("repository", &body.repository, "a repository")?,
            host_key: body
                .host_key
                .as_deref()
                .map(requests::storages::normalize_host_key)
                .transpose()?,
        }),
        // The default is a directory in the data directory.
        "snapshot" => {
            StorageLocation::Reflink { path: body.path.clone().unwrap_or_default().into() }
        }
        _ => StorageLocation::Local {
            path: required("path", &body.path, "an absolute directory")?.into(),
        },
    })
}

fn parse_path_style(text: Option<&str>) -> Result<PathStyle> {
    match text {
        None | Some("auto") => Ok(PathStyle::Auto),
        Some("on") => Ok(PathStyle::On),
        Some("off") => Ok(PathStyle::Off),
        Some(other) => Err(Error::invalid(
            "path_style",
            format!("\"{}\" is not allowed; use auto, on or off", sanitize(other)),
        )),
    }
}

/// ETag of a storage: does not change with health checks.
fn tag(row: &StorageRow) -> String {
    etag(&StorageRow { last_check: None, ..row.clone() })
}

/// Validates a region label, and returns it unchanged.
fn region(region: Option<String>) -> Result<Option<String>> {
    let is_valid = |name: &String| {
        (1..=64).contains(&name.chars().count()) && !name.chars().any(char::is_control)
    };
    match region {
        Some(name) if !is_valid(&name) => Err(Error::invalid(
            "region",
            "a region must be 1 to 64 characters, no control characters",
        )),
        region => Ok(region),
    }
}

/// Converts the request, and checks that the caller is allowed to add the storage.
pub(crate) async fn chosen(
    shared: &ApiState,
    caller: &Caller,
    body: dto::AddStorage,
) -> Result<NewStorage> {
    let new = new_storage(body)?;
    requests::storages::require_allowed_directory(
        &shared.app,
        &caller.actor,
        &caller.project.id,
        &new.place,
    )
    .await?;
    Ok(new)
}

pub(crate) async fn add(
    State(shared): State<ApiState>,
    Extension(caller): Extension<Caller>,
    Body(body): Body<dto::AddStorage>,
) -> Answer {
    let covers_clusters = body.cover.unwrap_or(true);
    let new = chosen(&shared, &caller, body).await?;
    let (row, covered_clusters) = if covers_clusters {
        requests::storages::add_and_cover(&shared.app, &caller.project.id, new).await?
    } else {
        (requests::storages::add(&shared.app, &caller.project.id, new).await?.0, None)
    };
    caller.on("storage", row.id.as_str(), row.name.as_str());
    let mut storage = views::storage(&row);
    storage.covered_clusters = covered_clusters;
    Ok((StatusCode::CREATED, with_etag(&tag(&row), Json(storage))).into_response())
}

async fn find_storage(shared: &ApiState, caller: &Caller, id: &str) -> Result<StorageRow> {
    let row = services::storages::resolve(&shared.app, &caller.project.id, id).await?;
    caller.on("storage", row.id.as_str(), row.name.as_str());
    Ok(row)
}

pub(crate) async fn show(
    State(shared): State<ApiState>,
    Extension(caller): Extension<Caller>,
    Path(id): Path<String>,
) -> Answer {
    let row =
        health::one_with_uploads(&shared.app, find_storage(&shared, &caller, &id).await?).await?;
    // Numbers of requests are shown only for S3.
    let requests = |count| (row.kind == "s3").then_some(count);
    let day = services::storages::traffic::last_day(&shared.app, &row.id).await?;
    let month = services::storages::traffic::last_month(&shared.app, &row.id).await?;
    let traffic = day.map(|(since, sum)| dto::StorageTraffic {
        since,
        sent_bytes: sum.sent,
        received_bytes: sum.received,
        write_requests: requests(sum.writes),
        read_requests: requests(sum.reads),
        delete_requests: requests(sum.deletes),
        month_sent_bytes: month.sent,
        month_received_bytes: month.received,
    });
    let reads = reads::report(&shared.app, &row).await?.as_ref().map(storage_reads);
    Ok(with_etag(&tag(&row), Json(dto::Storage { traffic, reads, ..views::storage(&row) })))
}

fn storage_reads(report: &reads::ReadReport) -> dto::StorageReads {
    let count =
        |reader| report.last_month.iter().filter(|read| read.reader == reader).count() as u64;
    let postponed = |reader| {
        let of_reader = report.postponed.iter().filter(|read| read.reader == reader);
        of_reader
            .map(|read| dto::PostponedRead {
                cluster: read.cluster_name.clone(),
                until: read.until,
            })
            .collect()
    };
    dto::StorageReads {
        expected_bytes: report.expected_bytes,
        used_bytes: report.last_month.iter().map(|read| read.bytes).sum(),
        scrubs: count(Reader::Scrub),
        restore_tests: count(Reader::RestoreTest),
        postponed_scrubs: postponed(Reader::Scrub),
        postponed_restore_tests: postponed(Reader::RestoreTest),
    }
}

/// Changes the credentials, the off-site flag, the region and the limits, one after the other. If
/// one change fails, the earlier ones stay.
pub(crate) async fn set(
    State(shared): State<ApiState>,
    Extension(caller): Extension<Caller>,
    Path(id): Path<String>,
    headers: HeaderMap,
    Body(body): Body<dto::PatchStorage>,
) -> Answer {
    let row = find_storage(&shared, &caller, &id).await?;
    still(&headers, &[&tag(&row)])?;
    let new_region = body.region.map(region).transpose()?;
    if body.password.is_some() && row.kind != "sftp" {
        return Err(Error::invalid(
            "password",
            format!("a storage of kind {} has no password", row.kind),
        )
        .into());
    }
    let host_key =
        body.host_key.as_deref().map(requests::storages::normalize_host_key).transpose()?;
    if body.session_token.is_some() && row.kind != "s3" {
        return Err(Error::invalid(
            "session_token",
            format!("a storage of kind {} has no session token", row.kind),
        )
        .into());
    }
    let secret_key = s3_secret(body.secret_key.as_ref(), body.session_token.as_ref())?;
    let login = Login {
        access_key: body.access_key,
        secret: stored_secret(secret_key, body.ssh_key, body.password)?,
        ca: body.ca,
        host_key,
    };
    let changes_login = login.access_key.is_some()
        || login.secret.is_some()
        || login.ca.is_some()
        || login.host_key.is_some();
    let mut row = if changes_login {
        requests::storages::set_login(&shared.app, &row, login).await?
    } else {
        row
    };
    if let Some(offsite) = body.offsite {
        row = requests::storages::set_offsite(&shared.app, &row, offsite).await?;
    }
    if let Some(region) = new_region {
        row = requests::storages::set_region(&shared.app, &row, region).await?;
    }
    let change = |now: StorageLimits| StorageLimits {
        bandwidth: body.bandwidth.unwrap_or(now.bandwidth),
        parallel: body.parallel.unwrap_or(now.parallel),
        read_budget: body.read_budget.unwrap_or(now.read_budget),
    };
    let row = requests::storages::set_limits(&shared.app, &row, change).await?;
    let row = health::one_with_uploads(&shared.app, row).await?;
    Ok(with_etag(&tag(&row), Json(views::storage(&row))))
}

/// Starts new repositories with new master keys. Existing backups stay in the old ones.
pub(crate) async fn rekey(
    State(shared): State<ApiState>,
    Extension(caller): Extension<Caller>,
    Path(id): Path<String>,
    query: Query,
    headers: HeaderMap,
) -> Answer {
    let row = find_storage(&shared, &caller, &id).await?;
    still(&headers, &[&tag(&row)])?;
    if query.is_true("dry_run") {
        let plan = requests::storages::rekey_plan(&shared.app, &row).await?;
        return DryRunPlan::of::<RekeyStorage>(plan.does)
            .warning(plan.warnings)
            .locking(row.id.as_str())
            .planned(&shared)
            .await;
    }
    accepted(&shared, &requests::storages::rekey(&shared.app, &caller.actor, &row).await?, None)
        .await
}

pub(crate) async fn repair(
    State(shared): State<ApiState>,
    Extension(caller): Extension<Caller>,
    Path(id): Path<String>,
    query: Query,
) -> Answer {
    let row = find_storage(&shared, &caller, &id).await?;
    if query.is_true("dry_run") {
        let summary = format!(
            "all backups and WAL archives in storage {} will be read, and damaged ones repaired where possible",
            row.name
        );
        let cost = "all data in the storage will be downloaded, which the provider may charge for"
            .to_string();
        return DryRunPlan::of::<RepairStorage>(summary)
            .warning(Vec::from_iter((row.kind == "s3").then_some(cost)))
            .locking(row.id.as_str())
            .planned(&shared)
            .await;
    }
    accepted(&shared, &requests::storages::repair(&shared.app, &caller.actor, &row).await?, None)
        .await
}

/// Makes the objects that a versioned bucket had at a past time current again.
pub(crate) async fn undelete(
    State(shared): State<ApiState>,
    Extension(caller): Extension<Caller>,
    Path(id): Path<String>,
    query: Query,
    Body(body): Body<dto::UndeleteStorage>,
) -> Answer {
    let row = find_storage(&shared, &caller, &id).await?;
    if query.is_true("dry_run") {
        let time = deleted::undelete_time(&shared.app, &row, body.as_of.as_deref()).await?;
        let summary = format!(
            "the objects that storage {} had at {time} will become current again; newer objects will stay",
            row.name
        );
        let warning =
            "recovery keys that were removed since then will open the backups again".to_string();
        return DryRunPlan::of::<UndeleteStorage>(summary)
            .warning(vec![warning])
            .locking(row.id.as_str())
            .planned(&shared)
            .await;
    }
    accepted(
        &shared,
        &deleted::undelete(&shared.app, &caller.actor, &row, body.as_of.as_deref()).await?,
        None,
    )
    .await
}

pub(crate) async fn remove(
    State(shared): State<ApiState>,
    Extension(caller): Extension<Caller>,
    Path(id): Path<String>,
    headers: HeaderMap,
) -> Answer {
    let row = find_storage(&shared, &caller, &id).await?;
    still(&headers, &[&tag(&row)])?;
    requests::storages::remove(&shared.app, &row).await?;
    Ok(StatusCode::NO_CONTENT.into_response())
}

pub(crate) async fn check(
    State(shared): State<ApiState>,
    Extension(caller): Extension<Caller>,
    Path(id): Path<String>,
) -> Answer {
    let row = find_storage(&shared, &caller, &id).await?;
    let report = requests::storages::check_with_contents(&shared.app, &row).await?;
    let response = dto::StorageCheck {
        storage: row.name.to_string(),
        ok: !report.rows.iter().any(Check::failed),
        rows: report.rows,
        free_bytes: report.free_bytes,
        total_bytes: report.total_bytes,
    };
    Ok(check_response(response.ok, Json(response)))
}
