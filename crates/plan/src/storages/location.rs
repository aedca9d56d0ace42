//! Reads a storage's location from its row.

use mainstay_drivers::storage::StorageLocation;
use mainstay_model::{Error, Result, Time, host_name};
use mainstay_store::storages::StorageRow;

pub fn place_of(row: &StorageRow) -> Result<StorageLocation> {
    serde_json::from_value(row.place.clone()).map_err(Error::internal)
}

/// The host and port to connect to.
pub fn address(place: &StorageLocation) -> Option<(String, u16)> {
    let (url, default) = match place {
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
    place_of(row).ok()?.as_of()
}

pub fn takes_backups(row: &StorageRow) -> bool {
    row.followed_by.is_none() && as_of(row).is_none()
}

/// Whether the storage survives the loss of this machine: S3, SFTP and remote Borg do, unless the
/// owner says otherwise.
pub fn is_offsite(row: &StorageRow) -> bool {
    row.offsite.unwrap_or_else(|| place_of(row).is_ok_and(|place| is_remote(&place)))
}

/// Whether the place is reached over the network.
pub fn is_remote(place: &StorageLocation) -> bool {
    address(place).is_some()
}
