//! Migrations. A migration starts only with the hash of the checks that the caller confirmed.

use crate::{
    auth::Caller,
    body::{Json as Body, Query},
    problem::Answer,
    routes::{
        answers::{DryRunPlan, accepted, if_match},
        on_cluster::find,
    },
    shared::ApiState,
};
use axum::{
    Extension, Json,
    extract::{Path, State},
    http::{HeaderMap, StatusCode},
    response::IntoResponse,
};
use mainstay_api_types as dto;
use mainstay_control::{
    ops::clusters::migrate::{DRAIN, Migrate, WAIT},
    requests::clusters::migrations::{self, CheckedMigration, MigrationRequest, NewSource},
};
use mainstay_model::{
    Error, ErrorCode, ErrorKind, Secret,
    migration::{MigrationCheckResult, MigrationMethod, describe_blockers},
};

fn request(b: dto::MigrationRequest) -> MigrationRequest {
    let source = |s: dto::MigrationSource| {
        let dto::MigrationSource {
            scheme,
            host,
            port,
            database,
            user,
            password,
            tls,
            ca,
            max_retained_bytes,
            options,
        } = s;
        NewSource {
            scheme,
            host,
            port,
            database,
            user,
            password: Secret::new(password),
            tls,
            ca,
            max_retained: max_retained_bytes,
            options,
        }
    };
    MigrationRequest {
        cluster: b.cluster,
        source: b.source.map(source),
        trusts_source: b.trust_source,
        method: b.method,
        cuts_over: b.cut_over,
    }
}

fn view(checked: CheckedMigration) -> dto::MigrationPlan {
    let CheckedMigration { cluster, survey, method, hash, nouns, source_effect, .. } = checked;
    dto::MigrationPlan {
        hash,
        cluster: cluster.name.to_string(),
        method: method.map(Into::into),
        possible: describe_blockers(&survey.checks).is_none(),
        bytes: survey.bytes,
        tables: survey.tables,
        nouns: Some(nouns),
        source_effect: source_effect.map(Into::into),
        checks: survey.checks,
    }
}

pub(crate) async fn check(
    State(s): State<ApiState>,
    Extension(c): Extension<Caller>,
    Body(b): Body<dto::MigrationRequest>,
) -> Answer {
    let checked = migrations::check(&s.app, &c.project.id, &request(b)).await?;
    c.on("cluster", checked.cluster.id.as_str(), checked.cluster.name.as_str());
    Ok(Json(view(checked)).into_response())
}

pub(crate) async fn start(
    State(s): State<ApiState>,
    Extension(c): Extension<Caller>,
    q: Query,
    headers: HeaderMap,
    Body(b): Body<dto::MigrationRequest>,
) -> Answer {
    let request = request(b);
    if q.is_true("dry_run") {
        let checked = migrations::check(&s.app, &c.project.id, &request).await?;
        let unneeded: &[&str] = match checked.method {
            Some(MigrationMethod::Live) => &["copy", "drop_dump"],
            Some(MigrationMethod::Once) => &["follow", WAIT, "clean_source", "drop_dump"],
            None => &["follow", WAIT, "stop_writes", "compare", "clean_source"],
        };
        let drain: &[&str] = if checked.survey.drains_source { &[] } else { &[DRAIN] };
        let found = checked
            .survey
            .checks
            .iter()
            .filter(|check| check.result != MigrationCheckResult::Ok)
            .map(|check| check.detail.clone());
        let would = DryRunPlan::of::<Migrate>(format!(
            "data will be migrated into {}",
            checked.cluster.name
        ))
        .without(&[unneeded, drain].concat());
        return would
            .warning(found.collect())
            .locking(checked.cluster.id.as_str())
            .planned(&s)
            .await;
    }
    let missing = || {
        let why = "send the hash of the checks as If-Match; POST /migrations/check returns it";
        Error::new(ErrorKind::PreconditionRequired, ErrorCode::PlanRequired, why)
    };
    let hashes = if_match(&headers).ok_or_else(missing)?;
    let hash = hashes.first().copied().unwrap_or_default();
    let (cluster, operation) =
        migrations::start(&s.app, &c.actor, &c.project.id, &request, hash).await?;
    c.on("cluster", cluster.id.as_str(), cluster.name.as_str());
    accepted(&s, &operation, None).await
}

pub(crate) async fn cut_over(
    State(s): State<ApiState>,
    Extension(c): Extension<Caller>,
    Path(id): Path<String>,
) -> Answer {
    let cluster = find(&s, &c, &id).await?;
    accepted(&s, &migrations::cut_over(&s.app, &cluster).await?, None).await
}

pub(crate) async fn upload(
    State(s): State<ApiState>,
    Extension(c): Extension<Caller>,
    Path(id): Path<String>,
    Body(b): Body<dto::DumpPart>,
) -> Answer {
    let cluster = find(&s, &c, &id).await?;
    migrations::store_dump(&s.app, &cluster, b.offset, b.data).await?;
    Ok(StatusCode::NO_CONTENT.into_response())
}
