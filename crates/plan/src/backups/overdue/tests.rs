use super::*;
use serde_json::json;
use {
    mainstay_model::ClusterId, mainstay_model::GroupId, mainstay_model::backup::BackupMetadata,
    mainstay_model::backup::Check, mainstay_model::backup::DamagedTable,
    mainstay_model::backup::StoredCopy,
};

/// A Sunday, 12:00 UTC.
fn now() -> Time {
    Time::parse("2026-11-22T12:00:00Z").unwrap()
}

fn hours_ago(hours: i64) -> Time {
    now().plus_seconds(-3600 * hours)
}

fn timing(days: &str, hours: &[u8]) -> Timing {
    let days = days.split(',').map(|d| serde_json::from_value(json!(d)).unwrap()).collect();
    Timing::new(days, hours.iter().copied().collect(), "UTC").unwrap()
}

fn daily() -> Timing {
    Timing::new(Timing::every_day(), [3].into(), "UTC").unwrap()
}

fn schedule(timing: Timing, created_at: Time) -> Schedule {
    let text = json!({
        "id": ScheduleId::new(), "project": ProjectId::new(), "cluster": ClusterId::new(), "cluster_name": "shop", "name": "nightly",
        "enabled": true, "timing": timing, "retention": {}, "storages": [StorageId::new()], "done_until": created_at, "next_at": null,
        "created_at": created_at,
    });
    serde_json::from_value(text).unwrap()
}

fn watched(created_at: Time, schedules: Vec<Schedule>, found: BackupSummary) -> WatchedCluster {
    let text = json!({
        "id": ClusterId::new(), "project": ProjectId::new(), "name": "shop", "engine": "memo", "version": "1", "mode": "single",
        "wanted": "running", "phase": null, "phase_reason": null, "primary": null, "protected": false, "auto_failover": false,
        "settings": {}, "allow_list": [], "read_write": {"host": "127.70.1.2", "port": 1}, "read_only": null, "next_node": 2,
        "generation": 1, "created_at": created_at, "deleted_at": null,
    });
    let cluster = serde_json::from_value(text).unwrap();
    // By default, every schedule has the cluster's last good backup.
    let mut found = found;
    if let Some(last) = found.last_good.filter(|_| found.last_complete.is_empty()) {
        found.last_complete = schedules.iter().map(|s| (s.id.clone(), last)).collect();
    }
    WatchedCluster {
        cluster,
        schedules: schedules.into_iter().map(|s| (s, None)).collect(),
        backups: Ok(found),
        log: None,
    }
}

fn backup(status: BackupStatus, copies: &[(&StorageId, BackupStatus)]) -> Backup {
    let text = json!({
        "id": BackupId::new(), "project": ProjectId::new(), "cluster": ClusterId::new(), "cluster_name": "shop", "kind": "scheduled",
        "status": status, "proof": "none", "description": "", "engine": "memo", "engine_version": "1", "created_at": hours_ago(1),
        "finished_at": null, "expires_at": null, "pinned": false, "data_bytes": null, "facts": null, "checks": [], "drill": null,
        "error": null, "copies": [],
    });
    let mut b: Backup = serde_json::from_value(text).unwrap();
    b.copies = copies
        .iter()
        .map(|(storage, status)| StoredCopy {
            storage: (*storage).clone(),
            storage_name: "far".into(),
            kind: "s3".into(),
            status: *status,
            snapshot: None,
            added_bytes: None,
            verified_at: None,
            error: (*status == BackupStatus::Failed).then(|| "it is away".into()),
            tries: 0,
            tried_at: None,
            lock: None,
            expires_at: None,
            deleting_until: None,
            error_actions: vec![],
        })
        .collect();
    b
}

fn kinds(all: &[WatchedCluster]) -> Vec<AlertKind> {
    conditions(all, &[], now()).into_iter().map(|c| c.kind).collect()
}

fn good(hours: i64) -> BackupSummary {
    BackupSummary {
        last_good: Some(hours_ago(hours)),
        last_passed_drill: Some(hours_ago(20)),
        ..BackupSummary::default()
    }
}

#[test]
fn damaged_data_is_told_of_until_a_backup_without_it() {
    let pages = DamagedTable {
        name: "table shop.public.q".into(),
        file: "base/5/7".into(),
        blocks: vec![40],
        count: 1,
    };
    let doubtful = |damaged| {
        let metadata =
            Some(BackupMetadata { node: "shop-1".into(), damaged, ..BackupMetadata::default() });
        BackupSummary {
            doubtful: Some(Backup { metadata, ..backup(BackupStatus::Completed, &[]) }),
            ..good(1)
        }
    };
    let told = conditions(&[watched(hours_ago(1), vec![], doubtful(vec![pages]))], &[], now());
    assert!(told.len() == 1, "{told:?}");
    assert!(told[0].kind == AlertKind::DataDamaged, "{told:?}");
    for words in ["table shop.public.q, block 40", "shop-1", "Promote a replica", "REINDEX"] {
        assert!(told[0].sentence.contains(words), "{}", told[0].sentence);
    }
    assert_eq!(
        kinds(&[watched(hours_ago(1), vec![], doubtful(vec![]))]),
        [],
        "doubtful for another reason"
    );
}

#[test]
fn an_incomplete_backup_has_an_alert() {
    let missing = vec!["shards of the index logs".to_string()];
    let metadata = Some(BackupMetadata { missing, ..BackupMetadata::default() });
    let doubtful = Some(Backup { metadata, ..backup(BackupStatus::Completed, &[]) });
    let summary = BackupSummary { doubtful, ..good(1) };
    assert_eq!(kinds(&[watched(hours_ago(1), vec![], summary)]), [AlertKind::BackupFailed]);
}

#[test]
fn a_backup_from_the_future_is_named_with_the_clock() {
    let finished = |minutes: i64| BackupSummary {
        last_finished: Some((BackupId::new(), now().plus_seconds(60 * minutes))),
        ..good(1)
    };
    for (minutes, behind) in [(-60, false), (5, false), (6, true), (60 * 24 * 365, true)] {
        let told = kinds(&[watched(hours_ago(1), vec![], finished(minutes))]);
        assert_eq!(told.contains(&AlertKind::ClockBehind), behind, "{minutes}");
    }
    let told =
        conditions(&[watched(hours_ago(1), vec![], finished(60))], &[], now()).remove(0).sentence;
    assert!(told.contains("timedatectl"), "{told}");
    assert!(told.contains("`mainstay backup delete bk_"), "{told}");
}

#[test]
fn the_interval_is_the_longest_wait() {
    let hours =
        |timings: &[&Timing]| longest_interval_seconds(timings, now()).unwrap().map(|s| s / 3600.0);
    assert_eq!(hours(&[&daily()]), Some(24.0));
    assert_eq!(hours(&[&timing("mon,wed,fri", &[3])]), Some(72.0));
    assert_eq!(hours(&[&timing("sun", &[3])]), Some(168.0));
    assert_eq!(hours(&[&timing("sun", &[3]), &daily()]), Some(24.0));
    assert_eq!(
        hours(&[&Timing::new(Timing::every_day(), Timing::every_hour(), "UTC").unwrap()]),
        Some(1.0)
    );
    assert_eq!(hours(&[]), None);
    assert!(
        longest_interval_seconds(&[&Timing { time_zone: "Mars/Olympus".into(), ..daily() }], now())
            .is_err()
    );
}

#[test]
fn two_intervals_without_a_good_backup_are_too_many() {
    let old = hours_ago(24 * 30);
    for (hours, late) in [(1, false), (24, false), (48, false), (49, true), (24 * 20, true)] {
        let found = watched(old, vec![schedule(daily(), old)], good(hours));
        assert_eq!(kinds(&[found]).contains(&AlertKind::BackupOverdue), late, "{hours}");
    }
    // Without any backup, the time counts from the creation of the schedule.
    for (hours, late) in [(47, false), (49, true)] {
        let found =
            watched(old, vec![schedule(daily(), hours_ago(hours))], BackupSummary::default());
        assert_eq!(kinds(&[found]).contains(&AlertKind::BackupOverdue), late, "{hours}");
    }
    let weekly = watched(old, vec![schedule(timing("sun", &[3]), old)], good(24 * 8));
    assert!(kinds(&[weekly]).is_empty());
}

#[test]
fn an_hourly_one_hides_no_daily_one_that_fails() {
    let old = hours_ago(24 * 30);
    let hourly =
        schedule(Timing::new(Timing::every_day(), Timing::every_hour(), "UTC").unwrap(), old);
    let far = schedule(daily(), old);
    let with = |hours: Option<i64>, far: &Schedule| {
        let mut found = good(1);
        found.last_complete.insert(hourly.id.clone(), hours_ago(1));
        found.last_complete.extend(hours.map(|h| (far.id.clone(), hours_ago(h))));
        conditions(&[watched(old, vec![hourly.clone(), far.clone()], found)], &[], now())
    };
    assert!(with(Some(48), &far).is_empty());
    for hours in [Some(49), None] {
        let all = with(hours, &far);
        assert!(all.len() == 1, "{all:?}");
        assert!(all[0].is_about(AlertKind::BackupOverdue, far.id.as_str()), "{all:?}");
        assert!(all[0].sentence.contains("every 24 hours"), "{}", all[0].sentence);
    }
    let new = Schedule { created_at: hours_ago(40), ..far.clone() };
    let paused = Schedule { enabled: false, ..far.clone() };
    let short = Schedule { retention: Retention::from_days(1), ..far.clone() };
    for quiet in [new, paused, short] {
        assert!(with(None, &quiet).is_empty(), "{quiet:?}");
    }
    // If there is no good backup at all, there is only this alert.
    let none = watched(
        old,
        vec![hourly, far],
        BackupSummary { last_good: Some(hours_ago(60)), ..good(1) },
    );
    assert_eq!(kinds(&[none]), [AlertKind::BackupOverdue]);
}

#[test]
fn nobody_waits_for_what_was_not_asked_for() {
    let old = hours_ago(24 * 30);
    assert!(kinds(&[watched(old, vec![], BackupSummary::default())]).is_empty());
    let paused = Schedule { enabled: false, ..schedule(daily(), old) };
    assert!(kinds(&[watched(old, vec![paused], good(24 * 9))]).is_empty());
}

#[test]
fn what_is_not_known_is_not_good() {
    let old = hours_ago(24 * 30);
    let mut unknown = watched(old, vec![schedule(daily(), old)], good(1));
    unknown.backups = Err(Error::integrity("a backup in the store is not readable"));
    let all = conditions(&[unknown], &[], now());
    assert_eq!(all.len(), 1);
    assert!(all[0].kind == AlertKind::BackupOverdue, "{}", all[0].sentence);
    assert!(all[0].sentence.contains("unknown"), "{}", all[0].sentence);
    let nowhere = Timing { time_zone: "Mars/Olympus".into(), ..daily() };
    assert_eq!(
        kinds(&[watched(old, vec![schedule(nowhere, old)], good(1))]),
        [AlertKind::BackupOverdue]
    );
}

#[test]
fn a_group_is_watched_like_a_cluster() {
    let old = hours_ago(24 * 30);
    let group = |found: Result<GroupSummary>, run: Option<RunStatus>| {
        let group: Group = serde_json::from_value(json!({
            "id": GroupId::new(), "project": ProjectId::new(), "name": "store", "members": [], "created_at": old,
        }))
        .unwrap();
        let schedule = Schedule { owner: (&group).into(), ..schedule(daily(), old) };
        let run = run.map(|status| ScheduleRun {
            schedule: schedule.id.clone(),
            scheduled_at: hours_ago(9),
            status,
            reason: None,
            backup: None,
            group_backup: None,
            recorded_at: now(),
        });
        conditions_of_groups(
            &[WatchedGroup { group, schedules: vec![(schedule, run)], backups: found }],
            now(),
        )
    };
    let good = |hours| GroupSummary { last_good: Some(hours_ago(hours)), failed: None };
    let kinds = |all: Vec<AlertCondition>| {
        all.into_iter().map(|c| (c.kind, c.object_kind)).collect::<Vec<_>>()
    };
    assert_eq!(kinds(group(Ok(good(48)), None)), []);
    let late = group(Ok(good(49)), Some(RunStatus::Missed));
    assert!(
        late[0].sentence.starts_with("group store should have a good backup every 24 hours"),
        "{late:?}"
    );
    assert!(
        late[1].sentence.starts_with("schedule nightly of group store made no backup"),
        "{late:?}"
    );
    assert_eq!(
        kinds(late),
        [(AlertKind::BackupOverdue, "group".into()), (AlertKind::RunMissed, "schedule".into())]
    );
    let failed = GroupSummary {
        failed: Some((GroupBackupId::new(), "billing did not come".into())),
        ..good(1)
    };
    assert_eq!(kinds(group(Ok(failed), None)), [(AlertKind::BackupFailed, "group".into())]);
    assert_eq!(
        kinds(group(Err(Error::integrity("unreadable")), None)),
        [(AlertKind::BackupOverdue, "group".into())]
    );
}

#[test]
fn drills() {
    let old = hours_ago(24 * 30);
    let day = 24;
    let found =
        |passed: Option<i64>| BackupSummary { last_passed_drill: passed.map(hours_ago), ..good(1) };
    assert_eq!(kinds(&[watched(old, vec![], found(None))]), [AlertKind::DrillOverdue]);
    assert_eq!(kinds(&[watched(old, vec![], found(Some(9 * day)))]), [AlertKind::DrillOverdue]);
    assert!(kinds(&[watched(old, vec![], found(Some(7 * day)))]).is_empty());
    assert!(kinds(&[watched(hours_ago(day), vec![], found(None))]).is_empty(), "it is new");
    let failed = BackupSummary { last_failed_drill: Some(hours_ago(1)), ..found(Some(day)) };
    assert_eq!(kinds(&[watched(old, vec![], failed)]), [AlertKind::DrillFailed]);
}

#[test]
fn a_failed_backup_and_a_missed_run() {
    let old = hours_ago(24);
    let newest = |error: &str| BackupSummary {
        newest: Some(Backup { error: Some(error.into()), ..backup(BackupStatus::Failed, &[]) }),
        ..good(1)
    };
    assert_eq!(kinds(&[watched(old, vec![], newest("no space"))]), [AlertKind::BackupFailed]);
    assert!(kinds(&[watched(old, vec![], newest("cancelled"))]).is_empty());
    let mut late = watched(old, vec![schedule(daily(), old)], good(1));
    let run = |status| ScheduleRun {
        schedule: late.schedules[0].0.id.clone(),
        scheduled_at: hours_ago(9),
        status,
        reason: Some("Mainstay was not running".into()),
        backup: None,
        group_backup: None,
        recorded_at: now(),
    };
    let missed = run(RunStatus::Missed);
    let started = run(RunStatus::Started);
    late.schedules[0].1 = Some(missed);
    let all = conditions(std::slice::from_ref(&late), &[], now());
    assert!(all.len() == 1, "{all:?}");
    assert!(all[0].kind == AlertKind::RunMissed, "{all:?}");
    assert!(all[0].sentence.contains("not running"), "{all:?}");
    late.schedules[0].1 = Some(started);
    assert!(kinds(&[late]).is_empty());
}

#[test]
fn a_storage_that_fails_everywhere_is_one_condition() {
    let near = StorageId::new();
    let far = StorageId::new();
    let one = || {
        let copies = [(&near, BackupStatus::Completed), (&far, BackupStatus::Failed)];
        watched(
            hours_ago(24),
            vec![],
            BackupSummary { newest: Some(backup(BackupStatus::Partial, &copies)), ..good(1) },
        )
    };
    let all = conditions(&[one(), one(), one()], &[], now());
    assert_eq!(all.len(), 1, "{all:?}");
    assert!(all[0].is_about(AlertKind::BackupPartial, far.as_str()));
    assert_eq!(
        all[0].sentence,
        "storage far is missing the latest backup of shop, shop, shop: it is away"
    );
}

#[test]
fn a_storage_is_as_it_was_last_seen() {
    let place = |last: Option<bool>| WatchedStorage {
        project: ProjectId::new(),
        id: StorageId::new(),
        name: "far".into(),
        last_check: last.map(|ok| LastHealthCheck {
            at: now(),
            ok,
            rows: vec![Check::new("reach", true, "ok"), Check::new("write", ok, "it is full")],
        }),
    };
    assert_eq!(conditions(&[], &[place(None), place(Some(true))], now()), []);
    let all = conditions(&[], &[place(Some(false))], now());
    assert_eq!(
        (all.len(), all[0].kind, all[0].sentence.as_str()),
        (1, AlertKind::StorageUnwell, "storage far is unhealthy: write: it is full")
    );
}

#[test]
fn a_broken_storage_is_one_matter_under_the_kind_it_became_known_by() {
    let far = StorageId::new();
    let copies = [(&far, BackupStatus::Failed)];
    let lacking = watched(
        hours_ago(24),
        vec![],
        BackupSummary { newest: Some(backup(BackupStatus::Partial, &copies)), ..good(1) },
    );
    let rows = vec![Check::new("write", false, "it is full")];
    let place = |id: &StorageId| WatchedStorage {
        project: ProjectId::new(),
        id: id.clone(),
        name: "far".into(),
        last_check: Some(LastHealthCheck { at: now(), ok: false, rows: rows.clone() }),
    };
    let both = conditions(&[lacking], &[place(&far), place(&StorageId::new())], now());
    let other = AlertKind::StorageUnwell;
    let told = |open: Option<AlertKind>| {
        let all = merge_storage_conditions(both.clone(), |c| Some(c.kind) == open);
        assert_eq!(all.len(), 2, "{all:?}");
        let one = all.iter().find(|c| c.object == far.as_str()).unwrap();
        assert!(one.sentence.contains("it is full"), "{}", one.sentence);
        assert!(one.sentence.contains("it is away"), "{}", one.sentence);
        one.kind
    };
    assert_eq!(
        [told(None), told(Some(AlertKind::BackupPartial)), told(Some(other))],
        [AlertKind::BackupPartial, AlertKind::BackupPartial, other]
    );
}
