//! A build is installed or removed completely, whatever goes wrong.

use crate::loops::scenario::{Scenario, check_failed};
use async_trait::async_trait;
use mainstay_control::{
    App,
    ops::hosts::{
        install_engine::InstallEngine, remove_engine::RemoveEngine, update_engines::UpdateEngines,
    },
    requests::hosts::{build_updates, builds},
};
use mainstay_model::{OperationId, Result};
use mainstay_operations::Operation;
use mainstay_testkit::builds::{Item, bundle, package};
use mainstay_world::{ControlPlane, World, project, test_actor};

async fn upload(app: &App) -> Result<()> {
    builds::store_upload(app, "a", 0, bundle(&package(&[Item::File("bin/tool", b"program")])))
        .await?;
    builds::import_upload(app, "a").await.map(drop)
}

async fn install(app: &App) -> Result<OperationId> {
    builds::install(
        app,
        &test_actor(),
        &project(app).await?.id,
        builds::plan_install(app, &["tool".into()], &[]).await?,
    )
    .await
}

/// An error if it is installed, but not intact.
async fn is_installed(app: &App) -> Result<bool> {
    let Some(placed) = builds::list(app).await?.pop().filter(|placed| placed.build.installed)
    else {
        return Ok(false);
    };
    match builds::verify(app, &placed).await.remove(0).1 {
        Ok(differences) if differences.is_empty() => Ok(true),
        other => check_failed(format!("{other:?}")),
    }
}

pub struct Install;

#[async_trait(?Send)]
impl Scenario for Install {
    fn kind(&self) -> &'static str {
        InstallEngine::KIND
    }
    async fn prepare(&self, _: &World, control: &ControlPlane) -> Result<()> {
        upload(&control.app).await
    }
    async fn submit(&self, app: &App) -> Result<OperationId> {
        install(app).await
    }
    async fn check(&self, _: &World, app: &App, succeeded: bool) -> Result<()> {
        if is_installed(app).await? || !succeeded {
            Ok(())
        } else {
            check_failed("it is not installed")
        }
    }
}

/// An uploaded build has no recipe, so no channel is asked.
pub struct Update;

#[async_trait(?Send)]
impl Scenario for Update {
    fn kind(&self) -> &'static str {
        UpdateEngines::KIND
    }
    async fn prepare(&self, _: &World, control: &ControlPlane) -> Result<()> {
        upload(&control.app).await?;
        control.await_success(&install(&control.app).await?).await.map(drop)
    }
    async fn submit(&self, app: &App) -> Result<OperationId> {
        build_updates::search(app, &test_actor(), &project(app).await?.id, None).await
    }
    async fn check(&self, _: &World, app: &App, _: bool) -> Result<()> {
        if is_installed(app).await? { Ok(()) } else { check_failed("the build is gone") }
    }
}

pub struct Remove;

#[async_trait(?Send)]
impl Scenario for Remove {
    fn kind(&self) -> &'static str {
        RemoveEngine::KIND
    }
    async fn prepare(&self, _: &World, control: &ControlPlane) -> Result<()> {
        upload(&control.app).await?;
        control.await_success(&install(&control.app).await?).await.map(drop)
    }
    async fn submit(&self, app: &App) -> Result<OperationId> {
        builds::remove(
            app,
            &test_actor(),
            &project(app).await?.id,
            builds::resolve(app, "tool").await?,
        )
        .await
    }
    async fn check(&self, _: &World, app: &App, succeeded: bool) -> Result<()> {
        if is_installed(app).await? && succeeded {
            check_failed("it is still installed")
        } else {
            Ok(())
        }
    }
}
