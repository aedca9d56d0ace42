//! The summary of how well a cluster can be recovered.

use mainstay_drivers::storage::REFLINK_KIND;
use mainstay_model::{
    BackupId, StorageId, Time,
    alert::AlertKind,
    backup::Backup,
    cluster::{Cluster, ClusterStatus},
    restore_test::{RestoreTestOutcome, RestoreTestRecord},
    text::pluralize,
};
use std::collections::BTreeSet;

#[derive(Debug, Clone, PartialEq)]
pub struct Recoverability {
    /// The latest time that the cluster can be restored to.
    pub to: Option<Time>,
    /// The latest good backup.
    pub backup: Option<BackupId>,
    /// The number of good copies of the latest good backup.
    pub copies_verified: u32,
    /// The number of that backup's copies, except those that have expired or are being deleted.
    pub copies: u32,
    /// When the last restore test (*drill* in the API) passed.
    pub last_drill_at: Option<Time>,
    pub last_drill_seconds: Option<f64>,
    /// What the latest good backup contains, for engines whose backups differ in that.
    pub contents: Option<String>,
    /// The restore point, the copies and the restore tests, as text for users.
    pub sentence: String,
    /// What is missing for the 3-2-1 rule: three copies, on two kinds of storage, one on another
    /// host.
    pub three_two_one: String,
}

/// How far a cluster's restore point can be relied on. Only `Good` has no reservation.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum RecoveryState {
    /// There is no good backup, although there should be one.
    NoGoodBackup,
    /// A staging copy has no backup, and needs none.
    NotNeeded,
    /// The cluster waits for its first backup.
    NoBackupYet,
    Unreachable,
    BackupsFailing,
    Unverified,
    /// Mainstay cannot test the restore of an attached cluster.
    Untestable,
    TestFailed,
    Untested,
    TestOutdated,
    Good,
}

impl RecoveryState {
    pub const ALL: [RecoveryState; 11] = [
        RecoveryState::NoGoodBackup,
        RecoveryState::NotNeeded,
        RecoveryState::NoBackupYet,
        RecoveryState::Unreachable,
        RecoveryState::BackupsFailing,
        RecoveryState::Unverified,
        RecoveryState::Untestable,
        RecoveryState::TestFailed,
        RecoveryState::Untested,
        RecoveryState::TestOutdated,
        RecoveryState::Good,
    ];

    /// The value in the API.
    pub fn code(self) -> &'static str {
        match self {
            RecoveryState::NoGoodBackup => "no_good_backup",
            RecoveryState::NotNeeded => "not_needed",
            RecoveryState::NoBackupYet => "no_backup_yet",
            RecoveryState::Unreachable => "unreachable",
            RecoveryState::BackupsFailing => "backups_failing",
            RecoveryState::Unverified => "unverified",
            RecoveryState::Untestable => "untestable",
            RecoveryState::TestFailed => "test_failed",
            RecoveryState::Untested => "untested",
            RecoveryState::TestOutdated => "test_outdated",
            RecoveryState::Good => "good",
        }
    }
}

/// A restore test is outdated after a week and one more day.
const RESTORE_TEST_VALID_DAYS: i64 = 8;

impl Recoverability {
    /// Returns the first state that applies. `alerts` are the kinds of the cluster's active alerts.
    pub fn state(
        &self,
        cluster: &Cluster,
        status: ClusterStatus,
        alerts: &[AlertKind],
        now: Time,
    ) -> RecoveryState {
        let are_backups_failing =
            alerts.contains(&AlertKind::BackupOverdue) || alerts.contains(&AlertKind::BackupFailed);
        if self.to.is_none() {
            let is_lost = cluster.deleted_at.is_some()
                || are_backups_failing
                || alerts.contains(&AlertKind::CopyUnreadable);
            return match cluster.setup.copy {
                _ if is_lost => RecoveryState::NoGoodBackup,
                Some(_) => RecoveryState::NotNeeded,
                None => RecoveryState::NoBackupYet,
            };
        }
        match self.last_drill_at {
            _ if status == ClusterStatus::Unreachable => RecoveryState::Unreachable,
            _ if are_backups_failing => RecoveryState::BackupsFailing,
            _ if self.copies_verified < self.copies => RecoveryState::Unverified,
            _ if cluster.setup.attached => RecoveryState::Untestable,
            _ if alerts.contains(&AlertKind::DrillFailed) => RecoveryState::TestFailed,
            None => RecoveryState::Untested,
            Some(at) if at.plus_days(RESTORE_TEST_VALID_DAYS) < now => RecoveryState::TestOutdated,
            Some(_) => RecoveryState::Good,
        }
    }
}

/// A storage with a copy.
#[derive(Debug, Clone, PartialEq)]
pub struct CopyLocation {
    pub storage: StorageId,
    pub kind: String,
    /// Whether the storage would be lost with this host, as a local directory would.
    pub is_here: bool,
    pub region: Option<String>,
}

/// The restore tests of a cluster.
#[derive(Debug, Clone, Default)]
pub struct LatestRestoreTests {
    /// The latest one, whatever its result.
    pub newest: Option<RestoreTestRecord>,
    /// The latest one that passed.
    pub passed: Option<RestoreTestRecord>,
}

/// How much older than the newest good backup a copy elsewhere may be to count: not every backup
/// has to leave the host.
pub const RECENT_DAYS: i64 = 7;

/// Builds a cluster's summary. `newest_good` is its latest good backup, and `recent` are the
/// storages with a good copy of that, or of a backup made at most [`RECENT_DAYS`] before.
/// `storages` are all of the project. `moment` is the latest restorable point in time.
pub fn recoverability(
    newest_good: Option<&Backup>,
    recent: &[StorageId],
    tests: &LatestRestoreTests,
    storages: &[CopyLocation],
    moment: Option<Time>,
) -> Recoverability {
    let locations: Vec<&CopyLocation> =
        storages.iter().filter(|s| recent.contains(&s.storage)).collect();
    let passed_test = tests.passed.as_ref();
    let to = newest_good.map(Backup::data_as_of).max(moment);
    let verified =
        newest_good.map_or(0, |b| b.copies.iter().filter(|c| c.is_good()).count() as u32);
    let copies =
        newest_good.map_or(0, |b| b.copies.iter().filter(|c| !c.is_discarded()).count() as u32);
    let contents = newest_good.and_then(|b| b.metadata.as_ref()?.contents.clone());
    Recoverability {
        to,
        backup: newest_good.map(|backup| backup.id.clone()),
        copies_verified: verified,
        copies,
        last_drill_at: passed_test.map(|d| d.at),
        last_drill_seconds: passed_test.and_then(|d| d.seconds),
        three_two_one: describe_three_two_one(&locations),
        sentence: describe_recoverability(to, contents.as_deref(), verified, copies, tests),
        contents,
    }
}

fn describe_recoverability(
    to: Option<Time>,
    contents: Option<&str>,
    verified: u32,
    copies: u32,
    tests: &LatestRestoreTests,
) -> String {
    let Some(to) = to else {
        return "No good backup yet, so the cluster cannot be restored.".into();
    };
    let contents = contents.map(|contents| format!(" ({contents})")).unwrap_or_default();
    format!(
        "The latest restore point is {to}{contents}. {verified} of {} verified; {}.",
        pluralize(copies, "copy"),
        describe_restore_tests(tests)
    )
}

/// Describes the last restore test that passed, or a later one that failed or could not run.
fn describe_restore_tests(tests: &LatestRestoreTests) -> String {
    let duration = |test: &RestoreTestRecord| format!("{:.0} s", test.seconds.unwrap_or_default());
    // Only the first clause of the reason is shown.
    let why = |test: &RestoreTestRecord| {
        test.reason
            .as_deref()
            .and_then(|r| r.split([':', ';']).next())
            .unwrap_or("it could not run")
            .to_string()
    };
    match (&tests.newest, &tests.passed) {
        (Some(newest), _) if newest.result == RestoreTestOutcome::Failed => {
            format!("the last restore or restore test, at {}, failed", newest.at)
        }
        (Some(newest), Some(passed)) if newest.result == RestoreTestOutcome::NotDone => {
            format!(
                "restore not tested since {} ({}); the last successful test took {}",
                passed.at,
                why(newest),
                duration(passed)
            )
        }
        (Some(newest), None) => format!("restore not tested yet ({})", why(newest)),
        (_, Some(passed)) => format!("restore tested in {}", duration(passed)),
        (None, None) => "restore not tested yet".into(),
    }
}

/// Says whether the 3-2-1 rule is met, and what is missing. The live data counts as one copy, on a
/// local storage. A storage on this host is never off-site, whatever its region label says.
/// Reflink snapshots are on the same disk as the data and are no additional copy.
fn describe_three_two_one(locations: &[&CopyLocation]) -> String {
    const LOCAL_KIND: &str = "local";
    let copies: Vec<&CopyLocation> =
        locations.iter().copied().filter(|c| c.kind != REFLINK_KIND).collect();
    let offsite: Vec<&&CopyLocation> = copies.iter().filter(|c| !c.is_here).collect();
    if copies.is_empty() && !locations.is_empty() {
        return "There are only snapshots on the same disk as the data. Add off-site storage."
            .into();
    }
    if copies.is_empty() {
        return "No good backup yet.".into();
    }
    if offsite.is_empty() {
        return format!(
            "All backups of the last {RECENT_DAYS} days are on this host. Add off-site storage."
        );
    }
    let count = copies.len() + 1;
    let kinds = copies.iter().map(|c| c.kind.as_str()).chain([LOCAL_KIND]).collect::<BTreeSet<_>>();
    let summary = format!(
        "{count} copies including the live data, on {} ({})",
        format_kind_count(kinds.len()),
        Vec::from_iter(kinds).join(", ")
    );
    if count < 3 {
        return format!("The 3-2-1 rule is not met: {summary}; missing: one more copy.");
    }
    match offsite.iter().find_map(|c| c.region.as_deref()) {
        Some(region) => format!("3-2-1: {summary}, one in {region}."),
        None => format!("3-2-1: {summary}, one on another machine."),
    }
}

fn format_kind_count(count: usize) -> String {
    if count == 1 { "1 storage type".into() } else { format!("{count} storage types") }
}

#[cfg(test)]
mod tests {
    use super::*;
    use {
        mainstay_model::BackupId, mainstay_model::ClusterId, mainstay_model::ProjectId,
        mainstay_model::RestoreTestId,
    };

    #[test]
    fn without_a_good_backup_nothing_sounds_good() {
        let r = recoverability(None, &[], &LatestRestoreTests::default(), &[], None);
        assert_eq!((r.to, r.copies), (None, 0));
        assert!(r.sentence.ends_with("cannot be restored."));
    }

    #[test]
    fn only_a_verified_and_recently_tested_backup_is_good() {
        let now = Time(0).plus_days(30);
        let cluster = serde_json::json!({
            "id": ClusterId::new(), "project": ProjectId::new(), "name": "shop", "engine": "ledger",
            "version": "1", "mode": "single", "wanted": "running", "protected": false,
            "auto_failover": true, "settings": {}, "allow_list": [], "next_node": 2,
            "read_write": { "host": "127.64.0.2", "port": 7000 }, "generation": 1, "created_at": now,
        });
        let cluster: Cluster = serde_json::from_value(cluster).unwrap();
        let state = |summary: &Recoverability, alerts: &[AlertKind]| {
            summary.state(&cluster, ClusterStatus::Running, alerts, now).code()
        };
        let empty = recoverability(None, &[], &LatestRestoreTests::default(), &[], None);
        assert_eq!(state(&empty, &[]), "no_backup_yet");
        assert_eq!(state(&empty, &[AlertKind::CopyUnreadable]), "no_good_backup");

        let untested = Recoverability { to: Some(now), copies: 2, copies_verified: 2, ..empty };
        let tested = |days_ago: i64| Recoverability {
            last_drill_at: Some(now.plus_days(-days_ago)),
            ..untested.clone()
        };
        assert_eq!(state(&untested, &[]), "untested");
        assert_eq!(state(&tested(9), &[]), "test_outdated");
        assert_eq!(state(&tested(7), &[]), "good");
        assert_eq!(state(&tested(7), &[AlertKind::DrillFailed]), "test_failed");
        assert_eq!(state(&tested(7), &[AlertKind::BackupOverdue]), "backups_failing");
        assert_eq!(state(&Recoverability { copies_verified: 1, ..tested(7) }, &[]), "unverified");
        let unreachable = tested(7).state(&cluster, ClusterStatus::Unreachable, &[], now);
        assert_eq!(unreachable, RecoveryState::Unreachable);
    }

    #[test]
    fn the_sentence_names_copies_and_drill() {
        let drill = |result, seconds, reason: Option<&str>| RestoreTestRecord {
            storage: None,
            id: RestoreTestId::new(),
            project: ProjectId::new(),
            cluster: ClusterId::new(),
            backup: BackupId::new(),
            engine_version: "15".into(),
            at: Time(0),
            result,
            seconds,
            reason: reason.map(Into::into),
            is_about_wal: false,
            checks: vec![],
        };
        let said = |newest: Option<RestoreTestRecord>, passed: Option<RestoreTestRecord>| {
            describe_recoverability(
                Some(Time(0)),
                None,
                1,
                2,
                &LatestRestoreTests { newest, passed },
            )
        };
        let passed = Some(drill(RestoreTestOutcome::Passed, Some(41.2), None));
        let s = said(passed.clone(), passed.clone());
        assert!(s.contains("1 of 2 copies verified"), "{s}");
        assert!(s.ends_with("restore tested in 41 s."), "{s}");
        assert!(said(None, None).contains("restore not tested yet"));
        let full = Some(drill(
            RestoreTestOutcome::NotDone,
            None,
            Some("not enough disk space on the host: 9 bytes are needed"),
        ));
        assert!(
            said(full.clone(), None)
                .contains("restore not tested yet (not enough disk space on the host)")
        );
        let s = said(full, passed.clone());
        assert!(s.contains("restore not tested since"), "{s}");
        assert!(
            s.contains("(not enough disk space on the host); the last successful test took 41 s"),
            "{s}"
        );
        assert!(
            said(Some(drill(RestoreTestOutcome::Failed, None, Some("rows"))), passed)
                .contains("failed")
        );
    }

    /// The newest backup may be on this host alone, as that of a schedule that runs more often.
    #[test]
    fn a_recent_copy_elsewhere_counts() {
        let kept = |kind: &str| CopyLocation {
            storage: StorageId::new(),
            kind: kind.into(),
            is_here: kind == "local",
            region: Some("eu".into()),
        };
        let storages = [kept("local"), kept("s3")];
        let of = |recent: &[CopyLocation]| {
            let recent: Vec<_> = recent.iter().map(|s| s.storage.clone()).collect();
            recoverability(None, &recent, &LatestRestoreTests::default(), &storages, None)
                .three_two_one
        };
        assert!(of(&storages[..1]).contains("are on this host"));
        assert!(of(&storages).starts_with("3-2-1: 3 copies"));
    }

    #[test]
    fn three_copies_two_kinds_one_elsewhere() {
        let at = |kind: &str, region: Option<&str>| CopyLocation {
            storage: StorageId::new(),
            kind: kind.into(),
            is_here: kind == "local",
            region: region.map(Into::into),
        };
        let borg_here = CopyLocation { is_here: true, ..at("borg", Some("cellar")) };
        assert!(
            describe_three_two_one(&[&at("local", None), &borg_here]).contains("are on this host")
        );
        let here = at("local", None);
        let labelled = at("local", Some("moon"));
        let far = at("s3", Some("eu"));
        let nowhere = at("s3", None);
        assert!(describe_three_two_one(&[]).contains("No good backup"));
        assert!(describe_three_two_one(&[&here, &labelled]).contains("Add off-site storage"));
        let beside = at(REFLINK_KIND, Some("eu"));
        assert!(
            describe_three_two_one(&[&beside])
                .contains("only snapshots on the same disk as the data")
        );
        assert!(describe_three_two_one(&[&beside, &here]).contains("are on this host"));
        assert!(
            describe_three_two_one(&[&beside, &far]).contains("missing: one more copy."),
            "a snapshot is no copy of its own"
        );
        assert!(describe_three_two_one(&[&far]).contains("missing: one more copy."));
        assert!(describe_three_two_one(&[&here, &nowhere]).ends_with("one on another machine."));
        let whole = describe_three_two_one(&[&here, &far]);
        assert_eq!(
            whole,
            "3-2-1: 3 copies including the live data, on 2 storage types (local, s3), one in eu."
        );
    }
}
