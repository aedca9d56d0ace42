//! The audit log.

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
use mainstay_store::audit;

pub(crate) async fn list(
    State(s): State<ApiState>,
    Extension(c): Extension<Caller>,
    q: Query,
) -> Answer {
    let filter = audit_export::filter(&s, &c, &q).await?;
    let found = audit::list(&mut *s.app.store.read().await?, &filter, &q.paging()?).await?;
    Ok(page(found, views::audit).into_response())
}

pub(crate) async fn verify(State(s): State<ApiState>) -> Answer {
    let rows = audit::verify(&mut *s.app.store.read().await?).await?;
    Ok(Json(dto::AuditVerified { rows }).into_response())
}
