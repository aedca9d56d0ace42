use super::*;
use crate::backups::{
    pitr::{
        consistent_at, end_past_backups,
        tests::{NEAR, at, base, part},
    },
    restore_points::Inventory,
};
use HistoryCause::{Recovery, Restore, Undo, Upgrade};
use mainstay_model::{BackupId, backup::BackupKind, claim::LeadershipClaim, wal::WalPart};

/// The cause, the start, and the history and time of the origin.
type Event = (HistoryCause, i64, Option<(u32, i64)>);

fn lineage(events: &[Event]) -> Lineage {
    let mut lineage = Lineage::default();
    for (cause, began, origin) in events {
        let origin = origin.map(|(history, time)| HistoryPoint::new(history, at(time)));
        lineage.begin(&began.to_string(), *cause, at(*began), origin);
    }
    lineage
}

fn backup(made: u64, events: &[Event]) -> Backup {
    let mut backup = base(made);
    let provenance = Provenance { lineage: lineage(events), ..Provenance::default() };
    backup.metadata.as_mut().unwrap().provenance = Some(Box::new(provenance));
    backup
}

fn inventory(backups: &[Backup], events: &[Event]) -> Inventory {
    Inventory { backups: backups.to_vec(), parts: vec![], lineage: lineage(events) }
}

fn best(inventory: &Inventory, until: Option<i64>) -> Option<Time> {
    inventory.restore_points(until.map(at)).first().map(|point| point.at)
}

const RESTORED: Event = (Restore, 30, Some((0, 10)));

#[test]
fn replaced_data_comes_back_only_for_a_time_at_which_it_was_live() {
    for backups in [[backup(10, &[]), backup(20, &[])], [base(10), base(20)]] {
        let mut inventory = inventory(&backups, &[RESTORED]);
        assert_eq!(best(&inventory, None), Some(at(10)));
        assert_eq!(best(&inventory, Some(35)), Some(at(10)));
        assert_eq!(best(&inventory, Some(25)), Some(at(20)));
        inventory.parts.push(part(&NEAR, "a", 0, 29));
        let point = inventory.newest().unwrap();
        assert_eq!((point.at, point.replays_wal), (at(10), false));
    }
}

#[test]
fn the_live_history_wins_against_a_clock_that_went_back() {
    let backups = [backup(10, &[]), backup(5, &[RESTORED])];
    assert_eq!(best(&inventory(&backups, &[RESTORED]), None), Some(at(5)));
}

#[test]
fn an_undo_returns_to_the_safety_backup() {
    let safety = Backup { kind: BackupKind::PreRestore, ..backup(29, &[]) };
    let backups = [backup(10, &[]), safety, backup(40, &[RESTORED])];
    let undone = inventory(&backups, &[RESTORED, (Undo, 50, Some((0, 30)))]);
    assert_eq!(best(&undone, None), Some(at(29)));
}

fn safety_backup(made: u64, precedes_restore: bool) -> Backup {
    let mut safety = Backup { kind: BackupKind::PreRestore, ..backup(made, &[]) };
    let provenance = safety.metadata.as_mut().unwrap().provenance.as_mut().unwrap();
    provenance.precedes_restore = Some(precedes_restore);
    safety
}

#[test]
fn a_backup_with_messages_outranks_newer_definitions() {
    let mut backups = [backup(10, &[]), backup(20, &[]), backup(25, &[])];
    let chosen =
        |backups: &[Backup]| latest_with_messages(&lineage(&[]), backups).unwrap().data_as_of();
    assert_eq!(chosen(&backups), at(25));
    for backup in &mut backups[..2] {
        backup.metadata.as_mut().unwrap().contents = Some(WITH_MESSAGES.into());
    }
    assert_eq!(chosen(&backups), at(20));
}

#[test]
fn latest_goes_by_whether_the_data_was_replaced() {
    let undone = [RESTORED, (Undo, 50, Some((0, 30)))];
    let rows: [(&str, bool, &[Event], u64); 5] = [
        ("a database was deleted", false, &[], 29),
        ("a restore has failed", true, &[], 20),
        ("a restore has replaced both later backups", true, &[RESTORED], 10),
        ("that restore was undone", true, &undone, 29),
        ("no backup has live data", false, &[(Upgrade, 30, Some((0, 30)))], 29),
    ];
    for (case, precedes_restore, events, expected) in rows {
        let backups = [backup(10, &[]), safety_backup(29, precedes_restore), backup(20, &[])];
        let chosen = latest(&lineage(events), &backups).unwrap();
        assert_eq!(chosen.data_as_of(), at(expected as i64), "{case}");
    }
}

#[test]
fn a_later_backup_of_the_same_second_has_replaced_data() {
    let restored = backup(10, &[]);
    let later = Backup { created_at: Time(restored.created_at.micros() + 1), ..backup(10, &[]) };
    let origin = HistoryPoint {
        backup_created_at: Some(restored.created_at),
        ..HistoryPoint::new(0, restored.data_as_of())
    };
    let mut inventory = inventory(&[later.clone(), restored.clone()], &[]);
    inventory.lineage.begin("restore", Restore, at(11), Some(origin));
    let offered: Vec<_> = inventory.restore_points(None).into_iter().map(|p| p.backup).collect();
    assert_eq!(offered, [restored.id]);
    assert!(inventory.replaced_data_warning(&later).is_some());
}

#[test]
fn no_data_from_before_an_upgrade_or_of_another_machine_is_chosen() {
    let upgraded = inventory(&[backup(10, &[])], &[(Upgrade, 30, Some((0, 30)))]);
    assert_eq!(best(&upgraded, None), None);
    assert_eq!(upgraded.with_replaced_data().newest().map(|point| point.at), Some(at(10)));
    let trial = backup(40, &[(Recovery, 31, Some((0, 10)))]);
    assert_eq!(best(&inventory(&[backup(20, &[]), trial], &[]), None), Some(at(20)));
}

#[test]
fn a_recovery_competes_for_a_day_with_the_data_that_it_left_out() {
    let rivals = |origin: i64, newest: u64| {
        let events = [(Recovery, 30, Some((0, origin)))];
        let backups = [backup(10, &[]), backup(20, &[]), backup(newest, &events)];
        let inventory = inventory(&backups, &events);
        inventory.rivals_of_recoveries(0).into_iter().map(|(_, point)| point.at).collect::<Vec<_>>()
    };
    assert_eq!(rivals(10, 40), [at(20)]);
    assert_eq!(rivals(20, 40), []);
    assert_eq!(rivals(10, 90_000), []);
}

#[test]
fn the_wal_of_the_old_machine_does_not_continue_a_recovered_cluster() {
    let events = [(Recovery, 30, Some((0, 10)))];
    let mut inventory = inventory(&[backup(40, &events)], &events);
    inventory.parts.push(part(&NEAR, "a", 0, 100));
    assert_eq!(best(&inventory, None), Some(at(40)));
}

#[test]
fn wal_that_goes_past_a_backup_reaches_its_time() {
    let base = base(10);
    let end = consistent_at(&base).unwrap();
    let stop = base.metadata.as_ref().unwrap().stop.as_ref().unwrap().bytes;
    let reached = |to: u64, until: Time| {
        let part =
            WalPart { to, until, stored_at: end.plus_seconds(1), ..part(&NEAR, "a", 0, 100) };
        end_past_backups(&part, std::slice::from_ref(&base))
    };
    assert_eq!(reached(stop + 1, Time(end.micros() - 1)), Some(end));
    assert_eq!(reached(stop, Time(end.micros() - 1)), None);
    assert_eq!(reached(stop + 1, end.plus_seconds(1)), None);
}

fn found(made: i64, events: &[Event], claim: i64, overruled: Option<i64>) -> DiscoveredBackup {
    let provenance = Provenance {
        lineage: lineage(events),
        claim: LeadershipClaim::new(claim, at(0), "laptop"),
        overruled: Vec::from_iter(overruled.map(|number| number..=number)),
        ..Provenance::default()
    };
    DiscoveredBackup {
        snapshot: "s".into(),
        backup: BackupId::new(),
        kind: "manual".into(),
        description: String::new(),
        created_at: at(made),
        data_bytes: 1,
        facts: BackupMetadata { provenance: Some(Box::new(provenance)), ..Default::default() },
        error: None,
        unchecked: false,
        tested: None,
    }
}

#[test]
fn the_user_chooses_unless_one_history_follows_or_overrules_all_others() {
    let complete = [(Recovery, 30, Some((0, 20)))];
    let stale = [(Recovery, 31, Some((0, 10)))];
    let second = [(Recovery, 32, Some((0, 20)))];
    let rows: [(Vec<DiscoveredBackup>, &[i64]); 7] = [
        (vec![], &[20]),
        (vec![found(40, &[RESTORED], 0, None)], &[40]),
        (vec![found(15, &complete, 1, None)], &[15]),
        (vec![found(40, &stale, 1, None)], &[40, 20]),
        (vec![found(40, &complete, 1, None), found(41, &second, 2, None)], &[41, 40]),
        (vec![found(60, &stale, 1, None), found(50, &[], 2, Some(1))], &[50]),
        (vec![found(50, &[], 2, Some(1)), found(60, &complete, 3, Some(2))], &[60]),
    ];
    for (mut all, expected) in rows {
        all.extend([found(10, &[], 0, None), found(20, &[], 0, None)]);
        let expected: Vec<Time> = expected.iter().copied().map(at).collect();
        for _ in 0..all.len() {
            all.rotate_left(1);
            let chosen = live_history_candidates(&all.iter().collect::<Vec<_>>());
            assert_eq!(chosen.iter().map(|tip| tip.created_at).collect::<Vec<_>>(), expected);
        }
    }
}
