use super::*;
use mainstay_model::{
    BackupId, ClusterId, ClusterName, ProjectId,
    backup::{BackupKind, BackupMetadata, BackupStatus, StoredCopy},
    node::WalPosition,
};
use mainstay_testkit::backups::good_copy;
use std::sync::LazyLock;

static CLUSTER: LazyLock<ClusterId> = LazyLock::new(ClusterId::new);
pub(crate) static NEAR: LazyLock<StorageId> = LazyLock::new(StorageId::new);
pub(crate) static FAR: LazyLock<StorageId> = LazyLock::new(StorageId::new);

pub(crate) fn at(seconds: i64) -> Time {
    Time(0).plus_seconds(seconds)
}

fn position(bytes: u64) -> WalPosition {
    WalPosition::from_bytes("sys/1", bytes.to_string(), bytes)
}

/// A good backup whose log begins at `stop` and which was consistent at that second.
pub(crate) fn base(stop: u64) -> Backup {
    let time = at(stop as i64);
    let copy =
        StoredCopy { storage_name: "near".into(), verified_at: Some(time), ..good_copy(&NEAR) };
    let facts = BackupMetadata {
        stop: Some(position(stop)),
        stopped_at: Some(time),
        ..BackupMetadata::default()
    };
    Backup {
        id: BackupId::new(),
        project: ProjectId::new(),
        cluster: CLUSTER.clone(),
        cluster_name: ClusterName::parse("shop").unwrap(),
        kind: BackupKind::Manual,
        schedule: None,
        part_of: None,
        status: BackupStatus::Completed,
        verification: Verification::Verified,
        description: String::new(),
        engine: "e".into(),
        engine_version: "1".into(),
        created_at: time,
        finished_at: Some(time.plus_seconds(1)),
        expires_at: None,
        retention: None,
        pinned: false,
        deleting: None,
        data_bytes: None,
        metadata: Some(facts),
        checks: vec![],
        restore_test: None,
        replay: Default::default(),
        error: None,
        copies: vec![copy],
        error_actions: vec![],
    }
}

/// From here to there, complete up to the second of its end.
pub(crate) fn part(storage: &StorageId, line: &str, from: u64, to: u64) -> WalPart {
    WalPart {
        id: BackupId::new(),
        cluster: CLUSTER.clone(),
        storage: storage.clone(),
        snapshot: format!("{line}-{from}"),
        chain_id: line.into(),
        chain_started_at: at(if line == "a" { 0 } else { 1000 }),
        history: "sys/1".into(),
        from,
        to,
        until: at(to as i64),
        stored_at: at(to as i64),
        first: from.to_string(),
        last: to.to_string(),
        segments: 1,
        bytes: to - from,
        lock: None,
        damage: None,
        has_changes: false,
    }
}

fn line(id: &str, started_at: i64) -> WalChain {
    WalChain { id: id.into(), started_at: at(started_at) }
}

/// While the first line goes on.
fn choose_source(
    bases: &[Backup],
    parts: &[WalPart],
    named: Option<&Backup>,
    until: Time,
    now: Time,
) -> Result<RecoverySource> {
    super::choose_source(bases, parts, named, Some(&line("a", 0)), until, now)
}

fn code<T: std::fmt::Debug>(result: Result<T>) -> String {
    result.unwrap_err().code.to_string()
}

#[test]
fn a_good_backup_opens_a_window_to_where_the_log_reaches() {
    let parts = [part(&NEAR, "a", 0, 100), part(&NEAR, "a", 100, 200), part(&NEAR, "a", 180, 300)];
    assert_eq!(recovery_windows(&[base(50)], &parts), [Span { from: at(50), to: at(300) }]);
    assert_eq!(recovery_windows(&[], &parts), []);
    let mut suspicious = base(50);
    suspicious.verification = Verification::Suspicious;
    assert_eq!(recovery_windows(std::slice::from_ref(&suspicious), &parts), []);
    assert_eq!(suspicious_base(std::slice::from_ref(&suspicious), &parts), Some(&suspicious));
    assert_eq!(
        lacks_base(std::slice::from_ref(&suspicious), &parts, &NEAR),
        Some(false),
        "a drill may prove it"
    );
    suspicious.verification = Verification::Drilled;
    assert_eq!(recovery_windows(&[suspicious], &parts).len(), 1);
}

#[test]
fn each_window_has_a_first_base() {
    let parts =
        [part(&NEAR, "a", 0, 100), part(&NEAR, "a", 200, 300), part(&NEAR, "b", 1000, 1300)];
    let bases = [50, 70, 150, 220, 250, 1100, 1200].map(base);
    assert_eq!(first_base_backups(&bases, &parts), [0, 3, 5].map(|at| bases[at].id.clone()).into());
}

/// After a recovery: what is remembered of a part, and what it has become since, found in the
/// storage, with the line's beginning as its name has it.
#[test]
fn a_part_that_has_grown_is_taken_and_not_what_it_was() {
    let was = WalPart { chain_started_at: Time(590), ..part(&NEAR, "a", 0, 100) };
    for (parts, moment) in
        [([was.clone(), part(&NEAR, "a", 0, 200)], 150), ([part(&NEAR, "a", 0, 200), was], 150)]
    {
        let chosen = choose_source(&[base(50)], &parts, None, at(moment), at(2000)).unwrap();
        assert!(chosen.parts.iter().any(|p| p.to == 200), "{chosen:?}");
    }
}

#[test]
fn a_gap_ends_a_window_and_a_backup_after_it_begins_another() {
    let parts = [part(&NEAR, "a", 0, 100), part(&NEAR, "a", 150, 300)];
    let first = base(10);
    let second = base(200);
    assert_eq!(lacks_base(std::slice::from_ref(&first), &parts, &NEAR), Some(true));
    let bases = [first, second];
    let found = recovery_windows(&bases, &parts);
    assert_eq!(found, [Span { from: at(10), to: at(100) }, Span { from: at(200), to: at(300) }]);
    assert_eq!(gaps(&found), [Span { from: at(100), to: at(200) }]);
    for (moment, wanted) in [
        (5, "until_before_window"),
        (150, "until_in_gap"),
        (301, "until_after_window"),
        (999, "until_in_future"),
    ] {
        assert_eq!(
            code(choose_source(&bases, &parts, None, at(moment), at(900))),
            wanted,
            "{moment}"
        );
    }
    assert_eq!(
        code(choose_source(&bases, &parts, Some(&bases[0]), at(250), at(900))),
        "log_does_not_follow"
    );
    assert_eq!(
        code(choose_source(&bases, &parts, Some(&bases[1]), at(50), at(900))),
        "until_before_backup"
    );
    assert_eq!(code(choose_source(&[], &parts, None, at(50), at(900))), "no_window");
}

/// Since a deletion or a restore the archive has another line, or none yet.
#[test]
fn a_moment_that_never_comes_is_in_a_gap_at_once() {
    let parts = [part(&NEAR, "a", 0, 100)];
    let bases = [base(10)];
    let code = |bases: &[Backup], line: Option<&WalChain>, until| {
        code(super::choose_source(bases, &parts, None, line, at(until), at(900)))
    };
    assert_eq!(code(&bases, Some(&line("a", 0)), 101), "until_after_window");
    for ended in [None, Some(&line("b", 200))] {
        assert_eq!(code(&bases, ended, 101), "until_in_gap", "{ended:?}");
    }
    let after = [base(10), base(250)];
    assert_eq!(code(&after, Some(&line("b", 200)), 249), "until_in_gap");
    assert_eq!(
        code(&after, Some(&line("b", 200)), 260),
        "until_after_window",
        "its WAL is on the way"
    );
}

#[test]
fn what_the_window_waits_for() {
    let first = line("a", 0);
    let mut running = base(20);
    let waits = |bases: &[Backup], parts: &[WalPart], line: &WalChain| {
        describe_pending_window(bases, parts, Some(line)).unwrap_or_default()
    };
    assert!(waits(&[], &[], &first).contains("next good backup"));
    assert!(
        waits(&[base(10)], &[], &first).contains("in some seconds"),
        "the newcomer has just made it"
    );
    (running.status, running.verification) = (BackupStatus::Running, Verification::None);
    running.copies[0].status = BackupStatus::Running;
    assert!(waits(&[running], &[], &first).contains("running backup"));
    let suspicious = Backup { verification: Verification::Suspicious, ..base(10) };
    assert!(waits(std::slice::from_ref(&suspicious), &[], &first).contains("restore test"));
    let parts = [part(&NEAR, "a", 0, 100)];
    assert_eq!(describe_pending_window(&[base(10)], &parts, Some(&first)), None);
    assert!(
        waits(&[base(10)], &parts, &line("b", 200)).contains("next good backup"),
        "the old window does not go on"
    );
}

#[test]
fn the_newest_backup_before_the_moment_and_no_more_log_than_needed() {
    let parts: Vec<WalPart> = (0..10).map(|n| part(&NEAR, "a", n * 100, n * 100 + 100)).collect();
    let bases = [base(50), base(250), base(650)];
    let chosen = choose_source(&bases, &parts, None, at(450), at(2000)).unwrap();
    assert_eq!(chosen.base.id, bases[1].id);
    let of = |chosen: &RecoverySource| chosen.parts.iter().map(|p| p.from).collect::<Vec<_>>();
    assert_eq!(of(&chosen), [200, 300, 400]);
    let named = choose_source(&bases, &parts, Some(&bases[0]), at(450), at(2000)).unwrap();
    assert_eq!(
        (named.base.id.clone(), of(&named)),
        (bases[0].id.clone(), vec![0, 100, 200, 300, 400])
    );
    // What ended at the end of a part may have been written into the next.
    assert_eq!(
        of(&choose_source(&bases, &parts, None, at(500), at(2000)).unwrap()),
        [200, 300, 400, 500]
    );
    assert_eq!(
        of(&choose_source(&bases, &parts, None, at(1000), at(2000)).unwrap()),
        [600, 700, 800, 900]
    );
}

#[test]
fn another_history_is_another_line_whatever_its_numbers() {
    // A restore went back to 100; what was written since has the numbers of before.
    let parts =
        [part(&NEAR, "a", 0, 300), WalPart { until: at(1200), ..part(&NEAR, "b", 100, 200) }];
    let old = base(150);
    assert_eq!(
        recovery_windows(std::slice::from_ref(&old), &parts),
        [Span { from: at(150), to: at(300) }]
    );
    let new = Backup { created_at: at(1050), ..base(150) };
    let new = Backup {
        metadata: new.metadata.clone().map(|f| BackupMetadata { stopped_at: Some(at(1060)), ..f }),
        ..new
    };
    let bases = [old, new];
    assert_eq!(gaps(&recovery_windows(&bases, &parts)), [Span { from: at(300), to: at(1060) }]);
    assert_eq!(
        choose_source(&bases, &parts, None, at(1100), at(2000)).unwrap().parts[0].chain_id,
        "b"
    );
    assert_eq!(
        choose_source(&bases, &parts, None, at(200), at(2000)).unwrap().parts[0].chain_id,
        "a"
    );
    let other = Backup {
        metadata: Some(BackupMetadata {
            stop: Some(WalPosition { history: "else/1".into(), ..position(150) }),
            ..BackupMetadata::default()
        }),
        ..base(150)
    };
    assert_eq!(recovery_windows(&[other], &parts), []);
}

#[test]
fn each_storage_has_its_own_log() {
    let parts = [part(&NEAR, "a", 0, 100), part(&NEAR, "a", 200, 300), part(&FAR, "a", 0, 250)];
    let bases = [base(10)];
    assert_eq!(recovery_windows(&bases, &parts), [Span { from: at(10), to: at(250) }]);
    assert_eq!(choose_source(&bases, &parts, None, at(220), at(900)).unwrap().storage, *FAR);
    assert_eq!(
        (lacks_base(&bases, &parts, &NEAR), lacks_base(&bases, &parts, &FAR)),
        (Some(true), Some(false))
    );
    assert_eq!(lacks_base(&bases, &parts, &StorageId::new()), None);
    assert_eq!(
        lacks_base(&[base(320)], &parts, &NEAR),
        Some(false),
        "the log comes to its end soon"
    );
}

#[test]
fn a_damaged_part_is_a_gap_that_another_storage_can_fill() {
    let here = StorageId::new();
    let there = StorageId::new();
    let damaged = WalPart { damage: Some("flipped".into()), ..part(&here, "a", 96, 200) };
    let mut parts = vec![part(&here, "a", 16, 100), damaged.clone(), part(&here, "a", 192, 300)];
    assert_eq!(
        stretches(&parts).iter().map(|s| (s.from, s.to)).collect::<Vec<_>>(),
        [(16, 100), (192, 300)]
    );
    parts.extend([part(&there, "a", 0, 150), part(&there, "b", 0, 400)]);
    assert_eq!(replacement_parts(&parts, &damaged), None);
    parts.extend([part(&there, "a", 144, 250), part(&there, "a", 240, 300)]);
    let copies: Vec<WalPart> = replacement_parts(&parts, &damaged)
        .unwrap()
        .into_iter()
        .map(|p| part(&here, "a", p.from, p.to))
        .collect();
    parts.extend(copies);
    let filled = stretches(&parts).into_iter().find(|s| *s.storage == here).unwrap();
    assert_eq!(
        filled.parts.iter().map(|p| (p.from, p.to)).collect::<Vec<_>>(),
        [(0, 150), (144, 250), (192, 300)]
    );
    assert_eq!(replacement_parts(&parts, &damaged), Some(vec![]));
}

#[test]
fn a_storage_whose_wal_has_no_base_gets_a_copy_of_the_newest() {
    let parts = [part(&NEAR, "a", 0, 300), part(&FAR, "a", 100, 300)];
    let early = base(50);
    let late = base(200);
    assert_eq!(base_to_copy(&[early.clone(), late.clone()], &parts, &FAR), Some(&late));
    assert_eq!(
        base_to_copy(std::slice::from_ref(&early), &parts, &FAR),
        None,
        "the WAL there does not follow it"
    );
    assert_eq!(base_to_copy(&[early, late], &parts, &NEAR), None);
}
