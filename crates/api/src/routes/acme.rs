//! The public certificate of the API and the dashboard.

use crate::{problem::Answer, shared::ApiState};
use axum::{Json, extract::State, response::IntoResponse};
use mainstay_api_types as dto;
use mainstay_control::requests::monitoring::public_certificate;

pub(crate) async fn show(State(s): State<ApiState>) -> Answer {
    let now = s.app.now();
    let certificate = public_certificate::show(&s.app).map(|found| dto::PublicCertificate {
        valid: found.is_valid(now),
        sentence: found.sentence(now),
        name: found.name,
        ca: found.ca,
        expires_at: found.until,
        next_order_at: found.next_order,
        failure: found.failure,
    });
    Ok(Json(dto::Acme { certificate }).into_response())
}
