//! Plans: sizes and prices of the nodes of new clusters.

use crate::{
    body::Query,
    problem::Answer,
    routes::answers::{part, warned},
    shared::ApiState,
};
use axum::extract::State;
use axum::response::IntoResponse;
use mainstay_control::services::clusters::plans;

pub(crate) async fn list(State(s): State<ApiState>, q: Query) -> Answer {
    let plans::OfferedPlans { plans, warning } = plans::offered(&s.app).await?;
    Ok(warned(part(&q, plans, |p| &p.name)?.into_response(), warning))
}
