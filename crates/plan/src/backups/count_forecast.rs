//! Predicts how many backups a schedule keeps.

use crate::backups::{
    retention::{
        Class, Clock, DeletionBlockers, Policy, RetentionItem, RetentionStatus, Rules,
        ScheduleInfo, plan,
    },
    schedule::slots,
};
use mainstay_model::{BackupId, Result, ScheduleId, Time, retention::Retention, schedule::Timing};
use std::collections::{BTreeMap, HashSet};

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct CountForecast {
    /// The future time that the forecast is for.
    pub at: Time,
    /// The number of backups, if every run succeeds.
    pub backups: u64,
    /// When the oldest of these backups was made. `None` if there are none.
    pub oldest: Option<Time>,
}

/// Predicts which backups exist a year from now. Their size is unknown, so a size limit is ignored.
pub fn in_a_year(timing: &Timing, retention: &Retention, now: Time) -> Result<CountForecast> {
    let at = now.plus_days(365);
    // Invent a good backup for each run of the year, and apply the real retention planner to them.
    let schedule = ScheduleId::new();
    let info =
        ScheduleInfo { name: String::new(), time_zone: timing.time_zone.clone(), enabled: true };
    let item = |created_at: Time| RetentionItem {
        id: BackupId::new(),
        class: Class::Schedule(schedule.clone()),
        status: RetentionStatus::Good,
        drilled: false,
        created_at,
        bytes: 0,
        parent: None,
        group: None,
        rules: Rules::of(retention, created_at),
        storages: vec![],
        copies: vec![],
    };
    let items: Vec<RetentionItem> =
        slots(timing, now)?.take_while(|run| *run <= at).map(item).collect();
    let policy =
        Policy { schedules: BTreeMap::from([(schedule.clone(), info)]), ..Policy::default() };
    // Without the time of a previous run, retention would distrust the clock and keep everything.
    let clock = Clock { now: at, last: Some(at) };
    let kept = plan(&policy, &items, &DeletionBlockers::default(), clock).keep;
    let kept: HashSet<BackupId> = kept.into_iter().map(|(id, _)| id).collect();
    let oldest =
        items.iter().filter(|item| kept.contains(&item.id)).map(|item| item.created_at).min();
    Ok(CountForecast { at, backups: kept.len() as u64, oldest })
}

#[cfg(test)]
mod tests {
    use super::*;
    use mainstay_model::retention::Gfs;

    #[test]
    fn a_year_of_backups_comes_to_what_the_rules_keep() {
        let now = Time::from_micros(1_795_000_000_000_000);
        let daily = Timing::new(Timing::every_day(), [3].into(), "Europe/Berlin").unwrap();
        let gfs = Gfs { daily: 7, weekly: 4, monthly: 12, ..Gfs::default() };
        for (retention, backups, days) in [
            (Retention::from_days(7), 7, 7),
            (Retention::default(), 365, 365),
            (Retention { keep_last: Some(3), ..Retention::default() }, 3, 3),
            (Retention { gfs: Some(gfs), ..Retention::default() }, 21, 337),
        ] {
            let found = in_a_year(&daily, &retention, now).unwrap();
            let age = (found.at.micros() - found.oldest.unwrap().micros()) / 86_400_000_000;
            assert!(found.backups.abs_diff(backups) <= 2, "{retention:?}: {found:?}, {age} days");
            assert!((age - days).abs() <= 31, "{retention:?}: {found:?}, {age} days");
        }
    }
}
