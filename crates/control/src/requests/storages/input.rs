//! Reads the description of a storage from a request.

use crate::{
    plan::storages::location::{self, is_remote},
    requests::{
        call::Call,
        storages::locations::{self, normalize_host_key, normalize_sftp_path},
    },
};
use mainstay_api_types as dto;
use mainstay_drivers::storage::{
    BorgLocation, PASSWORD_PREFIX, PathStyle, S3Location, SftpLocation, StorageLocation,
};
use mainstay_model::{
    Error, ErrorKind, Result, Secret,
    error::sanitize,
    host_name,
    storage_limits::{self, StorageLimits},
};
use mainstay_rpc::verbs::CheckStorageDirectory;

/// The options of `storage add`.
#[derive(Debug, Clone)]
pub struct NewStorage {
    pub name: String,
    pub place: StorageLocation,
    pub region: Option<String>,
    /// The password or secret key.
    pub secret: Option<Secret>,
    pub limits: StorageLimits,
    /// Whether the storage survives the loss of this machine. By default its kind decides.
    pub offsite: Option<bool>,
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
    let region = validate_region(body.region.clone())?;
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
pub(super) fn s3_secret(key: Option<&Secret>, token: Option<&Secret>) -> Result<Option<Secret>> {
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
pub(super) fn stored_secret(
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
            path: normalize_sftp_path(&required("path", &body.path, "a directory on the server")?),
            host_key: normalize_host_key(&required(
                "host_key",
                &body.host_key,
                "the public key of the server",
            )?)?,
        }),
        "borg" => StorageLocation::Borg(BorgLocation {
            repository: required("repository", &body.repository, "a repository")?,
            host_key: body.host_key.as_deref().map(normalize_host_key).transpose()?,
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

/// Validates a region label, and returns it unchanged.
pub(super) fn validate_region(region: Option<String>) -> Result<Option<String>> {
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
pub async fn chosen(call: &Call, body: dto::AddStorage) -> Result<NewStorage> {
    let new = new_storage(body)?;
    require_allowed_directory(call, &new.place).await?;
    Ok(new)
}

/// Fails if the caller may not use this directory. Administrators may use any directory except
/// Mainstay's own. Existing storages are not affected.
async fn require_allowed_directory(call: &Call, place: &StorageLocation) -> Result<()> {
    let app = &call.app;
    // Without a path, the storage gets its own directory.
    let Some(path) = place.directory().filter(|path| !path.as_os_str().is_empty()) else {
        return Ok(());
    };
    locations::validate_directory(locations::address_field(place), path)?;
    // The directory must be within one of `roots`, and apart from the storages of other projects in
    // `taken`. For an administrator, both lists stay empty.
    let mut roots = vec![];
    let mut taken = vec![];
    if !call.actor.administrator {
        let options = &app.options;
        roots = options.storage_roots.clone();
        roots.extend(options.default_storage.parent().filter(|_| roots.is_empty()).map(Into::into));
        for row in app.all_storages().await?.iter().filter(|row| row.project != call.project.id) {
            taken.extend(location::location_of(row)?.directory().map(Into::into));
        }
    }
    let verb = CheckStorageDirectory { path: path.into(), roots, taken };
    app.agent.call(&verb).await.map(drop).map_err(|e| {
        if e.kind == ErrorKind::Invalid { e.with_field(locations::address_field(place)) } else { e }
    })
}
