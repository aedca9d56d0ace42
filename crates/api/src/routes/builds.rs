//! Builds of engines that Mainstay installs.

use crate::{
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

const MAX_DETAILS: usize = 100;

pub(crate) async fn list(State(s): State<ApiState>, q: Query) -> Answer {
    let view = |BuildPlacement { build, hosts, unknown }| {
        dto::BuildOnHosts::new(
            build,
            hosts.into_iter().map(|host| host.name).collect(),
            unknown.into_iter().map(|(host, _)| host.name).collect(),
        )
    };
    Ok(part(&q, builds::list(&s.app).await?.into_iter().map(view).collect(), |build| &build.id)?
        .into_response())
}

pub(crate) async fn install(
    State(s): State<ApiState>,
    Extension(c): Extension<Caller>,
    q: Query,
    Body(b): Body<dto::InstallEngines>,
) -> Answer {
    let planned = builds::plan_install(&s.app, &b.engines, &b.hosts).await?;
    let specs: Vec<String> = planned.builds.iter().map(EngineBuild::spec).collect();
    c.on("build", &specs.join(" "), &specs.join(" "));
    if q.is_true("dry_run") {
        let hosts: String =
            planned.hosts.iter().map(|(_, name)| format!(" and on {name}")).collect();
        let would = DryRunPlan::of::<InstallEngine>(format!(
            "these builds will be installed on the first host{hosts}"
        ));
        let would = planned.builds.iter().fold(would, |would, build| would.also(describe(build)));
        let would = would.warning(planned.builds.iter().filter_map(EngineBuild::warning).collect());
        return would.without(if hosts.is_empty() { &["copy"] } else { &[] }).planned(&s).await;
    }
    let warnings: Vec<String> = planned.builds.iter().filter_map(EngineBuild::warning).collect();
    Ok(warned(
        accepted(&s, &builds::install(&s.app, &c.actor, &c.project.id, planned).await?, None)
            .await?,
        warnings,
    ))
}

pub(crate) async fn update(
    State(s): State<ApiState>,
    Extension(c): Extension<Caller>,
    q: Query,
    Body(b): Body<dto::UpdateEngines>,
) -> Answer {
    let ids = build_updates::plan(&s.app, b.engine.as_deref()).await?;
    c.on("build", &ids.join(" "), b.engine.as_deref().unwrap_or("all"));
    if q.is_true("dry_run") {
        let mut would = DryRunPlan::of::<UpdateEngines>(
            "the channel will be searched for newer builds; no cluster will be changed",
        );
        if ids.is_empty() {
            would = would.also("no build of Mainstay is installed, so there is nothing to update; the distribution updates its packages");
        }
        for search in build_updates::preview(&s.app, ids).await? {
            would = if search.is_failed() {
                would.warning(vec![search.describe()])
            } else {
                would.also(search.describe())
            };
        }
        return would.planned(&s).await;
    }
    accepted(
        &s,
        &build_updates::search(&s.app, &c.actor, &c.project.id, b.engine.as_deref()).await?,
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
    format!("{} (build {}{license}): {size}", build.label(), build.id)
}

async fn find(s: &ApiState, c: &Caller, id: &str) -> Answer<BuildPlacement> {
    let placed = builds::resolve(&s.app, id).await?;
    c.on("build", &placed.build.id, &placed.build.spec());
    Ok(placed)
}

pub(crate) async fn verify(
    State(s): State<ApiState>,
    Extension(c): Extension<Caller>,
    Path(id): Path<String>,
) -> Answer {
    let placed = find(&s, &c, &id).await?;
    let mut items = vec![];
    if placed.hosts.is_empty() && placed.unknown.is_empty() {
        let sentence = format!(
            "{} is not installed, or its directory was moved; run `mainstay engine install {}`",
            placed.build.label(),
            placed.build.spec()
        );
        return Err(Error::conflict(ErrorCode::EngineNotInstalled, sentence).into());
    }
    for (host, found) in builds::verify(&s.app, &placed).await {
        let (state, details) = match found {
            Ok(differences) if differences.is_empty() => (dto::BuildState::Intact, differences),
            Ok(differences) => {
                (dto::BuildState::Changed, differences.into_iter().take(MAX_DETAILS).collect())
            }
            Err(why) => (dto::BuildState::Unknown, vec![why]),
        };
        items.push(dto::BuildCheck {
            build: placed.build.spec(),
            host: host.name,
            state: state.into(),
            details,
        });
    }
    Ok(Json(dto::BuildChecks { items }).into_response())
}

pub(crate) async fn remove(
    State(s): State<ApiState>,
    Extension(c): Extension<Caller>,
    Path(id): Path<String>,
    q: Query,
) -> Answer {
    let placed = find(&s, &c, &id).await?;
    let warnings: Vec<String> = placed
        .unknown
        .iter()
        .map(|(host, why)| format!("host {} will keep the build if it has it: {why}", host.name))
        .collect();
    if q.is_true("dry_run") {
        builds::refuse_in_use(&s.app, &placed.build).await?;
        let summary = format!(
            "{} (build {}) will be removed, which frees {} on each host",
            placed.build.label(),
            placed.build.id,
            approximate_size(placed.build.disk_bytes)
        );
        return DryRunPlan::of::<RemoveEngine>(summary).warning(warnings).planned(&s).await;
    }
    Ok(warned(
        accepted(&s, &builds::remove(&s.app, &c.actor, &c.project.id, placed).await?, None).await?,
        warnings,
    ))
}

pub(crate) async fn upload(
    State(s): State<ApiState>,
    Path(id): Path<String>,
    Body(b): Body<dto::DumpPart>,
) -> Answer {
    builds::store_upload(&s.app, &id, b.offset, b.data).await?;
    Ok(StatusCode::NO_CONTENT.into_response())
}

pub(crate) async fn import(
    State(s): State<ApiState>,
    Extension(c): Extension<Caller>,
    Path(id): Path<String>,
) -> Answer {
    let items = builds::import_upload(&s.app, &id).await?;
    let specs = items.iter().map(EngineBuild::spec).collect::<Vec<_>>().join(" ");
    c.on("build", &specs, &specs);
    Ok(Json(dto::ImportedBuilds { items }).into_response())
}
