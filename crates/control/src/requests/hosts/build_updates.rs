//! Requests to search the package channel for newer engine builds.

use crate::{
    Actor, App,
    ops::{
        hosts::update_engines::{self, UpdateEngines},
        submit::{subject_of, submission},
    },
    plan,
    services::hosts::builds,
};
use mainstay_model::{OperationId, ProjectId, Result, build, build_search::BuildSearch};
use mainstay_operations::LockMode;
use mainstay_rpc::verbs::SearchBuilds;

/// The IDs of the builds to start from. `engine` is a name with an optional version; without it,
/// all engines are meant.
pub async fn plan(app: &App, engine: Option<&str>) -> Result<Vec<String>> {
    let known = match engine {
        Some(spec) => builds::settle_spec(app, spec).await?,
        None => builds::list_known(app).await?,
    };
    let clusters = app.live_clusters().await?;
    let in_use: Vec<&str> =
        clusters.iter().flat_map(|cluster| build::build_ids(&cluster.version)).collect();
    plan::hosts::build_updates::ids_to_search(&known, &in_use, engine)
}

/// What the search would find. Only the channel's index is read, and no package.
pub async fn preview(app: &App, ids: Vec<String>) -> Result<Vec<BuildSearch>> {
    app.agent.call(&SearchBuilds { ids, checks_packages: false }).await
}

/// Submits the search for newer builds of `engine`, or of all builds that are installed or in use.
/// It changes no cluster. The operation fails if any build could not be updated; what it found for
/// the others is kept.
pub async fn search(
    app: &App,
    by: &Actor,
    project: &ProjectId,
    engine: Option<&str>,
) -> Result<OperationId> {
    let state = update_engines::State {
        builds: plan(app, engine).await?,
        searches: vec![],
        removed: vec![],
    };
    app.runner
        .submit(submission::<UpdateEngines>(
            &state,
            Some(subject_of(project, "", "engines")),
            LockMode::None,
            &by.name,
        )?)
        .await
}
