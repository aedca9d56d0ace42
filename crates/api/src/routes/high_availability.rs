//! The handlers for the control plane's high availability.

use crate::{
    auth::Caller, body::Json as Body, problem::Answer, routes::answers::warned, shared::ApiState,
};
use axum::{Extension, Json, extract::State, response::IntoResponse};
use mainstay_api_types as dto;
use mainstay_control::{
    plan::hosts::high_availability::NodeFacts,
    requests::hosts::high_availability::{self, status, turn_on},
};
use mainstay_model::node::NodeRole;

pub(crate) async fn show(State(shared): State<ApiState>) -> Answer {
    let view = status::show(&shared.app).await?;
    let host_view = |node: &NodeFacts| {
        let host = node.host.clone()?;
        let role = if node.is_primary { NodeRole::Primary } else { NodeRole::Replica };
        Some(dto::HighAvailabilityHost {
            leads: host == view.leader,
            host,
            role: role.into(),
            problem: node.problem().map(Into::into),
        })
    };
    let hosts = view.nodes.iter().filter_map(host_view).collect();
    Ok(Json(dto::HighAvailability {
        state: view.state.into(),
        ready: view.is_ready,
        sentence: view.sentence.text,
        actions: view.sentence.actions,
        failure: view.failure,
        moves_to: view.moves_to,
        hosts,
    })
    .into_response())
}

pub(crate) async fn change(
    State(shared): State<ApiState>,
    Extension(caller): Extension<Caller>,
    Body(body): Body<dto::ChangeHighAvailability>,
) -> Answer {
    caller.on("control_plane", "high_availability", "high availability");
    let warnings = match body.enabled {
        true => turn_on::run(&shared.app, &caller.actor).await?,
        false => high_availability::turn_off(&shared.app).await.map(|()| vec![])?,
    };
    Ok(warned(show(State(shared)).await?, warnings))
}
