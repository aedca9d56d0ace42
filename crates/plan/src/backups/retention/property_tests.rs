//! Property tests that every retention plan must pass.

use super::*;
use mainstay_model::retention::Gfs;
use proptest::{collection::vec, option, prelude::*, sample::subsequence};

const HOUR: i64 = 3_600_000_000;
const START: i64 = 1_790_000_000_000_000;
/// The fewest whole hours between two runs that make retention distrust the clock.
const MIN_LEAP_HOURS: i64 = MAX_CLOCK_JUMP_SECONDS / 3600 + 1;

fn now() -> Time {
    Time::from_micros(START + 1000 * HOUR)
}

fn clock() -> Clock {
    Clock { now: now(), last: Some(now().plus_seconds(-3600)) }
}

fn schedules() -> &'static [ScheduleId; 2] {
    static IDS: std::sync::OnceLock<[ScheduleId; 2]> = std::sync::OnceLock::new();
    IDS.get_or_init(|| [ScheduleId::new(), ScheduleId::new()])
}

fn storages() -> &'static [StorageId; 2] {
    static IDS: std::sync::OnceLock<[StorageId; 2]> = std::sync::OnceLock::new();
    IDS.get_or_init(|| [StorageId::new(), StorageId::new()])
}

/// The second schedule is disabled.
fn policy(min_keep: u32) -> Policy {
    let facts = |on| ScheduleInfo {
        name: "nightly".into(),
        time_zone: "Europe/Berlin".into(),
        enabled: on,
    };
    let schedules =
        [(schedules()[0].clone(), facts(true)), (schedules()[1].clone(), facts(false))].into();
    Policy { min_keep, schedules, ..Policy::default() }
}

fn class() -> impl Strategy<Value = Class> {
    prop_oneof![
        4 => Just(Class::Schedule(schedules()[0].clone())),
        2 => Just(Class::Schedule(schedules()[1].clone())),
        3 => Just(Class::Manual),
        1 => Just(Class::Promotion),
        1 => Just(Class::Final),
    ]
}

fn status() -> impl Strategy<Value = RetentionStatus> {
    prop_oneof![6 => Just(RetentionStatus::Good), 1 => Just(RetentionStatus::Doubtful), 2 => Just(RetentionStatus::Failed), 1 => Just(RetentionStatus::Running), 1 => Just(RetentionStatus::Leaving)]
}

fn gfs() -> impl Strategy<Value = Gfs> {
    (0u32..4, 0u32..4, 0u32..3, 0u32..3, 0u32..2).prop_map(
        |(hourly, daily, weekly, monthly, yearly)| Gfs { hourly, daily, weekly, monthly, yearly },
    )
}

fn rules() -> impl Strategy<Value = Rules> {
    let until = option::of((0i64..1100).prop_map(|h| Time::from_micros(START + h * HOUR)));
    (until, option::of(0u32..4), option::of(gfs()), option::of(0u64..300))
        .prop_map(|(until, keep_last, gfs, max_bytes)| Rules { until, keep_last, gfs, max_bytes })
}

/// A backup of any age and kind; some depend on an earlier one.
fn item() -> impl Strategy<Value = (RetentionItem, Option<prop::sample::Index>)> {
    let copies = subsequence(storages().to_vec(), 1..=2);
    let made = (class(), status(), any::<bool>(), 0i64..1000, 0u64..100, rules(), copies);
    let parent = option::weighted(0.25, any::<prop::sample::Index>());
    (made, parent).prop_map(|((class, status, drilled, hour, bytes, rules, storages), parent)| {
        let created_at = Time::from_micros(START + hour * HOUR);
        (
            RetentionItem {
                id: BackupId::new(),
                class,
                status,
                drilled,
                created_at,
                bytes,
                parent: None,
                rules,
                group: None,
                storages,
                copies: vec![],
            },
            parent,
        )
    })
}

fn catalogue(most: usize) -> impl Strategy<Value = Vec<RetentionItem>> {
    vec(item(), 0..most).prop_map(|mut made| {
        made.sort_by_key(|(i, _)| (i.created_at, i.id.clone()));
        let ids: Vec<BackupId> = made.iter().map(|(i, _)| i.id.clone()).collect();
        let parented = made.into_iter().enumerate().map(|(at, (mut item, parent))| {
            item.parent = parent.filter(|_| at > 0).map(|p| p.get(&ids[..at]).clone());
            item
        });
        parented.collect()
    })
}

fn planned(policy: &Policy, all: &[RetentionItem]) -> RetentionPlan {
    plan(policy, all, &DeletionBlockers::default(), clock())
}

fn good(all: &[RetentionItem]) -> impl Iterator<Item = &RetentionItem> {
    all.iter().filter(|i| i.status == RetentionStatus::Good)
}

fn without(all: &[RetentionItem], gone: &HashSet<&BackupId>) -> Vec<RetentionItem> {
    all.iter().filter(|i| !gone.contains(&i.id)).cloned().collect()
}

/// The latest by time and ID.
fn newest<'a>(items: impl Iterator<Item = &'a RetentionItem>) -> Option<&'a RetentionItem> {
    items.max_by_key(|i| (i.created_at, i.id.clone()))
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 400, failure_persistence: None, ..ProptestConfig::default() })]

    #[test]
    fn every_backup_is_decided_about_once(all in catalogue(40), min in 0u32..5) {
        let plan = planned(&policy(min), &all);
        let mut ids: Vec<_> = plan.keep.iter().map(|(id, _)| id).chain(plan.delete.iter().map(|(id, _)| id)).collect();
        ids.sort();
        let mut known: Vec<_> = all.iter().map(|i| &i.id).collect();
        known.sort();
        prop_assert_eq!(ids, known);
    }

    #[test]
    fn min_keep_good_full_backups_always_remain(all in catalogue(40), min in 0u32..5) {
        let plan = planned(&policy(min), &all);
        let going = plan.deleted_ids();
        let full: Vec<_> = all.iter().filter(|i| i.is_full()).collect();
        let left = full.iter().filter(|i| !going.contains(&i.id)).count();
        prop_assert!(left >= full.len().min(min.max(1) as usize), "{left} of {}", full.len());
    }

    #[test]
    fn the_newest_verified_and_the_newest_drilled_are_kept(all in catalogue(40), min in 0u32..3) {
        let plan = planned(&policy(min), &all);
        let kept = plan.kept();
        for wanted in [newest(good(&all)), newest(good(&all).filter(|i| i.drilled))].into_iter().flatten() {
            prop_assert!(kept.contains(&wanted.id));
        }
    }

    #[test]
    fn backups_that_are_not_good_never_cause_the_deletion_of_a_good_one(all in catalogue(40)) {
        let only_good: Vec<RetentionItem> = good(&all).cloned().collect();
        let plan_of_all = planned(&policy(2), &all);
        let plan_of_good = planned(&policy(2), &only_good);
        let deleted_of_all = plan_of_all.deleted_ids();
        let deleted_of_good = plan_of_good.deleted_ids();
        prop_assert!(
            deleted_of_all.iter().all(|id| deleted_of_good.contains(id) || only_good.iter().all(|i| &i.id != *id)),
            "a good backup is deleted because of backups that are not good"
        );
        // Backups that are not good keep a good one only if it is the parent of another backup.
        for id in deleted_of_good.difference(&deleted_of_all) {
            prop_assert!(all.iter().any(|i| i.parent.as_ref() == Some(*id)), "kept because of failures, although no backup needs it");
        }
    }

    #[test]
    fn a_parent_lives_while_any_child_does(all in catalogue(40)) {
        let plan = planned(&policy(1), &all);
        let going = plan.deleted_ids();
        for child in all.iter().filter(|i| !going.contains(&i.id)) {
            prop_assert!(child.parent.as_ref().is_none_or(|p| !going.contains(p)));
        }
    }

    #[test]
    fn a_window_keeps_the_base_before_its_start_and_the_log_since(all in catalogue(40), hour in 0i64..1000) {
        let from = Time::from_micros(START + hour * HOUR);
        let plan = planned(&Policy { window_from: Some(from), ..policy(1) }, &all);
        let kept = plan.kept();
        let base = newest(all.iter().filter(|i| i.is_full() && i.created_at <= from));
        if let Some(base) = base {
            prop_assert!(kept.contains(&base.id));
            prop_assert!(plan.log_from.is_some_and(|t| t <= base.created_at));
        }
        let oldest = all.iter().filter(|i| i.is_full() && kept.contains(&i.id)).map(|i| i.created_at).min();
        prop_assert_eq!(plan.log_from, oldest);
    }

    #[test]
    fn the_first_base_after_a_gap_stays_while_it_is_in_the_window(all in catalogue(40), hour in 0i64..1000) {
        let from = Time::from_micros(START + hour * HOUR);
        let first_bases = all.iter().filter(|i| i.is_full()).step_by(3).map(|i| i.id.clone()).collect();
        let policy = Policy { window_from: Some(from), first_bases, ..policy(1) };
        let plan = planned(&policy, &all);
        let going = plan.deleted_ids();
        prop_assert!(all.iter().filter(|i| i.created_at > from && policy.first_bases.contains(&i.id)).all(|i| !going.contains(&i.id)));
    }

    #[test]
    fn pinned_held_and_final_ones_are_never_deleted(all in catalogue(40), held in vec(any::<prop::sample::Index>(), 0..6)) {
        prop_assume!(!all.is_empty());
        let hold = |n: usize| [Hold::Pinned, Hold::InUse, Hold::Locked(Time(i64::MAX))][n % 3];
        let held: BTreeMap<_, _> = held.iter().enumerate().map(|(n, at)| (at.get(&all).id.clone(), hold(n))).collect();
        let plan = plan(&policy(1), &all, &DeletionBlockers { held: held.clone(), ..DeletionBlockers::default() }, clock());
        let going = plan.deleted_ids();
        prop_assert!(held.keys().all(|id| !going.contains(id)));
        let finals = all.iter().filter(|i| i.is_final() && i.rules.until.is_none_or(|t| t > now()));
        prop_assert!(finals.into_iter().all(|i| !going.contains(&i.id)));
    }

    #[test]
    fn a_backup_with_a_parent_does_not_count_towards_min_keep(all in catalogue(40)) {
        let plan = planned(&policy(3), &all);
        let going = plan.deleted_ids();
        let mut full: Vec<_> = all.iter().filter(|i| i.status == RetentionStatus::Good && i.parent.is_none()).collect();
        full.sort_by_key(|i| std::cmp::Reverse((i.created_at, i.id.clone())));
        prop_assert!(full.iter().take(3).all(|i| !going.contains(&i.id)));
    }

    #[test]
    fn one_more_backup_never_causes_the_deletion_of_a_newer_one(all in catalogue(30), at in any::<prop::sample::Index>()) {
        prop_assume!(!all.is_empty());
        let extra = at.get(&all).clone();
        let before = without(&all, &HashSet::from([&extra.id]));
        let alone = planned(&policy(2), &before);
        let with = planned(&policy(2), &all);
        for id in with.deleted_ids().difference(&alone.deleted_ids()) {
            let item = all.iter().find(|i| &&i.id == id).unwrap();
            // `item` is deleted only because `extra` exists, so it must not be the newer one.
            let newer = (item.created_at, &item.id) > (extra.created_at, &extra.id);
            prop_assert!(!newer, "{:?} costs {:?}", extra, item);
        }
    }

    #[test]
    fn a_clock_that_went_back_or_leapt_deletes_nothing(all in catalogue(40), hours in prop_oneof![-900i64..0, MIN_LEAP_HOURS..900]) {
        for last in [Some(now().plus_seconds(-hours * 3600)), None] {
            let plan = plan(&policy(1), &all, &DeletionBlockers::default(), Clock { now: now(), last });
            prop_assert!(plan.delete.is_empty());
        }
    }

    #[test]
    fn deleting_many_backups_at_once_needs_a_confirmation(all in catalogue(120), min in 0u32..3) {
        let plan = planned(&policy(min), &all);
        let going = plan.deleted_ids();
        let gone = good(&all).filter(|i| going.contains(&i.id)).count();
        let total = good(&all).count();
        let much = gone > DeletionLimit::ALWAYS_ALLOWED && gone * 4 > total || gone > DeletionLimit::MAX_UNCONFIRMED;
        prop_assert_eq!(plan.to_confirm, much.then_some(DeletionLimit { to_delete: gone, total }));
    }

    #[test]
    fn nothing_is_deleted_from_a_suspended_storage(all in catalogue(40), which in 0usize..2) {
        let storage = storages()[which].clone();
        let suspended = BTreeMap::from([(storage.clone(), "2 unknown snapshots".to_string())]);
        let plan = plan(&policy(1), &all, &DeletionBlockers { suspended, ..DeletionBlockers::default() }, clock());
        let going = plan.deleted_ids();
        prop_assert!(all.iter().filter(|i| i.storages.contains(&storage)).all(|i| !going.contains(&i.id)));
        let free = planned(&policy(1), &all);
        prop_assert!(going.is_subset(&free.deleted_ids()));
    }

    #[test]
    fn an_interrupted_plan_is_continued_by_planning_again(all in catalogue(40), done in vec(any::<bool>(), 40)) {
        let whole = planned(&policy(2), &all);
        let half: HashSet<_> = whole.delete.iter().zip(&done).filter(|(_, done)| **done).map(|((id, _), _)| id).collect();
        let rest = planned(&policy(2), &without(&all, &half));
        let wanted: HashSet<_> = whole.deleted_ids().difference(&half).copied().collect();
        prop_assert_eq!(rest.deleted_ids(), wanted);
        let again = planned(&policy(2), &without(&all, &whole.deleted_ids()));
        prop_assert!(again.delete.is_empty());
    }

    #[test]
    fn a_schedule_that_is_off_or_gone_keeps_its_last_for_ever(all in catalogue(40), min in 0u32..4, years in 0i64..100, forgotten in any::<bool>()) {
        let far = now().plus_days(years * 365);
        let mut policy = policy(min);
        if forgotten {
            policy.schedules.clear();
        }
        let plan = plan(&policy, &all, &DeletionBlockers::default(), Clock { now: far, last: Some(far) });
        let going = plan.deleted_ids();
        let mut last: Vec<_> = all.iter().filter(|i| i.is_full() && i.class.schedule() == Some(&schedules()[1])).collect();
        last.sort_by_key(|i| std::cmp::Reverse((i.created_at, i.id.clone())));
        prop_assert!(last.iter().take(min.max(1) as usize).all(|i| !going.contains(&i.id)));
    }

    #[test]
    fn in_the_recycle_bin_nothing_is_decided(all in catalogue(40)) {
        let plan = planned(&Policy { bin: Some(Bin(Some(now()))), ..policy(1) }, &all);
        prop_assert!(plan.delete.is_empty());
    }

    #[test]
    fn the_parts_of_a_group_backup_stay_or_go_together(
        all in vec(catalogue(20), 2..4),
        parts in vec(vec(any::<prop::sample::Index>(), 3), 0..8),
        held in vec((0usize..3, any::<prop::sample::Index>()), 0..3),
        confirmed in any::<bool>(),
    ) {
        let (all, groups) = grouped(all, &parts);
        let policies: Vec<Policy> = (0..all.len()).map(|n| policy(n as u32)).collect();
        let mut pins = vec![DeletionBlockers::default(); all.len()];
        for (cluster, at) in held {
            let cluster = cluster % all.len();
            if let Some(item) = (!all[cluster].is_empty()).then(|| at.get(&all[cluster])) {
                pins[cluster].held.insert(item.id.clone(), Hold::Pinned);
            }
        }
        let inputs: Vec<RetentionInput> =
            (0..all.len()).map(|n| RetentionInput { policy: &policies[n], catalogue: &all[n], pins: &pins[n], confirmed }).collect();
        let plans = plan_clusters(&inputs, clock());
        let alone: Vec<RetentionPlan> = inputs.iter().map(|a| plan(a.policy, a.catalogue, a.pins, clock())).collect();
        for (plan, alone) in plans.iter().zip(&alone) {
            // Everything that a cluster alone would keep is kept.
            prop_assert!(plan.deleted_ids().is_subset(&alone.deleted_ids()));
        }
        for group in &groups {
            let mut members = vec![];
            let mut is_needed = false;
            for (items, plan) in all.iter().zip(&plans) {
                let awaits_confirmation = plan.to_confirm.is_some() && !confirmed;
                for item in items.iter().filter(|i| i.group.as_ref() == Some(group)) {
                    let keep_reason = plan.keep.iter().find(|(id, _)| id == &item.id).map(|(_, keep_reason)| keep_reason);
                    members.push((item.status, keep_reason, awaits_confirmation));
                    let kept = |id: &BackupId| plan.keep.iter().any(|(kept, _)| kept == id);
                    is_needed |= items.iter().any(|i| i.parent.as_ref() == Some(&item.id) && kept(&i.id));
                }
            }
            // No member's backup is deleted while another one stays, even if only until a user has
            // confirmed.
            let stays = members.iter().any(|(status, keep_reason, awaits_confirmation)| *status != RetentionStatus::Leaving && (keep_reason.is_some() || *awaits_confirmation));
            prop_assert!(!stays || members.iter().all(|(_, keep_reason, _)| keep_reason.is_some()), "{members:?}");
            // At least one of them has its own reason to stay, or a kept backup depends on it.
            let has_own_reason = members.iter().any(|(status, keep_reason, _)| *status != RetentionStatus::Leaving && !matches!(keep_reason, None | Some(KeepReason::PartOf(_))));
            prop_assert!(!stays || has_own_reason || is_needed || !confirmed, "{members:?}");
        }
        if confirmed {
            // If the plan was carried out in one cluster only, planning again does the rest.
            let gone = plans[0].deleted_ids();
            let broken_groups: HashSet<_> = all[0].iter().filter(|i| gone.contains(&i.id)).filter_map(|i| i.group.clone()).collect();
            let mut rest = all.clone();
            rest[0] = without(&all[0], &gone);
            for item in rest.iter_mut().flatten() {
                item.group = item.group.take().filter(|g| !broken_groups.contains(g));
            }
            let next_inputs: Vec<RetentionInput> = inputs.iter().zip(&rest).map(|(a, rest)| RetentionInput { catalogue: rest, ..a.clone() }).collect();
            for (n, (plan, before)) in plan_clusters(&next_inputs, clock()).iter().zip(&plans).enumerate() {
                let wanted: HashSet<_> = before.deleted_ids().into_iter().filter(|id| rest[n].iter().any(|i| &i.id == *id)).collect();
                prop_assert_eq!(plan.deleted_ids(), wanted);
            }
        }
    }
}

/// Makes some of the backups members of group backups: at most one of each cluster, each in one
/// group backup.
fn grouped(
    mut all: Vec<Vec<RetentionItem>>,
    parts: &[Vec<prop::sample::Index>],
) -> (Vec<Vec<RetentionItem>>, Vec<GroupBackupId>) {
    let mut groups = vec![];
    for part in parts {
        let group = GroupBackupId::new();
        for (items, at) in all.iter_mut().zip(part).filter(|(items, _)| !items.is_empty()) {
            let at = at.index(items.len());
            let item = &mut items[at];
            if item.group.is_none()
                && matches!(
                    item.status,
                    RetentionStatus::Good | RetentionStatus::Doubtful | RetentionStatus::Leaving
                )
            {
                item.group = Some(group.clone());
            }
        }
        groups.push(group);
    }
    (all, groups)
}
