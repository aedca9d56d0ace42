//! Assertions: queries with an expected result, which users define for a cluster. Every restore
//! test runs them; users can also run them on the live data.

use crate::{
    App,
    services::clusters::{self, topology},
};
use mainstay_model::{
    Error, ErrorCode, Result,
    assertion::{Assertion, MAX_ASSERTIONS},
    backup::Check,
    cluster::Cluster,
};
use mainstay_rpc::verbs::{CheckAssertions, RunAssertions};
use mainstay_store as store;

/// A requested assertion.
#[derive(Debug, Clone)]
pub struct AssertionRequest {
    pub name: String,
    pub query: String,
    pub expect: String,
}

pub async fn list(app: &App, cluster: &Cluster) -> Result<Vec<Assertion>> {
    store::assertions::of_cluster(&mut *app.store.read().await?, &cluster.id).await
}

/// Describes how a query is written for this engine.
pub async fn query_syntax(app: &App, cluster: &Cluster) -> Result<String> {
    let description = app.first_host_description().await?;
    let facts = description.engine_properties.get(&cluster.engine);
    let unsupported = || {
        Error::conflict(
            ErrorCode::NoQuestions,
            format!("the engine {} does not support assertions", cluster.engine),
        )
    };
    facts.and_then(|f| f.assertion_syntax.clone()).ok_or_else(unsupported)
}

/// Parses the requested assertions. Fails if one is invalid or a name is used twice.
pub async fn parse_all(
    app: &App,
    cluster: &Cluster,
    requests: &[AssertionRequest],
) -> Result<Vec<Assertion>> {
    // This fails if the engine does not support assertions.
    query_syntax(app, cluster).await?;
    if requests.len() > MAX_ASSERTIONS {
        return Err(Error::invalid(
            "assertions",
            format!("at most {MAX_ASSERTIONS} assertions per cluster"),
        ));
    }
    let mut assertions: Vec<Assertion> = Vec::new();
    for request in requests {
        let with_name = |e: Error| Error {
            message: format!(
                "assertion {}: {}",
                mainstay_model::error::sanitize(&request.name),
                e.message
            ),
            ..e
        };
        let assertion =
            Assertion::new(&request.name, &request.query, &request.expect).map_err(with_name)?;
        if assertions.iter().any(|a| a.name == assertion.name) {
            return Err(Error::invalid(
                "name",
                format!("two assertions have the name {}", assertion.name),
            ));
        }
        assertions.push(assertion);
    }
    Ok(assertions)
}

/// Replaces the cluster's assertions. New ones are checked by the server, if it runs.
pub async fn set(app: &App, cluster: &Cluster, assertions: &[Assertion]) -> Result<()> {
    clusters::require_not_deleted(cluster)?;
    let current = list(app, cluster).await?;
    let new: Vec<Assertion> = assertions
        .iter()
        .filter(|a| !current.iter().any(|k| k.query == a.query))
        .cloned()
        .collect();
    // Only a query that the server rejects is an error. If the server cannot be asked, the
    // assertions are saved unchecked.
    if !new.is_empty()
        && clusters::require_running(cluster).is_ok()
        && let Ok(plan) = topology::load(app, &cluster.id).await?.primary_plan()
        && let Err(e) = app.agent.call(&CheckAssertions { plan, assertions: new }).await
        && e.field.as_deref() == Some("query")
    {
        return Err(e);
    }
    let mut tx = app.store.begin_write().await?;
    store::assertions::put(&mut tx, &cluster.id, assertions).await?;
    store::commit(tx).await
}

/// Runs the assertions on the live data and returns one check for each, in order. Nothing is saved.
pub async fn run_on_live_data(
    app: &App,
    cluster: &Cluster,
    assertions: Vec<Assertion>,
) -> Result<Vec<Check>> {
    clusters::require_running(cluster)?;
    let topology = topology::load(app, &cluster.id).await?;
    let plan = topology.plan(topology.primary()?)?;
    app.agent.call(&RunAssertions { plan, assertions }).await
}
