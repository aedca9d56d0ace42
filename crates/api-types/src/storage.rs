//! Backup storages.

use mainstay_model::{
    Secret, Time,
    backup::{Check, LastHealthCheck},
};
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

/// A backup storage.
#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
pub struct Storage {
    /// ID of the backup storage.
    pub id: String,
    /// Name of the backup storage.
    pub name: String,
    /// `local`, `s3`, `sftp`, `borg` or `snapshot` (reflink copies on the disk of the databases).
    pub kind: String,
    /// Label for the location of the storage, such as `eu-west`. `null` if it has none.
    pub region: Option<String>,
    /// Path or URL of the storage, without secrets.
    pub location: String,
    /// Whether the storage survives the loss of the machine that runs Mainstay.
    #[serde(default)]
    #[schema(required = true)]
    pub offsite: bool,
    /// When the backup storage was added.
    #[schema(value_type = String, format = DateTime)]
    pub created_at: Time,
    /// Number of the current set of repositories in this location, starting at 1. Each change of
    /// the encryption key starts a new set.
    pub edition: u32,
    /// Whether the encryption key was changed. If so, this storage only keeps its existing backups.
    /// New backups go to the storage that replaced it.
    pub rekeyed: bool,
    /// Limit in bytes per second for all transfers to and from the storage. `null` if there is no
    /// limit.
    pub bandwidth: Option<u64>,
    /// Maximum number of backups and copies written at the same time. `null` if there is no limit.
    pub parallel: Option<u32>,
    /// How often in 31 days scrubs and automatic restore tests together may read the stored data.
    /// `null` if there is no limit.
    pub read_budget: Option<u32>,
    /// Result of the last health check. `null` if there was none. If uploads of backups or WAL have
    /// failed since, it has the failed check `uploads`, and the time of that failure.
    pub last_check: Option<LastHealthCheck>,
    /// If present, the storage is read-only and shows its bucket as it was at this time, until
    /// `POST /storages/{id}/undelete`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<String>, format = DateTime)]
    pub as_of: Option<Time>,
    /// Traffic of the last 24 hours. Only in the response of `GET /storages/{id}`, and absent if
    /// nothing was counted yet.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub traffic: Option<StorageTraffic>,
    /// Downloads of scrubs and automatic restore tests. Only in the response of
    /// `GET /storages/{id}`, for a storage that is off-site or has a read budget.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub reads: Option<StorageReads>,
    /// Only in the answer that adds the project's first off-site storage: the names of the existing
    /// clusters that now use it. Their backups there can be read only with the recovery kit, so
    /// export that next.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub covered_clusters: Option<Vec<String>>,
}

/// What scrubs and automatic restore tests download from a backup storage. Bytes are estimated from
/// the size of the stored data.
#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
pub struct StorageReads {
    /// Bytes expected in an average period of 31 days, if the stored data keeps its size.
    pub expected_bytes: u64,
    /// Bytes of the scrubs and automatic restore tests of the last 31 days.
    pub used_bytes: u64,
    /// Number of scrubs in the last 31 days. Each reads the data of one cluster.
    pub scrubs: u64,
    /// Number of automatic restore tests in the last 31 days.
    pub restore_tests: u64,
    /// Scrubs that are due and wait for the read budget.
    pub postponed_scrubs: Vec<PostponedRead>,
    /// Restore tests that are due and wait for the read budget.
    pub postponed_restore_tests: Vec<PostponedRead>,
}

/// A scrub or restore test that waits for the read budget of a backup storage.
#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
pub struct PostponedRead {
    /// Name of the cluster.
    pub cluster: String,
    /// Earliest start. `null` if the read budget is 0.
    #[schema(value_type = Option<String>, format = DateTime)]
    pub until: Option<Time>,
}

/// Traffic between Mainstay and a backup storage, without protocol overhead.
#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
pub struct StorageTraffic {
    /// Start of the period: about 24 hours ago, or later if counting began later.
    #[schema(value_type = String, format = DateTime)]
    pub since: Time,
    /// Bytes sent to the storage. For `borg`: before compression and deduplication.
    pub sent_bytes: u64,
    /// Bytes received from the storage. For `borg`: after decompression.
    pub received_bytes: u64,
    /// Requests that write or list objects. `null` for other kinds than `s3`.
    pub write_requests: Option<u64>,
    /// Requests that read objects or settings. `null` for other kinds than `s3`.
    pub read_requests: Option<u64>,
    /// Requests that delete objects. `null` for other kinds than `s3`.
    pub delete_requests: Option<u64>,
    /// Bytes sent to the storage in the last 31 days.
    #[serde(default)]
    #[schema(required = true)]
    pub month_sent_bytes: u64,
    /// Bytes received from the storage in the last 31 days, for any purpose.
    #[serde(default)]
    #[schema(required = true)]
    pub month_received_bytes: u64,
}

/// A new backup storage. Each kind has its own fields; fields of other kinds are refused.
#[derive(Debug, Clone, Default, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct AddStorage {
    /// Name of the backup storage.
    pub name: String,
    /// `local`, `s3`, `sftp`, `borg` or `snapshot` (reflink copies on the disk of the databases).
    pub kind: String,
    /// Label for the location of the storage, such as `eu-west`, 1 to 64 characters.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub region: Option<String>,
    /// Whether the storage survives the loss of the machine that runs Mainstay. Default: `true` for
    /// `s3`, `sftp`, and `borg` over SSH.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub offsite: Option<bool>,
    /// Whether the existing clusters use the storage too, if it is the project's first off-site
    /// storage. Default: `true`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub cover: Option<bool>,
    /// For `local`: absolute path of a directory on this host. For `sftp`: directory on the server.
    /// For `snapshot`: directory in the file system of the databases. Default for `snapshot`: a
    /// directory in Mainstay's data directory.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub path: Option<String>,
    /// For `s3`: URL of the server as `http(s)://host[:port]`, without the bucket.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub endpoint: Option<String>,
    /// For `s3`: name of an existing bucket.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub bucket: Option<String>,
    /// For `s3`: folder in the bucket, without leading and trailing slashes. Default: the whole
    /// bucket.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub prefix: Option<String>,
    /// For `s3`: access key ID.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub access_key: Option<String>,
    /// For `s3`: secret access key. It is stored encrypted and never returned.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<String>, write_only)]
    pub secret_key: Option<Secret>,
    /// For `s3`: session token of temporary credentials. It is stored encrypted and never returned.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<String>, write_only)]
    pub session_token: Option<Secret>,
    /// For `s3`: region that requests are signed for, such as `us-east-1`. Default: detected
    /// automatically.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub s3_region: Option<String>,
    /// For `s3`: addressing style. `on` puts the bucket in the path, `off` puts it in the host
    /// name. Default: `auto`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub path_style: Option<String>,
    /// For `s3`: CA certificates in PEM format to trust in addition to the system's CA
    /// certificates.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub ca: Option<String>,
    /// For `sftp`: host name or IP address of the server.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub host: Option<String>,
    /// For `sftp`: TCP port of the server. Default: 22.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub port: Option<u16>,
    /// For `sftp`: user name.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub user: Option<String>,
    /// For `borg`: `ssh://user@host[:port]/path`, or an absolute path on this host.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub repository: Option<String>,
    /// For `sftp` and for `borg` over SSH: public key of the server, as printed by `ssh-keyscan`,
    /// or its fingerprint (`SHA256:…`). Servers with another key are refused.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub host_key: Option<String>,
    /// For `sftp` and for `borg` over SSH: private key in OpenSSH or PEM format. It is stored
    /// encrypted and never returned.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<String>, write_only)]
    pub ssh_key: Option<Secret>,
    /// For `sftp`: password, instead of `ssh_key`. It is stored encrypted and never returned.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<String>, write_only)]
    pub password: Option<Secret>,
    /// Limit in bytes per second for all transfers to and from the storage, at least 100000.
    /// Default: no limit. Not available for the kind `snapshot`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub bandwidth: Option<u64>,
    /// Maximum number of backups and copies written at the same time, 1 to 1000. Further backups
    /// and copies wait. Default: no limit.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub parallel: Option<u32>,
    /// How often in 31 days scrubs and automatic restore tests together may read the stored data, 0
    /// to 31. `null` sets no limit. Default: 1 for an off-site storage, otherwise no limit.
    #[serde(default, skip_serializing_if = "Option::is_none", deserialize_with = "given")]
    #[schema(value_type = Option<u32>)]
    pub read_budget: Option<Option<u32>>,
}

/// Options of a backup storage to change. Options that are not given keep their value. New
/// credentials are tested before they are saved.
#[derive(Debug, Clone, Default, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct PatchStorage {
    /// Limit in bytes per second for all transfers to and from the storage, at least 100000. `null`
    /// removes the limit.
    #[serde(default, skip_serializing_if = "Option::is_none", deserialize_with = "given")]
    #[schema(value_type = Option<u64>)]
    pub bandwidth: Option<Option<u64>>,
    /// Maximum number of backups and copies written at the same time, 1 to 1000. `null` removes the
    /// limit.
    #[serde(default, skip_serializing_if = "Option::is_none", deserialize_with = "given")]
    #[schema(value_type = Option<u32>)]
    pub parallel: Option<Option<u32>>,
    /// How often in 31 days scrubs and automatic restore tests together may read the stored data, 0
    /// to 31. `null` removes the limit.
    #[serde(default, skip_serializing_if = "Option::is_none", deserialize_with = "given")]
    #[schema(value_type = Option<u32>)]
    pub read_budget: Option<Option<u32>>,
    /// For `s3`: new access key ID. Requires `secret_key`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub access_key: Option<String>,
    /// For `s3`: new secret access key. It is stored encrypted and never returned.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<String>, write_only)]
    pub secret_key: Option<Secret>,
    /// For `s3`: session token of temporary credentials. Requires `secret_key`; a new `secret_key`
    /// without it removes the token. It is stored encrypted and never returned.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<String>, write_only)]
    pub session_token: Option<Secret>,
    /// For `s3`: CA certificates in PEM format to trust in addition to the system's CA
    /// certificates.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub ca: Option<String>,
    /// For `sftp` and for `borg` over SSH: new private key. It is stored encrypted and never
    /// returned.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<String>, write_only)]
    pub ssh_key: Option<Secret>,
    /// For `sftp`: new password, instead of `ssh_key`. It is stored encrypted and never returned.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<String>, write_only)]
    pub password: Option<Secret>,
    /// For `sftp` and for `borg` over SSH: new public key of the server, or its fingerprint
    /// (`SHA256:…`).
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub host_key: Option<String>,
    /// Label for the location of the storage, 1 to 64 characters. `null` removes the label.
    #[serde(default, deserialize_with = "given", skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<String>)]
    pub region: Option<Option<String>>,
    /// Whether the storage survives the loss of the machine that runs Mainstay.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub offsite: Option<bool>,
}

/// Which objects of a bucket to make current again.
#[derive(Debug, Clone, Default, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct UndeleteStorage {
    /// A time before the deletion, such as `2026-11-30T14:05:00Z`. Default for a read-only storage:
    /// its `as_of`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub as_of: Option<String>,
}

/// Distinguishes `null` from a missing field.
fn given<'de, D: serde::Deserializer<'de>, T: Deserialize<'de>>(
    from: D,
) -> Result<Option<Option<T>>, D::Error> {
    Option::deserialize(from).map(Some)
}

/// Result of a health check of a backup storage.
#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
pub struct StorageCheck {
    /// Name of the backup storage.
    pub storage: String,
    /// Whether all required checks passed.
    pub ok: bool,
    /// Results of the individual checks.
    pub rows: Vec<Check>,
    /// Free space in bytes. `null` if unknown.
    pub free_bytes: Option<u64>,
    /// Total space in bytes. `null` if unknown.
    pub total_bytes: Option<u64>,
}
