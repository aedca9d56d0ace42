//! Limits on the load that backups put on a storage.

use crate::{Error, Result};
use serde::{Deserialize, Serialize};

/// The limits of one storage. `None` means unlimited.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct StorageLimits {
    /// The limit in bytes per second, for uploads and downloads together. `None` means unlimited.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub bandwidth: Option<u64>,
    /// The number of backups and copies that may be written to the storage at the same time.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub parallel: Option<u32>,
    /// How many times a month Mainstay may read a cluster's whole backup from the storage by
    /// itself, for integrity checks (scrubs) and restore tests together.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub read_budget: Option<u32>,
}

/// Below this minimum, a single request to a storage would take longer than servers wait for it.
const BANDWIDTH_RANGE: std::ops::RangeInclusive<u64> = 100_000..=1_000_000_000_000;
const PARALLEL_RANGE: std::ops::RangeInclusive<u32> = 1..=1000;

const READ_BUDGET_RANGE: std::ops::RangeInclusive<u32> = 0..=31;

/// The default limit on a new storage's automatic full reads per month: one if it is off-site, as
/// providers often charge for downloads, and no limit otherwise.
pub fn default_read_budget(is_offsite: bool) -> Option<u32> {
    is_offsite.then_some(1)
}

/// The command-line value that removes a limit.
pub const NO_LIMIT: &str = "none";

impl StorageLimits {
    /// An error if a limit is outside its allowed range.
    pub fn validate(&self) -> Result<()> {
        if self.bandwidth.is_some_and(|b| !BANDWIDTH_RANGE.contains(&b)) {
            return Err(Error::invalid(
                "bandwidth",
                "the bandwidth must be 100 kB/s to 1 TB/s (100000 to 1000000000000 bytes per second)",
            ));
        }
        if self.read_budget.is_some_and(|n| !READ_BUDGET_RANGE.contains(&n)) {
            return Err(Error::invalid(
                "read_budget",
                "the read budget must be 0 to 31 full reads a month",
            ));
        }
        match self.parallel.is_some_and(|n| !PARALLEL_RANGE.contains(&n)) {
            true => {
                Err(Error::invalid("parallel", "the limit must be 1 to 1000 backups at a time"))
            }
            false => Ok(()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ranges_are_said() {
        let fails = |limits: StorageLimits| limits.validate().err().and_then(|e| e.field);
        assert_eq!(
            fails(StorageLimits { bandwidth: Some(99_999), ..StorageLimits::default() }).as_deref(),
            Some("bandwidth")
        );
        assert_eq!(
            fails(StorageLimits { parallel: Some(0), ..StorageLimits::default() }).as_deref(),
            Some("parallel")
        );
        assert_eq!(
            fails(StorageLimits { read_budget: Some(32), ..StorageLimits::default() }).as_deref(),
            Some("read_budget")
        );
        assert_eq!(
            fails(StorageLimits {
                bandwidth: Some(100_000),
                parallel: Some(1),
                read_budget: Some(0)
            }),
            None
        );
    }
}
