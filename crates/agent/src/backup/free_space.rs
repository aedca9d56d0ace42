//! Checks before a backup whether a storage has enough free space. Otherwise a backup would load
//! the database for nothing and fill the storage.
//!
//! The estimate is deliberately low. A storage that turns out to be too small refuses a write, but
//! one that is skipped by mistake has no backup.

use mainstay_model::{Error, ErrorCode, ErrorKind};

/// The free space that is always needed, for the repository's own files and for other writers.
const MIN_FREE_BYTES: u64 = 64 << 20;

/// Estimates the free space that a backup needs. `expected` comes from earlier backups. The first
/// backup needs half of the data's size, as it is compressed, or nothing with reflinks.
pub(crate) fn needed_bytes(expected: Option<u64>, data_bytes: u64, uses_reflinks: bool) -> u64 {
    let first_backup = if uses_reflinks { 0 } else { data_bytes / 2 };
    expected.unwrap_or(first_backup).saturating_add(MIN_FREE_BYTES)
}

pub(crate) fn no_space_error(storage: &str, free: u64, needed: u64) -> Error {
    let mib = |bytes: u64| bytes.div_ceil(1 << 20);
    let message = format!(
        "storage {storage} has {} MiB free, but at least {} MiB are needed; nothing was written. Delete backups there, enlarge it, or \
         choose another storage",
        free >> 20,
        mib(needed)
    );
    Error::new(ErrorKind::NoSpace, ErrorCode::NoRoom, message)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_a_backup_needs() {
        const MIB: u64 = 1 << 20;
        for (expected, data_bytes, uses_reflinks, wanted) in [
            (None, 0, false, 64),
            (None, 1000, false, 564),
            (None, 1000, true, 64),
            (Some(0), 1000, false, 64),
            (Some(10), 1000, false, 74),
            (Some(10), 1000, true, 74),
        ] {
            assert_eq!(
                needed_bytes(expected.map(|n| n * MIB), data_bytes * MIB, uses_reflinks),
                wanted * MIB,
                "{expected:?} {data_bytes} {uses_reflinks}"
            );
        }
        assert_eq!(needed_bytes(Some(u64::MAX), 0, false), u64::MAX);
    }

    #[test]
    fn it_says_which_storage_what_it_has_and_what_to_do() {
        let e = no_space_error("cloud", 10 << 20, (70 << 20) + 1);
        assert!(!e.is_transient());
        assert!(e.kind == ErrorKind::NoSpace);
        assert!(
            e.message.starts_with("storage cloud has 10 MiB free, but at least 71 MiB are needed"),
            "{}",
            e.message
        );
    }
}
