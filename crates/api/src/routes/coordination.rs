//! The handlers for the etcd that failover between hosts needs.

use crate::{auth::Caller, body::Json as Body, problem::Answer, shared::ApiState};
use axum::{Extension, Json, extract::State, response::IntoResponse};
use mainstay_api_types as dto;
use mainstay_control::requests::hosts::coordination;

pub(crate) async fn show(State(shared): State<ApiState>) -> Answer {
    let view = coordination::show(&shared.app).await?;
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
    State(shared): State<ApiState>,
    Extension(caller): Extension<Caller>,
    Body(body): Body<dto::ChangeCoordination>,
) -> Answer {
    caller.on("coordination", "etcd", "etcd");
    coordination::set_lease(&shared.app, body.lease_seconds).await?;
    show(State(shared)).await
}

pub(crate) async fn rebuild(
    State(shared): State<ApiState>,
    Extension(caller): Extension<Caller>,
) -> Answer {
    caller.on("coordination", "etcd", "etcd");
    coordination::rebuild(&shared.app).await?;
    show(State(shared)).await
}
