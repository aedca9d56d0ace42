//! Makes a replaced control plane lead again.

use crate::{auth::Caller, body::Json as Body, problem::Answer, shared::ApiState};
use axum::{Extension, extract::State, http::StatusCode, response::IntoResponse};
use mainstay_api_types as dto;
use mainstay_control::{requests::hosts::claims, services::hosts};

pub(crate) async fn run(
    State(shared): State<ApiState>,
    Extension(caller): Extension<Caller>,
    Body(body): Body<dto::Confirm>,
) -> Answer {
    let first = hosts::first(&shared.app).await?;
    caller.on("host", first.id.as_str(), &first.name);
    claims::take_over(&shared.app, &first, body.confirm.as_deref()).await?;
    Ok(StatusCode::NO_CONTENT.into_response())
}
