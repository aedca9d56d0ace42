//! The etcd that failover between hosts needs.

use crate::endpoint::Method::*;
use crate::{
    auth::Caller,
    endpoint::{Endpoint, Need, Noun, VIEWER},
    problem::Answer,
    shared::Shared,
};
use axum::{Extension, Json, extract::State, response::IntoResponse};
use mainstay_api_types as dto;
use mainstay_control::requests::coordination;

pub fn routes() -> Noun {
    Noun::new("coordination")
        .route(Endpoint::new(Get, "/coordination", "showCoordination", "Show the state of etcd", VIEWER).reply::<dto::Coordination>(), show)
        .route(
            Endpoint::new(Post, "/coordination/rebuild", "rebuildCoordination", "Start etcd anew", Need::Administrator)
                .reply::<dto::Coordination>(),
            rebuild,
        )
}

async fn show(State(s): State<Shared>) -> Answer {
    let view = coordination::show(&s.app).await?;
    let members = view.members.into_iter().map(|(host, answers)| dto::EtcdMember { host, answers }).collect();
    Ok(Json(dto::Coordination { available: view.is_available, sentence: view.sentence, members }).into_response())
}

async fn rebuild(State(s): State<Shared>, Extension(c): Extension<Caller>) -> Answer {
    c.on("coordination", "etcd", "etcd");
    coordination::rebuild(&s.app).await?;
    show(State(s)).await
}
