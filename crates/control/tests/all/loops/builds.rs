//! A build is installed or removed completely, whatever goes wrong.

use crate::loops::scenario::{Scenario, check_failed};
use async_trait::async_trait;
use mainstay_api_types::{DumpPart, InstallEngines};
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
use mainstay_world::{ControlPlane, World, call, project, start, test_actor};

async fn upload(app: &App) -> Result<()> {
    let data = bundle(&package(&[Item::File("bin/tool", b"program")]));
    builds::upload_engine(call(app).await?, "a".into(), DumpPart { offset: 0, data }).await?;
    builds::import_engine(call(app).await?, "a".into()).await.map(drop)
}

async fn install(app: &App) -> Result<OperationId> {
    let request = InstallEngines { engines: vec!["tool".into()], hosts: vec![] };
    start(builds::install_engine(call(app).await?, request)).await
}

/// An error if it is installed, but not intact.
async fn is_installed(app: &App) -> Result<bool> {
    let Some(placed) = builds::list(app).await?.pop().filter(|placed| placed.build.installed)
    else {
        return Ok(false);
    };
    let reply = builds::verify_engine(call(app).await?, placed.build.spec()).await?;
    if reply.is_failed_check { check_failed("the build is not intact") } else { Ok(true) }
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
        start(builds::remove_engine(call(app).await?, "tool".into())).await
    }
    async fn check(&self, _: &World, app: &App, succeeded: bool) -> Result<()> {
        if is_installed(app).await? && succeeded {
            check_failed("it is still installed")
        } else {
            Ok(())
        }
    }
}
