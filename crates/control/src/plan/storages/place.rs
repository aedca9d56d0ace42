//! Reads a storage's place from its row.

use mainstay_drivers::storage::Place;
use mainstay_model::{Error, Result, Time};
use mainstay_store::storages::StorageRow;

pub fn place_of(row: &StorageRow) -> Result<Place> {
    serde_json::from_value(row.place.clone()).map_err(Error::internal)
}

/// The time of a storage that shows its bucket as it was.
pub fn as_of(row: &StorageRow) -> Option<Time> {
    place_of(row).ok()?.as_of()
}

pub fn takes_backups(row: &StorageRow) -> bool {
    row.followed_by.is_none() && as_of(row).is_none()
}
