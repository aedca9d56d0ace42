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

pub(crate) async fn list(State(shared): State<ApiState>, query: Query) -> Answer {
    let plans::OfferedPlans { plans, warning } = plans::offered(&shared.app).await?;
    Ok(warned(part(&query, plans, |p| &p.name)?.into_response(), warning))
}
