//! Reads a storage's location from its row.

use mainstay_drivers::storage::StorageLocation;
use mainstay_model::{Error, Result, Time, host_name};
use mainstay_store::storages::StorageRow;

pub fn location_of(row: &StorageRow) -> Result<StorageLocation> {
    serde_json::from_value(row.place.clone()).map_err(Error::internal)
}

/// The host and port to connect to.
pub fn address(location: &StorageLocation) -> Option<(String, u16)> {
    let (url, default) = match location {
        StorageLocation::Local { .. } | StorageLocation::Reflink { .. } => return None,
        StorageLocation::Sftp(p) => return Some((p.host.clone(), p.port)),
        StorageLocation::S3(p) => {
            (&p.endpoint, if p.endpoint.starts_with("https://") { 443 } else { 80 })
        }
        StorageLocation::Borg(p) => (Some(&p.repository).filter(|r| r.starts_with("ssh://"))?, 22),
    };
    let (host, port) = host_name::parse_with_port("host", host_name::url_authority(url)).ok()?;
    Some((host, port.unwrap_or(default)))
}

/// The time of a storage that shows its bucket as it was.
pub fn as_of(row: &StorageRow) -> Option<Time> {
    location_of(row).ok()?.as_of()
}

/// A storage takes no new backups once a change of its key has given it a successor
/// (`followed_by`), or if it only shows its bucket as it was at an earlier time.
pub fn accepts_new_backups(row: &StorageRow) -> bool {
    row.followed_by.is_none() && as_of(row).is_none()
}

/// Whether the storage survives the loss of this machine: S3, SFTP and remote Borg do, unless the
/// owner says otherwise.
pub fn is_offsite(row: &StorageRow) -> bool {
    row.offsite.unwrap_or_else(|| location_of(row).is_ok_and(|location| is_remote(&location)))
}

/// Whether the location is reached over the network.
pub fn is_remote(location: &StorageLocation) -> bool {
    address(location).is_some()
}
