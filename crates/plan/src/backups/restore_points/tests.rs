use super::*;
use crate::backups::pitr::tests::{FAR, NEAR, at, base, part};
use mainstay_model::backup::BackupKind;
use mainstay_testkit::backups::good_copy;

fn far(stop: u64) -> Backup {
    Backup { copies: vec![good_copy(&NEAR), good_copy(&FAR)], ..base(stop) }
}

fn offsite(backups: &[Backup], parts: &[WalPart]) -> Inventory {
    Inventory { backups: backups.to_vec(), parts: parts.to_vec(), ..Inventory::default() }
        .within(std::slice::from_ref(&*FAR))
}

fn newest(inventory: &Inventory, until: Option<i64>) -> Option<(Time, bool)> {
    inventory.restore_points(until.map(at)).first().map(|point| (point.at, point.replays_wal))
}

#[test]
fn only_what_has_arrived_off_site_counts() {
    let wal = [part(&NEAR, "a", 0, 500), part(&FAR, "a", 0, 300)];
    assert_eq!(
        newest(&offsite(&[base(50)], &wal), None),
        None,
        "WAL without a backup restores nothing"
    );
    assert_eq!(newest(&offsite(&[far(50), base(400)], &wal), None), Some((at(300), true)));
    assert_eq!(newest(&offsite(&[far(50)], &wal[..1]), None), Some((far(50).data_as_of(), false)));
    assert_eq!(
        newest(&offsite(&[far(50), far(400)], &wal), None),
        Some((far(400).data_as_of(), false))
    );
}

#[test]
fn a_gap_ends_the_restore_point_and_is_named() {
    let inventory = offsite(&[far(50)], &[part(&FAR, "a", 0, 100), part(&FAR, "a", 200, 300)]);
    assert_eq!(newest(&inventory, None), Some((at(100), true)));
    assert!(
        matches!(inventory.describe_unusable_data().as_slice(), [sentence] if sentence.contains("gap"))
    );
}

#[test]
fn no_restore_point_is_after_the_chosen_time() {
    let inventory = offsite(&[far(50), far(400)], &[part(&FAR, "a", 0, 300)]);
    assert_eq!(newest(&inventory, Some(120)), Some((at(120), true)));
    assert_eq!(newest(&inventory, Some(350)), Some((at(300), true)));
    assert_eq!(newest(&inventory, Some(10)), None);
}

#[test]
fn the_newest_good_backup_is_chosen_whatever_its_kind() {
    let suspicious = Backup { verification: Verification::Suspicious, ..far(300) };
    let safety = Backup { kind: BackupKind::PreRestore, ..far(200) };
    let inventory = offsite(&[far(50), safety.clone(), suspicious], &[]);
    let point = inventory.newest().unwrap();
    assert_eq!(point.backup, safety.id);
    assert!(inventory.unfinished_restore_note(&point).is_some());
    assert_eq!(inventory.describe_unusable_data().len(), 1);
}

#[test]
fn of_two_backups_with_data_of_one_second_the_later_one_is_newer() {
    let in_second = |started_micros: u16, verification| {
        let mut backup = far(50 + u64::from(started_micros));
        backup.created_at = Time(at(50).micros() + i64::from(started_micros));
        backup.metadata.as_mut().unwrap().as_of = Some(at(50));
        Backup { verification, ..backup }
    };
    for (suspicious_start, sentences) in [(1, 0), (3, 1)] {
        let good = in_second(2, Verification::Verified);
        let suspicious = in_second(suspicious_start, Verification::Suspicious);
        assert_eq!(offsite(&[good, suspicious], &[]).describe_unusable_data().len(), sentences);
    }
}

#[test]
fn a_restore_of_older_data_is_told_what_is_newer() {
    let name = ClusterName::parse("shop").unwrap();
    let inventory = offsite(&[far(50)], &[part(&FAR, "a", 0, 300)]);
    assert!(
        inventory
            .newer_data_warning(at(50), &name)
            .is_some_and(|warning| warning.contains(&at(300).format_for_flag()))
    );
    assert_eq!(inventory.newer_data_warning(at(300), &name), None);
    let close = inventory.newer_data_warning(at(300).plus_seconds(-20), &name).unwrap();
    assert!(close.contains("which is 20 seconds later"));
}

#[test]
fn a_restore_without_messages_names_the_last_backup_that_has_them() {
    let with = |contents: &str, stop| {
        let mut backup = far(stop);
        backup.metadata.get_or_insert_default().contents = Some(contents.into());
        backup
    };
    let all = [
        with(DEFINITIONS_ONLY, 50),
        with(WITH_MESSAGES, 100),
        with(WITH_MESSAGES, 200),
        with(DEFINITIONS_ONLY, 300),
    ];
    let inventory = offsite(&all, &[]);
    let warning = inventory.missing_messages_warning(&all[3]).unwrap();
    assert!(warning.contains(all[2].id.as_str()), "{warning}");
    assert_eq!(inventory.missing_messages_warning(&all[2]), None);
    assert_eq!(inventory.missing_messages_warning(&all[0]), None);
}

#[test]
fn members_of_a_group_come_back_at_the_last_moment_that_all_have() {
    let member = |stop, end| (ClusterId::new(), offsite(&[far(stop)], &[part(&FAR, "a", 0, end)]));
    let times = |members: BTreeMap<_, _>| {
        consistent_group_points(&members, &[], None)
            .map(|all| all.values().map(|points| points[0].at).collect())
    };
    assert_eq!(times([member(50, 300), member(60, 280)].into()), Some(vec![at(280), at(280)]));
    assert_eq!(
        times([member(50, 100), member(200, 280)].into()),
        None::<Vec<Time>>,
        "their windows do not overlap"
    );
}
