//! The etcd that failover between hosts needs.

use crate::endpoint::Method::*;
use crate::{
    auth::Caller,
    body::Json as Body,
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
            Endpoint::new(Patch, "/coordination", "changeCoordination", "Change the lease of primaries", Need::Administrator)
                .checked()
                .body::<dto::ChangeCoordination>()
                .reply::<dto::Coordination>(),
            change,
        )
        .route(
            Endpoint::new(Post, "/coordination/rebuild", "rebuildCoordination", "Start etcd anew", Need::Administrator)
                .reply::<dto::Coordination>(),
            rebuild,
        )
}

async fn show(State(s): State<Shared>) -> Answer {
    let view = coordination::show(&s.app).await?;
    let members = view.members.into_iter().map(|(host, answers)| dto::EtcdMember { host, answers }).collect();
    let lease_seconds = view.lease_ms as f64 / 1000.0;
    Ok(Json(dto::Coordination { available: view.is_available, sentence: view.sentence, members, lease_seconds }).into_response())
}

async fn change(State(s): State<Shared>, Extension(c): Extension<Caller>, Body(b): Body<dto::ChangeCoordination>) -> Answer {
    c.on("coordination", "etcd", "etcd");
    coordination::set_lease(&s.app, b.lease_seconds).await?;
    show(State(s)).await
}

async fn rebuild(State(s): State<Shared>, Extension(c): Extension<Caller>) -> Answer {
    c.on("coordination", "etcd", "etcd");
    coordination::rebuild(&s.app).await?;
    show(State(s)).await
}
