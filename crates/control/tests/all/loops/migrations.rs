//! Migrations: either all data arrives, or none does and the source is unchanged.

use crate::loops::scenario::{Scenario, Shop, check_failed};
use async_trait::async_trait;
use mainstay_api_types as dto;
use mainstay_control::{
    App,
    ops::clusters::migrate::Migrate,
    requests::{call::Call, clusters::migrations},
};
use mainstay_model::{
    Error, ErrorCode, OperationId, Result,
    backup::BackupKind,
    migration::{MigrationMethod, SourceTls, describe_blockers},
};
use mainstay_operations::{ExecutionStatus, Operation};
use mainstay_testkit::fake_engine::migration::{
    LOCKED, LOGINS, MOVED, OBSTACLE, QUEUE, READ_ONLY, database_file,
};
use mainstay_world::{ControlPlane, World, await_end, call, cluster, test_actor, topology};
use std::path::{Path, PathBuf};

/// From a running source.
#[derive(Clone)]
pub struct Migration(pub Shop, pub MigrationMethod);

const ROWS: &str = "one\ntwo\n";

/// Beside the storage, and no part of Mainstay's data.
fn place(app: &App) -> PathBuf {
    app.options.default_storage.with_file_name("elsewhere")
}

fn request(source: &Path, method: MigrationMethod) -> dto::MigrationRequest {
    let source = dto::MigrationSource {
        host: "127.0.0.1".into(),
        port: Some(5432),
        database: source.to_string_lossy().into_owned(),
        user: "app".into(),
        password: "of the source".into(),
        tls: Some(SourceTls::Off),
        ca: None,
        max_retained_bytes: None,
        scheme: None,
        options: Default::default(),
    };
    dto::MigrationRequest {
        cluster: "shop".into(),
        source: Some(source),
        trust_source: false,
        method: Some(method),
        cut_over: true,
        with_roles: false,
        into: None,
    }
}

async fn check(app: &App, request: &dto::MigrationRequest) -> Result<dto::MigrationPlan> {
    migrations::check_migration(call(app).await?, request.clone()).await
}

async fn start(app: &App, request: dto::MigrationRequest, hash: String) -> Result<OperationId> {
    let confirmed = Call { if_match: Some(vec![hash]), ..call(app).await? };
    mainstay_world::start(migrations::start_migration(confirmed, request)).await
}

async fn cut_over(app: &App) -> Result<OperationId> {
    mainstay_world::start(migrations::cut_over_migration(call(app).await?, "shop".into())).await
}

async fn migrated_rows(world: &World, app: &App) -> Result<String> {
    let node = cluster(app, "shop").await?.primary.unwrap_or_default();
    let rows = world.rows(&node);
    Ok(rows.iter().filter_map(|row| Some(format!("{}\n", row.strip_prefix(MOVED)?))).collect())
}

#[async_trait(?Send)]
impl Scenario for Migration {
    fn kind(&self) -> &'static str {
        Migrate::KIND
    }

    async fn prepare(&self, _: &World, control: &ControlPlane) -> Result<()> {
        control.deploy("shop", self.0.engine, self.0.replicas).await?;
        let source = place(&control.app);
        std::fs::create_dir_all(&source)?;
        Ok(std::fs::write(source.join("log"), ROWS)?)
    }

    async fn submit(&self, app: &App) -> Result<OperationId> {
        let request = request(&place(app), self.1);
        let hash = check(app, &request).await?.hash;
        start(app, request, hash).await
    }

    fn kept_backup_kind(&self) -> Option<BackupKind> {
        Some(BackupKind::Scheduled)
    }

    async fn check(&self, world: &World, app: &App, succeeded: bool) -> Result<()> {
        let moved = migrated_rows(world, app).await?;
        let is_read_only = place(app).join(READ_ONLY).exists();
        let left = std::fs::read_dir(place(app))?
            .flatten()
            .filter(|e| e.file_name() != "log" && e.file_name() != READ_ONLY)
            .count();
        let wanted = if succeeded { ROWS } else { "" };
        match (moved == wanted, is_read_only == succeeded, left) {
            (true, true, 0) => Ok(()),
            _ => check_failed(format!(
                "succeeded {succeeded}, copied {moved:?}, source read-only {is_read_only}, {left} files left there"
            )),
        }
    }
}

/// From a source whose messages are moved to the cluster.
#[derive(Clone)]
pub struct Drain(pub Shop);

const MESSAGES: &str = "three\nfour\n";

#[async_trait(?Send)]
impl Scenario for Drain {
    fn kind(&self) -> &'static str {
        Migrate::KIND
    }

    async fn prepare(&self, world: &World, control: &ControlPlane) -> Result<()> {
        Migration(self.0, MigrationMethod::Once).prepare(world, control).await?;
        Ok(std::fs::write(place(&control.app).join(QUEUE), MESSAGES)?)
    }

    async fn submit(&self, app: &App) -> Result<OperationId> {
        Migration(self.0, MigrationMethod::Once).submit(app).await
    }

    fn kept_backup_kind(&self) -> Option<BackupKind> {
        Some(BackupKind::Scheduled)
    }

    async fn check(&self, world: &World, app: &App, succeeded: bool) -> Result<()> {
        let moved = migrated_rows(world, app).await?;
        let left = std::fs::read_to_string(place(app).join(QUEUE))?;
        let is_right = match succeeded {
            true => moved == format!("{ROWS}{MESSAGES}") && left.is_empty(),
            false => moved.is_empty() && left == MESSAGES,
        };
        match is_right {
            true => Ok(()),
            false => check_failed(format!("succeeded {succeeded}, moved {moved:?}, left {left:?}")),
        }
    }
}

/// With roles, into a further database of a cluster that stays in use.
#[derive(Clone)]
pub struct FurtherDatabase(pub Shop);

async fn primary_data(world: &World, app: &App) -> Result<PathBuf> {
    let node = cluster(app, "shop").await?.primary.unwrap_or_default();
    Ok(world.fakes.data_dir().join("nodes").join(node.as_str()).join("data"))
}

#[async_trait(?Send)]
impl Scenario for FurtherDatabase {
    fn kind(&self) -> &'static str {
        Migrate::KIND
    }

    async fn prepare(&self, world: &World, control: &ControlPlane) -> Result<()> {
        Migration(self.0, MigrationMethod::Once).prepare(world, control).await?;
        world.write(&cluster(&control.app, "shop").await?, "a")?;
        // The last name cannot be that of a user.
        Ok(std::fs::write(place(&control.app).join(LOGINS), "web\n/web\n")?)
    }

    async fn submit(&self, app: &App) -> Result<OperationId> {
        let request = dto::MigrationRequest {
            with_roles: true,
            into: Some("crm".into()),
            ..request(&place(app), MigrationMethod::Once)
        };
        let hash = check(app, &request).await?.hash;
        start(app, request, hash).await
    }

    fn kept_backup_kind(&self) -> Option<BackupKind> {
        Some(BackupKind::Scheduled)
    }

    async fn check(&self, world: &World, app: &App, succeeded: bool) -> Result<()> {
        let data = primary_data(world, app).await?;
        let rows = std::fs::read_to_string(database_file(&data, "crm")).ok();
        let accounts = topology(app, "shop").await?.accounts.users;
        let users =
            Vec::from_iter(accounts.iter().map(|a| (a.user.name.as_str(), a.user.keeps_grants)));
        let can_log_in =
            mainstay_testkit::fake_engine::read_db(&data)?.accounts.contains_key("web");
        let is_right = match succeeded {
            true => rows.as_deref() == Some(ROWS.trim()) && users == [("web", true)] && can_log_in,
            false => rows.is_none() && users.is_empty() && !can_log_in,
        };
        let is_left = data.join(LOCKED).exists() || data.with_file_name("scratch-server").exists();
        match is_right && !is_left && migrated_rows(world, app).await?.is_empty() {
            true => Ok(()),
            false => check_failed(format!(
                "succeeded {succeeded}, rows {rows:?}, users {users:?}, login {can_log_in}, leftovers {is_left}"
            )),
        }
    }
}

#[tokio::test]
async fn refused_definitions_stop_a_migration_before_it_touches_the_source() {
    let world = World::new().await.unwrap();
    let control = world.start_control().await.unwrap();
    world.clients.set_idle(true);
    let app = &control.app;
    let scenario = Migration(Shop { engine: "ledger", replicas: 0 }, MigrationMethod::Once);
    scenario.prepare(&world, &control).await.unwrap();
    let request = request(&place(app), scenario.1);
    world.fakes.faults.fail("engine.bootstrap", 1, Error::failed("oom".into(), "no memory"));
    let untried = check(app, &request).await.unwrap().checks;
    assert!(untried.last().unwrap().detail.contains("were not tried"), "{untried:?}");
    let hash = check(app, &request).await.unwrap().hash;
    std::fs::write(place(app).join(OBSTACLE), "").unwrap();
    let checks = check(app, &request).await.unwrap().checks;
    assert_eq!(describe_blockers(&checks).as_deref(), Some("one is refused (drop it)"));
    let id = start(app, request, hash).await.unwrap();
    let failed = await_end(&app.runner, &id).await.unwrap();
    assert_eq!(failed.status, ExecutionStatus::Failed);
    assert!(failed.sentence.contains("one is refused"), "{}", failed.sentence);
    assert!(!primary_data(&world, app).await.unwrap().with_file_name("scratch-server").exists());
    control.close().await;
}

#[tokio::test]
async fn a_migration_relies_on_a_trial_only_if_it_has_just_passed_for_its_source() {
    for is_same_source in [true, false] {
        let world = World::new().await.unwrap();
        let control = world.start_control().await.unwrap();
        world.clients.set_idle(true);
        let app = &control.app;
        let scenario = Migration(Shop { engine: "ledger", replicas: 0 }, MigrationMethod::Once);
        scenario.prepare(&world, &control).await.unwrap();
        let wanted = request(&place(app), scenario.1);
        let hash = check(app, &wanted).await.unwrap().hash;
        if !is_same_source {
            let mut other = request(&place(app), scenario.1);
            other.source.as_mut().unwrap().user = "other".into();
            check(app, &other).await.unwrap();
        }
        let id = start(app, wanted, hash).await.unwrap();
        let done = await_end(&app.runner, &id).await.unwrap();
        assert_eq!(done.status, ExecutionStatus::Succeeded, "{}", done.sentence);
        let trial = done.steps.iter().find(|step| step.name == "try_definitions").unwrap();
        let has_trial = trial.started_at.is_some();
        assert_eq!(has_trial, !is_same_source);
        assert_eq!(migrated_rows(&world, app).await.unwrap(), ROWS);
        control.close().await;
    }
}

#[tokio::test]
async fn a_failed_move_of_messages_is_not_undone_and_can_be_skipped() {
    let world = World::new().await.unwrap();
    let control = world.start_control().await.unwrap();
    world.clients.set_idle(true);
    let app = &control.app;
    let scenario = Drain(Shop { engine: "ledger", replicas: 0 });
    scenario.prepare(&world, &control).await.unwrap();
    let gone = Error::failed(ErrorCode::SourceRefused, "nobody answers");
    world.fakes.faults.fail("engine.drain_source", 20, gone);
    let id = scenario.submit(app).await.unwrap();
    let stuck = await_end(&app.runner, &id).await.unwrap();
    assert_eq!(stuck.status, ExecutionStatus::Stuck);
    assert!(stuck.sentence.contains("still at the source"), "{}", stuck.sentence);
    assert!(app.runner.cancel(&id, "somebody").await.is_err());
    assert_eq!(migrated_rows(&world, app).await.unwrap(), ROWS);
    app.runner.skip(&id, "somebody").await.unwrap();
    let done = await_end(&app.runner, &id).await.unwrap();
    assert_eq!(done.status, ExecutionStatus::Succeeded);
    assert!(done.output.to_string().contains("was skipped"), "{}", done.output);
    assert_eq!(std::fs::read_to_string(place(app).join(QUEUE)).unwrap(), MESSAGES);
    control.close().await;
}

#[tokio::test]
async fn a_migration_whose_source_is_gone_for_good_can_be_abandoned() {
    let world = World::new().await.unwrap();
    let control = world.start_control().await.unwrap();
    world.clients.set_idle(true);
    let scenario = Migration(Shop { engine: "ledger", replicas: 0 }, MigrationMethod::Once);
    scenario.prepare(&world, &control).await.unwrap();
    for point in ["engine.copy_source", "engine.allow_source"] {
        world.fakes.faults.fail(point, 20, Error::failed("source_gone".into(), "nobody answers"));
    }
    let id = scenario.submit(&control.app).await.unwrap();
    assert_eq!(await_end(&control.app.runner, &id).await.unwrap().status, ExecutionStatus::Stuck);
    control.app.runner.abandon(&id, "somebody").await.unwrap();
    let closed = cluster(&control.app, "shop").await.unwrap();
    assert!(
        closed
            .phase_reason
            .as_ref()
            .is_some_and(|reason| reason.contains("the source may still be read-only")),
        "{closed:?}"
    );
    let kept = mainstay_control::requests::nodes::promote(
        &control.app,
        &test_actor(),
        &closed,
        "shop-1",
        true,
        Some("shop-1"),
    )
    .await
    .unwrap();
    control.await_success(&kept).await.unwrap();
    assert_eq!(cluster(&control.app, "shop").await.unwrap().phase, None);
    control.close().await;
}

#[tokio::test]
async fn a_cutover_that_fails_says_why_and_does_not_come_later() {
    let world = World::new().await.unwrap();
    let control = world.start_control().await.unwrap();
    world.clients.set_idle(true);
    let app = &control.app;
    let scenario = Migration(Shop { engine: "ledger", replicas: 0 }, MigrationMethod::Live);
    scenario.prepare(&world, &control).await.unwrap();
    let request = dto::MigrationRequest { cut_over: false, ..request(&place(app), scenario.1) };
    let hash = check(app, &request).await.unwrap().hash;
    let id = start(app, request, hash).await.unwrap();
    let says = async |words: &str| {
        for _ in 0..3000 {
            let sentence = app.runner.get(&id).await.unwrap().sentence;
            if sentence.contains(words) {
                return sentence;
            }
            tokio::time::sleep(std::time::Duration::from_millis(20)).await;
        }
        panic!("it never said {words:?}");
    };
    says("follows the source").await;
    world.fakes.faults.fail(
        "engine.stop_source",
        1,
        Error::failed(ErrorCode::SourceRefused, "somebody is in the way"),
    );
    cut_over(app).await.unwrap();
    let sentence = says("somebody is in the way; now the cluster follows").await;
    let facts = app.runner.get(&id).await.unwrap().facts;
    assert!(facts["failed_at"].is_string(), "{facts}");
    assert!(facts["is_offered"] == true, "{facts}");
    assert!(sentence.starts_with("the cutover at "), "{facts}");
    assert!(!place(app).join(READ_ONLY).exists(), "{sentence}");
    cut_over(app).await.unwrap();
    assert_eq!(await_end(&app.runner, &id).await.unwrap().status, ExecutionStatus::Succeeded);
    control.close().await;
}
