//! The handlers that show the remedies of a cluster, which are its suggested repairs, and that
//! perform one of them.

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
    State(shared): State<ApiState>,
    Extension(caller): Extension<Caller>,
    Path(id): Path<String>,
) -> Answer {
    let view = clusters::show(&shared.app, &find(&shared, &caller, &id).await?).await?;
    let remedies = remedies::find(&shared.app, &view).await?;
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
    State(shared): State<ApiState>,
    Extension(caller): Extension<Caller>,
    Path(id): Path<String>,
    Body(body): Body<dto::PerformRemedy>,
) -> Answer {
    let cluster = find(&shared, &caller, &id).await?;
    caller.require(role_for(body.action))?;
    let choice = RemedyChoice {
        action: body.action,
        target: body.target.as_deref(),
        loss: body.loss,
        loses_after: body.loses_after,
    };
    accepted(
        &shared,
        &remedies::perform(&shared.app, &caller.actor, &cluster, &choice).await?,
        None,
    )
    .await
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
