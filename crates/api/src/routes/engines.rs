//! Database engines.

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

pub(crate) async fn list(State(s): State<ApiState>, q: Query) -> Answer {
    Ok(part(&q, engines::list(&s.app).await?.into_iter().map(view).collect(), |e| &e.name)?
        .into_response())
}

pub(crate) async fn show(State(s): State<ApiState>, Path(name): Path<String>) -> Answer {
    Ok(Json(view(engines::get(&s.app, &name).await?)).into_response())
}
