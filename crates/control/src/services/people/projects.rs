//! Finds projects.

use crate::App;
use mainstay_model::{ProjectId, Result, project::Project};
use mainstay_store as store;

pub const DEFAULT: &str = "default";

/// Finds a project by ID or name.
pub async fn resolve(app: &App, id_or_name: &str) -> Result<Project> {
    let mut conn = app.store.read().await?;
    match ProjectId::parse(id_or_name) {
        Some(id) => store::projects::get(&mut conn, &id).await,
        None => store::projects::by_name(&mut conn, id_or_name).await,
    }
}
