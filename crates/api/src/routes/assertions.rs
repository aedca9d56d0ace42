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
use mainstay_model::{Message, assertion::Assertion, backup::Check, cluster::Cluster};

fn seen(a: Assertion) -> dto::Assertion {
    dto::Assertion { name: a.name.to_string(), query: a.query, expect: a.expect.to_string() }
}

fn wishes(all: Vec<dto::Assertion>) -> Vec<AssertionRequest> {
    all.into_iter()
        .map(|a| AssertionRequest { name: a.name, query: a.query, expect: a.expect })
        .collect()
}

fn list_tag(all: &[Assertion]) -> String {
    etag(
        &all.iter()
            .map(|a| (a.name.to_string(), a.query.clone(), a.expect.to_string()))
            .collect::<Vec<_>>(),
    )
}

async fn answer(s: &ApiState, cluster: &Cluster, all: Vec<Assertion>) -> Answer {
    let tag = list_tag(&all);
    let form = assertions::form(&s.app, cluster).await?;
    let assertions = all.into_iter().map(seen).collect();
    Ok(with_etag(
        &tag,
        Json(dto::Assertions { cluster: cluster.name.to_string(), form, assertions }),
    ))
}

pub(crate) async fn list(
    State(s): State<ApiState>,
    Extension(c): Extension<Caller>,
    Path(id): Path<String>,
) -> Answer {
    let cluster = find(&s, &c, &id).await?;
    let all = assertions::list(&s.app, &cluster).await?;
    answer(&s, &cluster, all).await
}

pub(crate) async fn set(
    State(s): State<ApiState>,
    Extension(c): Extension<Caller>,
    Path(id): Path<String>,
    q: Query,
    headers: HeaderMap,
    Body(b): Body<dto::SetAssertions>,
) -> Answer {
    let cluster = find(&s, &c, &id).await?;
    let today = assertions::list(&s.app, &cluster).await?;
    still(&headers, &[&list_tag(&today)])?;
    let all = assertions::checked(&s.app, &cluster, &wishes(b.assertions)).await?;
    if q.is_true("dry_run") {
        return planned(&cluster, &today, &all);
    }
    assertions::set(&s.app, &cluster, &all).await?;
    answer(&s, &cluster, all).await
}

/// Dry run: added, removed and changed assertions. There are no steps.
fn planned(cluster: &Cluster, today: &[Assertion], all: &[Assertion]) -> Answer {
    let said =
        |a: &Assertion| format!("assertion {}: {}; expected result: {}", a.name, a.query, a.expect);
    let come = all.iter().filter(|a| !today.contains(a)).map(said);
    let go = today
        .iter()
        .filter(|a| !all.iter().any(|n| n.name == a.name))
        .map(|a| format!("assertion {} will be removed", a.name));
    let head =
        format!("the next restore test of {} will run {} assertions", cluster.name, all.len());
    let summary = std::iter::once(head).chain(come).chain(go).map(Message::from).collect();
    Ok(Json(crate::views::dry_run_plan("assertions", summary, vec![])).into_response())
}

pub(crate) async fn try_now(
    State(s): State<ApiState>,
    Extension(c): Extension<Caller>,
    Path(id): Path<String>,
    Body(b): Body<dto::TryAssertions>,
) -> Answer {
    let cluster = find(&s, &c, &id).await?;
    let all = match b.assertions {
        Some(all) => assertions::checked(&s.app, &cluster, &wishes(all)).await?,
        None => assertions::list(&s.app, &cluster).await?,
    };
    let checks: Vec<Check> = assertions::try_now(&s.app, &cluster, all).await?;
    let ok = checks.iter().all(|c| c.ok);
    Ok(Json(dto::TriedAssertions { cluster: cluster.name.to_string(), ok, checks }).into_response())
}
