//! The remedies of a cluster.

use crate::{
    auth::Caller,
    body::Json as Body,
    problem::Answer,
    routes::{answers::accepted, on_cluster::find},
    shared::ApiState,
};
use axum::{
    Extension, Json,
    extract::{Path, State},
    response::IntoResponse,
};
use mainstay_api_types::{self as dto, RemedyAction};
use mainstay_control::requests::clusters::{
    self,
    remedies::{self, RemedyChoice},
};
use mainstay_model::role::Role;

pub(crate) async fn show(
    State(s): State<ApiState>,
    Extension(c): Extension<Caller>,
    Path(id): Path<String>,
) -> Answer {
    let view = clusters::show(&s.app, &find(&s, &c, &id).await?).await?;
    let remedies = remedies::find(&s.app, &view).await?;
    let (status_reason, status_reason_actions, status_reason_times) =
        crate::views::optional_text(view.status_reason);
    let repair = dto::Repair {
        cluster: view.cluster.name.to_string(),
        status: view.status.into(),
        status_reason,
        status_reason_actions,
        status_reason_times,
        remedies,
    };
    Ok(Json(repair).into_response())
}

pub(crate) async fn perform(
    State(s): State<ApiState>,
    Extension(c): Extension<Caller>,
    Path(id): Path<String>,
    Body(b): Body<dto::PerformRemedy>,
) -> Answer {
    let cluster = find(&s, &c, &id).await?;
    c.require(role_for(b.action))?;
    let choice = RemedyChoice {
        action: b.action,
        target: b.target.as_deref(),
        loss: b.loss,
        loses_after: b.loses_after,
    };
    accepted(&s, &remedies::perform(&s.app, &c.actor, &cluster, &choice).await?, None).await
}

/// The role that the action's own route requires.
fn role_for(action: RemedyAction) -> Role {
    match action {
        RemedyAction::Start
        | RemedyAction::RestartNode
        | RemedyAction::Retry
        | RemedyAction::Cancel => Role::Operator,
        _ => Role::Admin,
    }
}
