//! Applies the retention rules to backups that are counted together (a `Class`) and have the same
//! state (a `RetentionStatus`).
//!
//! `gfs` (grandfather-father-son) keeps the newest backup of each of the last hours, days, weeks,
//! months and years. A *bucket* is one such period, for example one calendar day.

use crate::backups::retention::reasons::{DeleteReason, KeepReason, Period};
use jiff::{Timestamp, civil, tz::TimeZone};
use mainstay_model::{
    BackupId, GroupBackupId, ScheduleId, StorageId, Time,
    backup::BackupKind,
    retention::{Gfs, KEEP_FAILED_DAYS, Retention},
};

/// What retention knows about a copy.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CopyItem {
    pub storage: StorageId,
    /// Whether it is verified, even if its deletion is announced.
    pub good: bool,
    /// Set if its deletion is announced: until then it can be cancelled.
    pub leaving: Option<Time>,
    /// `None` keeps the copy as long as its backup.
    pub until: Option<Time>,
    /// The storage does not allow its deletion before this time.
    pub locked: Option<Time>,
    /// Whether it is on the same disk as the data, and so may never be left as the only copy.
    pub is_on_data_disk: bool,
}

impl CopyItem {
    /// Whether the copy's own retention has ended, or its deletion is announced already.
    pub(crate) fn is_expired(&self, now: Time) -> bool {
        self.leaving.is_some() || self.until.is_some_and(|t| t <= now)
    }
}

/// Backups that are counted together.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Class {
    Schedule(ScheduleId),
    Manual,
    /// Made after a replica became the primary.
    Promotion,
    /// Made before a restore or another change that replaces data.
    PreRestore,
    /// Made before the cluster was deleted.
    Final,
    /// Made by a schedule that was deleted.
    Orphaned,
}

impl Class {
    pub fn of(kind: BackupKind, schedule: Option<&ScheduleId>) -> Class {
        match (kind, schedule) {
            (BackupKind::Scheduled, Some(id)) => Class::Schedule(id.clone()),
            (BackupKind::Scheduled, None) => Class::Orphaned,
            (BackupKind::Manual, _) => Class::Manual,
            (BackupKind::Promotion, _) => Class::Promotion,
            (BackupKind::PreRestore, _) => Class::PreRestore,
            (BackupKind::Final, _) => Class::Final,
        }
    }

    pub fn schedule(&self) -> Option<&ScheduleId> {
        match self {
            Class::Schedule(id) => Some(id),
            _ => None,
        }
    }
}

/// The state of a backup. The rules count the backups of each state separately, and only good ones
/// count towards the minimum.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum RetentionStatus {
    Good,
    /// Can be restored, but a copy failed or its size is suspicious.
    Doubtful,
    Failed,
    Running,
    /// Its deletion is announced.
    Leaving,
}

/// The rules that keep a backup. Without any, it is kept until a user deletes it.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Rules {
    pub until: Option<Time>,
    pub keep_last: Option<u32>,
    pub gfs: Option<Gfs>,
    pub max_bytes: Option<u64>,
}

impl Rules {
    /// The rules of `retention` for a backup made at `created_at`.
    pub fn of(retention: &Retention, created_at: Time) -> Rules {
        let until = retention.days.map(|d| created_at.plus_days(d));
        Rules {
            until,
            keep_last: retention.keep_last,
            gfs: retention.gfs,
            max_bytes: retention.max_bytes,
        }
    }

    pub fn until(time: Option<Time>) -> Rules {
        Rules { until: time, ..Rules::default() }
    }

    pub fn is_empty(&self) -> bool {
        *self == Rules::default()
    }
}

/// What retention knows about a backup.
#[derive(Debug, Clone)]
pub struct RetentionItem {
    pub id: BackupId,
    pub class: Class,
    pub status: RetentionStatus,
    /// Whether it passed a restore test.
    pub drilled: bool,
    pub created_at: Time,
    pub bytes: u64,
    /// The backup that this one depends on.
    pub parent: Option<BackupId>,
    /// The group backup that it is part of, if that can be restored completely.
    pub group: Option<GroupBackupId>,
    pub rules: Rules,
    /// The storages with a snapshot of it.
    pub storages: Vec<StorageId>,
    /// Its good copies, including those whose deletion is announced.
    pub copies: Vec<CopyItem>,
}

impl RetentionItem {
    /// Whether the backup is good, and depends on no other one.
    pub fn is_full(&self) -> bool {
        self.status == RetentionStatus::Good && self.parent.is_none()
    }

    pub fn is_final(&self) -> bool {
        self.class == Class::Final
    }

    pub(super) fn delete_reason(&self) -> DeleteReason {
        let Rules { until, keep_last, gfs, max_bytes } = self.rules;
        DeleteReason {
            until,
            keep_last,
            gfs: gfs.is_some(),
            max_bytes,
            failed: self.status == RetentionStatus::Failed,
        }
    }
}

/// The reason to keep each of `items`, which are of one class and status, newest first. Backups
/// that are not kept do not count, so it makes no difference whether they are already deleted.
pub(crate) fn apply(
    items: &[&RetentionItem],
    status: RetentionStatus,
    time_zone: Option<&str>,
    now: Time,
) -> Vec<Option<KeepReason>> {
    let mut zone = Zone::new(time_zone);
    let uses_generations = items.iter().any(|i| i.rules.gfs.is_some());
    let mut buckets = Buckets::default();
    let mut kept_count = 0u32;
    let mut kept_bytes = 0u64;
    let mut reasons = Vec::with_capacity(items.len());
    for item in items {
        // The position and the total size that the backup would have among the kept ones.
        let rank = kept_count.saturating_add(1);
        let total_bytes = kept_bytes.saturating_add(item.bytes);
        let item_buckets =
            uses_generations.then(|| buckets.buckets_of(zone.local_time(item.created_at)));
        let why = match status {
            RetentionStatus::Failed => reason_for_failed(item, rank, now),
            _ => reason_for_good(item, rank, total_bytes, item_buckets.as_ref(), now),
        };
        if why.is_some() {
            kept_count = rank;
            kept_bytes = total_bytes;
            if let Some(item_buckets) = &item_buckets {
                buckets.mark_used(item_buckets);
            }
        }
        reasons.push(why);
    }
    reasons
}

fn keep_until_expiry(item: &RetentionItem, now: Time) -> Option<KeepReason> {
    item.rules
        .until
        .filter(|t| *t > now)
        .map(|until| KeepReason::Until { until, days: whole_days(item.created_at, until) })
}

/// The number of days, if it is a whole one.
fn whole_days(from: Time, until: Time) -> Option<i64> {
    const DAY: i64 = 86_400_000_000;
    let span = until.micros().saturating_sub(from.micros());
    (span > 0 && span % DAY == 0).then_some(span / DAY)
}

fn within_keep_last(item: &RetentionItem, rank: u32) -> Option<u32> {
    item.rules.keep_last.filter(|n| rank <= *n)
}

/// The first rule that keeps a backup that has not failed. `rank` counts from 1, and `bytes`
/// includes the newer backups that are kept.
fn reason_for_good(
    item: &RetentionItem,
    rank: u32,
    bytes: u64,
    item_buckets: Option<&PeriodBuckets>,
    now: Time,
) -> Option<KeepReason> {
    if item.rules.is_empty() {
        return Some(KeepReason::NoRule);
    }
    keep_until_expiry(item, now)
        .or_else(|| within_keep_last(item, rank).map(KeepReason::KeepLast))
        .or_else(|| {
            item.rules
                .gfs
                .zip(item_buckets)
                .and_then(|(gfs, item_buckets)| keep_by_generation(gfs, item_buckets))
        })
        .or_else(|| item.rules.max_bytes.filter(|most| bytes <= *most).map(KeepReason::MaxBytes))
}

/// Returns the reason if an hourly, daily or longer rule keeps the backup. The longest period wins.
fn keep_by_generation(gfs: Gfs, item_buckets: &PeriodBuckets) -> Option<KeepReason> {
    let fits =
        |(period, bucket): (Period, &Bucket)| bucket.is_new && bucket.ordinal < period.count(gfs);
    let found = Period::ALL.into_iter().zip(&item_buckets.0).rev().find(|pair| fits(*pair));
    found.map(|(period, _)| KeepReason::Generation(period, period.count(gfs)))
}

/// The first rule that keeps a failed backup. Size limits and periods do not apply to it: with only
/// such rules, it is kept for [`KEEP_FAILED_DAYS`].
fn reason_for_failed(item: &RetentionItem, rank: u32, now: Time) -> Option<KeepReason> {
    if item.rules.is_empty() {
        return Some(KeepReason::NoRule);
    }
    let keep_for_investigation = || {
        let until = item.created_at.plus_days(KEEP_FAILED_DAYS);
        let has_no_applicable_rule = item.rules.until.is_none() && item.rules.keep_last.is_none();
        (has_no_applicable_rule && until > now)
            .then_some(KeepReason::Until { until, days: Some(KEEP_FAILED_DAYS) })
    };
    keep_until_expiry(item, now)
        .or_else(|| within_keep_last(item, rank).map(KeepReason::KeepLastFailed))
        .or_else(keep_for_investigation)
}

/// A time zone, loaded when it is first needed. An unknown one is replaced by UTC, which only
/// shifts the days.
struct Zone<'a> {
    name: Option<&'a str>,
    zone: Option<TimeZone>,
}

impl<'a> Zone<'a> {
    fn new(name: Option<&'a str>) -> Self {
        Zone { name, zone: None }
    }

    fn local_time(&mut self, time: Time) -> civil::DateTime {
        let look_up = || self.name.and_then(|n| TimeZone::get(n).ok()).unwrap_or(TimeZone::UTC);
        let zone = self.zone.get_or_insert_with(look_up);
        zone.to_datetime(
            Timestamp::from_microsecond(time.micros()).unwrap_or(Timestamp::UNIX_EPOCH),
        )
    }
}

/// The buckets of the backup that was kept last, in the order of `Period::ALL`. Backups are visited
/// from the newest to the oldest, so no earlier bucket can come up again.
#[derive(Default)]
struct Buckets([Option<Bucket>; 5]);

#[derive(Clone, Copy)]
struct Bucket {
    /// Identifies the hour, day, week, month or year: see `Period::key`.
    key: i64,
    /// The number of newer buckets that have a kept backup.
    ordinal: u32,
    /// Whether no newer backup in this bucket is kept.
    is_new: bool,
}

/// The bucket of a backup in each period.
struct PeriodBuckets([Bucket; 5]);

impl Buckets {
    fn buckets_of(&self, local_time: civil::DateTime) -> PeriodBuckets {
        PeriodBuckets(std::array::from_fn(|at| {
            let key = Period::ALL[at].key(local_time);
            match self.0[at] {
                Some(last) if last.key == key => Bucket { is_new: false, ..last },
                last => Bucket { key, ordinal: last.map_or(0, |l| l.ordinal + 1), is_new: true },
            }
        }))
    }

    fn mark_used(&mut self, item_buckets: &PeriodBuckets) {
        self.0 = item_buckets.0.map(Some);
    }
}
