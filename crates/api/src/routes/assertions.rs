//! Assertions: queries that restore tests run on the restored data.

use crate::{
    auth::Caller,
    body::{Json as Body, Query},
    problem::Answer,
    routes::{
        answers::{etag, still, with_etag},
        on_cluster::find,
    },
    shared::ApiState,
};
use axum::{
    Extension, Json,
    extract::{Path, State},
    http::HeaderMap,
    response::IntoResponse,
};
use mainstay_api_types as dto;
use mainstay_control::requests::backups::assertions::{self, AssertionRequest};
use mainstay_model::{
    Message, assertion::Assertion, backup::Check, cluster::Cluster, sensitive::HIDDEN,
};

fn assertion_view(assertion: Assertion) -> dto::Assertion {
    dto::Assertion {
        name: assertion.name.to_string(),
        query: assertion.query,
        expect: assertion.expect.to_string(),
    }
}

fn to_requests(requested: Vec<dto::Assertion>) -> Vec<AssertionRequest> {
    requested
        .into_iter()
        .map(|assertion| AssertionRequest {
            name: assertion.name,
            query: assertion.query,
            expect: assertion.expect,
        })
        .collect()
}

/// Returns the ETag of a cluster's assertions.
fn list_tag(requested: &[Assertion]) -> String {
    etag(
        &requested
            .iter()
            .map(|assertion| {
                (assertion.name.to_string(), assertion.query.clone(), assertion.expect.to_string())
            })
            .collect::<Vec<_>>(),
    )
}

async fn respond_with(shared: &ApiState, cluster: &Cluster, requested: Vec<Assertion>) -> Answer {
    let tag = list_tag(&requested);
    let form = assertions::query_syntax(&shared.app, cluster).await?;
    let assertions = requested.into_iter().map(assertion_view).collect();
    Ok(with_etag(
        &tag,
        Json(dto::Assertions { cluster: cluster.name.to_string(), form, assertions }),
    ))
}

pub(crate) async fn list(
    State(shared): State<ApiState>,
    Extension(caller): Extension<Caller>,
    Path(id): Path<String>,
) -> Answer {
    let cluster = find(&shared, &caller, &id).await?;
    let requested = assertions::list(&shared.app, &cluster).await?;
    if caller.may_see_data() {
        return respond_with(&shared, &cluster, requested).await;
    }
    // A query and its expected result may have values of rows.
    let only_name = |assertion: Assertion| dto::Assertion {
        name: assertion.name.to_string(),
        query: HIDDEN.into(),
        expect: HIDDEN.into(),
    };
    let form = assertions::query_syntax(&shared.app, &cluster).await?;
    let assertions = requested.into_iter().map(only_name).collect();
    Ok(Json(dto::Assertions { cluster: cluster.name.to_string(), form, assertions })
        .into_response())
}

pub(crate) async fn set(
    State(shared): State<ApiState>,
    Extension(caller): Extension<Caller>,
    Path(id): Path<String>,
    query: Query,
    headers: HeaderMap,
    Body(body): Body<dto::SetAssertions>,
) -> Answer {
    let cluster = find(&shared, &caller, &id).await?;
    let current = assertions::list(&shared.app, &cluster).await?;
    still(&headers, &[&list_tag(&current)])?;
    let requested =
        assertions::parse_all(&shared.app, &cluster, &to_requests(body.assertions)).await?;
    if query.is_true("dry_run") {
        return dry_run_response(&cluster, &current, &requested);
    }
    assertions::set(&shared.app, &cluster, &requested).await?;
    respond_with(&shared, &cluster, requested).await
}

/// Answers a dry run with the added, removed and changed assertions. The plan has no steps.
fn dry_run_response(cluster: &Cluster, current: &[Assertion], requested: &[Assertion]) -> Answer {
    let describe = |assertion: &Assertion| {
        format!(
            "assertion {}: {}; expected result: {}",
            assertion.name, assertion.query, assertion.expect
        )
    };
    let added = requested.iter().filter(|assertion| !current.contains(assertion)).map(describe);
    let removed = current
        .iter()
        .filter(|assertion| !requested.iter().any(|new| new.name == assertion.name))
        .map(|assertion| format!("assertion {} will be removed", assertion.name));
    let heading = format!(
        "the next restore test of {} will run {} assertions",
        cluster.name,
        requested.len()
    );
    let summary = std::iter::once(heading).chain(added).chain(removed).map(Message::from).collect();
    Ok(Json(crate::views::dry_run_plan("assertions", summary, vec![])).into_response())
}

/// Runs the given assertions, or else the saved ones, on the cluster's live data. Nothing is saved.
pub(crate) async fn try_now(
    State(shared): State<ApiState>,
    Extension(caller): Extension<Caller>,
    Path(id): Path<String>,
    Body(body): Body<dto::TryAssertions>,
) -> Answer {
    let cluster = find(&shared, &caller, &id).await?;
    let requested = match body.assertions {
        Some(requested) => {
            assertions::parse_all(&shared.app, &cluster, &to_requests(requested)).await?
        }
        None => assertions::list(&shared.app, &cluster).await?,
    };
    let checks: Vec<Check> = assertions::run_on_live_data(&shared.app, &cluster, requested).await?;
    let ok = checks.iter().all(|check| check.ok);
    Ok(Json(dto::TriedAssertions { cluster: cluster.name.to_string(), ok, checks }).into_response())
}
