//! The handlers for the public certificate of the API and the dashboard.

use crate::{problem::Answer, shared::ApiState};
use axum::{Json, extract::State, response::IntoResponse};
use mainstay_api_types as dto;
use mainstay_control::requests::monitoring::public_certificate;

pub(crate) async fn show(State(shared): State<ApiState>) -> Answer {
    let now = shared.app.now();
    let certificate = public_certificate::show(&shared.app).map(|current| dto::PublicCertificate {
        valid: current.is_valid(now),
        sentence: current.sentence(now),
        name: current.name,
        ca: current.ca,
        expires_at: current.until,
        next_order_at: current.next_order,
        failure: current.failure,
    });
    Ok(Json(dto::Acme { certificate }).into_response())
}
