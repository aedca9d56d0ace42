//! Makes a replaced control plane lead again.

use crate::{auth::Caller, body::Json as Body, problem::Answer, shared::ApiState};
use axum::{Extension, extract::State, http::StatusCode, response::IntoResponse};
use mainstay_api_types as dto;
use mainstay_control::{requests::hosts::claims, services::hosts};

pub(crate) async fn run(
    State(s): State<ApiState>,
    Extension(c): Extension<Caller>,
    Body(b): Body<dto::Confirm>,
) -> Answer {
    let first = hosts::first(&s.app).await?;
    c.on("host", first.id.as_str(), &first.name);
    claims::take_over(&s.app, &first, b.confirm.as_deref()).await?;
    Ok(StatusCode::NO_CONTENT.into_response())
}
