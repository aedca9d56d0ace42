//! Alert thresholds. Each can be set for a project and for a cluster; the cluster's value wins.

use crate::{Error, Result, amount, error::sanitize};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// An alert threshold that users can set. `ALL` has the default and the description of each.
#[derive(
    Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, utoipa::ToSchema,
)]
#[serde(rename_all = "snake_case")]
pub enum Threshold {
    /// The disk usage for the first alert.
    DiskPercent,
    /// The disk usage for the second alert.
    DiskCriticalPercent,
    CpuPercent,
    MemoryPercent,
    /// How long CPU or memory usage must stay above its threshold.
    UsageMinutes,
    LagBytes,
    LagSeconds,
    /// How long replication lag must stay above its threshold.
    LagMinutes,
    /// How long a transaction may be open.
    TransactionMinutes,
    /// How long a session may wait for a lock.
    LockWaitMinutes,
    /// How long a transaction may stay prepared.
    PreparedMinutes,
    /// How many days before a certificate expires the alert is raised.
    CertificateDays,
}

/// The definition of a threshold: its name, default, allowed range and description.
pub struct ThresholdSpec {
    /// The threshold that this defines.
    pub threshold: Threshold,
    /// The name in the API and the CLI, such as `disk_percent`. Its last word is the unit.
    pub name: &'static str,
    /// The value if none is set, in the unit that ends `name`.
    pub default: u64,
    /// The lowest value that can be set, in the unit that ends `name`.
    pub min: u64,
    /// The highest value that can be set, in the unit that ends `name`.
    pub max: u64,
    /// Describes for users what this alert threshold measures, and in which unit.
    pub description: &'static str,
}

impl ThresholdSpec {
    /// Reads `80%`, `64MB` or `2h` as a number in the unit that ends the threshold's name.
    pub fn parse_with_unit(&self, text: &str) -> Option<u64> {
        let duration = |unit: u64| {
            amount::parse_duration(text).filter(|ms| ms.is_multiple_of(unit)).map(|ms| ms / unit)
        };
        text.trim().parse().ok().or_else(|| match self.name.rsplit('_').next()? {
            "percent" => text.trim().strip_suffix('%')?.trim_end().parse().ok(),
            "bytes" => amount::parse_size(text),
            "seconds" => duration(1000),
            "minutes" => duration(60_000),
            "days" => duration(86_400_000),
            _ => None,
        })
    }
}

const fn spec(
    threshold: Threshold,
    name: &'static str,
    default: u64,
    (min, max): (u64, u64),
    description: &'static str,
) -> ThresholdSpec {
    ThresholdSpec { threshold, name, default, min, max, description }
}

/// The definitions of all alert thresholds, in display order.
pub const ALL: [ThresholdSpec; 12] = [
    spec(
        Threshold::DiskPercent,
        "disk_percent",
        80,
        (1, 100),
        "Disk usage for the first alert, in percent",
    ),
    spec(
        Threshold::DiskCriticalPercent,
        "disk_critical_percent",
        95,
        (1, 100),
        "Disk usage for the second alert, in percent",
    ),
    spec(Threshold::CpuPercent, "cpu_percent", 90, (1, 100), "CPU usage of the host, in percent"),
    spec(
        Threshold::MemoryPercent,
        "memory_percent",
        90,
        (1, 100),
        "Memory usage of the host without caches, in percent",
    ),
    spec(
        Threshold::UsageMinutes,
        "usage_minutes",
        15,
        (1, 1440),
        "How long CPU or memory usage must stay above the threshold, in minutes",
    ),
    spec(
        Threshold::LagBytes,
        "lag_bytes",
        16 << 20,
        (1, 1 << 50),
        "Replication lag of a replica, in bytes",
    ),
    spec(
        Threshold::LagSeconds,
        "lag_seconds",
        60,
        (1, 86_400),
        "Replication lag of a replica, in seconds",
    ),
    spec(
        Threshold::LagMinutes,
        "lag_minutes",
        5,
        (1, 1440),
        "How long the replication lag must last, in minutes",
    ),
    spec(
        Threshold::TransactionMinutes,
        "transaction_minutes",
        60,
        (1, 43_200),
        "How long a transaction may be open, in minutes",
    ),
    spec(
        Threshold::LockWaitMinutes,
        "lock_wait_minutes",
        2,
        (1, 43_200),
        "How long a session may wait for a lock, in minutes",
    ),
    spec(
        Threshold::PreparedMinutes,
        "prepared_minutes",
        5,
        (1, 43_200),
        "How long a transaction may stay prepared, in minutes",
    ),
    spec(
        Threshold::CertificateDays,
        "certificate_days",
        14,
        (1, 365),
        "How many days before a certificate expires",
    ),
];

/// The alert thresholds that were set for one project or cluster, with their values.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(transparent)]
pub struct Thresholds(BTreeMap<Threshold, u64>);

impl Threshold {
    /// The threshold's name, default, allowed range and description.
    pub fn spec(self) -> &'static ThresholdSpec {
        // A test checks that `ALL` has every threshold.
        ALL.iter().find(|row| row.threshold == self).unwrap_or(&ALL[0])
    }

    /// The definition of the threshold with this name. An error lists the valid names.
    pub fn parse(name: &str) -> Result<&'static ThresholdSpec> {
        ALL.iter().find(|row| row.name == name).ok_or_else(|| {
            let known: Vec<_> = ALL.iter().map(|row| row.name).collect();
            Error::invalid(
                "thresholds",
                format!(
                    "\"{}\" is not a threshold; available thresholds: {}",
                    sanitize(name),
                    known.join(", ")
                ),
            )
        })
    }
}

impl Thresholds {
    /// The value that was set. `None` if it is inherited or the default applies.
    pub fn get(&self, threshold: Threshold) -> Option<u64> {
        self.0.get(&threshold).copied()
    }

    /// Sets a threshold by name, after checking its range. `None` unsets it, so that the inherited
    /// value or the default applies.
    pub fn set(&mut self, name: &str, value: Option<u64>) -> Result<()> {
        let row = Threshold::parse(name)?;
        match value {
            None => drop(self.0.remove(&row.threshold)),
            Some(n) if (row.min..=row.max).contains(&n) => drop(self.0.insert(row.threshold, n)),
            Some(n) => {
                return Err(Error::invalid(
                    "thresholds",
                    format!("{name}={n} is out of range; it must be {} to {}", row.min, row.max),
                ));
            }
        }
        Ok(())
    }

    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// The effective values of all thresholds: those of `self`, else those of `outer`, else the
    /// defaults.
    pub fn inheriting_from(&self, outer: &Thresholds) -> Thresholds {
        let value = |row: &ThresholdSpec| {
            (
                row.threshold,
                self.get(row.threshold).or(outer.get(row.threshold)).unwrap_or(row.default),
            )
        };
        Thresholds(ALL.iter().map(value).collect())
    }

    /// The value that was set, or else the default.
    pub fn get_or_default(&self, threshold: Threshold) -> u64 {
        self.get(threshold).unwrap_or(threshold.spec().default)
    }

    /// The values that were set, by the name of their threshold.
    pub fn by_name(&self) -> BTreeMap<String, u64> {
        self.0
            .iter()
            .map(|(threshold, value)| (threshold.spec().name.to_string(), *value))
            .collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn values_can_have_units() {
        for (name, text, value) in [
            ("disk_percent", "85%", Some(85)),
            ("lag_bytes", "64Mi", Some(64 << 20)),
            ("lag_seconds", "2m", Some(120)),
            ("lag_minutes", "2h", Some(120)),
            ("lag_minutes", "7", Some(7)),
            ("certificate_days", "2w", Some(14)),
            ("lag_minutes", "90s", None),
            ("disk_percent", "5GB", None),
        ] {
            assert_eq!(
                Threshold::parse(name).unwrap().parse_with_unit(text),
                value,
                "{name}={text}"
            );
        }
    }

    #[test]
    fn the_list_has_each_by_its_name() {
        for row in &ALL {
            assert_eq!(
                (serde_json::to_value(row.threshold).unwrap(), row.threshold.spec().name),
                (row.name.into(), row.name)
            );
            assert!((row.min..=row.max).contains(&row.default), "{}", row.name);
        }
    }

    #[test]
    fn a_clusters_value_wins_over_its_projects() {
        let set = |pairs: &[(&str, u64)]| {
            let mut all = Thresholds::default();
            pairs.iter().for_each(|(name, value)| all.set(name, Some(*value)).unwrap());
            all
        };
        let cluster = set(&[("disk_percent", 70)]);
        let project = set(&[("disk_percent", 60), ("disk_critical_percent", 90)]);
        let all = cluster.inheriting_from(&project);
        assert_eq!(
            (
                all.get_or_default(Threshold::DiskPercent),
                all.get_or_default(Threshold::DiskCriticalPercent)
            ),
            (70, 90)
        );
        assert_eq!(
            Thresholds::default()
                .inheriting_from(&Thresholds::default())
                .get_or_default(Threshold::DiskPercent),
            80
        );
    }

    #[test]
    fn what_cannot_be_is_refused() {
        let mut all = Thresholds::default();
        for (name, value) in [("disk_percent", 0), ("disk_percent", 101), ("Disk", 5)] {
            assert_eq!(
                all.set(name, Some(value)).unwrap_err().field.as_deref(),
                Some("thresholds"),
                "{name}={value}"
            );
        }
        assert!(all.set("disk_percent", None).is_ok());
        assert!(all.is_empty());
    }
}
