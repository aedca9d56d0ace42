//! Failures that the fault-injection loops do not cover: faults outside of Mainstay, and how users
//! recover from them.

mod drills;

use crate::loops::scenario::Shop;
use async_trait::async_trait;
use mainstay_api_types as dto;
use mainstay_control::{
    App,
    requests::{
        self,
        backups::{assertions, restore_tests, retention, schedules},
        clusters::{self, Deletion},
        nodes::{self, Promotion},
        restores::{self, RestoreRequest},
        storages::{self, NewStorage},
    },
    services::{self, monitoring::probe},
    tasks::clusters::keep_running,
};
use mainstay_drivers::{runtime::InstanceId, storage::StorageLocation};
use mainstay_model::{
    Error, ErrorCode, ErrorKind, OperationId,
    backup::{Backup, BackupKind, BackupStatus, Check, ReadPreference, Verification},
    cluster::Cluster,
    restore_test::RestoreTestOutcome,
    retention::BackupPolicy,
};
use mainstay_operations::{
    ExecutionStatus, FaultAction, FaultInjector, FaultPoint, OperationView, RetryPolicy,
    RunnerOptions,
};
use mainstay_store::Paging;
use mainstay_testkit::FakeWorld;
use mainstay_world::{
    ControlPlane, World, await_end, fast_retries, kept_backup, project, test_actor, topology,
};
use std::sync::Arc;

/// A pair with a row and a backup.
struct Fixture {
    world: World,
    control: ControlPlane,
    cluster: Cluster,
    backup: Backup,
}

async fn set_up(engine: &'static str, replicas: u32) -> Fixture {
    let world = World::new().await.unwrap();
    let control = world.start_control().await.unwrap();
    world.clients.set_idle(true);
    let (cluster, backup) = Shop { engine, replicas }.open(&world, &control).await.unwrap();
    world.clients.set_idle(false);
    Fixture { world, control, cluster, backup }
}

impl Fixture {
    fn app(&self) -> &App {
        &self.control.app
    }
    async fn end(&self, id: &OperationId) -> OperationView {
        await_end(&self.app().runner, id).await.unwrap()
    }
    async fn assert_invariants(&self) {
        assert_eq!(self.world.violations(|_| false).await.unwrap(), Vec::<String>::new());
    }
    async fn reload(&self, backup: &Backup) -> Backup {
        services::backups::get(self.app(), &backup.id).await.unwrap()
    }
    async fn promote(&self) -> OperationId {
        nodes::promote(self.app(), &test_actor(), &self.cluster, "shop-2", false, Some("shop-2"))
            .await
            .unwrap()
    }
}

fn broken() -> Error {
    Error::failed("broken".into(), "it is broken")
}

fn unavailable() -> Error {
    Error::unavailable("away".into(), "it does not answer")
}

#[tokio::test]
async fn nothing_is_deleted_when_the_final_backup_fails() {
    let fixture = set_up("ledger", 1).await;
    fixture.world.fakes.faults.fail("storage.put", 1, broken());
    let how = Deletion { confirm: Some("shop".into()), ..Deletion::default() };
    let id = clusters::delete(fixture.app(), &test_actor(), &fixture.cluster, how).await.unwrap();
    let ended = fixture.end(&id).await;
    assert!(ended.status == ExecutionStatus::Failed);
    assert!(ended.error.unwrap().message.contains("--skip-final-backup"));
    fixture.assert_invariants().await;
    let all = fixture.world.backups().await.unwrap();
    assert_eq!(
        all.iter().map(|b| (b.kind, b.status)).collect::<Vec<_>>(),
        [(BackupKind::Manual, BackupStatus::Completed), (BackupKind::Final, BackupStatus::Failed)]
    );
}

#[tokio::test]
async fn a_backup_that_failed_within_an_operation_has_a_successor() {
    let fixture = set_up("memo", 1).await;
    fixture.world.fakes.faults.fail("storage.put", 3, broken());
    let id = fixture.promote().await;
    assert_eq!(fixture.end(&id).await.status, ExecutionStatus::Stuck);
    fixture.app().runner.retry(&id, "somebody").await.unwrap();
    assert_eq!(fixture.end(&id).await.status, ExecutionStatus::Succeeded);
    fixture.assert_invariants().await;
    let made: Vec<_> = fixture
        .world
        .backups()
        .await
        .unwrap()
        .into_iter()
        .filter(|b| b.kind == BackupKind::Promotion)
        .collect();
    assert!(made.last().unwrap().is_good(), "{made:?}");
    assert!(made.iter().rev().skip(1).all(|b| b.status == BackupStatus::Failed), "{made:?}");
}

async fn add_second(fixture: &Fixture) {
    let new = NewStorage {
        name: "second".into(),
        place: StorageLocation::Local { path: "/srv/second".into() },
        region: None,
        secret: None,
        limits: Default::default(),
        offsite: None,
    };
    storages::add(fixture.app(), &project(fixture.app()).await.unwrap().id, new).await.unwrap();
}

/// The cluster's backups go to `local` and, by another schedule, to `second`.
async fn scheduled_into_both(fixture: &Fixture) {
    add_second(fixture).await;
    let request = dto::SetSchedule {
        name: Some("elsewhere".into()),
        storages: Some(vec!["second".into()]),
        ..dto::SetSchedule::default()
    };
    schedules::set(fixture.app(), &fixture.cluster, request).await.unwrap();
}

fn in_storages(backup: &Backup) -> Vec<&str> {
    backup.copies.iter().filter(|c| c.is_good()).map(|c| c.storage_name.as_str()).collect()
}

#[tokio::test]
async fn a_backup_within_an_operation_goes_to_the_first_storage_that_answers() {
    let fixture = set_up("memo", 1).await;
    scheduled_into_both(&fixture).await;
    let newest = async || {
        fixture
            .world
            .backups()
            .await
            .unwrap()
            .into_iter()
            .rfind(|b| b.kind == BackupKind::Promotion && b.is_good())
            .unwrap()
    };
    let promote = async |to: &str| {
        let shop = mainstay_world::cluster(fixture.app(), "shop").await.unwrap();
        let id =
            nodes::promote(fixture.app(), &test_actor(), &shop, to, false, Some(to)).await.unwrap();
        assert_eq!(fixture.end(&id).await.status, ExecutionStatus::Succeeded);
    };
    fixture.world.fakes.faults.switch("storage.gone.local", true);
    promote("shop-2").await;
    assert_eq!(in_storages(&newest().await), ["second"]);
    // One that answers and then breaks is no better.
    fixture.world.fakes.faults.switch("storage.gone.local", false);
    fixture.world.fakes.faults.switch("storage.breaks.local", true);
    promote("shop-1").await;
    assert_eq!(in_storages(&newest().await), ["second"]);
    fixture.world.fakes.faults.switch("storage.breaks.local", false);
    promote("shop-2").await;
    assert_eq!(in_storages(&newest().await), ["local"]);
    fixture.assert_invariants().await;
}

#[tokio::test]
async fn the_final_backup_goes_everywhere_or_nothing_is_deleted() {
    let fixture = set_up("ledger", 0).await;
    scheduled_into_both(&fixture).await;
    let delete = async || {
        let how = Deletion { confirm: Some("shop".into()), ..Deletion::default() };
        fixture
            .end(
                &clusters::delete(fixture.app(), &test_actor(), &fixture.cluster, how)
                    .await
                    .unwrap(),
            )
            .await
    };
    fixture.world.fakes.faults.switch("storage.gone.second", true);
    let refused = delete().await;
    assert!(refused.status == ExecutionStatus::Failed);
    assert!(refused.error.unwrap().message.contains("second"));
    fixture.assert_invariants().await;
    fixture.world.fakes.faults.switch("storage.gone.second", false);
    assert_eq!(delete().await.status, ExecutionStatus::Succeeded);
    let last = fixture.world.backups().await.unwrap().pop().unwrap();
    assert_eq!((last.kind, in_storages(&last)), (BackupKind::Final, vec!["local", "second"]));
}

#[tokio::test]
async fn a_storage_that_does_not_answer_is_done_without() {
    let fixture = set_up("memo", 0).await;
    add_second(&fixture).await;
    // Each try goes to both: after two faults both have it, and of five the last leaves one
    // without.
    for (times, status) in [(2, BackupStatus::Completed), (5, BackupStatus::Partial)] {
        fixture.world.fakes.faults.fail("storage.put", times, unavailable());
        let new =
            dto::CreateBackup { storages: vec!["local".into(), "second".into()], ..kept_backup() };
        let (backup, id) =
            requests::backups::create(fixture.app(), &test_actor(), &fixture.cluster, new)
                .await
                .unwrap();
        assert_eq!(fixture.end(&id).await.status, ExecutionStatus::Succeeded);
        let made = fixture.reload(&backup).await;
        assert_eq!((made.status, made.is_restorable()), (status, true), "{made:?}");
        fixture.assert_invariants().await;
    }
}

#[tokio::test]
async fn a_damaged_copy_stops_counting_and_one_that_cannot_be_read_today_does_not() {
    let fixture = set_up("ledger", 0).await;
    fixture.world.fakes.faults.fail("storage.verify", 1, broken());
    let id =
        requests::backups::verify(fixture.app(), &test_actor(), &fixture.backup).await.unwrap();
    assert_eq!(fixture.end(&id).await.status, ExecutionStatus::Failed);
    assert!(fixture.reload(&fixture.backup).await.is_good());

    fixture.world.fakes.storages.damage(fixture.backup.copies[0].snapshot.as_ref().unwrap());
    let id =
        requests::backups::verify(fixture.app(), &test_actor(), &fixture.backup).await.unwrap();
    assert_eq!(fixture.end(&id).await.error.unwrap().kind, ErrorKind::Integrity);
    let found = fixture.reload(&fixture.backup).await;
    assert_eq!((found.status, found.is_restorable()), (BackupStatus::Failed, false), "{found:?}");
}

#[tokio::test]
async fn a_restore_that_finds_loss_leaves_the_old_data_serving() {
    let fixture = set_up("ledger", 1).await;
    fixture.world.fakes.faults.switch("engine.check_finds_loss", true);
    let request = RestoreRequest {
        backup: Some(fixture.backup.id.to_string()),
        to: Some("shop".into()),
        confirm: Some("shop".into()),
        ..RestoreRequest::default()
    };
    let project = project(fixture.app()).await.unwrap().id;
    let hash = restores::plan(fixture.app(), &project, &request).await.unwrap().hash;
    let (restore, id) =
        restores::run(fixture.app(), &test_actor(), &project, &request, &hash).await.unwrap();
    assert_eq!(fixture.end(&id).await.status, ExecutionStatus::Failed);
    fixture.assert_invariants().await;
    let row = restores::resolve(fixture.app(), &project, restore.id.as_str()).await.unwrap();
    assert!(row.error.unwrap().contains("row_counts"));
    // It counts no more, without a drill of its own, until one passes.
    let refused = fixture.reload(&fixture.backup).await;
    assert!(!refused.is_restorable());
    assert!(refused.error.unwrap().contains("row_counts"));
    let record = restore_tests::list(fixture.app(), &fixture.cluster, &Paging::default())
        .await
        .unwrap()
        .items
        .remove(0);
    assert_eq!(
        (record.result, record.backup),
        (RestoreTestOutcome::Failed, fixture.backup.id.clone())
    );

    // Nothing but a count is wrong, so the user can have the data.
    let plain = RestoreRequest {
        backup: request.backup.clone(),
        new: Some("anyway".into()),
        ..RestoreRequest::default()
    };
    assert!(
        restores::plan(fixture.app(), &project, &plain)
            .await
            .unwrap_err()
            .message
            .contains("--accept-differences")
    );
    let accepting = RestoreRequest { accept_differences: true, ..plain };
    let hash = restores::plan(fixture.app(), &project, &accepting).await.unwrap().hash;
    let (restore, id) =
        restores::run(fixture.app(), &test_actor(), &project, &accepting, &hash).await.unwrap();
    assert_eq!(fixture.end(&id).await.status, ExecutionStatus::Succeeded);
    let differences =
        restores::resolve(fixture.app(), &project, restore.id.as_str()).await.unwrap().differences;
    assert!(
        matches!(&differences[..], [only] if only.starts_with("row_counts: ")),
        "{differences:?}"
    );
    assert!(!fixture.reload(&fixture.backup).await.is_good());

    fixture.world.fakes.faults.switch("engine.check_finds_loss", false);
    let id = requests::backups::start_restore_test(fixture.app(), &test_actor(), &fixture.backup)
        .await
        .unwrap();
    assert_eq!(fixture.end(&id).await.status, ExecutionStatus::Succeeded);
    assert!(fixture.reload(&fixture.backup).await.is_good());
}

#[tokio::test]
async fn a_plan_that_cannot_be_carried_out_is_refused_as_a_plan() {
    let fixture = set_up("memo", 0).await;
    let project = project(fixture.app()).await.unwrap().id;
    let request = RestoreRequest {
        backup: Some(fixture.backup.id.to_string()),
        new: Some("copy".into()),
        ..RestoreRequest::default()
    };
    let plan = async || restores::plan(fixture.app(), &project, &request).await;
    plan().await.unwrap();
    fixture.world.fakes.runtime.set_disk_free(0);
    let full = plan().await.unwrap_err();
    assert_eq!((full.code.as_str(), full.kind), ("no_space", ErrorKind::NoSpace));
    fixture.world.fakes.runtime.set_disk_free(100 << 30);
    fixture.world.fakes.faults.fail(
        "storage.facts",
        1,
        Error::unavailable("storage_away".into(), "it is away"),
    );
    let away = plan().await.unwrap_err();
    assert!(away.code == "no_readable_copy", "{away:?}");
    assert!(away.message.contains("storage local: it is away"), "{away:?}");
    plan().await.unwrap();
    let both = RestoreRequest { to: Some("shop".into()), ..request.clone() };
    assert_eq!(
        restores::plan(fixture.app(), &project, &both).await.unwrap_err().field.as_deref(),
        Some("to")
    );
}

/// Lets writes go on again, as an engine does that was restarted or whose pause is over, while the
/// hand-over waits.
struct Forgetful(Arc<FakeWorld>);

#[async_trait]
impl FaultInjector for Forgetful {
    async fn fault_at(&self, point: FaultPoint) -> FaultAction {
        if point.kind == "promote" && point.step == "wait_for_position" {
            for id in self.0.runtime.processes().keys() {
                self.0.runtime.remember(&InstanceId(id.to_string()), "paused", None);
            }
        }
        FaultAction::Proceed
    }
}

#[tokio::test]
async fn an_engine_that_forgets_its_pause_takes_no_clients_writes() {
    let mut fixture = set_up("memo", 1).await;
    let mut options = fast_retries();
    options.faults = Arc::new(Forgetful(fixture.world.fakes.clone()));
    std::mem::replace(
        &mut fixture.control,
        fixture.world.start_control_with(options).await.unwrap(),
    )
    .close()
    .await;
    let id = fixture.promote().await;
    assert_eq!(fixture.end(&id).await.status, ExecutionStatus::Succeeded);
    assert_eq!(topology(fixture.app(), "shop").await.unwrap().primary().unwrap().name, "shop-2");
    // Both would take writes for a while; only the new one is asked to.
    let faults = fixture.world.violations(|_| false).await.unwrap();
    assert!(!faults.is_empty(), "{faults:?}");
    assert!(faults.iter().all(|f| f.contains("take writes at promote")), "{faults:?}");
}

#[tokio::test]
async fn backups_are_read_from_where_the_cluster_says() {
    let fixture = set_up("ledger", 1).await;
    let names = |b: &Backup| b.metadata.as_ref().unwrap().node.clone();
    assert_eq!(names(&fixture.backup), "shop-2");
    let policy = BackupPolicy { from: ReadPreference::Primary, ..BackupPolicy::default() };
    retention::set_policy(fixture.app(), &fixture.cluster, &policy).await.unwrap();
    assert_eq!(names(&fixture.control.back_up(&fixture.cluster).await.unwrap()), "shop-1");
    retention::set_policy(fixture.app(), &fixture.cluster, &BackupPolicy::default()).await.unwrap();
    assert_eq!(names(&fixture.control.back_up(&fixture.cluster).await.unwrap()), "shop-2");
}

fn id_of(topology: &services::clusters::topology::Topology, name: &str) -> mainstay_model::NodeId {
    nodes::find(topology, name).unwrap().id.clone()
}

#[tokio::test]
async fn a_dead_primary_is_given_up_only_when_that_is_said_and_comes_back_only_by_a_resync() {
    for engine in ["memo", "ledger"] {
        let fixture = set_up(engine, 1).await;
        let app = fixture.app();
        fixture.world.clients.set_idle(true);
        let shop = topology(app, "shop").await.unwrap();
        probe::probe_cluster(app, &shop).await.unwrap();
        let old = id_of(&shop, "shop-1");
        // As often as it is brought up again, and once more.
        let instance = InstanceId(old.to_string());
        while fixture.world.fakes.runtime.processes()[&instance].runs() {
            fixture.world.fakes.runtime.crash(&instance);
        }
        // One write that no replica got.
        let log = fixture.world.fakes.data_dir().join("nodes").join(old.as_str()).join("data/log");
        let held = std::fs::read_to_string(&log).unwrap();
        std::fs::write(&log, held + "only here\n").unwrap();
        assert!(fixture.world.rows(&old).contains(&"only here".to_string()));
        let refused =
            nodes::promote(app, &test_actor(), &fixture.cluster, "shop-2", false, Some("shop-2"))
                .await
                .unwrap_err();
        assert!(refused.code == "primary_unreachable", "{refused:?}");
        assert!(refused.message.contains("--allow-data-loss"), "{refused:?}");
        let typed =
            nodes::promote(app, &test_actor(), &fixture.cluster, "shop-2", true, Some("shop"))
                .await
                .unwrap_err();
        assert_eq!(typed.code, "confirmation_mismatch");

        let node = nodes::find(&shop, "shop-2").unwrap();
        let Promotion::Forced(loss) =
            nodes::choose_promotion(app, &shop, node, true).await.unwrap()
        else {
            panic!("it was handed over")
        };
        assert!(loss.seconds.is_some(), "{loss:?}");
        assert!(loss.primary.is_some(), "{loss:?}");
        assert!(loss.node.is_some(), "{loss:?}");
        let id =
            nodes::promote(app, &test_actor(), &fixture.cluster, "shop-2", true, Some("shop-2"))
                .await
                .unwrap();
        let done = fixture.end(&id).await;
        assert_eq!(done.status, ExecutionStatus::Succeeded, "{done:?}");
        assert!(done.output["lost"]["seconds"].is_number(), "{}", done.output);
        assert!(done.output["fenced"][0] == old.as_str(), "{}", done.output);
        fixture.assert_invariants().await;
        let shop = topology(app, "shop").await.unwrap();
        assert!(shop.primary().unwrap().name == "shop-2");
        assert!(nodes::find(&shop, "shop-1").unwrap().is_fenced());
        // An engine whose log can be read loses nothing that is in it.
        let is_taken =
            fixture.world.rows(&shop.primary().unwrap().id).contains(&"only here".to_string());
        assert_eq!(
            (is_taken, &done.output["lost"]["log_taken"]),
            (engine == "ledger", &is_taken.into()),
            "{}",
            done.output
        );

        // Nothing that starts clusters or nodes lets it back.
        keep_running::once(&fixture.control.app).await.unwrap();
        if let Some(begun) = app.runner.lock_holder(fixture.cluster.id.as_str()).await.unwrap() {
            fixture.end(&begun.id).await;
        }
        for verb in 0..3 {
            let now = topology(app, "shop").await.unwrap().cluster;
            let id = match verb {
                0 => clusters::restart(app, &test_actor(), &now).await,
                1 => clusters::stop(app, &test_actor(), &now).await,
                _ => clusters::start(app, &test_actor(), &now).await,
            };
            assert_eq!(
                fixture.end(&id.unwrap()).await.status,
                ExecutionStatus::Succeeded,
                "{verb}"
            );
        }
        assert_eq!(
            nodes::reboot(app, &test_actor(), &fixture.cluster, "shop-1").await.unwrap_err().code,
            "fenced"
        );
        assert_eq!(
            nodes::choose_promotion(app, &shop, nodes::find(&shop, "shop-1").unwrap(), true)
                .await
                .unwrap_err()
                .code,
            "candidate_unhealthy"
        );
        assert!(
            fixture.world.rows(&old).contains(&"only here".to_string()),
            "what it alone holds is still there"
        );
        fixture.assert_invariants().await;

        let now = topology(app, "shop").await.unwrap().cluster;
        let id = nodes::resync(app, &test_actor(), &now, &[], Some("shop")).await.unwrap();
        assert_eq!(fixture.end(&id).await.status, ExecutionStatus::Succeeded);
        let shop = topology(app, "shop").await.unwrap();
        assert!(shop.nodes.iter().all(|n| n.phase.is_none()), "it follows like any other");
        let label = mainstay_control::services::nodes::leaders::load_state(app)
            .await
            .unwrap()
            .replaced_data
            .last()
            .unwrap()
            .label
            .clone();
        assert!(
            fixture.world.rows_aside(&old, &label).contains(&"only here".to_string()),
            "its old data is kept aside"
        );
        std::fs::remove_dir_all(log.parent().unwrap().with_file_name(label)).unwrap();
        fixture.assert_invariants().await;
    }
}

/// The replica fell too far behind while it was read: the next try reads the primary.
#[tokio::test]
async fn a_replica_that_cannot_bear_it_is_left_alone() {
    let fixture = set_up("memo", 1).await;
    let read_from = |b: &Backup| b.metadata.as_ref().map(|f| f.node.clone()).unwrap();
    assert_eq!(read_from(&fixture.reload(&fixture.backup).await), "shop-2");
    fixture.world.fakes.faults.fail(
        "engine.capture",
        1,
        Error::unavailable(ErrorCode::SourceBehind, "it is too far behind"),
    );
    let (backup, id) =
        requests::backups::create(fixture.app(), &test_actor(), &fixture.cluster, kept_backup())
            .await
            .unwrap();
    assert_eq!(fixture.end(&id).await.status, ExecutionStatus::Succeeded);
    let made = fixture.reload(&backup).await;
    assert!(made.is_good(), "{made:?}");
    assert!(read_from(&made) == "shop-1", "{made:?}");
    fixture.assert_invariants().await;
}

/// Fifteen minutes each: three times, whatever the runner would allow.
#[tokio::test]
async fn what_is_stuck_is_tried_three_times() {
    let fixture = set_up("ledger", 0).await;
    fixture.control.close().await;
    let many_retries = RunnerOptions {
        retry: RetryPolicy { max_attempts: 9, ..fast_retries().retry },
        ..fast_retries()
    };
    let control = fixture.world.start_control_with(many_retries).await.unwrap();
    let before = fixture.world.fakes.faults.visits("storage.put");
    fixture.world.fakes.faults.fail(
        "storage.put",
        9,
        Error::unavailable(ErrorCode::StorageStuck, "nothing moved for 15 minutes"),
    );
    let (backup, id) =
        requests::backups::create(&control.app, &test_actor(), &fixture.cluster, kept_backup())
            .await
            .unwrap();
    let view = await_end(&control.app.runner, &id).await.unwrap();
    assert_eq!(
        (view.status, fixture.world.fakes.faults.visits("storage.put") - before),
        (ExecutionStatus::Failed, 3)
    );
    let made = services::backups::get(&control.app, &backup.id).await.unwrap();
    assert!(made.status == BackupStatus::Failed, "{made:?}");
    assert!(made.error.as_ref().unwrap().contains("3 times"), "{made:?}");
}
