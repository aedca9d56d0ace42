//! Group backups and restores: they succeed for all members at one point in time, or fail as a
//! whole.

use crate::loops::scenario::{Scenario, check_failed};
use async_trait::async_trait;
use mainstay_api_types as dto;
use mainstay_control::{
    App,
    ops::{backups::back_up_group::BackUpGroup, restores::restore_group::RestoreGroup},
    requests::backups::{group_restores, groups},
    services::backups::group_backups,
};
use mainstay_model::{OperationId, Result, backup::BackupKind, group::GroupBackupStatus};
use mainstay_operations::Operation;
use mainstay_store::Paging;
use mainstay_world::{
    Ack, ControlPlane, World, call, kept_backup, project, start, test_actor, topology,
};

const MEMBERS: [(&str, &str); 2] = [("shop", "memo"), ("store", "ledger")];

/// A cluster of each engine with a row, and the group of them. Each has been backed up before, so
/// that a part that is ended early does not leave the cluster's repository as something new.
async fn open(world: &World, control: &ControlPlane) -> Result<()> {
    for (name, engine) in MEMBERS {
        let cluster = control.deploy(name, engine, 0).await?;
        world.write(&cluster, "a")?;
        control.back_up(&cluster).await?;
    }
    let project = project(&control.app).await?.id;
    groups::create(&control.app, &project, "both", &MEMBERS.map(|(name, _)| name.to_string()))
        .await
        .map(drop)
}

async fn back_up(app: &App) -> Result<OperationId> {
    let group = groups::resolve(app, &project(app).await?.id, "both").await?;
    Ok(groups::back_up(app, &test_actor(), &group, kept_backup()).await?.1)
}

async fn newest(app: &App) -> Result<group_backups::GroupBackupView> {
    let paging = Paging::new(None, None)?;
    let mut all = groups::list_backups(app, &project(app).await?.id, None, &paging).await?.items;
    Ok(all.remove(0))
}

#[derive(Clone)]
pub struct BackUp;

#[async_trait(?Send)]
impl Scenario for BackUp {
    fn kind(&self) -> &'static str {
        BackUpGroup::KIND
    }
    async fn prepare(&self, world: &World, control: &ControlPlane) -> Result<()> {
        open(world, control).await
    }
    async fn submit(&self, app: &App) -> Result<OperationId> {
        back_up(app).await
    }
    /// Parts, also of rounds in which not all met.
    fn kept_backup_kind(&self) -> Option<BackupKind> {
        Some(BackupKind::Manual)
    }
    async fn check(&self, world: &World, app: &App, succeeded: bool) -> Result<()> {
        let made = newest(app).await?;
        if made.is_restorable() != succeeded
            || (made.whole.status == GroupBackupStatus::Completed) != succeeded
        {
            return check_failed(format!("succeeded {succeeded}, and {made:?}"));
        }
        for backup in made.parts.iter().filter_map(|(_, b)| b.as_ref()).filter(|_| succeeded) {
            if world.rows_in(backup).first().map(String::as_str) != Some("a") {
                return check_failed(format!("{backup:?} lacks what was acknowledged"));
            }
        }
        Ok(())
    }
}

/// Into the members themselves.
#[derive(Clone)]
pub struct Restore;

#[async_trait(?Send)]
impl Scenario for Restore {
    fn kind(&self) -> &'static str {
        RestoreGroup::KIND
    }
    async fn prepare(&self, world: &World, control: &ControlPlane) -> Result<()> {
        open(world, control).await?;
        control.await_success(&back_up(&control.app).await?).await?;
        for (name, _) in MEMBERS {
            world.write(&topology(&control.app, name).await?.cluster, "b")?;
        }
        Ok(())
    }
    async fn submit(&self, app: &App) -> Result<OperationId> {
        let from = newest(app).await?.whole.id.to_string();
        let confirm = Some("both".into());
        let request = dto::RestoreGroup { in_place: true, new_suffix: None, confirm };
        start(group_restores::restore_group(call(app).await?, from, request)).await
    }
    fn kept_backup_kind(&self) -> Option<BackupKind> {
        Some(BackupKind::PreRestore)
    }
    /// What stood in the members before, also when they were brought back to it.
    fn may_lose(&self, world: &World, ack: &Ack) -> bool {
        !world.is_live(ack)
    }
    /// All at the point, or all as they were.
    async fn check(&self, world: &World, app: &App, succeeded: bool) -> Result<()> {
        for (name, _) in MEMBERS {
            let primary = topology(app, name).await?.primary()?.id.clone();
            let rows = world.rows(&primary);
            let has_b = rows.iter().any(|r| r == "b");
            if rows.first().map(String::as_str) != Some("a") || has_b == succeeded {
                return check_failed(format!("succeeded {succeeded}, and {name} holds {rows:?}"));
            }
        }
        Ok(())
    }
}
