//! A storage that shows its bucket as of an earlier time accepts backups again if and only if its
//! objects were undeleted.

use crate::loops::scenario::{Scenario, check_failed};
use async_trait::async_trait;
use mainstay_api_types as dto;
use mainstay_control::{
    App,
    ops::storages::undelete_storage::UndeleteStorage,
    requests::storages::{self, NewStorage, deleted},
    services,
};
use mainstay_model::{OperationId, Result, Secret};
use mainstay_operations::Operation;
use mainstay_store::storages::StorageRow;
use mainstay_world::{ControlPlane, World, call, project, start};

async fn cloud(app: &App) -> Result<StorageRow> {
    services::storages::resolve(app, &project(app).await?.id, "cloud").await
}

#[derive(Clone)]
pub struct Undelete;

#[async_trait(?Send)]
impl Scenario for Undelete {
    fn kind(&self) -> &'static str {
        UndeleteStorage::KIND
    }
    async fn prepare(&self, _: &World, control: &ControlPlane) -> Result<()> {
        let place = serde_json::json!({
            "kind": "s3", "endpoint": "https://192.0.2.7", "bucket": "backups", "access_key": "AK", "as_of": "2026-01-01T00:00:00Z",
        });
        let place = serde_json::from_value(place).unwrap();
        let secret = Some(Secret::new("secret"));
        let new = NewStorage {
            name: "cloud".into(),
            place,
            region: None,
            secret,
            limits: Default::default(),
            offsite: None,
        };
        storages::add(&control.app, &project(&control.app).await?.id, new).await.map(drop)
    }
    async fn submit(&self, app: &App) -> Result<OperationId> {
        let id = cloud(app).await?.id.to_string();
        let request = dto::UndeleteStorage { as_of: None };
        start(deleted::undelete_storage(call(app).await?, id, request)).await
    }
    async fn check(&self, _: &World, app: &App, succeeded: bool) -> Result<()> {
        let row = cloud(app).await?;
        if services::storages::require_writable(&row).is_ok() == succeeded {
            Ok(())
        } else {
            check_failed(format!("{row:?}"))
        }
    }
}
