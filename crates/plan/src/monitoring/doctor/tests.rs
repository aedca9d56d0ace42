use crate::backups::offsite::{Assessment, Obstacle, OffsitePoint, StopRemedy, UnsavedStop};
use crate::clusters::lost_endpoint::LostEndpoint;
use crate::monitoring::doctor::{
    OBJECTS_SHOWN, State, acceptance_key,
    checks::CHECKS,
    examine,
    facts::{
        ClusterFacts, DoctorFacts, HostFacts, HostLoss, InstallationFacts, InvalidNotifier,
        KitFacts, NodeCertificate, ProjectFacts, ReplicationUser, ScheduleFacts,
    },
};
use mainstay_model::{
    ClusterId, ProjectId, Time,
    cluster::{Cluster, ClusterMode, CopyConfig, DesiredState},
    gateway::{DrainingGateway, GatewayState},
    timing::RecurringWindow,
};
use serde_json::json;
use std::{cmp::Ordering, collections::HashSet};

const NOW: Time = Time::from_micros(1_795_000_000_000_000);

/// A change to what has no finding, and the findings after it.
type Case<T> = (fn(&mut T), &'static str);
type ClusterCase = (fn(&mut Cluster), fn(&mut ClusterFacts), &'static str);

fn cluster(name: &str) -> Cluster {
    let sundays = RecurringWindow::parse("sun 03:00-05:00", "UTC").unwrap();
    let window = json!({ "window": sundays, "auto_upgrade": true, "weekly_restart": false, "done_until": NOW });
    let cluster = json!({
        "id": ClusterId::new(), "project": ProjectId::new(), "name": name, "engine": "ledger", "version": "1", "mode": "single",
        "wanted": "running", "protected": false, "auto_failover": true, "settings": {}, "allow_list": [],
        "read_write": { "host": "127.64.0.2", "port": 7000 }, "next_node": 2, "generation": 1, "created_at": NOW,
        "setup": { "maintenance_window": window, "server_defaults": true },
    });
    serde_json::from_value(cluster).unwrap()
}

fn ready(cluster: &Cluster) -> ClusterFacts<'_> {
    ClusterFacts {
        cluster,
        project: "default",
        now: NOW,
        schedules: vec![ScheduleFacts { name: "nightly".into(), group: None, is_enabled: true }],
        offsite: Some(offsite(NOW.plus_days(-1))),
        last_backup: Some("bk_1".into()),
        is_restore_tested: true,
        engine_has_pitr: false,
        host_loss: HostLoss::Survives,
        lost_endpoint: Ok(None),
        has_unchecked_limits: false,
        limit_problem: None,
        certificates: vec![("shop-1", NodeCertificate::ValidUntil(NOW.plus_days(29)))],
        overlaps: vec![("billing", NOW.plus_seconds(-5))],
        public_url_setting: None,
        updates: Default::default(),
        upgrade: Default::default(),
    }
}

/// Each finding as its code, with `?` if it could not be checked, and its command.
fn found(facts: &DoctorFacts) -> String {
    let mut all = Vec::new();
    for finding in examine(facts, &HashSet::new()) {
        let mark = if finding.state == State::Unknown { "?" } else { "" };
        let command = finding.objects[0]
            .gap
            .command
            .as_ref()
            .map(|command| format!(": {}", command.trim_start_matches("mainstay ")));
        all.push(format!("{}{mark}{}", finding.check.code, command.unwrap_or_default()));
    }
    all.join(" | ")
}

fn check_clusters(cases: &[ClusterCase]) {
    for (row, (change_cluster, change_facts, expected)) in cases.iter().enumerate() {
        let mut cluster = cluster("shop");
        change_cluster(&mut cluster);
        let mut facts = ready(&cluster);
        change_facts(&mut facts);
        assert_eq!(
            found(&DoctorFacts { clusters: vec![facts], ..DoctorFacts::default() }),
            *expected,
            "row {row}"
        );
    }
}

fn make_copy(cluster: &mut Cluster) {
    let source = ClusterId::new();
    cluster.setup.copy = Some(CopyConfig {
        source,
        latest: false,
        script: None,
        keep_databases: vec![],
        allow_no_changes: false,
        refresh: None,
        next_at: None,
        problem: None,
        expires_at: None,
        token: None,
        verification: None,
        masking_revision: CopyConfig::MASKING_REVISION,
    });
}

/// Of a cluster with daily off-site backups.
fn offsite(at: Time) -> Assessment {
    Assessment {
        offsite: Ok(OffsitePoint { at, storage: "cloud".into(), replays_wal: false, group: None }),
        storage: "cloud".into(),
        storage_added_at: NOW.plus_days(-9),
        interval_seconds: Some(86_400.0),
        archives_offsite: false,
        unsaved_stop: None,
    }
}

fn blocked(obstacle: Obstacle) -> Option<Assessment> {
    Some(Assessment { offsite: Err(obstacle), ..offsite(NOW) })
}

#[test]
fn the_alert_about_the_off_site_restore_point_waits_for_the_first_upload() {
    let old = Cluster { created_at: NOW.plus_days(-9), ..cluster("shop") };
    let with_wal =
        |seconds: i64| Assessment { archives_offsite: true, ..offsite(NOW.plus_seconds(-seconds)) };
    let is_raised =
        |assessment: Assessment, cluster: &Cluster| assessment.alert(cluster, NOW).is_some();
    assert!(!is_raised(offsite(NOW.plus_days(-1)), &old));
    assert!(is_raised(offsite(NOW.plus_days(-3)), &old));
    assert!(!is_raised(with_wal(60), &old));
    assert!(is_raised(with_wal(400), &old));
    assert!(!is_raised(
        with_wal(400),
        &Cluster { desired_state: DesiredState::Stopped, ..old.clone() }
    ));
    assert!(is_raised(blocked(Obstacle::NoBackup).unwrap(), &old));
    assert!(!is_raised(blocked(Obstacle::NoBackup).unwrap(), &cluster("new")));
}

#[test]
fn only_a_new_cluster_or_storage_expects_its_first_backup() {
    let new = cluster("new");
    let old = Cluster { created_at: NOW.plus_days(-9), ..cluster("old") };
    let missing = blocked(Obstacle::NoBackup).unwrap();
    assert!(missing.expects_first_backup(&new, NOW));
    assert!(blocked(Obstacle::OwnBackupMissing).unwrap().expects_first_backup(&new, NOW));
    assert!(
        Assessment { storage_added_at: NOW, ..missing.clone() }.expects_first_backup(&old, NOW)
    );

    assert!(!missing.expects_first_backup(&old, NOW));
    assert!(!missing.expects_first_backup(&new, NOW.plus_seconds(120)));
    assert!(!missing.expects_first_backup(&new, NOW.plus_days(-1)), "the clock was set back");
    assert!(!Assessment { interval_seconds: None, ..missing }.expects_first_backup(&new, NOW));
    assert!(!blocked(Obstacle::KitNotSaved).unwrap().expects_first_backup(&new, NOW));
    assert!(!offsite(NOW).expects_first_backup(&new, NOW));
}

#[test]
fn last_writes_that_stay_on_the_machine_after_a_stop_raise_the_alert() {
    let stopped = Cluster { desired_state: DesiredState::Stopped, ..cluster("shop") };
    let alert = |seconds: i64| {
        let stop = UnsavedStop { at: NOW.plus_seconds(-seconds), remedy: StopRemedy::BackUp };
        Assessment { unsaved_stop: Some(stop), ..offsite(NOW.plus_days(-1)) }.alert(&stopped, NOW)
    };
    assert_eq!(alert(10), None);
    assert!(alert(90).unwrap().contains("`mainstay cluster stop shop`"));
}

fn no_backups(facts: &mut ClusterFacts) {
    facts.project = "lab";
    facts.schedules.clear();
    facts.last_backup = None;
    facts.is_restore_tested = false;
}

#[test]
fn backups() {
    check_clusters(&[
        (|_| {}, |_| {}, ""),
        (
            |_| {},
            |f| f.schedules[0].is_enabled = false,
            "no_schedule: schedule resume shop --name nightly",
        ),
        (
            |_| {},
            |f| f.offsite = blocked(Obstacle::NoBackup),
            "backups_only_local: backup list shop",
        ),
        (
            |c| c.created_at = NOW.plus_days(-1),
            |f| f.offsite = blocked(Obstacle::NoBackup),
            "backups_only_local: storage use cloud --cluster shop",
        ),
        (
            |_| {},
            |f| f.offsite = blocked(Obstacle::StorageUnreachable),
            "backups_only_local: storage check cloud",
        ),
        (
            |_| {},
            |f| f.offsite = blocked(Obstacle::KitNotSaved),
            "backups_only_local: backup control-plane --save-kit recovery.kit",
        ),
        (
            |_| {},
            |f| f.offsite = Some(offsite(NOW.plus_days(-3))),
            "backups_only_local: storage use cloud --cluster shop",
        ),
        (
            |c| c.pitr = Some(mainstay_model::wal::PitrConfig { storages: vec![], keep_days: 7 }),
            |_| {},
            "backups_only_local: storage use cloud --cluster shop",
        ),
        (|_| {}, |f| f.offsite = None, ""),
        (|_| {}, |f| f.is_restore_tested = false, "restore_not_tested: backup test bk_1"),
        (|c| c.setup.attached = true, |f| f.is_restore_tested = false, ""),
        (
            |_| {},
            no_backups,
            "no_schedule: schedule set shop --project lab | restore_not_tested: backup create shop --project lab",
        ),
        (make_copy, no_backups, ""),
    ]);
}

#[test]
fn pitr_is_asked_for_only_where_it_can_be_turned_on() {
    fn with_pitr(cluster: &mut Cluster) {
        cluster.pitr = Some(mainstay_model::wal::PitrConfig { storages: vec![], keep_days: 7 });
    }
    fn capable(facts: &mut ClusterFacts) {
        facts.engine_has_pitr = true;
        facts.offsite = None;
    }
    check_clusters(&[
        (|_| {}, capable, "no_pitr: cluster pitr on shop"),
        (with_pitr, capable, ""),
        (make_copy, capable, ""),
        (|c| c.mode = ClusterMode::MultiPrimary, capable, ""),
        (|c| c.desired_state = DesiredState::Stopped, capable, ""),
    ]);
}

fn on_network(cluster: &mut Cluster) {
    cluster.read_write.host = "10.0.0.5".into();
}

fn attached(cluster: &mut Cluster) {
    on_network(cluster);
    cluster.setup.attached = true;
}

fn with_https(cluster: &mut Cluster) {
    cluster.setup.require_tls = true;
    cluster.settings.insert("url".into(), "https://login.test".into());
}

fn lose_endpoint(facts: &mut ClusterFacts) {
    facts.lost_endpoint = Ok(Some(LostEndpoint::new(facts.cluster, facts.project, None)));
}

fn with_node_endpoint(cluster: &mut Cluster) {
    cluster.setup.node_endpoints.insert("shop-1".into(), cluster.read_write.clone());
}

#[test]
fn a_lost_endpoint_gets_commands_that_are_not_refused() {
    check_clusters(&[
        (|_| {}, lose_endpoint, "endpoint_address_lost: cluster move-endpoint shop"),
        (
            with_node_endpoint,
            lose_endpoint,
            "endpoint_address_lost: cluster stop shop && mainstay cluster move-endpoint shop && mainstay cluster start shop",
        ),
        (|_| {}, |f| f.lost_endpoint = Err("no answer".into()), "endpoint_address_lost?"),
    ]);
    let mut cluster = cluster("shop");
    on_network(&mut cluster);
    for (default, needs_restart) in [("", true), ("10.0.0.5", true), ("10.0.0.6", false)] {
        let lost = LostEndpoint::new(&cluster, "lab", default.parse().ok());
        assert_eq!(lost.command, "mainstay cluster move-endpoint shop --project lab");
        assert_eq!(lost.problem.contains("--endpoint-address"), needs_restart, "{default}");
    }
}

#[test]
fn security() {
    let certificate = "node_certificate_not_renewed: cluster show shop";
    check_clusters(&[
        (
            on_network,
            |_| {},
            "tls_not_required: cluster tls shop require | no_allow_list: cluster allow shop --set NETWORK",
        ),
        (attached, |_| {}, ""),
        (
            |_| {},
            |f| f.certificates[0].1 = NodeCertificate::ValidUntil(NOW.plus_days(20)),
            certificate,
        ),
        (
            |_| {},
            |f| {
                f.certificates =
                    vec![("a", NodeCertificate::Unknown), ("b", NodeCertificate::Refused)]
            },
            certificate,
        ),
        (
            |_| {},
            |f| f.certificates[0].1 = NodeCertificate::Unknown,
            "node_certificate_not_renewed?: cluster show shop",
        ),
        (
            |_| {},
            |f| f.overlaps[0].1 = NOW.plus_days(-1),
            "old_password_overdue: db-user end-overlap shop billing",
        ),
        (
            |_| {},
            |f| f.overlaps[0] = ("it's $x", Time(0)),
            r"old_password_overdue: db-user end-overlap shop 'it'\''s $x'",
        ),
        (|c| c.desired_state = DesiredState::Stopped, |f| f.overlaps[0].1 = Time(0), ""),
        (|_| {}, |f| f.public_url_setting = Some("url"), ""),
        (with_https, |f| f.public_url_setting = Some("url"), ""),
        (
            with_https,
            |f| f.public_url_setting = Some("other"),
            "public_url_not_https: cluster settings shop --set other=https://NAME",
        ),
    ]);
}

#[test]
fn availability_and_updates() {
    let new_window = "no_maintenance_window: cluster maintenance shop --window 'sun 03:00-05:00' --auto-upgrade on";
    let turn_on = "no_maintenance_window: cluster maintenance shop --auto-upgrade on";
    check_clusters(&[
        (|_| {}, |f| f.host_loss = HostLoss::OnlyHost, ""),
        (|_| {}, |f| f.host_loss = HostLoss::NodesOnOneHost, "no_host_failover: node add shop"),
        (
            |c| c.auto_failover = false,
            |f| f.host_loss = HostLoss::NotReady("off".into()),
            "no_host_failover: cluster failover shop on",
        ),
        (
            |c| c.desired_state = DesiredState::Stopped,
            |f| f.host_loss = HostLoss::NodesOnOneHost,
            "",
        ),
        (|_| {}, |f| f.limit_problem = Some("no cgroup v2".into()), "limits_not_enforced"),
        (|_| {}, |f| f.has_unchecked_limits = true, "limits_not_enforced?"),
        (|c| c.desired_state = DesiredState::Stopped, |f| f.has_unchecked_limits = true, ""),
        (
            |_| {},
            |f| f.updates.new_build = Some("1.1".into()),
            "updates_pending: cluster upgrade shop --to 1.1",
        ),
        (|_| {}, |f| f.updates.has_unchecked_extensions = true, "known_vulnerability?"),
        (|_| {}, |f| f.updates.is_package_gone = true, "updates_pending: cluster upgrade shop"),
        (|_| {}, |f| f.updates.settings_wait = true, "updates_pending: cluster restart shop"),
        (
            |_| {},
            |f| f.updates.end_of_life = Some(NOW),
            "end_of_life: cluster upgrade shop --to VERSION",
        ),
        (|c| c.setup.maintenance_window = None, |_| {}, new_window),
        (|c| c.setup.maintenance_window.as_mut().unwrap().auto_upgrade = false, |_| {}, turn_on),
    ]);
}

#[test]
fn a_copy_that_expires_is_checked_only_for_security() {
    fn expiring(cluster: &mut Cluster) {
        make_copy(cluster);
        cluster.setup.copy.as_mut().unwrap().expires_at = Some(NOW.plus_days(1));
        cluster.setup.maintenance_window = None;
    }
    check_clusters(&[
        (make_copy, |f| f.host_loss = HostLoss::NodesOnOneHost, ""),
        (expiring, |f| f.host_loss = HostLoss::NodesOnOneHost, ""),
        (expiring, |f| f.has_unchecked_limits = true, ""),
        (
            expiring,
            |f| f.updates.end_of_life = Some(NOW),
            "end_of_life: cluster upgrade shop --to VERSION",
        ),
    ]);
}

fn masked(cluster: &mut Cluster) {
    make_copy(cluster);
    cluster.setup.copy.as_mut().unwrap().script = Some("mask".into());
}

fn masked_earlier(cluster: &mut Cluster) {
    masked(cluster);
    cluster.setup.copy.as_mut().unwrap().masking_revision = 0;
}

fn replicating(is_refused: bool) -> ReplicationUser {
    ReplicationUser { name: "cdc".into(), is_refused }
}

#[test]
fn what_earlier_versions_have_left_in_a_cluster() {
    check_clusters(&[
        (
            |_| {},
            |f| f.upgrade.outdated_nodes.push("shop-1".into()),
            "restart_after_upgrade: cluster restart shop",
        ),
        (
            |c| c.desired_state = DesiredState::Stopped,
            |f| f.upgrade.outdated_nodes.push("shop-1".into()),
            "",
        ),
        (
            |c| c.setup.server_defaults = false,
            |_| {},
            "settings_outdated: cluster settings shop --recommended --yes",
        ),
        (
            |_| {},
            |f| f.upgrade.shares_pooled_port = true,
            "pooled_port_shared: cluster pooling shop off",
        ),
        (
            |_| {},
            |f| f.upgrade.keeps_earlier_async = true,
            "replication_not_synchronous: cluster replication shop sync",
        ),
        (masked, |_| {}, ""),
        (masked_earlier, |_| {}, "masked_copy_outdated: cluster refresh shop"),
        (
            masked_earlier,
            |f| f.upgrade.is_source_deleted = true,
            "masked_copy_outdated: cluster delete shop --skip-final-backup",
        ),
        (
            |c| {
                masked_earlier(c);
                c.desired_state = DesiredState::Stopped;
            },
            |_| {},
            "masked_copy_outdated: cluster start shop",
        ),
        (
            |c| {
                masked_earlier(c);
                c.setup.copy.as_mut().unwrap().script = None;
            },
            |_| {},
            "",
        ),
        (
            masked,
            |f| f.upgrade.replication_user = Some(replicating(true)),
            "masked_copy_outdated: db-user disable shop cdc",
        ),
        (
            masked,
            |f| f.upgrade.replication_user = Some(replicating(false)),
            "masked_copy_outdated?: db-user disable shop cdc",
        ),
    ]);
}

fn saved_kit() -> KitFacts {
    KitFacts { saved_at: Some(NOW), storages: vec![("local".into(), NOW.plus_days(-1))] }
}

fn retired(has_secret: bool) -> InvalidNotifier {
    InvalidNotifier { name: "team".into(), reason: "the URL is retired".into(), has_secret }
}

#[test]
fn projects() {
    let kit = "recovery_kit_not_saved: project recovery-key lab --with-storages --file lab.kit";
    let cases: [Case<ProjectFacts>; 8] = [
        (|_| {}, ""),
        (
            |f| f.invalid_notifier = Some(retired(true)),
            "notification_channel_invalid: notifier set team --url-file FILE --secret-file SECRET_FILE --project lab",
        ),
        (
            |f| f.invalid_notifier = Some(retired(false)),
            "notification_channel_invalid: notifier set team --url-file FILE --project lab",
        ),
        (|f| f.kit = None, ""),
        (|f| f.kit = Some(KitFacts::default()), kit),
        (|f| f.kit.as_mut().unwrap().storages.push(("cloud".into(), NOW.plus_seconds(1))), kit),
        (
            |f| f.has_notifier = false,
            "no_notification_channel: notifier add ops --kind webhook --url URL --project lab",
        ),
        (
            |f| f.has_off_site_storage = false,
            "no_offsite_storage: storage add offsite --kind s3 --endpoint URL --bucket BUCKET --access-key KEY --secret-key-file FILE \
             --project lab",
        ),
    ];
    for (change, expected) in cases {
        let mut facts = ProjectFacts {
            id: "pj".into(),
            name: "lab".into(),
            has_off_site_storage: true,
            has_notifier: true,
            invalid_notifier: None,
            kit: Some(saved_kit()),
        };
        change(&mut facts);
        assert_eq!(
            found(&DoctorFacts { projects: vec![facts], ..DoctorFacts::default() }),
            expected
        );
    }
}

#[test]
fn hosts() {
    let gateway = "gateway_outdated: host replace-gateway db2";
    let cases: [Case<HostFacts>; 10] = [
        (|_| {}, ""),
        (|f| f.version = Some(("0.2.0".into(), Ordering::Less)), "host_outdated: host upgrade db2"),
        (
            |f| {
                f.version = Some(("0.2.0".into(), Ordering::Less));
                f.has_ssh_login = false;
            },
            "host_outdated: sudo apt install ./PACKAGE.deb",
        ),
        (|f| f.version = Some(("9.0.0".into(), Ordering::Greater)), "host_outdated"),
        (
            |f| f.is_clock_synchronized = Some(false),
            "clock_not_synchronized: sudo timedatectl set-ntp true",
        ),
        (|f| f.is_clock_synchronized = None, "clock_not_synchronized?"),
        (|f| f.is_service = Some(false), "not_a_service: sudo systemctl enable --now mainstay"),
        (|f| f.gateway.as_mut().unwrap().outdated = Some("it cannot hand over".into()), gateway),
        (
            |f| {
                f.gateway
                    .as_mut()
                    .unwrap()
                    .draining
                    .push(DrainingGateway { pid: 7, connections: 2 })
            },
            gateway,
        ),
        (
            |f| *f = HostFacts::default(),
            "host_outdated? | gateway_outdated? | clock_not_synchronized? | not_a_service?",
        ),
    ];
    for (change, expected) in cases {
        let mut facts = HostFacts {
            id: "ho".into(),
            name: "db2".into(),
            has_answered: true,
            is_clock_synchronized: Some(true),
            is_service: Some(true),
            gateway: Some(GatewayState::default()),
            version: Some(("0.3.0".into(), Ordering::Equal)),
            has_ssh_login: true,
        };
        change(&mut facts);
        assert_eq!(found(&DoctorFacts { hosts: vec![facts], ..DoctorFacts::default() }), expected);
    }
}

#[test]
fn the_installation() {
    let cases: [Case<InstallationFacts>; 16] = [
        (|_| {}, ""),
        (|f| f.lacks_high_availability = true, "no_high_availability: control-plane ha on"),
        (
            |f| f.database_end_of_life = Some("it has ended".into()),
            "control_plane_end_of_life: control-plane ha off",
        ),
        (|f| f.stalled_tasks = vec!["it hangs".into()], "task_stalled: alert list"),
        (
            |f| f.has_heartbeat = false,
            "no_heartbeat: notifier add ping --kind webhook --url URL --events heartbeat",
        ),
        (|f| f.rehearsals_passed.clear(), "no_rehearsal: rehearsal run"),
        (|f| f.rehearsals_passed = vec![false], "no_rehearsal: rehearsal run"),
        (|f| f.build_not_stored = Some(("cloud".into(), "full".into())), "build_not_stored"),
        (
            |f| f.has_earlier_backups = true,
            "earlier_control_plane_backups: backup control-plane --delete-earlier",
        ),
        (
            |f| {
                f.has_earlier_backups = true;
                f.storage_without_newer_backup = Some("local".into());
            },
            "earlier_control_plane_backups: backup control-plane --now",
        ),
        (
            |f| {
                f.has_earlier_backups = true;
                f.kit = Some(KitFacts::default());
            },
            "control_plane_kit_not_saved: backup control-plane --save-kit recovery.kit | \
             earlier_control_plane_backups: backup control-plane --save-kit recovery.kit",
        ),
        (
            |f| f.is_from_first_release = true,
            "manual_steps_after_upgrade?: doctor accept manual_steps_after_upgrade --reason done",
        ),
        (|f| f.kit = None, ""),
        (
            |f| f.kit = Some(KitFacts::default()),
            "control_plane_kit_not_saved: backup control-plane --save-kit recovery.kit",
        ),
        (|f| f.is_on_network = true, "no_second_factor: second-factor require on"),
        (|f| f.sso_failure = Some("no answer".into()), "identity_provider_unreachable: sso show"),
    ];
    for (change, expected) in cases {
        let mut facts = InstallationFacts {
            kit: Some(saved_kit()),
            has_heartbeat: true,
            rehearsals_passed: vec![false, true],
            password_only: vec!["ada".into()],
            ..InstallationFacts::default()
        };
        change(&mut facts);
        assert_eq!(
            found(&DoctorFacts { installation: Some(facts), ..DoctorFacts::default() }),
            expected
        );
    }
}

#[test]
fn many_clusters_are_one_finding_and_accepted_ones_another() {
    let clusters: Vec<Cluster> =
        (0..10_000).rev().map(|n| cluster(&format!("db-{n:04}"))).collect();
    let facts = clusters
        .iter()
        .map(|cluster| ClusterFacts { host_loss: HostLoss::NodesOnOneHost, ..ready(cluster) })
        .collect();
    let first = clusters[9_999].id.as_str();
    let accepted = HashSet::from([
        acceptance_key(first, "no_host_failover"),
        acceptance_key(clusters[0].id.as_str(), "no_schedule"),
    ]);
    let findings = examine(&DoctorFacts { clusters: facts, ..DoctorFacts::default() }, &accepted);
    let shown: Vec<_> = findings
        .iter()
        .map(|f| (f.state, f.count, f.objects.len(), f.objects[0].name.as_str()))
        .collect();
    assert_eq!(
        shown,
        [(State::Open, 9_999, OBJECTS_SHOWN, "db-0001"), (State::Accepted, 1, 1, "db-0000")]
    );
}

#[test]
fn every_check_has_a_code_of_its_own_and_a_row_in_the_manual() {
    let manual = include_str!("../../../../../docs/run/doctor.md");
    let codes: HashSet<&str> = CHECKS.iter().map(|check| check.code).collect();
    assert_eq!(codes.len(), CHECKS.len());
    for code in codes {
        assert!(manual.contains(&format!("| `{code}` |")), "{code}");
    }
}
