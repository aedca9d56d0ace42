//! The etcd that failover between hosts needs.

use crate::{auth::Caller, body::Json as Body, problem::Answer, shared::ApiState};
use axum::{Extension, Json, extract::State, response::IntoResponse};
use mainstay_api_types as dto;
use mainstay_control::requests::hosts::coordination;

pub(crate) async fn show(State(s): State<ApiState>) -> Answer {
    let view = coordination::show(&s.app).await?;
    let members =
        view.members.into_iter().map(|(host, answers)| dto::EtcdMember { host, answers }).collect();
    let lease_seconds = view.lease_ms as f64 / 1000.0;
    Ok(Json(dto::Coordination {
        available: view.is_available,
        sentence: view.sentence.text,
        actions: view.sentence.actions,
        members,
        lease_seconds,
    })
    .into_response())
}

pub(crate) async fn change(
    State(s): State<ApiState>,
    Extension(c): Extension<Caller>,
    Body(b): Body<dto::ChangeCoordination>,
) -> Answer {
    c.on("coordination", "etcd", "etcd");
    coordination::set_lease(&s.app, b.lease_seconds).await?;
    show(State(s)).await
}

pub(crate) async fn rebuild(State(s): State<ApiState>, Extension(c): Extension<Caller>) -> Answer {
    c.on("coordination", "etcd", "etcd");
    coordination::rebuild(&s.app).await?;
    show(State(s)).await
}
