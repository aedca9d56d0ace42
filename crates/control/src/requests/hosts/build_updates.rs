//! `engine update`: searches the package sources for newer builds of engines. Like `apt update`, it
//! installs nothing: what it finds is offered for upgrades, and unused old builds are removed.

use crate::{
    Actor, App,
    ops::hosts::update_engines::{self, UpdateEngines},
    plan,
    requests::{
        call::{Call, Plan, Preview},
        hosts::builds::submit,
    },
    services::hosts::builds,
};
use mainstay_api_types as dto;
use mainstay_model::{OperationId, ProjectId, Result, build};
use mainstay_rpc::verbs::SearchBuilds;

pub async fn update_engines(call: Call, request: dto::UpdateEngines) -> Result<Plan> {
    let engine = request.engine.as_deref();
    let state = choose_builds(&call.app, engine).await?;
    call.on("build", &state.builds.join(" "), engine.unwrap_or("all"));
    let preview = call.preview(preview(&call.app, &state.builds)).await?;
    Ok(Plan::start(preview, async move {
        submit::<UpdateEngines>(&call.app, &call.actor, &call.project.id, &state).await
    }))
}

/// Chooses the builds whose successors are searched for. `engine` is a name with an optional
/// version; without it, all engines are meant.
async fn choose_builds(app: &App, engine: Option<&str>) -> Result<update_engines::State> {
    let known = match engine {
        Some(spec) => builds::settle_spec(app, spec).await?,
        None => builds::list_known(app).await?,
    };
    let clusters = app.live_clusters().await?;
    let in_use: Vec<&str> =
        clusters.iter().flat_map(|cluster| build::build_ids(&cluster.version)).collect();
    let builds = plan::hosts::build_updates::ids_to_search(&known, &in_use, engine)?;
    Ok(update_engines::State { builds, searches: vec![], removed: vec![] })
}

/// What the search would find. Only the channel's index is read, and no package.
async fn preview(app: &App, ids: &[String]) -> Result<Preview> {
    let summary = "the sources will be searched for newer builds; no cluster will be changed";
    let no_builds = "Mainstay has installed no engine, so there is nothing to update; the distribution updates its packages";
    let mut preview =
        Preview::of::<UpdateEngines>(summary).also_all(ids.is_empty().then_some(no_builds));
    let verb = SearchBuilds { ids: ids.to_vec(), checks_packages: false };
    for search in app.agent.call(&verb).await? {
        preview = if search.is_failed() {
            preview.warn([search.describe()])
        } else {
            preview.also(search.describe())
        };
    }
    Ok(preview)
}

/// Submits the same search without a request, for maintenance windows. The operation fails if the
/// search fails for any build; what it found for the others is kept.
pub async fn search(
    app: &App,
    by: &Actor,
    project: &ProjectId,
    engine: Option<&str>,
) -> Result<OperationId> {
    submit::<UpdateEngines>(app, by, project, &choose_builds(app, engine).await?).await
}
