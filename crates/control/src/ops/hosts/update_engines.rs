//! Search the package channel for newer engine builds, and remove unused old ones. No cluster is
//! changed.

use crate::{
    App,
    app::call_agent_on,
    plan,
    services::hosts::{self, builds, found_builds},
};
use mainstay_model::{Error, ErrorCode, Result, build_search::BuildSearch, output};
use mainstay_operations::{LockMode, Operation, StepContext, Tx, Wording, steps};
use mainstay_rpc::verbs::{RemoveBuild, SearchBuilds};
use serde::{Deserialize, Serialize};

#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct State {
    /// The IDs of the builds for which newer ones are searched.
    pub builds: Vec<String>,
    /// The results of the search.
    pub searches: Vec<BuildSearch>,
    /// IDs of the old builds that no host has any more.
    pub removed: Vec<String>,
}

steps! {
    Search = effect("search", "Search the channel for newer builds", no_undo("it only reads")),
    RemoveOld = effect("remove_old", "Remove old builds that nothing needs", no_undo("a build can be installed again")),
    Record = db("record", "Record the new builds", no_undo("what was found stays listed")),
    Offer = effect("offer", "Offer the new builds for upgrades", no_undo("what was found stays listed")),
}

pub struct UpdateEngines;

impl Operation for UpdateEngines {
    type AppState = App;
    type State = State;
    type Steps = Steps;
    const KIND: &'static str = "update_engines";
    const WORDING: Wording =
        Wording::new("Check for engine updates", "could not update the engines");
    const LOCK: LockMode = LockMode::None;

    async fn effect(&self, step: Effect, cx: &StepContext<App>, state: &mut State) -> Result<()> {
        match step {
            Effect::Search => {
                state.searches = call_agent_on(
                    cx,
                    None,
                    SearchBuilds { ids: state.builds.clone(), checks_packages: true },
                )
                .await?
            }
            Effect::RemoveOld => state.removed = remove_old(cx).await?,
            Effect::Offer => {
                found_builds::share(&cx.app).await?;
                cx.app.invalidate_description();
                refuse_failed(&state.searches)?;
            }
        }
        Ok(())
    }

    async fn db(
        &self,
        Db::Record: Db,
        _cx: &StepContext<App>,
        tx: &mut Tx,
        state: &mut State,
    ) -> Result<()> {
        found_builds::change(
            tx,
            state.searches.iter().filter_map(BuildSearch::newer_build).cloned().collect(),
            &state.removed,
        )
        .await
    }

    fn output(&self, state: &State) -> impl Serialize {
        output::EnginesUpdated {
            builds: state
                .searches
                .iter()
                .filter_map(BuildSearch::newer_build)
                .map(|build| build.id.clone())
                .collect(),
            summary: state.searches.iter().map(BuildSearch::describe).collect(),
            removed: state.removed.clone(),
        }
    }
}

/// Fails if a search has failed. It runs last, so that the builds that the other searches found are
/// offered all the same. The message names those too.
fn refuse_failed(searches: &[BuildSearch]) -> Result<()> {
    if !searches.iter().any(BuildSearch::is_failed) {
        return Ok(());
    }
    let failed = searches.iter().filter(|search| search.is_failed());
    let successful = searches.iter().filter(|search| search.newer_build().is_some());
    let sentences: Vec<String> = failed.chain(successful).map(BuildSearch::describe).collect();
    Err(Error::failed(ErrorCode::BuildNotUpdated, sentences.join(". ")))
}

/// Removes the old builds that nothing depends on, and returns their IDs. A build that cannot be
/// removed is skipped.
async fn remove_old(cx: &StepContext<App>) -> Result<Vec<String>> {
    let found_builds = found_builds::all(&cx.app).await?;
    let ids: Vec<&str> = found_builds.iter().map(|build| build.id.as_str()).collect();
    let known = builds::list_known(&cx.app).await?;
    let mut removed = vec![];
    for id in plan::hosts::build_updates::removable_builds(&known, &ids) {
        if builds::describe_dependents(&cx.app, id).await?.is_empty() {
            match remove_everywhere(cx, id).await {
                Ok(()) => removed.push(id.to_string()),
                Err(e) if e.code == ErrorCode::Cancelled => return Err(e),
                Err(e) => tracing::warn!("the old build {id} stays until the next update: {e}"),
            }
        }
    }
    Ok(removed)
}

/// Removes a build from all hosts. The first host comes last, as the others get their builds from
/// it.
async fn remove_everywhere(cx: &StepContext<App>, id: &str) -> Result<()> {
    for host in hosts::all(&cx.app).await?.into_iter().rev() {
        call_agent_on(cx, host.id_unless_first().as_ref(), RemoveBuild { id: id.into() }).await?;
    }
    Ok(())
}
