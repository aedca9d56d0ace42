//! The handlers for migrations, which copy an outside database or an uploaded dump into a cluster.
//! `check` returns its findings with a hash, and `start` requires that hash as `If-Match`. So a
//! migration starts only with the checks that the caller has confirmed.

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
    ops::clusters::migrate::Migrate,
    requests::clusters::migrations::{self, CheckedMigration, MigrationRequest, NewSource},
};
use mainstay_drivers::migration::MigrationOptions;
use mainstay_model::{
    Error, ErrorCode, ErrorKind, Secret,
    migration::{MigrationCheckResult, describe_blockers},
};

fn to_request(body: dto::MigrationRequest) -> MigrationRequest {
    let source = |source: dto::MigrationSource| {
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
        } = source;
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
        cluster: body.cluster,
        source: body.source.map(source),
        trusts_source: body.trust_source,
        method: body.method,
        cuts_over: body.cut_over,
        options: MigrationOptions { with_roles: body.with_roles, database: body.into },
    }
}

fn view(checked: CheckedMigration) -> dto::MigrationPlan {
    let CheckedMigration {
        cluster, survey, method, hash, nouns, source_effect, is_pending, ..
    } = checked;
    dto::MigrationPlan {
        hash,
        cluster: cluster.name.to_string(),
        method: method.map(Into::into),
        possible: describe_blockers(&survey.checks).is_none(),
        pending: is_pending,
        bytes: survey.bytes,
        tables: survey.tables,
        nouns: Some(nouns),
        source_effect: source_effect.map(Into::into),
        checks: survey.checks,
    }
}

pub(crate) async fn check(
    State(shared): State<ApiState>,
    Extension(caller): Extension<Caller>,
    Body(body): Body<dto::MigrationRequest>,
) -> Answer {
    let checked = migrations::check(&shared.app, &caller.project.id, &to_request(body)).await?;
    caller.on("cluster", checked.cluster.id.as_str(), checked.cluster.name.as_str());
    Ok(Json(view(checked)).into_response())
}

pub(crate) async fn start(
    State(shared): State<ApiState>,
    Extension(caller): Extension<Caller>,
    query: Query,
    headers: HeaderMap,
    Body(body): Body<dto::MigrationRequest>,
) -> Answer {
    let request = to_request(body);
    if query.is_true("dry_run") {
        let checked = migrations::check(&shared.app, &caller.project.id, &request).await?;
        let warnings = checked
            .survey
            .checks
            .iter()
            .filter(|check| check.result != MigrationCheckResult::Ok)
            .map(|check| check.detail.clone());
        let dry_run = DryRunPlan::of::<Migrate>(format!(
            "data will be migrated into {}",
            checked.cluster.name
        ))
        .without(&checked.idle_steps());
        return dry_run
            .warning(warnings.collect())
            .locking(checked.cluster.id.as_str())
            .planned(&shared)
            .await;
    }
    let missing = || {
        let message = "send the hash of the checks as If-Match; POST /migrations/check returns it";
        Error::new(ErrorKind::PreconditionRequired, ErrorCode::PlanRequired, message)
    };
    let hashes = if_match(&headers).ok_or_else(missing)?;
    let hash = hashes.first().copied().unwrap_or_default();
    let (cluster, operation) =
        migrations::start(&shared.app, &caller.actor, &caller.project.id, &request, hash).await?;
    caller.on("cluster", cluster.id.as_str(), cluster.name.as_str());
    accepted(&shared, &operation, None).await
}

/// Ends a live migration: the source becomes read-only, and the cluster takes over.
pub(crate) async fn cut_over(
    State(shared): State<ApiState>,
    Extension(caller): Extension<Caller>,
    Path(id): Path<String>,
    query: Query,
) -> Answer {
    let cluster = find(&shared, &caller, &id).await?;
    if query.is_true("dry_run") {
        migrations::find_awaiting_cutover(&shared.app, &cluster).await?;
        let summary = format!(
            "cluster {} will take over from the source, and will accept connections",
            cluster.name
        );
        let warning = "the source will stop accepting writes; applications that use it will get \
                       errors until they connect to the cluster";
        let plan =
            crate::views::dry_run_plan("immediate", vec![summary.into()], vec![warning.into()]);
        return Ok(Json(plan).into_response());
    }
    accepted(&shared, &migrations::cut_over(&shared.app, &cluster).await?, None).await
}

/// Stores one part of a dump, at its offset in the file.
pub(crate) async fn upload(
    State(shared): State<ApiState>,
    Extension(caller): Extension<Caller>,
    Path(id): Path<String>,
    Body(body): Body<dto::DumpPart>,
) -> Answer {
    let cluster = find(&shared, &caller, &id).await?;
    migrations::store_dump(&shared.app, &cluster, body.offset, body.data).await?;
    Ok(StatusCode::NO_CONTENT.into_response())
}
