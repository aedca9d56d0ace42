//! Assertions: queries with an expected result, which users define for a cluster. Every restore
//! test runs them; users can also run them on the live data.

use crate::{
    App,
    requests::call::{Call, Plan, Preview, Reply, etag},
    services::clusters::{self, topology},
};
use mainstay_api_types as dto;
use mainstay_model::{
    Error, ErrorCode, Result,
    assertion::{Assertion, MAX_ASSERTIONS},
    cluster::Cluster,
    sensitive::HIDDEN,
};
use mainstay_rpc::verbs::{CheckAssertions, RunAssertions};
use mainstay_store as store;

pub async fn list_assertions(call: Call, id: String) -> Result<Reply> {
    let cluster = call.cluster(&id).await?;
    let assertions = list(&call.app, &cluster).await?;
    let mut view = view(&call.app, &cluster, &assertions).await?;
    if call.may_see_data() {
        return Reply::tagged(list_etag(&assertions), view);
    }
    // A query and its expected result may have values of rows.
    for assertion in &mut view.assertions {
        assertion.query = HIDDEN.into();
        assertion.expect = HIDDEN.into();
    }
    Reply::data(view)
}

async fn view(app: &App, cluster: &Cluster, assertions: &[Assertion]) -> Result<dto::Assertions> {
    let form = query_syntax(app, cluster).await?;
    let convert = |assertion: &Assertion| dto::Assertion {
        name: assertion.name.to_string(),
        query: assertion.query.clone(),
        expect: assertion.expect.to_string(),
    };
    let assertions = assertions.iter().map(convert).collect();
    Ok(dto::Assertions { cluster: cluster.name.to_string(), form, assertions })
}

fn list_etag(assertions: &[Assertion]) -> String {
    let fields = assertions.iter().map(|a| (a.name.to_string(), &a.query, a.expect.to_string()));
    etag(&fields.collect::<Vec<_>>())
}

async fn list(app: &App, cluster: &Cluster) -> Result<Vec<Assertion>> {
    store::assertions::of_cluster(&mut *app.store.read().await?, &cluster.id).await
}

/// Describes how a query is written for this engine.
async fn query_syntax(app: &App, cluster: &Cluster) -> Result<String> {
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
    requests: &[dto::Assertion],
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

pub async fn set_assertions(call: Call, id: String, request: dto::SetAssertions) -> Result<Plan> {
    let cluster = call.cluster(&id).await?;
    let current = list(&call.app, &cluster).await?;
    call.require_unchanged(&[&list_etag(&current)])?;
    let requested = parse_all(&call.app, &cluster, &request.assertions).await?;
    Ok(Plan::new(preview(&cluster, &current, &requested), async move {
        set(&call.app, &cluster, &requested).await?;
        Reply::tagged(list_etag(&requested), view(&call.app, &cluster, &requested).await?)
    }))
}

/// Lists the added, changed and removed assertions.
fn preview(cluster: &Cluster, current: &[Assertion], requested: &[Assertion]) -> Preview {
    let describe = |assertion: &Assertion| {
        format!(
            "assertion {}: {}; expected result: {}",
            assertion.name, assertion.query, assertion.expect
        )
    };
    let added = requested.iter().filter(|assertion| !current.contains(assertion)).map(describe);
    let removed = current
        .iter()
        .filter(|assertion| !requested.iter().any(|new| new.name == assertion.name))
        .map(|assertion| format!("assertion {} will be removed", assertion.name));
    let heading = format!(
        "the next restore test of {} will run {} assertions",
        cluster.name,
        requested.len()
    );
    Preview::new(heading).kind("assertions").also_all(added).also_all(removed)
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

/// Runs the given assertions, or else the saved ones, on the live data. Nothing is saved.
pub async fn try_assertions(
    call: Call,
    id: String,
    request: dto::TryAssertions,
) -> Result<dto::TriedAssertions> {
    let app = &call.app;
    let cluster = call.cluster(&id).await?;
    let assertions = match &request.assertions {
        Some(requested) => parse_all(app, &cluster, requested).await?,
        None => list(app, &cluster).await?,
    };
    clusters::require_running(&cluster)?;
    let topology = topology::load(app, &cluster.id).await?;
    let plan = topology.plan(topology.primary()?)?;
    let checks = app.agent.call(&RunAssertions { plan, assertions }).await?;
    let ok = checks.iter().all(|check| check.ok);
    Ok(dto::TriedAssertions { cluster: cluster.name.to_string(), ok, checks })
}
