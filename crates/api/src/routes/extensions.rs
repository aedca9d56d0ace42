//! The handlers for database extensions.

use crate::{
    auth::Caller,
    body::{Json as Body, Query},
    problem::Answer,
    routes::{
        answers::part,
        on_cluster::{OnCluster, find},
    },
    shared::ApiState,
};
use axum::{
    Extension,
    extract::{Path, State},
    response::IntoResponse,
};
use mainstay_api_types as dto;
use mainstay_control::{
    ops::clusters::set_extension::SetExtension,
    requests::clusters::extensions::{self, ExtensionChange},
};
use mainstay_model::{cluster::Cluster, error::sanitize};

pub(crate) async fn list(
    State(shared): State<ApiState>,
    Extension(caller): Extension<Caller>,
    Path(id): Path<String>,
    query: Query,
) -> Answer {
    let cluster = find(&shared, &caller, &id).await?;
    Ok(part(&query, extensions::list(&shared.app, &cluster, query.get("database")).await?, |e| {
        &e.name
    })?
    .into_response())
}

pub(crate) async fn create(on: OnCluster, Body(body): Body<dto::CreateExtension>) -> Answer {
    let change = ExtensionChange {
        database: body.database.as_deref(),
        schema: body.schema.as_deref(),
        name: &body.name,
        wanted: true,
    };
    set(on, change).await
}

pub(crate) async fn remove(
    on: OnCluster,
    Path((_, name)): Path<(String, String)>,
    query: Query,
) -> Answer {
    let database = query.get("database");
    set(on, ExtensionChange { database, schema: None, name: &name, wanted: false }).await
}

async fn set(on: OnCluster, change: ExtensionChange<'_>) -> Answer {
    // If the extension cannot be found, the check below says why.
    let found = extensions::find_available(&on.shared.app, &on.cluster().await?, change).await.ok();
    let is_preloaded = found.as_ref().is_some_and(|extension| extension.preload);
    let permission = found.and_then(|extension| extension.permission);
    let missing_permission = permission.filter(|permission| change.wanted && !permission.granted);
    let needs_settings = is_preloaded || missing_permission.is_some();
    let on = on.hiding(if needs_settings { &[] } else { &["record", "tell_nodes"] });
    let app = &on.shared.app;
    let actor = &on.caller.actor;
    let location = change
        .database
        .map(|database| format!(" in database {}", sanitize(database)))
        .unwrap_or_default();
    let summary = match change.wanted {
        true => {
            let allowed = missing_permission.map(|permission| {
                format!(", and {} will be turned on. {}", permission.setting, permission.allows)
            });
            let allowed = allowed.unwrap_or_default();
            format!("extension {} will be created{location}{allowed}", change.name)
        }
        false => {
            format!("extension {} and its database objects will be removed{location}", change.name)
        }
    };
    let check =
        async |cluster: &Cluster| extensions::find_available(app, cluster, change).await.map(drop);
    let submit = async |cluster: &Cluster| extensions::set(app, actor, cluster, change).await;
    on.run::<SetExtension, _, _>(&summary, check, submit).await
}
