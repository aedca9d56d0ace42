//! Measures how long retention takes to decide which of a million backups of ten thousand clusters
//! to keep, as one hourly run does.
//!
//! `cargo run --release -p mainstay-control --example retention`
use mainstay_control::plan::backups::retention::{
    Class, Clock, DeletionBlockers, Policy, RetentionItem, RetentionStatus, Rules, ScheduleInfo,
    plan,
};
use mainstay_model::{
    BackupId, ScheduleId, StorageId, Time,
    retention::{Gfs, Retention},
};
use std::{collections::BTreeMap, time::Instant};

const CLUSTERS: usize = 10_000;
const BACKUPS_PER_CLUSTER: i64 = 100;

/// Builds the policy and the daily backups of one cluster. Every 10th backup is manual, every 17th
/// has failed, and every 7th had a restore test.
fn cluster(now: Time, storage: &StorageId) -> (Policy, Vec<RetentionItem>) {
    let schedule = ScheduleId::new();
    let schedule_info =
        ScheduleInfo { name: "default".into(), time_zone: "Europe/Berlin".into(), enabled: true };
    let gfs = Gfs { daily: 7, weekly: 4, monthly: 12, ..Gfs::default() };
    let rules = Retention { days: Some(30), gfs: Some(gfs), ..Retention::default() };
    let item = |n: i64| {
        let created_at = now.plus_days(-n);
        let manual = n % 10 == 0;
        RetentionItem {
            id: BackupId::new(),
            class: if manual { Class::Manual } else { Class::Schedule(schedule.clone()) },
            status: if n % 17 == 0 { RetentionStatus::Failed } else { RetentionStatus::Good },
            drilled: n % 7 == 0,
            created_at,
            bytes: 1 << 30,
            parent: None,
            group: None,
            rules: if manual {
                Rules::of(&Retention::from_days(7), created_at)
            } else {
                Rules::of(&rules, created_at)
            },
            storages: vec![storage.clone()],
            copies: vec![],
        }
    };
    let items = (0..BACKUPS_PER_CLUSTER).map(item).collect();
    (Policy { schedules: BTreeMap::from([(schedule, schedule_info)]), ..Policy::default() }, items)
}

fn main() {
    let now = Time::from_micros(1_795_000_000_000_000);
    let storage = StorageId::new();
    let clusters: Vec<_> = (0..CLUSTERS).map(|_| cluster(now, &storage)).collect();
    let begun = Instant::now();
    let mut kept = 0;
    let mut gone = 0;
    for (policy, items) in &clusters {
        let plan =
            plan(policy, items, &DeletionBlockers::default(), Clock { now, last: Some(now) });
        (kept, gone) = (kept + plan.keep.len(), gone + plan.delete.len());
    }
    println!(
        "{} backups of {CLUSTERS} clusters in {:?}: {kept} kept, {gone} to go",
        kept + gone,
        begun.elapsed()
    );
}
