//! Database extensions.

use crate::{
    auth::Caller,
    body::{Json as Body, Query},
    problem::Answer,
    routes::{
        answers::part,
        on_cluster::{OnCluster, find},
    },
    shared::Shared,
};
use axum::{
    Extension,
    extract::{Path, State},
    response::IntoResponse,
};
use mainstay_api_types as dto;
use mainstay_control::{ops::clusters::set_extension::SetExtension, requests::clusters::extensions};
use mainstay_model::cluster::Cluster;

pub async fn list(State(s): State<Shared>, Extension(c): Extension<Caller>, Path(id): Path<String>, q: Query) -> Answer {
    let cluster = find(&s, &c, &id).await?;
    Ok(part(&q, extensions::list(&s.app, &cluster).await?, |e| &e.name)?.into_response())
}

pub async fn create(on: OnCluster, Body(b): Body<dto::CreateExtension>) -> Answer {
    set(on, &b.name, true).await
}

pub async fn remove(on: OnCluster, Path((_, name)): Path<(String, String)>) -> Answer {
    set(on, &name, false).await
}

async fn set(on: OnCluster, name: &str, wanted: bool) -> Answer {
    let (app, actor) = (&on.shared.app, &on.caller.actor);
    let summary =
        if wanted { format!("extension {name} is created") } else { format!("extension {name} and its database objects are removed") };
    let check = async |cluster: &Cluster| extensions::check(app, cluster, name, wanted).await.map(drop);
    let act = async |cluster: &Cluster| extensions::set(app, actor, cluster, name, wanted).await;
    on.run::<SetExtension, _, _>(&summary, check, act).await
}
