//! Adds remedies, the suggested repairs of an unhealthy cluster, to refusals. A token that is limited
//! to copies gets none.

use crate::{audit::AuditedRequest, problem};
use axum::response::Response;
use mainstay_control::{App, requests::clusters::offered_remedies::for_cluster};
use mainstay_model::{ClusterId, ErrorCode};

/// Refusals that are about the health of the cluster.
const REFUSALS: [ErrorCode; 17] = [
    ErrorCode::AgentUnreachable,
    ErrorCode::BetterCandidate,
    ErrorCode::CandidateDiverged,
    ErrorCode::CandidateUnhealthy,
    ErrorCode::CoverageUnknown,
    ErrorCode::Fenced,
    ErrorCode::HeldBack,
    ErrorCode::Interrupted,
    ErrorCode::MajorityLost,
    ErrorCode::NewestUnknown,
    ErrorCode::NoData,
    ErrorCode::NodeSilent,
    ErrorCode::NoPrimary,
    ErrorCode::NotAReplica,
    ErrorCode::OnlyCopy,
    ErrorCode::OperationInProgress,
    ErrorCode::RemedyChanged,
];

/// Attaches the remedies of the request's cluster to a response, if that is one of the
/// [`REFUSALS`].
pub(crate) async fn add_to_refusal(
    app: &App,
    audited: &AuditedRequest<'_>,
    mut response: Response,
) -> Response {
    let is_about_health =
        problem::fault(&response).is_some_and(|error| REFUSALS.contains(&error.code));
    let is_allowed = audited.actor.as_ref().is_some_and(|actor| actor.copy_scope.is_none());
    let cluster = audited
        .object
        .get()
        .and_then(|object| ClusterId::parse(object.cluster.as_ref().unwrap_or(&object.id)));
    if let Some(cluster) = cluster.filter(|_| is_about_health && is_allowed) {
        response
            .extensions_mut()
            .insert(problem::OfferedRemedies(for_cluster(app, &cluster).await));
    }
    response
}
