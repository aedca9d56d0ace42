//! The handlers for database engines.

use crate::{body::Query, problem::Answer, routes::answers::part, shared::ApiState};
use axum::{
    Json,
    extract::{Path, State},
    response::IntoResponse,
};
use mainstay_api_types as dto;
use mainstay_control::services::hosts::engines;

fn view(engine: dto::Engine) -> dto::Engine {
    dto::Engine { versions: engine.plain_versions(), ..engine }
}

pub(crate) async fn list(State(shared): State<ApiState>, query: Query) -> Answer {
    Ok(part(&query, engines::list(&shared.app).await?.into_iter().map(view).collect(), |e| {
        &e.name
    })?
    .into_response())
}

pub(crate) async fn show(State(shared): State<ApiState>, Path(name): Path<String>) -> Answer {
    Ok(Json(view(engines::get(&shared.app, &name).await?)).into_response())
}
