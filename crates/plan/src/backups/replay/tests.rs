use super::*;
use crate::backups::{
    pitr::tests::{NEAR, at, base, part},
    restore_points::Inventory,
};
use mainstay_model::{ClusterId, ErrorCode, ProjectId, RestoreTestId};

const DAY: i64 = 86_400;

/// Backups at 100, 200 and 300 seconds, and WAL until 400.
fn archive() -> (Vec<Backup>, Vec<WalPart>) {
    (vec![base(100), base(200), base(300)], vec![part(&NEAR, "a", 0, 400)])
}

fn failed(until: i64, last_good: Option<i64>) -> FailedReplay {
    let last_good = last_good.map(at);
    FailedReplay { until: at(until), last_good, is_about_base: false, reason: "no row".into() }
}

fn fail(bases: &mut [Backup], parts: &[WalPart], index: usize, failed: &FailedReplay) {
    for changed in record_failure(bases, parts, &bases[index].id, failed, at(400)) {
        let known = bases.iter_mut().find(|base| base.id == changed.id).unwrap();
        *known = changed;
    }
}

fn reach(base: &mut Backup, second: i64) {
    record_success(base, WalProgress { bytes: second as u64, at: at(second) });
}

fn seconds(time: Time) -> i64 {
    time.micros() / 1_000_000
}

fn windows(bases: &[Backup], parts: &[WalPart]) -> Vec<(i64, i64)> {
    let spans = pitr::recovery_windows(bases, parts);
    spans.iter().map(|span| (seconds(span.from), seconds(span.to))).collect()
}

#[test]
fn a_failure_ends_the_windows_that_need_its_wal() {
    let diverged = FailedReplay { is_about_base: true, ..failed(250, None) };
    let table = [
        ("after the last backup", 2, failed(400, Some(350)), vec![(100, 350)], vec![350]),
        ("between backups", 1, failed(400, Some(250)), vec![(100, 250), (300, 400)], vec![250]),
        ("at an unknown place", 1, failed(280, None), vec![(100, 200), (300, 400)], vec![200]),
        ("past its target", 1, failed(280, Some(290)), vec![(100, 200), (300, 400)], vec![200]),
        ("a newer backup may work", 0, failed(400, Some(250)), vec![(100, 400)], vec![]),
        ("an older backup still fits", 1, diverged, vec![(100, 400)], vec![]),
    ];
    for (case, index, failed, expected, expected_gaps) in table {
        let (mut bases, parts) = archive();
        fail(&mut bases, &parts, index, &failed);
        assert_eq!(windows(&bases, &parts), expected, "{case}");
        let gaps: Vec<_> = gaps(&bases, &parts).iter().map(|gap| seconds(gap.last_good)).collect();
        assert_eq!(gaps, expected_gaps, "{case}");
        assert!(bases.iter().all(Backup::is_good), "{case}");
    }
}

#[test]
fn what_was_replayed_stays_in_the_window() {
    let (mut bases, parts) = archive();
    reach(&mut bases[0], 340);
    fail(&mut bases, &parts, 2, &failed(400, None));
    assert_eq!(windows(&bases, &parts), [(100, 340)]);
    reach(&mut bases[2], 360);
    assert_eq!(windows(&bases, &parts), [(100, 360)]);
    reach(&mut bases[2], 400);
    assert_eq!((windows(&bases, &parts), gaps(&bases, &parts)), (vec![(100, 400)], vec![]));
}

#[test]
fn the_gap_outlives_its_backup_and_needs_a_new_one() {
    let (mut bases, parts) = archive();
    assert_eq!(pitr::lacks_base(&bases, &parts, &NEAR), Some(false));
    fail(&mut bases, &parts, 2, &failed(400, Some(350)));
    bases.truncate(1);
    assert_eq!(windows(&bases, &parts), [(100, 350)]);
    assert_eq!(pitr::lacks_base(&bases, &parts, &NEAR), Some(true));
    bases.push(base(390));
    assert_eq!(pitr::lacks_base(&bases, &parts, &NEAR), Some(false));
}

#[test]
fn no_restore_is_planned_into_the_gap() {
    let (mut bases, parts) = archive();
    reach(&mut bases[2], 350);
    fail(&mut bases, &parts, 2, &failed(380, None));
    let choose =
        |named, until| pitr::choose_source(&bases, &parts, named, None, at(until), at(400));
    let named = Some(&bases[2]);
    for (named, until, is_planned) in
        [(None, 350, true), (None, 360, false), (named, 360, true), (named, 380, false)]
    {
        let refusal = choose(named, until).err();
        assert_eq!(refusal.is_none(), is_planned, "{until}");
        if let Some(e) = refusal {
            assert_eq!(e.code, ErrorCode::UntilInGap);
            assert!(e.message.contains(&at(350).to_string()), "{e}");
        }
    }
    let inventory = Inventory { backups: bases.clone(), parts, ..Inventory::default() };
    let point = inventory.newest().unwrap();
    assert_eq!((point.at, inventory.wal_after_gap(&point)), (at(350), Some(at(400))));
}

#[test]
fn the_alert_ends_by_itself() {
    let shop = ClusterName::parse("shop").unwrap();
    let (mut bases, parts) = archive();
    let alert = |bases: &[Backup], now| describe_gap(&shop, bases, &parts, at(now)).map(|m| m.text);
    assert_eq!(alert(&bases, 400), None);
    fail(&mut bases, &parts, 2, &failed(400, Some(350)));
    assert!(alert(&bases, 9 * DAY).unwrap().contains("backup create shop"));
    bases.push(base(390));
    assert!(alert(&bases, 500).unwrap().contains("A new recovery window starts"));
    assert_eq!(alert(&bases, 400 + DAY), None);
    reach(&mut bases[3], 400);
    assert_eq!(alert(&bases, 500), None);
}

#[test]
fn new_wal_is_replayed_from_the_backup_that_a_restore_would_use() {
    type Change = fn(&mut Vec<Backup>, &mut Vec<WalPart>);
    let table: [(&str, Change, i64, &[i64]); 7] = [
        ("nothing was replayed", |_, _| {}, 400, &[100, 200, 300]),
        ("some of it was", |bases, _| reach(&mut bases[0], 250), 400, &[200, 300]),
        ("all of it was", |bases, _| reach(&mut bases[0], 400), 400, &[]),
        ("only the end was", |bases, _| reach(&mut bases[2], 400), 400, &[100, 200]),
        ("old WAL is left out", |_, _| {}, 2 * DAY + 250, &[200, 300]),
        (
            "nothing was written since",
            |bases, parts| {
                reach(&mut bases[0], 400);
                parts[0].until = at(900);
                bases.push(base(400));
            },
            900,
            &[],
        ),
        (
            "the next backup needs the WAL that failed",
            |bases, parts| fail(bases, parts, 0, &failed(400, Some(350))),
            400,
            &[300],
        ),
    ];
    for (case, change, now, expected) in table {
        let (mut bases, mut parts) = archive();
        change(&mut bases, &mut parts);
        let untested = untested_bases(at(now), &bases, &parts);
        let starts: Vec<_> = untested.iter().map(|(base, _)| seconds(base.created_at)).collect();
        assert_eq!(starts, expected, "{case}");
    }
}

/// A replay this many hours before day 100.
fn ago(hours: i64, result: RestoreTestOutcome, seconds: Option<f64>) -> RestoreTestRecord {
    RestoreTestRecord {
        id: RestoreTestId::new(),
        project: ProjectId::new(),
        cluster: ClusterId::new(),
        backup: BackupId::new(),
        storage: None,
        engine_version: "1".into(),
        at: at(100 * DAY).plus_seconds(-hours * 3600),
        result,
        seconds,
        reason: None,
        checks: vec![],
        is_about_wal: true,
    }
}

#[test]
fn replays_that_keep_ending_unchecked_have_an_alert() {
    use RestoreTestOutcome::*;
    let cluster = base(100).cluster_name;
    let unchecked = |hours| ago(hours, NotDone, None);
    let without_wal = RestoreTestRecord { is_about_wal: false, ..ago(0, Passed, None) };
    let table = [
        ("once", vec![unchecked(30), ago(54, Passed, None)], false),
        ("twice in an hour", vec![unchecked(0), unchecked(1)], false),
        ("on two days", vec![unchecked(1), unchecked(25)], true),
        ("only the backup has passed", vec![without_wal, unchecked(1), unchecked(25)], true),
        ("a replay has passed", vec![ago(0, Passed, None), unchecked(1), unchecked(25)], false),
        ("in the longest pause", vec![unchecked(7 * 24), unchecked(14 * 24)], true),
        ("nothing is left to replay", vec![unchecked(9 * 24), unchecked(10 * 24)], false),
    ];
    for (case, history, expected) in table {
        let alert = describe_unchecked(&cluster, at(100 * DAY), &history);
        assert_eq!(alert.is_some(), expected, "{case}");
    }
}

#[test]
fn replays_are_spaced() {
    use RestoreTestOutcome::*;
    let now = at(100 * DAY);
    let without_wal = RestoreTestRecord { is_about_wal: false, ..ago(0, Passed, None) };
    let table = [
        ("the first", vec![without_wal], true),
        ("within a day", vec![ago(23, Passed, Some(9.0))], false),
        ("daily", vec![ago(24, Passed, Some(9.0))], true),
        ("after a slow one", vec![ago(49, Passed, Some(3600.0))], false),
        ("long after a slow one", vec![ago(50, Passed, Some(3600.0))], true),
        ("after a failure", vec![ago(0, Failed, None), ago(24, Passed, None)], true),
        ("after two failures", vec![ago(23, Failed, None), ago(24, Failed, None)], false),
        ("one could not run", vec![ago(24, NotDone, None)], true),
        ("two could not run", vec![ago(24, NotDone, None), ago(48, NotDone, None)], false),
        ("a wrong clock", vec![ago(-900, Passed, None), ago(24, Passed, None)], true),
    ];
    for (case, history, expected) in table {
        assert_eq!(is_due(now, &history), expected, "{case}");
    }
}
