//! The configured locations of backup storages.

use mainstay_model::{Error, Result, Secret, Time};
use serde::{Deserialize, Serialize};
use std::path::{Path, PathBuf};

/// The kind and location of a backup storage.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(tag = "kind", rename_all = "snake_case")]
pub enum StorageLocation {
    /// An absolute directory on the agent's host.
    Local {
        path: PathBuf,
    },
    S3(S3Location),
    Sftp(SftpLocation),
    Borg(BorgLocation),
    /// An absolute directory on the agent's host, on the same file system as the databases. Files
    /// are stored as reflinks.
    #[serde(rename = "snapshot")]
    Reflink {
        path: PathBuf,
    },
}

/// A bucket of any S3-compatible server.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct S3Location {
    /// The S3 server's URL: `http(s)://host[:port]`, without bucket.
    pub endpoint: String,
    /// The bucket's name.
    pub bucket: String,
    /// The key prefix in the bucket, without leading or trailing slashes; empty for the root.
    #[serde(default)]
    pub prefix: String,
    /// The region for signing requests. If it is not set, the server is asked, with `us-east-1` as
    /// the fallback.
    #[serde(default)]
    pub s3_region: Option<String>,
    /// Whether requests name the bucket in the URL's path or in its host name.
    #[serde(default)]
    pub path_style: PathStyle,
    /// The access key ID. The secret key is stored separately.
    pub access_key: String,
    /// PEM certificates to trust beside the system's.
    #[serde(default)]
    pub ca: Option<String>,
    /// If set, the bucket is read as it was at this time, from its object versions, and nothing is
    /// written to it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub as_of: Option<Time>,
}

impl S3Location {
    /// Joins temporary credentials into one secret, so that they are encrypted and replaced
    /// together: the secret key, and the session token on a second line.
    pub fn join_secret(key: &Secret, token: Option<&Secret>) -> Secret {
        token.map_or_else(
            || key.clone(),
            |token| Secret::new(format!("{}\n{}", key.reveal(), token.reveal())),
        )
    }

    /// The inverse of `join_secret`: returns the secret key and the session token.
    pub fn split_secret(secret: &Secret) -> (Secret, Option<Secret>) {
        match secret.reveal().split_once('\n') {
            Some((key, token)) => (Secret::new(key), Some(Secret::new(token))),
            None => (secret.clone(), None),
        }
    }
}

/// The S3 addressing style: whether the bucket is in the URL's path (`On`) or in its host name
/// (`Off`).
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum PathStyle {
    /// Virtual-host style if the endpoint's host is a name and supports it, otherwise path style.
    #[default]
    Auto,
    /// Path style: `https://host/bucket/key`.
    On,
    /// Virtual-host style: `https://bucket.host/key`.
    Off,
}

/// A directory reached over SFTP.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct SftpLocation {
    /// The SFTP server's host name or IP address.
    pub host: String,
    /// The SFTP server's SSH port.
    pub port: u16,
    /// The user name for the SSH login.
    pub user: String,
    /// The storage's absolute directory on the SFTP server.
    pub path: String,
    /// The host's public key as `known_hosts` has it (`ssh-ed25519 AAAA…`): any other is refused.
    pub host_key: String,
}

/// The parent directory of Borg repositories, one for each cluster. The `borg` program writes them.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(from = "StoredBorgLocation", into = "StoredBorgLocation")]
pub struct BorgLocation {
    /// The parent directory of the repositories: `ssh://user@host[:port]/path`, or an absolute
    /// local path. Over SSH, `/./path` is relative to the login directory.
    pub repository: String,
    /// The host's public key as `known_hosts` has it, for `ssh://`.
    pub host_key: Option<String>,
}

/// The stored form of [`BorgLocation`]. Versions up to 0.3 took `/./path` for `/path`, and wrote no
/// `is_relative`. An address without that flag is read without the dot, so that it still leads to
/// its backups.
#[derive(Serialize, Deserialize)]
struct StoredBorgLocation {
    repository: String,
    #[serde(default)]
    host_key: Option<String>,
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    is_relative: bool,
}

/// Splits `ssh://login/./path` into its login and its path. `None` for any other address.
fn split_relative(repository: &str) -> Option<(&str, &str)> {
    let (login, path) = repository.strip_prefix("ssh://")?.split_once('/')?;
    Some((login, path.strip_prefix("./")?))
}

impl From<BorgLocation> for StoredBorgLocation {
    fn from(place: BorgLocation) -> Self {
        let is_relative = split_relative(&place.repository).is_some();
        StoredBorgLocation { repository: place.repository, host_key: place.host_key, is_relative }
    }
}

impl From<StoredBorgLocation> for BorgLocation {
    fn from(stored: StoredBorgLocation) -> Self {
        let mut repository = stored.repository;
        while !stored.is_relative
            && let Some((login, path)) = split_relative(&repository)
        {
            repository = format!("ssh://{login}/{path}");
        }
        BorgLocation { repository, host_key: stored.host_key }
    }
}

/// The `kind` of storages that keep backups as reflinks (copy-on-write clones of files). They are
/// unencrypted and on the databases' disk, so a backup there restores quickly but does not count as
/// an independent copy.
pub const REFLINK_KIND: &str = "snapshot";

impl StorageLocation {
    /// The name of the storage's kind: `local`, `s3`, `sftp`, `borg` or `snapshot` (reflinks).
    pub fn kind(&self) -> &'static str {
        match self {
            StorageLocation::Local { .. } => "local",
            StorageLocation::S3(_) => "s3",
            StorageLocation::Sftp(_) => "sftp",
            StorageLocation::Borg(_) => "borg",
            StorageLocation::Reflink { .. } => REFLINK_KIND,
        }
    }

    /// Whether both point to the same location, whatever their credentials.
    pub fn is_same_as(&self, other: &StorageLocation) -> bool {
        match (self, other) {
            (StorageLocation::S3(a), StorageLocation::S3(b)) => {
                (&a.endpoint, &a.bucket, &a.prefix) == (&b.endpoint, &b.bucket, &b.prefix)
            }
            (StorageLocation::Sftp(a), StorageLocation::Sftp(b)) => {
                (&a.host, a.port, &a.path) == (&b.host, b.port, &b.path)
            }
            (StorageLocation::Borg(a), StorageLocation::Borg(b))
                if a.repository == b.repository =>
            {
                true
            }
            _ => self.directory().is_some_and(|here| other.directory() == Some(here)),
        }
    }

    /// The past time at which a versioned S3 bucket is read; `None` if the current state is read.
    pub fn as_of(&self) -> Option<Time> {
        if let StorageLocation::S3(place) = self { place.as_of } else { None }
    }

    /// Returns this location as it was at `as_of`, or with `None` as it is now. Only S3 supports a
    /// time.
    pub fn with_as_of(self, as_of: Option<Time>) -> Result<StorageLocation> {
        match self {
            StorageLocation::S3(place) => Ok(StorageLocation::S3(S3Location { as_of, ..place })),
            other if as_of.is_none() => Ok(other),
            other => Err(Error::invalid(
                "as_of",
                format!("a storage of kind {} keeps no old versions; only s3 can", other.kind()),
            )),
        }
    }

    /// The storage's directory on the agent's host; `None` for a remote storage.
    pub fn directory(&self) -> Option<&Path> {
        match self {
            StorageLocation::Local { path } | StorageLocation::Reflink { path } => Some(path),
            StorageLocation::Borg(place) => {
                Some(Path::new(&place.repository)).filter(|path| path.is_absolute())
            }
            StorageLocation::S3(_) | StorageLocation::Sftp(_) => None,
        }
    }
}
