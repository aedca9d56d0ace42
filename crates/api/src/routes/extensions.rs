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
    set(on, ExtensionChange { database: body.database.as_deref(), name: &body.name, wanted: true })
        .await
}

pub(crate) async fn remove(
    on: OnCluster,
    Path((_, name)): Path<(String, String)>,
    query: Query,
) -> Answer {
    set(on, ExtensionChange { database: query.get("database"), name: &name, wanted: false }).await
}

async fn set(on: OnCluster, change: ExtensionChange<'_>) -> Answer {
    let app = &on.shared.app;
    let actor = &on.caller.actor;
    let location = change
        .database
        .map(|database| format!(" in database {}", sanitize(database)))
        .unwrap_or_default();
    let summary = match change.wanted {
        true => format!("extension {} will be created{location}", change.name),
        false => {
            format!("extension {} and its database objects will be removed{location}", change.name)
        }
    };
    let check =
        async |cluster: &Cluster| extensions::find_available(app, cluster, change).await.map(drop);
    let submit = async |cluster: &Cluster| extensions::set(app, actor, cluster, change).await;
    on.run::<SetExtension, _, _>(&summary, check, submit).await
}
