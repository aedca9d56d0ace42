//! Extracting one row from a backup leaves all other data unchanged. Also opening a backup.

use crate::loops::{
    backups::oldest,
    scenario::{Scenario, Shop, check_failed},
};
use async_trait::async_trait;
use futures::TryStreamExt;
use mainstay_api_types::{ExtractRequest, MissingRowsRequest};
use mainstay_control::{
    App,
    ops::restores::{extract, missing_rows::AddMissingRows, open_backup},
    requests::call::{Call, Query},
    requests::restores::{
        RestoreRequest,
        extract::extract_table,
        missing_rows::add_missing_rows,
        open::{self, find_opened},
    },
};
use mainstay_model::{OperationId, Result, backup_contents::ExportFormat};
use mainstay_operations::{ExecutionStatus, Operation, OperationFilter};
use mainstay_world::{ControlPlane, World, await_end, call, project, start, test_actor, topology};

const COPY: &str = "copy-of-a";

fn request(backup: &str, name: &str) -> ExtractRequest {
    ExtractRequest {
        backup: Some(backup.into()),
        to: "shop".into(),
        name: Some(name.into()),
        rename: Some(COPY.into()),
        ..ExtractRequest::default()
    }
}

#[derive(Clone)]
pub struct Extract(pub Shop);

#[async_trait(?Send)]
impl Scenario for Extract {
    fn kind(&self) -> &'static str {
        extract::Extract::KIND
    }
    async fn prepare(&self, world: &World, control: &ControlPlane) -> Result<()> {
        self.0.open(world, control).await.map(drop)
    }
    async fn submit(&self, app: &App) -> Result<OperationId> {
        let request = request(oldest(app).await?.id.as_str(), "a");
        start(extract_table(call(app).await?, request)).await
    }
    async fn check(&self, world: &World, app: &App, succeeded: bool) -> Result<()> {
        let shop = topology(app, "shop").await?;
        let (copies, rows): (Vec<_>, Vec<_>) =
            world.rows(&shop.primary()?.id).into_iter().partition(|row| row == COPY);
        let wanted: Vec<String> = ["a", "b"]
            .map(String::from)
            .into_iter()
            .chain(world.clients.acks(&shop.cluster.id).into_iter().map(|ack| ack.row))
            .collect();
        if rows == wanted && copies.len() == usize::from(succeeded) {
            Ok(())
        } else {
            check_failed(format!("{copies:?} beside {rows:?}"))
        }
    }
}

/// The cluster `other` gets the row of the backup of `shop`, exactly once.
#[derive(Clone)]
pub struct MissingRows(pub Shop);

fn rows_request() -> MissingRowsRequest {
    MissingRowsRequest { to: "other".into(), tables: vec!["a".into()], ..Default::default() }
}

async fn count_in_other(world: &World, app: &App) -> Result<usize> {
    let other = topology(app, "other").await?;
    Ok(world.rows(&other.primary()?.id).iter().filter(|row| *row == "a").count())
}

#[async_trait(?Send)]
impl Scenario for MissingRows {
    fn kind(&self) -> &'static str {
        AddMissingRows::KIND
    }
    async fn prepare(&self, world: &World, control: &ControlPlane) -> Result<()> {
        self.0.open(world, control).await?;
        control.deploy("other", self.0.engine, 0).await.map(drop)
    }
    async fn submit(&self, app: &App) -> Result<OperationId> {
        let backup = Some(oldest(app).await?.id.to_string());
        let request = MissingRowsRequest { backup, ..rows_request() };
        start(add_missing_rows(call(app).await?, request)).await
    }
    async fn check(&self, world: &World, app: &App, succeeded: bool) -> Result<()> {
        let count = count_in_other(world, app).await?;
        if count != usize::from(succeeded) {
            return check_failed(format!("the row is there {count} times"));
        }
        let filter = OperationFilter { kind: Some(self.kind().into()), ..Default::default() };
        let ended = app.runner.list(filter, None, 1).await?.items;
        match ended.first().map(|view| &view.output) {
            Some(output) if succeeded && output["tables"][0]["missing"] != 1 => {
                check_failed(format!("the result is {output}"))
            }
            _ => Ok(()),
        }
    }
}

#[tokio::test]
async fn rows_come_from_an_opened_backup_also_after_it_was_closed() {
    let world = World::new().await.unwrap();
    let control = world.start_control().await.unwrap();
    world.clients.set_idle(true);
    MissingRows(Shop { engine: "memo", replicas: 0 }).prepare(&world, &control).await.unwrap();
    let app = &control.app;
    let project = project(app).await.unwrap().id;
    let source = RestoreRequest {
        to: Some("other".into()),
        ..backup(oldest(app).await.unwrap().id.as_str())
    };
    let opened = open_for(app, &source, 600).await.unwrap();
    while find_opened(app, &project, opened.as_str(), None)
        .await
        .unwrap()
        .contents(app)
        .await
        .is_err()
    {
        assert!(!app.runner.get(&opened).await.unwrap().status.is_final());
        tokio::time::sleep(std::time::Duration::from_millis(5)).await;
    }
    for count_only in [true, false] {
        let request =
            MissingRowsRequest { opened: Some(opened.to_string()), count_only, ..rows_request() };
        let id = start(add_missing_rows(call(app).await.unwrap(), request)).await.unwrap();
        assert_eq!(app.runner.state(&id).await.unwrap()["opened"], opened.as_str());
        let end = await_end(&app.runner, &id).await.unwrap();
        assert_eq!(end.output["tables"][0]["missing"], 1, "{end:?}");
        assert_eq!(count_in_other(&world, app).await.unwrap(), usize::from(!count_only));
        if count_only {
            app.runner.cancel(&opened, "somebody").await.unwrap();
            await_end(&app.runner, &opened).await.unwrap();
        }
    }
    assert!(world.violations(|_| false).await.unwrap().is_empty());
}

/// A backup that is closed as soon as it is open.
#[derive(Clone)]
pub struct Open(pub Shop);

#[async_trait(?Send)]
impl Scenario for Open {
    fn kind(&self) -> &'static str {
        open_backup::OpenBackup::KIND
    }
    async fn prepare(&self, world: &World, control: &ControlPlane) -> Result<()> {
        self.0.open(world, control).await.map(drop)
    }
    async fn submit(&self, app: &App) -> Result<OperationId> {
        open_for(app, &backup(oldest(app).await?.id.as_str()), 0).await
    }
}

async fn open_for(app: &App, source: &RestoreRequest, seconds: u64) -> Result<OperationId> {
    let (cluster, state) = open::plan(app, &project(app).await?.id, source, None, seconds).await?;
    open::open(app, &test_actor(), &cluster, &state).await
}

fn backup(id: &str) -> RestoreRequest {
    RestoreRequest { backup: Some(id.into()), ..RestoreRequest::default() }
}

#[tokio::test]
async fn an_opened_backup_is_read_until_it_is_closed() {
    let world = World::new().await.unwrap();
    let control = world.start_control().await.unwrap();
    world.clients.set_idle(true);
    let (_, made) = Shop { engine: "memo", replicas: 0 }.open(&world, &control).await.unwrap();
    let app = &control.app;
    let project = project(&control.app).await.unwrap().id;
    let id = open_for(app, &backup(made.id.as_str()), 600).await.unwrap();
    let look = async || find_opened(app, &project, id.as_str(), None).await.unwrap();

    let contents = loop {
        match look().await.contents(app).await {
            Ok(contents) => break contents,
            Err(e) => assert!(e.code == "not_open", "{e:?}"),
        }
        assert!(!app.runner.get(&id).await.unwrap().status.is_final());
        tokio::time::sleep(std::time::Duration::from_millis(5)).await;
    };
    assert_eq!(
        contents.items.iter().map(|i| i.name.as_str()).collect::<Vec<_>>(),
        ["a"],
        "b was written after the backup"
    );
    assert_eq!(look().await.query(app, "count".into()).await.unwrap(), "1");
    let file: Vec<_> = look()
        .await
        .export(app, "a".into(), ExportFormat::Csv)
        .await
        .unwrap()
        .try_collect()
        .await
        .unwrap();
    assert_eq!(file.concat(), b"a\n");

    app.runner.cancel(&id, "somebody").await.unwrap();
    assert_eq!(await_end(&app.runner, &id).await.unwrap().status, ExecutionStatus::Cancelled);
    assert_eq!(look().await.contents(app).await.unwrap_err().code, "not_open");
    assert!(world.violations(|_| false).await.unwrap().is_empty());
}

#[tokio::test]
async fn what_cannot_be_copied_changes_nothing() {
    let world = World::new().await.unwrap();
    let control = world.start_control().await.unwrap();
    world.clients.set_idle(true);
    let (shop, backup) = Shop { engine: "memo", replicas: 0 }.open(&world, &control).await.unwrap();
    let call = call(&control.app).await.unwrap();

    let dry_run = Call { query: Query(vec![("dry_run".into(), "true".into())]), ..call.clone() };
    let plan = extract_table(dry_run, request(backup.id.as_str(), "a")).await.unwrap();
    let shown = plan.dry_run(&control.app).await.unwrap();
    assert_eq!(shown.numbers["rows"], Some(1));
    assert!(shown.summary[0].starts_with(&format!("cluster {} ", shop.name)), "{shown:?}");
    let taken = ExtractRequest { rename: None, ..request(backup.id.as_str(), "a") };
    assert_eq!(
        start(extract_table(call.clone(), taken.clone())).await.unwrap_err().code,
        "table_exists"
    );
    let unconfirmed = ExtractRequest { replace: true, ..taken };
    assert_eq!(
        start(extract_table(call.clone(), unconfirmed)).await.unwrap_err().code,
        "confirmation_mismatch"
    );

    // Written after the backup.
    let id = start(extract_table(call, request(backup.id.as_str(), "b"))).await.unwrap();
    let end = await_end(&control.app.runner, &id).await.unwrap();
    assert!(end.status == ExecutionStatus::Failed, "{end:?}");
    assert!(end.error.as_ref().is_some_and(|e| e.message.contains("not found")), "{end:?}");
    let rows = world.rows(&topology(&control.app, "shop").await.unwrap().primary().unwrap().id);
    assert!(rows.starts_with(&["a".into(), "b".into()]), "{rows:?}");
    assert!(!rows.iter().any(|row| row == COPY), "{rows:?}");
    assert!(world.violations(|_| false).await.unwrap().is_empty());
}
