//! Database users and databases.

use crate::loops::scenario::{Scenario, Shop, check_failed};
use async_trait::async_trait;
use mainstay_api_types as dto;
use mainstay_control::{
    App,
    ops::clusters::{
        set_database::SetDatabase,
        set_db_user::{Change, SetDbUser},
    },
    requests::clusters::{databases, db_users},
    tasks::clusters::keep_running,
};
use mainstay_model::{Error, OperationId, Result, backup::BackupKind, db_user::DbAccess};
use mainstay_operations::{ExecutionStatus, Operation};
use mainstay_world::{ControlPlane, World, await_end, call, cluster, start, topology};

const NAME: &str = "reports";

#[derive(Clone)]
pub struct User(pub Shop, pub Change);

async fn set_user(app: &App, change: Change) -> Result<OperationId> {
    let call = call(app).await?;
    let id = "shop".to_string();
    let name = NAME.to_string();
    match change {
        Change::Create => {
            let request = serde_json::json!({ "name": name, "access": dto::AccessLevel::ReadOnly });
            let request = serde_json::from_value(request).map_err(Error::internal)?;
            start(db_users::create_db_user(call, id, request)).await
        }
        Change::Set => {
            let access = Some(dto::AccessLevel::Owner);
            let request = dto::PatchDbUser { access, ..Default::default() };
            start(db_users::set_db_user(call, id, name, request)).await
        }
        Change::Rotate => start(db_users::rotate_db_user(call, id, name, None)).await,
        Change::EndOverlap => start(db_users::end_db_user_overlap(call, id, name)).await,
        Change::Disable => start(db_users::disable_db_user(call, id, name)).await,
        Change::Enable => start(db_users::enable_db_user(call, id, name)).await,
        Change::Delete => {
            let request = dto::Confirm { confirm: Some(NAME.into()) };
            start(db_users::delete_db_user(call, id, name, request)).await
        }
    }
}

#[async_trait(?Send)]
impl Scenario for User {
    fn kind(&self) -> &'static str {
        SetDbUser::KIND
    }
    async fn prepare(&self, world: &World, control: &ControlPlane) -> Result<()> {
        self.0.open(world, control).await?;
        if self.1 == Change::Create {
            Ok(())
        } else {
            control.await_success(&set_user(&control.app, Change::Create).await?).await.map(drop)
        }
    }
    async fn submit(&self, app: &App) -> Result<OperationId> {
        set_user(app, self.1).await
    }
    async fn check(&self, world: &World, app: &App, succeeded: bool) -> Result<()> {
        let shop = topology(app, "shop").await?;
        let account = shop.accounts.find(NAME);
        if account.is_none() != (self.1 == if succeeded { Change::Delete } else { Change::Create })
        {
            return check_failed(format!("the user is {account:?}"));
        }
        let Some(account) = account else { return Ok(()) };
        if (account.user.access == DbAccess::Owner) != (self.1 == Change::Set && succeeded) {
            return check_failed(format!("the user is {account:?}"));
        }
        for node in &shop.nodes {
            if !world.fakes.engine(self.0.engine).log_in(
                &node.id,
                NAME,
                account.password.reveal(),
            )? {
                return check_failed(format!(
                    "the password that is shown does not open {}",
                    node.name
                ));
            }
        }
        Ok(())
    }
}

#[tokio::test]
async fn the_stored_password_works_on_every_node_after_an_abandoned_change() {
    for scenario in [
        User(crate::loops::LEDGER, Change::Create),
        User(crate::loops::MEMOS, Change::Create),
        User(crate::loops::MEMOS, Change::Rotate),
    ] {
        let case = format!("{} {:?}", scenario.0.engine, scenario.1);
        let world = World::new().await.unwrap();
        let control = world.start_control().await.unwrap();
        world.clients.set_idle(true);
        scenario.prepare(&world, &control).await.unwrap();
        // The step fails and so does its undo, which leaves the new password stored.
        world.fakes.faults.fail("engine.user", 20, Error::failed("broken".into(), "it is broken"));
        let id = scenario.submit(&control.app).await.unwrap();
        assert_eq!(
            await_end(&control.app.runner, &id).await.unwrap().status,
            ExecutionStatus::Stuck,
            "{case}"
        );
        world.fakes.faults.clear();
        control.app.runner.abandon(&id, "somebody").await.unwrap();
        assert!(
            scenario.check(&world, &control.app, true).await.is_err(),
            "{case}: the password works before the start"
        );

        keep_running::once(&control.app).await.unwrap();
        let shop = cluster(&control.app, "shop").await.unwrap();
        if let Some(start) = control.app.runner.lock_holder(shop.id.as_str()).await.unwrap() {
            control.await_success(&start.id).await.unwrap();
        }
        scenario.check(&world, &control.app, true).await.expect(&case);
        control.close().await;
    }
}

#[derive(Clone)]
pub struct Database(pub Shop, pub bool);

async fn set_database(app: &App, wanted: bool) -> Result<OperationId> {
    let call = call(app).await?;
    if wanted {
        let request = dto::CreateDatabase { name: NAME.into() };
        return start(databases::create_database(call, "shop".into(), request)).await;
    }
    let request = dto::DeleteDatabase { confirm: Some(NAME.into()), skip_backup: false };
    start(databases::delete_database(call, "shop".into(), NAME.into(), request)).await
}

#[async_trait(?Send)]
impl Scenario for Database {
    fn kind(&self) -> &'static str {
        SetDatabase::KIND
    }
    async fn prepare(&self, world: &World, control: &ControlPlane) -> Result<()> {
        self.0.open(world, control).await?;
        if self.1 {
            Ok(())
        } else {
            control.await_success(&set_database(&control.app, true).await?).await.map(drop)
        }
    }
    async fn submit(&self, app: &App) -> Result<OperationId> {
        set_database(app, self.1).await
    }
    fn kept_backup_kind(&self) -> Option<BackupKind> {
        Some(BackupKind::PreRestore)
    }
    async fn check(&self, world: &World, app: &App, succeeded: bool) -> Result<()> {
        let is_there = databases::list_databases(call(app).await?, "shop".into())
            .await?
            .items
            .iter()
            .any(|database| database.name == NAME);
        let is_backed_up = world
            .backups()
            .await?
            .iter()
            .any(|backup| backup.kind == BackupKind::PreRestore && backup.is_good());
        let is_right = is_there == (self.1 == succeeded) && (self.1 || is_there || is_backed_up);
        if is_right {
            Ok(())
        } else {
            check_failed(format!(
                "succeeded {succeeded}, there {is_there}, backed up {is_backed_up}"
            ))
        }
    }
}
