//! Tests of copies with their own retention: known cases, and properties of every plan.

use super::*;
use mainstay_model::retention::Retention;
use proptest::{collection::vec, option, prelude::*, sample::subsequence};

const DAY: i64 = 86_400;

fn now() -> Time {
    Time::parse("2026-06-01T03:00:00Z").unwrap()
}

fn clock() -> Clock {
    Clock { now: now(), last: Some(now().plus_seconds(-3600)) }
}

fn storages() -> &'static [StorageId; 3] {
    static IDS: std::sync::OnceLock<[StorageId; 3]> = std::sync::OnceLock::new();
    IDS.get_or_init(|| [StorageId::new(), StorageId::new(), StorageId::new()])
}

fn schedules() -> &'static [ScheduleId; 2] {
    static IDS: std::sync::OnceLock<[ScheduleId; 2]> = std::sync::OnceLock::new();
    IDS.get_or_init(|| [ScheduleId::new(), ScheduleId::new()])
}

/// The second schedule is disabled.
fn policy(min_keep: u32) -> Policy {
    let facts = |on| ScheduleInfo { name: "nightly".into(), time_zone: "UTC".into(), enabled: on };
    let schedules =
        [(schedules()[0].clone(), facts(true)), (schedules()[1].clone(), facts(false))].into();
    Policy { min_keep, schedules, ..Policy::default() }
}

fn place(storage: usize, made: Time, days: Option<i64>) -> CopyItem {
    let until = days.map(|d| made.plus_days(d));
    CopyItem {
        storage: storages()[storage].clone(),
        good: true,
        leaving: None,
        until,
        locked: None,
        is_on_data_disk: false,
    }
}

/// Made this many days ago and kept for 90 days, but only for a week in the first storage.
fn week_here(days_ago: i64) -> RetentionItem {
    let created_at = now().plus_days(-days_ago);
    let copies = vec![place(0, created_at, Some(7)), place(1, created_at, None)];
    RetentionItem {
        id: BackupId::new(),
        class: Class::Schedule(schedules()[0].clone()),
        status: RetentionStatus::Good,
        drilled: false,
        created_at,
        bytes: 10,
        parent: None,
        group: None,
        rules: Rules::of(&Retention::from_days(90), created_at),
        storages: copies.iter().map(|p| p.storage.clone()).collect(),
        copies,
    }
}

fn run(policy: &Policy, items: &[RetentionItem], pins: &DeletionBlockers) -> CopyPlan {
    let plan = plan(policy, items, pins, clock());
    plan_copies(policy, items, pins, &plan, clock())
}

fn copy_id(item: &RetentionItem, storage: usize) -> CopyId {
    (item.id.clone(), storages()[storage].clone())
}

fn why(plan: &CopyPlan, item: &RetentionItem) -> String {
    plan.keep
        .iter()
        .find(|(s, _)| *s == copy_id(item, 0))
        .map(|(_, why)| why.to_string())
        .unwrap_or_default()
}

#[test]
fn a_week_here_and_a_quarter_elsewhere() {
    let items: Vec<RetentionItem> = (0..30).map(week_here).collect();
    let steady: Vec<RetentionItem> = items[..9].to_vec();
    let plan = run(&policy(2), &steady, &DeletionBlockers::default());
    assert_eq!(
        (plan.delete.clone(), plan.to_confirm),
        (vec![copy_id(&items[7], 0), copy_id(&items[8], 0)], None)
    );
    let at_once = run(&policy(2), &items, &DeletionBlockers::default());
    assert_eq!(at_once.delete.len(), 23);
    assert_eq!(
        at_once.to_confirm,
        Some((storages()[0].clone(), DeletionLimit { to_delete: 23, total: 30 }))
    );
}

#[test]
fn what_keeps_a_copy_whose_time_is_over() {
    let mut items: Vec<RetentionItem> =
        [1, 2, 20, 21, 22, 23, 24, 25].into_iter().map(week_here).collect();
    items[3].status = RetentionStatus::Doubtful;
    items[4].copies[1].good = false;
    items[5].copies[1].is_on_data_disk = true;
    items[6].copies[0].locked = Some(now().plus_days(1));
    let pins = DeletionBlockers {
        held: [(items[2].id.clone(), Hold::Pinned)].into(),
        ..DeletionBlockers::default()
    };
    let plan = run(&policy(2), &items, &pins);
    assert_eq!(plan.delete, [copy_id(&items[7], 0)]);
    let said: Vec<String> = (2..7).map(|at| why(&plan, &items[at])).collect();
    assert_eq!(
        said,
        [
            "its backup is pinned",
            "its backup is not considered good, so all copies are kept",
            "there is no other good copy",
            "there is no other good copy",
            "locked until 2026-06-02T03:00:00.000000Z; its storage does not allow deleting it before then",
        ]
    );
}

#[test]
fn a_storage_keeps_its_newest_and_the_last_of_a_schedule_that_is_off() {
    let mut items: Vec<RetentionItem> =
        [20, 21, 22, 23, 24, 25].into_iter().map(week_here).collect();
    for item in &mut items[3..] {
        item.class = Class::Schedule(schedules()[1].clone());
    }
    let plan = run(&policy(2), &items, &DeletionBlockers::default());
    assert_eq!(plan.delete, [copy_id(&items[2], 0), copy_id(&items[5], 0)]);
    assert_eq!(why(&plan, &items[0]), "one of the newest 2 good ones in this storage");
    assert_eq!(
        why(&plan, &items[3]),
        "one of the last 2 in this storage of a schedule that no longer runs"
    );
}

#[test]
fn where_the_log_lies_copies_reach_as_far_back_as_its_window() {
    let items: Vec<RetentionItem> = (0..20).map(week_here).collect();
    let window = Policy { window_from: Some(now().plus_days(-14)), ..policy(2) };
    assert_eq!(
        run(&window, &items, &DeletionBlockers::default()).delete.len(),
        13,
        "the log lies elsewhere"
    );
    let there = Policy { log_storages: [storages()[0].clone()].into(), ..window };
    let plan = run(&there, &items, &DeletionBlockers::default());
    assert_eq!(plan.delete.first(), Some(&copy_id(&items[15], 0)));
    assert!(why(&plan, &items[14]).contains("for point-in-time recovery"));
}

#[test]
fn an_announced_one_is_due_at_its_time_and_waits_while_the_other_copy_is_in_doubt() {
    let mut items: Vec<RetentionItem> = [1, 2, 20, 21].into_iter().map(week_here).collect();
    items[2].copies[0].leaving = Some(now());
    items[3].copies[0].leaving = Some(now().plus_days(1));
    let plan = run(&policy(2), &items, &DeletionBlockers::default());
    assert_eq!((plan.due, plan.delete), (vec![copy_id(&items[2], 0)], vec![]));
    let pins = DeletionBlockers {
        unreachable: [storages()[1].clone()].into(),
        ..DeletionBlockers::default()
    };
    assert!(run(&policy(2), &items, &pins).due.is_empty());
}

fn some_place() -> impl Strategy<Value = (bool, Option<i64>, Option<i64>, Option<i64>, bool)> {
    let near = || option::weighted(0.2, -5i64..5);
    (
        prop::bool::weighted(0.85),
        option::weighted(0.6, -40i64..10),
        near(),
        near(),
        prop::bool::weighted(0.1),
    )
}

fn some_item() -> impl Strategy<Value = (RetentionItem, Option<prop::sample::Index>)> {
    let class = prop_oneof![
        4 => Just(Class::Schedule(schedules()[0].clone())),
        2 => Just(Class::Schedule(schedules()[1].clone())),
        2 => Just(Class::Manual),
        1 => Just(Class::Final),
    ];
    let status = prop_oneof![6 => Just(RetentionStatus::Good), 1 => Just(RetentionStatus::Doubtful), 1 => Just(RetentionStatus::Failed), 1 => Just(RetentionStatus::Leaving)];
    let copies = subsequence(storages().to_vec(), 1..=3);
    let made = (class, status, any::<bool>(), 0i64..60, 1i64..120, copies, vec(some_place(), 3));
    (made, option::weighted(0.2, any::<prop::sample::Index>())).prop_map(
        |((class, status, drilled, ago, days, at, how), parent)| {
            let created_at = now().plus_days(-ago);
            let day = |d: Option<i64>| d.map(|d| now().plus_days(d));
            let of = |(storage, (good, until, leaving, locked, is_on_data_disk)): (
                &StorageId,
                (bool, _, _, _, bool),
            )| CopyItem {
                storage: storage.clone(),
                good,
                leaving: day(leaving).filter(|_| good),
                until: day(until),
                locked: day(locked),
                is_on_data_disk,
            };
            let copies: Vec<CopyItem> = at.iter().zip(how).map(of).collect();
            let rules = Rules::of(&Retention::from_days(days), created_at);
            let storages = copies.iter().map(|p| p.storage.clone()).collect();
            (
                RetentionItem {
                    id: BackupId::new(),
                    class,
                    status,
                    drilled,
                    created_at,
                    bytes: 1,
                    parent: None,
                    group: None,
                    rules,
                    storages,
                    copies,
                },
                parent,
            )
        },
    )
}

fn catalogue() -> impl Strategy<Value = Vec<RetentionItem>> {
    vec(some_item(), 0..30).prop_map(|mut made| {
        made.sort_by_key(|(i, _)| (i.created_at, i.id.clone()));
        let ids: Vec<BackupId> = made.iter().map(|(i, _)| i.id.clone()).collect();
        let of =
            |(at, (mut item, parent)): (usize, (RetentionItem, Option<prop::sample::Index>))| {
                item.parent = parent.filter(|_| at > 0).map(|p| p.get(&ids[..at]).clone());
                item
            };
        made.into_iter().enumerate().map(of).collect()
    })
}

fn goes(plan: &CopyPlan, item: &RetentionItem, place: &CopyItem) -> bool {
    let id = (item.id.clone(), place.storage.clone());
    plan.delete.contains(&id) || plan.due.contains(&id)
}

/// The state after the plan was carried out, or only the part of it that `done` selects.
fn after(
    all: &[RetentionItem],
    plan: &CopyPlan,
    done: &dyn Fn(usize) -> bool,
) -> Vec<RetentionItem> {
    let all_going: Vec<&CopyId> = plan.delete.iter().chain(&plan.due).collect();
    let gone: BTreeSet<&CopyId> =
        all_going.into_iter().enumerate().filter(|(at, _)| done(*at)).map(|(_, id)| id).collect();
    let left = |i: &RetentionItem| {
        let copies = i
            .copies
            .iter()
            .filter(|p| !gone.contains(&(i.id.clone(), p.storage.clone())))
            .cloned()
            .collect();
        RetentionItem { copies, ..i.clone() }
    };
    all.iter().map(left).collect()
}

fn bears(place: &CopyItem) -> bool {
    place.good && !place.is_on_data_disk && place.leaving.is_none()
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 400, failure_persistence: None, ..ProptestConfig::default() })]

    #[test]
    fn no_backup_loses_the_last_copy_that_bears_it(all in catalogue(), min in 0u32..4) {
        let plan = run(&policy(min), &all, &DeletionBlockers::default());
        for item in all.iter().filter(|i| i.copies.iter().any(|p| goes(&plan, i, p))) {
            prop_assert!(item.status == RetentionStatus::Good && !item.is_final());
            prop_assert!(item.copies.iter().any(|p| bears(p) && !goes(&plan, item, p) && p.until.is_none_or(|t| t > now())));
        }
    }

    #[test]
    fn only_what_is_over_goes_and_never_what_is_locked(all in catalogue()) {
        let plan = run(&policy(1), &all, &DeletionBlockers::default());
        for (item, place) in all.iter().flat_map(|i| i.copies.iter().map(move |p| (i, p))).filter(|(i, p)| goes(&plan, i, p)) {
            prop_assert!(place.leaving.is_some() || place.until.is_some_and(|t| t <= now()), "{item:?}");
            prop_assert!(place.locked.is_none_or(|t| t <= now()));
        }
        prop_assert!(plan.due.iter().all(|s| !plan.delete.contains(s)));
    }

    #[test]
    fn each_storage_keeps_its_newest_good_ones_and_the_last_of_an_idle_schedule(all in catalogue(), min in 0u32..4) {
        let plan = run(&policy(min), &all, &DeletionBlockers::default());
        let floor = min.max(1) as usize;
        for storage in storages() {
            let mut there: Vec<(&RetentionItem, &CopyItem)> = all.iter().filter(|i| i.is_full())
                .filter_map(|i| Some((i, i.copies.iter().find(|p| p.storage == *storage && p.good)?))).collect();
            there.sort_by_key(|(i, _)| std::cmp::Reverse((i.created_at, i.id.clone())));
            prop_assert!(there.iter().take(floor).all(|(i, p)| !goes(&plan, i, p)));
            let idle = there.iter().filter(|(i, _)| i.class.schedule() == Some(&schedules()[1]));
            prop_assert!(idle.take(floor).all(|(i, p)| !goes(&plan, i, p)));
        }
    }

    #[test]
    fn where_the_log_lies_everything_since_its_window_stays(all in catalogue(), ago in 0i64..60) {
        let from = now().plus_days(-ago);
        let policy = Policy { window_from: Some(from), log_storages: [storages()[0].clone()].into(), ..policy(1) };
        let plan = run(&policy, &all, &DeletionBlockers::default());
        let there = |i: &&RetentionItem| i.is_full() && i.copies.iter().any(|p| p.storage == storages()[0] && p.good);
        let base = all.iter().filter(there).filter(|i| i.created_at <= from).max_by_key(|i| (i.created_at, i.id.clone()));
        let since = base.map_or(Time(i64::MIN), |b| b.created_at);
        for item in all.iter().filter(there).filter(|i| i.created_at >= since) {
            prop_assert!(!plan.delete.contains(&copy_id(item, 0)) && !plan.due.contains(&copy_id(item, 0)));
        }
    }

    #[test]
    fn what_a_copy_needs_in_its_storage_stays_there(all in catalogue()) {
        let policy = policy(1);
        let whole = plan(&policy, &all, &DeletionBlockers::default(), clock());
        let plan = run(&policy, &all, &DeletionBlockers::default());
        let going = whole.deleted_ids();
        for child in all.iter().filter(|i| !going.contains(&i.id)) {
            let Some(parent) = all.iter().find(|i| Some(&i.id) == child.parent.as_ref()) else { continue };
            for place in child.copies.iter().filter(|p| !goes(&plan, child, p) && p.leaving.is_none()) {
                prop_assert!(parent.copies.iter().all(|p| p.storage != place.storage || !goes(&plan, parent, p)));
            }
        }
    }

    #[test]
    fn a_doubt_holds_them_all(all in catalogue(), which in 0usize..3, seconds in prop_oneof![Just(-1i64), Just(MAX_CLOCK_JUMP_SECONDS + 1)]) {
        let policy = policy(1);
        let leapt = Clock { now: now(), last: Some(now().plus_seconds(-seconds)) };
        let none = DeletionBlockers::default();
        let by_clock = plan_copies(&policy, &all, &none, &plan(&policy, &all, &none, leapt), leapt);
        prop_assert!(by_clock.delete.is_empty() && by_clock.due.is_empty());
        let frozen = run(&policy, &all, &DeletionBlockers { frozen: true, ..DeletionBlockers::default() });
        prop_assert!(frozen.delete.is_empty() && frozen.due.is_empty());
        let binned = run(&Policy { bin: Some(Bin(None)), ..policy.clone() }, &all, &none);
        prop_assert!(binned.delete.is_empty() && binned.due.is_empty());
        let doubted = storages()[which].clone();
        for pins in [
            DeletionBlockers { suspended: [(doubted.clone(), "2 unknown".to_string())].into(), ..DeletionBlockers::default() },
            DeletionBlockers { unreachable: [doubted.clone()].into(), ..DeletionBlockers::default() },
        ] {
            let plan = run(&policy, &all, &pins);
            for item in all.iter().filter(|i| i.copies.iter().any(|p| goes(&plan, i, p))) {
                let elsewhere = item.copies.iter().any(|p| bears(p) && p.storage != doubted && !goes(&plan, item, p));
                prop_assert!(elsewhere, "relies on what is in doubt");
            }
            let in_it = |(_, storage): &CopyId| *storage == doubted;
            prop_assert!(pins.suspended.is_empty() || !plan.delete.iter().chain(&plan.due).any(in_it));
        }
    }

    #[test]
    fn held_ones_keep_all_their_copies(all in catalogue(), held in vec(any::<prop::sample::Index>(), 0..6)) {
        prop_assume!(!all.is_empty());
        let hold = |n: usize| [Hold::Pinned, Hold::InUse][n % 2];
        let held: BTreeMap<_, _> = held.iter().enumerate().map(|(n, at)| (at.get(&all).id.clone(), hold(n))).collect();
        let plan = run(&policy(1), &all, &DeletionBlockers { held: held.clone(), ..DeletionBlockers::default() });
        prop_assert!(plan.delete.iter().chain(&plan.due).all(|(id, _)| !held.contains_key(id)));
    }

    #[test]
    fn one_more_backup_never_costs_a_newer_ones_copy(all in catalogue(), at in any::<prop::sample::Index>()) {
        prop_assume!(!all.is_empty());
        let extra = at.get(&all).clone();
        // Without dependencies, as a backup that another one needs would stay for itself.
        let alone: Vec<RetentionItem> = all.iter().cloned().map(|i| RetentionItem { parent: None, ..i }).collect();
        let before: Vec<RetentionItem> = alone.iter().filter(|i| i.id != extra.id).cloned().collect();
        let (with, without) = (run(&policy(2), &alone, &DeletionBlockers::default()), run(&policy(2), &before, &DeletionBlockers::default()));
        for id in with.delete.iter().filter(|s| !without.delete.contains(s) && s.0 != extra.id) {
            let item = alone.iter().find(|i| i.id == id.0).unwrap();
            prop_assert!((item.created_at, &item.id) < (extra.created_at, &extra.id), "{extra:?} costs {item:?}");
        }
    }

    #[test]
    fn much_at_once_in_one_storage_needs_a_yes(all in catalogue()) {
        let plan = run(&policy(1), &all, &DeletionBlockers::default());
        let much = |storage: &StorageId| {
            let going = plan.delete.iter().filter(|(_, s)| s == storage).count();
            let good = all.iter().filter(|i| i.status == RetentionStatus::Good).flat_map(|i| &i.copies);
            let of = good.filter(|p| p.storage == *storage && p.good && p.leaving.is_none()).count();
            going > DeletionLimit::ALWAYS_ALLOWED && going * 4 > of || going > DeletionLimit::MAX_UNCONFIRMED
        };
        prop_assert_eq!(plan.to_confirm.is_some(), storages().iter().any(much));
    }

    #[test]
    fn carried_out_by_half_it_is_continued_by_planning_again(all in catalogue(), done in vec(any::<bool>(), 100)) {
        let whole = run(&policy(2), &all, &DeletionBlockers::default());
        let half = after(&all, &whole, &|at| done.get(at).copied().unwrap_or(false));
        let rest = run(&policy(2), &half, &DeletionBlockers::default());
        let left = |ids: &[CopyId]| -> Vec<CopyId> {
            ids.iter().filter(|s| half.iter().any(|i| i.id == s.0 && i.copies.iter().any(|p| p.storage == s.1))).cloned().collect()
        };
        prop_assert_eq!(rest.delete, left(&whole.delete));
        prop_assert_eq!(rest.due, left(&whole.due));
        let carried = run(&policy(2), &after(&all, &whole, &|_| true), &DeletionBlockers::default());
        prop_assert!(carried.delete.is_empty() && carried.due.is_empty());
        // Copies that are announced already are not announced again.
        let mut announced = all.clone();
        for item in &mut announced {
            let id = item.id.clone();
            let going = |p: &&mut CopyItem| whole.delete.contains(&(id.clone(), p.storage.clone()));
            item.copies.iter_mut().filter(going).for_each(|p| p.leaving = Some(now().plus_seconds(3 * DAY)));
        }
        prop_assert!(run(&policy(2), &announced, &DeletionBlockers::default()).delete.is_empty());
    }
}
