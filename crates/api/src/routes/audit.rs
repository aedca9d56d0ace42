//! The handlers for the audit log.

use crate::{
    auth::Caller,
    body::Query,
    problem::Answer,
    routes::{answers::page, audit_export},
    shared::ApiState,
    views,
};
use axum::{Extension, Json, extract::State, response::IntoResponse};
use mainstay_api_types as dto;
use mainstay_control::requests::people::projects;
use mainstay_store::audit;

pub(crate) async fn list(
    State(shared): State<ApiState>,
    Extension(caller): Extension<Caller>,
    query: Query,
) -> Answer {
    let filter = audit_export::filter(&shared, &caller, &query)?;
    let entries =
        audit::list(&mut *shared.app.store.read().await?, &filter, &query.paging()?).await?;
    let projects = projects::list(&shared.app).await?;
    Ok(page(entries, |entry| views::audit(entry, &projects)).into_response())
}

pub(crate) async fn verify(State(shared): State<ApiState>) -> Answer {
    let rows = audit::verify(&mut *shared.app.store.read().await?).await?;
    Ok(Json(dto::AuditVerified { rows }).into_response())
}
