//! Why a backup is kept or deleted: as data, and as text for users.
//!
//! A *class* is a set of backups that the rules count together, such as those of one schedule.

use jiff::civil;
use mainstay_model::{BackupId, GroupBackupId, StorageId, Time, retention::Gfs};
use std::fmt;

/// Why retention keeps a backup.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum KeepReason {
    Running,
    /// Its deletion is announced already.
    Leaving,
    /// Its cluster is in the recycle bin, until this time or until a user deletes it.
    Bin(Option<Time>),
    Pinned,
    InUse,
    /// It is the final backup of a deleted cluster, kept until this time or until it is deleted.
    Final(Option<Time>),
    /// It has not expired. `days` is its whole retention, if that is a whole number of days.
    Until {
        until: Time,
        days: Option<i64>,
    },
    /// It is one of this many newest backups of its class.
    KeepLast(u32),
    /// It is one of this many newest failed backups of its class.
    KeepLastFailed(u32),
    /// It is the newest backup of its period, and this many such periods are kept.
    Generation(Period, u32),
    /// It and the newer kept backups of its class fit into this size.
    MaxBytes(u64),
    /// It has no rules, and so stays until a user deletes it.
    NoRule,
    NewestGood,
    /// It is the newest good backup that passed a restore test.
    NewestDrilled,
    /// It is suspicious or lacks a copy, but is newer than every good backup.
    NewestDoubtful,
    /// It is one of this many newest good backups of the cluster.
    MinKeep(u32),
    /// It is one of this many last backups of a disabled or deleted schedule.
    LastOfIdle(u32),
    /// Point-in-time recovery since this time needs it.
    Window(Time),
    /// A storage does not allow its deletion before this time.
    Locked(Time),
    /// This kept backup depends on it.
    NeededBy(BackupId),
    /// Another member's backup in this group backup is kept.
    PartOf(GroupBackupId),
    /// The content of this storage differs from Mainstay's list of backups.
    Suspended(StorageId),
    /// The latest restore test failed, so nothing is deleted.
    Frozen,
    /// The clock is not trusted, for this reason, so nothing is deleted.
    Clock(&'static str),
}

impl fmt::Display for KeepReason {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.describe(None))
    }
}

fn schedule_suffix(schedule: Option<&str>) -> String {
    schedule.map(|name| format!(" of schedule {name}")).unwrap_or_default()
}

impl KeepReason {
    /// The rule that keeps a backup until a time, without that time. `None` for other reasons.
    pub fn rule(&self, schedule: Option<&str>) -> Option<String> {
        match self {
            KeepReason::Until { days: Some(1), .. } => {
                Some(format!("1 day{}", schedule_suffix(schedule)))
            }
            KeepReason::Until { days: Some(days), .. } => {
                Some(format!("{days} days{}", schedule_suffix(schedule)))
            }
            KeepReason::Bin(Some(_)) => Some("in the recycle bin".into()),
            KeepReason::Final(Some(_)) => Some("final".into()),
            _ => None,
        }
    }

    /// The text for users. `schedule` is the name of the schedule whose rule it is.
    pub fn describe(&self, schedule: Option<&str>) -> String {
        if let Some((rule, until)) = self.rule(schedule).zip(self.until()) {
            return format!("{rule}, until {until}");
        }
        let suffix = schedule_suffix(schedule);
        match self {
            KeepReason::Until { until, .. } => format!("kept until {until}"),
            KeepReason::KeepLast(n) => format!("one of the newest {n}{suffix}"),
            KeepReason::KeepLastFailed(n) => format!(
                "one of the newest {n} failed{suffix}: kept so that you can investigate the failure"
            ),
            KeepReason::Generation(period, n) => {
                format!("newest of its {}{suffix}, {n} of them are kept", period.noun())
            }
            KeepReason::MaxBytes(n) => format!("within the newest {n} bytes{suffix}"),

            KeepReason::MinKeep(n) => {
                format!("one of the newest {n} good backups, which are always kept")
            }
            KeepReason::LastOfIdle(n) => {
                format!("one of the last {n} of a schedule that no longer runs")
            }
            KeepReason::Window(from) => {
                format!("base backup for point-in-time recovery since {from}")
            }
            KeepReason::Locked(until) => {
                format!("locked until {until}; its storage does not allow deleting it before then")
            }
            KeepReason::NeededBy(child) => format!("needed by {child}"),
            KeepReason::PartOf(group) => {
                format!("part of group backup {group}, which is kept as a whole")
            }
            KeepReason::Clock(why) => format!("nothing is deleted now: {why}"),
            other => other.fixed_text().into(),
        }
    }

    /// The texts without a number or a name. `describe` handles all other reasons first, so the
    /// last arm is reached only by `NoRule`.
    fn fixed_text(&self) -> &'static str {
        match self {
            KeepReason::Running => "running",
            KeepReason::Leaving => "being deleted",
            KeepReason::Bin(_) => "in the recycle bin, until deleted",
            KeepReason::Pinned => "pinned: kept until unpinned",
            KeepReason::InUse => "in use right now",
            KeepReason::Final(_) => "final: kept until deleted",
            KeepReason::NewestGood => "newest good backup",
            KeepReason::NewestDrilled => "newest backup that passed a restore test",
            KeepReason::NewestDoubtful => {
                "newest backup that can be restored, although it is suspicious"
            }
            KeepReason::Frozen => {
                "nothing is deleted until a restore test passes: the last one failed"
            }
            KeepReason::Suspended(_) => {
                "deletions are suspended: the backups in its storage do not match Mainstay's list"
            }
            _ => "kept until deleted",
        }
    }

    /// Until when the backup is kept, if the reason depends on time.
    pub fn until(&self) -> Option<Time> {
        match self {
            KeepReason::Until { until, .. } | KeepReason::Locked(until) => Some(*until),
            KeepReason::Bin(until) | KeepReason::Final(until) => *until,
            _ => None,
        }
    }
}

/// Why a backup is deleted: all rules that applied, and no longer keep it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct DeleteReason {
    pub until: Option<Time>,
    pub keep_last: Option<u32>,
    /// Whether the backup had hourly to yearly (grandfather-father-son) rules.
    pub gfs: bool,
    pub max_bytes: Option<u64>,
    /// Whether it is a failed backup, to which `gfs` and `max_bytes` do not apply.
    pub failed: bool,
}

impl fmt::Display for DeleteReason {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let qualifier = if self.failed { " failed" } else { "" };
        let mut parts: Vec<String> = Vec::new();
        parts.extend(self.until.map(|t| format!("it expired at {t}")));
        parts.extend(self.keep_last.map(|n| format!("it is not one of the newest {n}{qualifier}")));
        if self.gfs && !self.failed {
            parts.push("no hourly, daily, weekly, monthly or yearly rule keeps it".into());
        }
        if !self.failed {
            parts.extend(self.max_bytes.map(|n| format!("it exceeds the newest {n} bytes")));
        }
        if parts.is_empty() {
            parts.push("the time to investigate the failure is over".into());
        }
        f.write_str(&parts.join(", and "))
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Period {
    Hour,
    Day,
    Week,
    Month,
    Year,
}

impl Period {
    pub const ALL: [Period; 5] =
        [Period::Hour, Period::Day, Period::Week, Period::Month, Period::Year];

    pub fn noun(self) -> &'static str {
        match self {
            Period::Hour => "hour",
            Period::Day => "day",
            Period::Week => "week",
            Period::Month => "month",
            Period::Year => "year",
        }
    }

    /// For how many of these periods the rules keep a backup.
    pub fn count(self, gfs: Gfs) -> u32 {
        match self {
            Period::Hour => gfs.hourly,
            Period::Day => gfs.daily,
            Period::Week => gfs.weekly,
            Period::Month => gfs.monthly,
            Period::Year => gfs.yearly,
        }
    }

    /// A number that identifies the hour, day, week, month or year that the time is in, such as
    /// 20261130 for a day. Weeks start on Monday, as in ISO 8601.
    pub(super) fn key(self, local_time: civil::DateTime) -> i64 {
        let date = local_time.date();
        let year = i64::from(date.year());
        let month = i64::from(date.month());
        let day = i64::from(date.day());
        match self {
            Period::Hour => ((year * 100 + month) * 100 + day) * 100 + i64::from(local_time.hour()),
            Period::Day => (year * 100 + month) * 100 + day,
            Period::Week => {
                let week = date.iso_week_date();
                i64::from(week.year()) * 100 + i64::from(week.week())
            }
            Period::Month => year * 100 + month,
            Period::Year => year,
        }
    }
}
