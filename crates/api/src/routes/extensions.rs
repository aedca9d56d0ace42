//! Database extensions.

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
    State(s): State<ApiState>,
    Extension(c): Extension<Caller>,
    Path(id): Path<String>,
    q: Query,
) -> Answer {
    let cluster = find(&s, &c, &id).await?;
    Ok(part(&q, extensions::list(&s.app, &cluster, q.get("database")).await?, |e| &e.name)?
        .into_response())
}

pub(crate) async fn create(on: OnCluster, Body(b): Body<dto::CreateExtension>) -> Answer {
    set(on, ExtensionChange { database: b.database.as_deref(), name: &b.name, wanted: true }).await
}

pub(crate) async fn remove(
    on: OnCluster,
    Path((_, name)): Path<(String, String)>,
    q: Query,
) -> Answer {
    set(on, ExtensionChange { database: q.get("database"), name: &name, wanted: false }).await
}

async fn set(on: OnCluster, change: ExtensionChange<'_>) -> Answer {
    let app = &on.shared.app;
    let actor = &on.caller.actor;
    let place = change
        .database
        .map(|database| format!(" in database {}", sanitize(database)))
        .unwrap_or_default();
    let summary = match change.wanted {
        true => format!("extension {} will be created{place}", change.name),
        false => {
            format!("extension {} and its database objects will be removed{place}", change.name)
        }
    };
    let check = async |cluster: &Cluster| extensions::check(app, cluster, change).await.map(drop);
    let act = async |cluster: &Cluster| extensions::set(app, actor, cluster, change).await;
    on.run::<SetExtension, _, _>(&summary, check, act).await
}
