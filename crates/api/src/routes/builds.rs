//! The handlers for builds of engines that Mainstay installs.
//!
//! A build is a set of packages that runs one engine, and the channel is the repository that they
//! come from. The first host runs the control plane.

use crate::{
    audit::check_response,
    auth::Caller,
    body::{Json as Body, Query},
    problem::Answer,
    routes::answers::{DryRunPlan, accepted, part, warned},
    shared::ApiState,
};
use axum::{
    Extension, Json,
    extract::{Path, State},
    http::StatusCode,
    response::IntoResponse,
};
use mainstay_api_types as dto;
use mainstay_control::{
    ops::hosts::{
        install_engine::InstallEngine, remove_engine::RemoveEngine, update_engines::UpdateEngines,
    },
    requests::hosts::{
        build_updates,
        builds::{self, BuildPlacement},
    },
};
use mainstay_model::{
    amount::approximate_size,
    build::EngineBuild,
    {Error, ErrorCode},
};

/// A verification lists at most this many changed files for each host.
const MAX_DETAILS: usize = 100;

pub(crate) async fn list(State(shared): State<ApiState>, query: Query) -> Answer {
    let view = |BuildPlacement { build, hosts, unknown, stored_in }| {
        let hosts = hosts.into_iter().map(|host| host.name).collect();
        let unknown = unknown.into_iter().map(|(host, _)| host.name).collect();
        dto::BuildOnHosts { stored_in, ..dto::BuildOnHosts::new(build, hosts, unknown) }
    };
    Ok(part(&query, builds::list(&shared.app).await?.into_iter().map(view).collect(), |build| {
        &build.id
    })?
    .into_response())
}

pub(crate) async fn install(
    State(shared): State<ApiState>,
    Extension(caller): Extension<Caller>,
    query: Query,
    Body(body): Body<dto::InstallEngines>,
) -> Answer {
    let planned = builds::plan_install(&shared.app, &body.engines, &body.hosts).await?;
    let specs: Vec<String> = planned.builds.iter().map(EngineBuild::spec).collect();
    caller.on("build", &specs.join(" "), &specs.join(" "));
    if query.is_true("dry_run") {
        let hosts: String =
            planned.hosts.iter().map(|(_, name)| format!(" and on {name}")).collect();
        let dry_run = DryRunPlan::of::<InstallEngine>(format!(
            "these builds will be installed on the first host{hosts}"
        ));
        let dry_run =
            planned.builds.iter().fold(dry_run, |dry_run, build| dry_run.also(describe(build)));
        let dry_run =
            dry_run.warning(planned.builds.iter().filter_map(EngineBuild::warning).collect());
        let has_unresolved = planned.builds.iter().any(|build| build.unresolved);
        return dry_run
            .without(if has_unresolved { &[] } else { &["resolve"] })
            .without(if hosts.is_empty() { &["copy"] } else { &[] })
            .planned(&shared)
            .await;
    }
    let warnings: Vec<String> = planned.builds.iter().filter_map(EngineBuild::warning).collect();
    Ok(warned(
        accepted(
            &shared,
            &builds::install(&shared.app, &caller.actor, &caller.project.id, planned).await?,
            None,
        )
        .await?,
        warnings,
    ))
}

/// Starts a search of the channel for newer builds. No cluster is changed.
pub(crate) async fn update(
    State(shared): State<ApiState>,
    Extension(caller): Extension<Caller>,
    query: Query,
    Body(body): Body<dto::UpdateEngines>,
) -> Answer {
    let ids = build_updates::plan(&shared.app, body.engine.as_deref()).await?;
    caller.on("build", &ids.join(" "), body.engine.as_deref().unwrap_or("all"));
    if query.is_true("dry_run") {
        let mut dry_run = DryRunPlan::of::<UpdateEngines>(
            "the sources will be searched for newer builds; no cluster will be changed",
        );
        if ids.is_empty() {
            dry_run = dry_run.also("no build of Mainstay is installed, so there is nothing to update; the distribution updates its packages");
        }
        for search in build_updates::preview(&shared.app, ids).await? {
            dry_run = if search.is_failed() {
                dry_run.warning(vec![search.describe()])
            } else {
                dry_run.also(search.describe())
            };
        }
        return dry_run.planned(&shared).await;
    }
    accepted(
        &shared,
        &build_updates::search(
            &shared.app,
            &caller.actor,
            &caller.project.id,
            body.engine.as_deref(),
        )
        .await?,
        None,
    )
    .await
}

fn describe(build: &EngineBuild) -> String {
    let size = match build.installed {
        true => {
            "installed already; its files are checked, and repaired if they were changed".into()
        }
        false => format!(
            "{} to download, {} on disk",
            approximate_size(build.download_bytes),
            approximate_size(build.disk_bytes)
        ),
    };
    let license = if build.license.is_empty() {
        String::new()
    } else {
        format!(", license {}", build.license)
    };
    let origin = match build.source.as_ref().filter(|_| build.unresolved) {
        Some(source) => format!("the newest packages of {source}"),
        None => format!("build {}", build.id),
    };
    format!("{} ({origin}{license}): {size}", build.label())
}

async fn find(shared: &ApiState, caller: &Caller, id: &str) -> Answer<BuildPlacement> {
    let placement = builds::resolve(&shared.app, id).await?;
    caller.on("build", &placement.build.id, &placement.build.spec());
    Ok(placement)
}

/// Checks on each host whether the build's files have changed since they were installed.
pub(crate) async fn verify(
    State(shared): State<ApiState>,
    Extension(caller): Extension<Caller>,
    Path(id): Path<String>,
) -> Answer {
    let placement = find(&shared, &caller, &id).await?;
    let mut items = vec![];
    if placement.hosts.is_empty() && placement.unknown.is_empty() {
        let sentence = format!(
            "{} is not installed, or its directory was moved; run `mainstay engine install {}`",
            placement.build.label(),
            placement.build.spec()
        );
        return Err(Error::conflict(ErrorCode::EngineNotInstalled, sentence).into());
    }
    let mut is_intact = true;
    for (host, result) in builds::verify(&shared.app, &placement).await {
        let (state, details) = match result {
            Ok(differences) if differences.is_empty() => (dto::BuildState::Intact, differences),
            Ok(differences) => {
                (dto::BuildState::Changed, differences.into_iter().take(MAX_DETAILS).collect())
            }
            Err(reason) => (dto::BuildState::Unknown, vec![reason]),
        };
        is_intact &= state == dto::BuildState::Intact;
        items.push(dto::BuildCheck {
            build: placement.build.spec(),
            host: host.name,
            state: state.into(),
            details,
        });
    }
    Ok(check_response(is_intact, Json(dto::BuildChecks { items })))
}

pub(crate) async fn remove(
    State(shared): State<ApiState>,
    Extension(caller): Extension<Caller>,
    Path(id): Path<String>,
    query: Query,
) -> Answer {
    let placement = find(&shared, &caller, &id).await?;
    let warnings: Vec<String> = placement
        .unknown
        .iter()
        .map(|(host, reason)| {
            format!("host {} will keep the build if it has it: {reason}", host.name)
        })
        .collect();
    if query.is_true("dry_run") {
        builds::require_unused(&shared.app, &placement.build).await?;
        let summary = format!(
            "{} (build {}) will be removed, which frees {} on each host",
            placement.build.label(),
            placement.build.id,
            approximate_size(placement.build.disk_bytes)
        );
        return DryRunPlan::of::<RemoveEngine>(summary).warning(warnings).planned(&shared).await;
    }
    Ok(warned(
        accepted(
            &shared,
            &builds::remove(&shared.app, &caller.actor, &caller.project.id, placement).await?,
            None,
        )
        .await?,
        warnings,
    ))
}

/// Stores one part of an uploaded bundle or archive. `id` names the upload, not a build.
pub(crate) async fn upload(
    State(shared): State<ApiState>,
    Path(id): Path<String>,
    Body(body): Body<dto::DumpPart>,
) -> Answer {
    builds::store_upload(&shared.app, &id, body.offset, body.data).await?;
    Ok(StatusCode::NO_CONTENT.into_response())
}

/// Adds the builds in the completed upload `id`.
pub(crate) async fn import(
    State(shared): State<ApiState>,
    Extension(caller): Extension<Caller>,
    Path(id): Path<String>,
) -> Answer {
    let items = builds::import_upload(&shared.app, &id).await?;
    let specs = items.iter().map(EngineBuild::spec).collect::<Vec<_>>().join(" ");
    caller.on("build", &specs, &specs);
    Ok(Json(dto::ImportedBuilds { items }).into_response())
}
