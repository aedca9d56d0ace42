//! Database engines.

use crate::endpoint::Method::*;
use crate::{
    body::Query,
    endpoint::{Endpoint, Noun, VIEWER},
    problem::Answer,
    routes::answers::part,
    shared::Shared,
};
use axum::{
    Json,
    extract::{Path, State},
    response::IntoResponse,
};
use mainstay_api_types as dto;
use mainstay_control::state::engines;

pub fn routes() -> Noun {
    Noun::new("engines")
        .route(Endpoint::new(Get, "/engines", "listEngines", "List database engines", VIEWER).list::<dto::Engine>(), list)
        .route(Endpoint::new(Get, "/engines/{name}", "showEngine", "Show a database engine", VIEWER).reply::<dto::Engine>(), show)
}

fn view(engine: dto::Engine) -> dto::Engine {
    dto::Engine { versions: engine.plain_versions(), ..engine }
}

async fn list(State(s): State<Shared>, q: Query) -> Answer {
    Ok(part(&q, engines::list(&s.app).await?.into_iter().map(view).collect(), |e| &e.name)?.into_response())
}

async fn show(State(s): State<Shared>, Path(name): Path<String>) -> Answer {
    Ok(Json(view(engines::get(&s.app, &name).await?)).into_response())
}
