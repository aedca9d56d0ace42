//! Searches for a newer build of each build whose clusters are in their window, once for all of
//! them.
//!
//! It changes no cluster, so a restart of Mainstay may repeat it.

use crate::{
    Actor, App, plan::clusters::windows::Span, requests::hosts::build_updates,
    services::people::projects,
};
use mainstay_model::{OperationId, Result, Time, build::build_ids, cluster::Cluster};
use mainstay_operations::ExecutionStatus;
use std::collections::HashMap;

#[derive(Default)]
pub(super) struct Searches {
    /// The latest search for each build, by the build's ID.
    all: HashMap<String, Search>,
}

struct Search {
    started_at: Time,
    /// Set while the search runs.
    operation: Option<OperationId>,
    /// Why the search failed.
    problem: Option<String>,
}

impl Searches {
    /// Records the result of the running search, if it has ended or is stuck.
    pub(super) async fn collect_results(&mut self, app: &App) -> Result<()> {
        for search in self.all.values_mut() {
            let Some(id) = &search.operation else { continue };
            let operation = app.runner.get(id).await?;
            if operation.status.is_final() || operation.status == ExecutionStatus::Stuck {
                search.operation = None;
                search.problem = (operation.status != ExecutionStatus::Succeeded)
                    .then(|| operation.error.map_or(operation.sentence, |e| e.message));
            }
        }
        Ok(())
    }

    /// Returns whether the cluster needs no search in this window, or has had it. Otherwise it
    /// starts the search, unless another one runs.
    pub(super) async fn ensure_searched(
        &mut self,
        app: &App,
        cluster: &Cluster,
        span: Span,
    ) -> Result<bool> {
        let window = cluster.setup.maintenance_window.as_ref().filter(|window| window.auto_upgrade);
        let Some((window, build)) = window.zip(build_ids(&cluster.version).first().copied()) else {
            return Ok(true);
        };
        if let Some(search) = self
            .all
            .get(build)
            .filter(|search| search.started_at >= span.begins.max(window.done_until))
        {
            return Ok(search.operation.is_none());
        }
        if self.all.values().any(|search| search.operation.is_some()) {
            return Ok(false);
        }
        let project = projects::resolve(app, projects::DEFAULT).await?;
        let started_at = app.now();
        let search =
            match build_updates::search(app, &Actor::mainstay(), &project.id, Some(build)).await {
                Ok(operation) => Search { started_at, operation: Some(operation), problem: None },
                Err(e) if e.is_transient() => return Err(e),
                Err(e) => Search { started_at, operation: None, problem: Some(e.message) },
            };
        self.all.insert(build.into(), search);
        Ok(false)
    }

    /// Why the last search for a newer build of `version` failed. `None` also if the cluster has no
    /// automatic upgrades.
    pub(super) fn problem(&self, cluster: &Cluster, version: &str) -> Option<&str> {
        cluster.setup.maintenance_window.as_ref().filter(|window| window.auto_upgrade)?;
        self.all.get(*build_ids(version).first()?)?.problem.as_deref()
    }
}
