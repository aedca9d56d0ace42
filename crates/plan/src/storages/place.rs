//! Reads a storage's location from its row.

use mainstay_drivers::storage::Place;
use mainstay_model::{Error, Result, Time, host};
use mainstay_store::storages::StorageRow;

pub fn place_of(row: &StorageRow) -> Result<Place> {
    serde_json::from_value(row.place.clone()).map_err(Error::internal)
}

/// The host and port to connect to.
pub fn address(place: &Place) -> Option<(String, u16)> {
    let (url, default) = match place {
        Place::Local { .. } | Place::Snapshot { .. } => return None,
        Place::Sftp(p) => return Some((p.host.clone(), p.port)),
        Place::S3(p) => (&p.endpoint, if p.endpoint.starts_with("https://") { 443 } else { 80 }),
        Place::Borg(p) => (Some(&p.repository).filter(|r| r.starts_with("ssh://"))?, 22),
    };
    let (host, port) = host::with_port("host", host::of_url(url)).ok()?;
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
pub fn is_remote(place: &Place) -> bool {
    address(place).is_some()
}
