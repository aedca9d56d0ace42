//! Settings of a cluster: check, change and show them.

use crate::{
    Actor, App,
    ops::{clusters::configure, submit},
    plan,
    requests::{
        call::{Call, Plan, Preview, Reply},
        clusters::lookup::cluster_etag,
        text_fields::text_list,
    },
    services::{
        self,
        clusters::{require_running, require_unchanged, topology, unlogged},
        hosts::engines,
        monitoring::probe,
    },
};
use mainstay_api_types as dto;
use mainstay_model::{
    ActionKind, Error, HostId, Message, OperationId, Result,
    cluster::{Cluster, DesiredState},
    engine::{ParameterCatalogue, PendingSetting, RecommendedSetting},
    size_plan::SizePlan,
};
use mainstay_operations::Operation;
use mainstay_rpc::verbs::{CheckSettings, RecommendSettings, ShowSettings};
use mainstay_store as store;
use std::collections::{BTreeMap, BTreeSet, btree_map::Entry};

type Settings = BTreeMap<String, String>;

/// Probes a running cluster first, so that the pending settings are current. `in_force` is empty if
/// the primary does not respond.
pub async fn show_settings(call: Call, id: String) -> Result<Reply> {
    let app = &call.app;
    let cluster = &call.cluster(&id).await?;
    let ParameterCatalogue { parameters, accepts_custom, .. } =
        engines::parameters(app, (&cluster.engine, &cluster.version), &cluster.settings).await?;
    let mut in_force = Settings::new();
    if cluster.desired_state == DesiredState::Running {
        let topology = topology::load(app, &cluster.id).await?;
        probe::probe_cluster(app, &topology).await?;
        if let Ok(plan) = topology.primary_plan() {
            let reply = tokio::time::timeout(
                unlogged::REPLY_TIMEOUT,
                app.agent.call(&ShowSettings { plan }),
            )
            .await;
            in_force = reply.ok().and_then(Result::ok).unwrap_or_default();
        }
    }
    let mut recommended = recommend_for_cluster(app, cluster).await?;
    recommended.retain(|r| cluster.settings.get(&r.name) != Some(&r.value));
    let waiting = pending_restart(app, cluster);
    let (warnings, warning_messages) = text_list(notes(cluster, &waiting));
    let mut settings = cluster.settings.clone();
    // An application's own values may be secrets, so they need the role that credentials need.
    if !call.may_see_data() {
        for parameter in parameters.iter().filter(|parameter| parameter.custom) {
            settings.insert(parameter.name.clone(), "(hidden)".into());
        }
    }
    let shown = dto::Settings {
        settings,
        accepts_custom,
        parameters,
        in_force,
        warnings,
        warning_messages,
        waiting,
        recommended,
        reasons: cluster.setup.reasons.clone(),
    };
    Reply::tagged(cluster_etag(cluster), shown)
}

pub async fn patch_settings(call: Call, id: String, request: dto::PatchSettings) -> Result<Plan> {
    let app = &call.app;
    let cluster = call.unchanged_cluster(&id).await?;
    let state = plan_change(app, &cluster, &request).await?;
    // A setting without a value is reset to its default.
    let new_values: Settings = request
        .settings
        .iter()
        .filter_map(|(name, value)| Some((name.clone(), value.clone()?)))
        .collect();
    let unit_warnings =
        assumed_units(app, (&cluster.engine, &cluster.version), &new_values).await?;
    // There is one warning for each primary on which the new settings have unwanted effects.
    let warnings = data_warnings(app, &state).await;
    let mut preview = call.preview(preview_change(app, &cluster, &request, &state)).await?;
    if !warnings.is_empty() {
        preview = preview.number("primaries_without_room", Some(warnings.len() as u64));
    }
    let effect = async move { submit_change(&call.app, &call.actor, &cluster, &state).await };
    Ok(Plan::start(preview, effect).warn_in_header(unit_warnings).warn(warnings))
}

async fn preview_change(
    app: &App,
    cluster: &Cluster,
    request: &dto::PatchSettings,
    planned: &configure::State,
) -> Result<Preview> {
    let mut names: Vec<&str> = request.settings.keys().map(String::as_str).collect();
    names.extend(request.recommended.then_some("the values recommended for this machine"));
    let mut summary = format!("in cluster {}, {} will be changed", cluster.name, names.join(", "));
    let release = (cluster.engine.as_str(), cluster.version.as_str());
    let parameters = engines::parameters(app, release, &planned.settings).await?.parameters;
    let waiting = plan::clusters::settings::needing_restart(
        &parameters,
        &cluster.settings,
        &planned.settings,
    )
    .join(", ");
    let restart = ActionKind::RestartCluster.on(&cluster.name).without_names();
    if !waiting.is_empty() {
        summary = format!("{summary}; the change of {waiting} takes effect after {restart}");
    }
    let summary = Message::quoting(summary, &[restart]);
    Ok(Preview::of::<configure::Configure>(summary).locking(cluster.id.as_str()))
}

/// Changes settings. Those with `None` go back to their default.
pub async fn configure(
    app: &App,
    by: &Actor,
    cluster: &Cluster,
    settings: BTreeMap<String, Option<String>>,
) -> Result<OperationId> {
    let request = dto::PatchSettings { settings, recommended: false };
    submit_change(app, by, cluster, &plan_change(app, cluster, &request).await?).await
}

/// Settings that wait for a restart, by the last probe of the primary.
pub fn pending_restart(app: &App, cluster: &Cluster) -> Vec<PendingSetting> {
    cluster.primary.iter().flat_map(|primary| app.observed(primary).pending_settings).collect()
}

/// The nodes that a recommendation is for.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Nodes {
    /// They have no rows yet, so they are counted in addition to the nodes on their host.
    New,
    Existing,
}

/// Returns the recommended settings for nodes of this size plan, or without one for the smallest of
/// their hosts.
pub async fn recommend_for_hosts(
    app: &App,
    (engine, version, plan): (&str, &str, Option<&SizePlan>),
    hosts: &[Option<HostId>],
    planned_nodes: Nodes,
) -> Result<Vec<RecommendedSetting>> {
    let host = crate::services::hosts::host_with_least_memory(app, hosts).await?;
    let existing_nodes = {
        let mut conn = app.store.read().await?;
        let alive: BTreeSet<_> =
            store::clusters::all_alive(&mut conn).await?.into_iter().map(|c| c.id).collect();
        store::nodes::all(&mut conn)
            .await?
            .iter()
            .filter(|n| alive.contains(&n.cluster) && n.host == host)
            .count()
    };
    let nodes = u32::try_from(
        existing_nodes
            + hosts.iter().filter(|other| planned_nodes == Nodes::New && **other == host).count(),
    )
    .unwrap_or(u32::MAX);
    app.agent
        .on(host.as_ref())
        .call(&RecommendSettings {
            engine: engine.into(),
            version: version.into(),
            nodes,
            plan: plan.cloned(),
        })
        .await
}

async fn recommend_for_cluster(app: &App, cluster: &Cluster) -> Result<Vec<RecommendedSetting>> {
    recommend_for_hosts(
        app,
        (&cluster.engine, &cluster.version, cluster.setup.plan.as_ref()),
        &hosts_of(app, cluster).await?,
        Nodes::Existing,
    )
    .await
}

async fn hosts_of(app: &App, cluster: &Cluster) -> Result<Vec<Option<HostId>>> {
    Ok(app.cluster_nodes(&cluster.id).await?.into_iter().map(|node| node.host).collect())
}

/// Returns the settings of a new cluster as they are stored, or the first error.
pub async fn normalize(app: &App, release: (&str, &str), settings: &Settings) -> Result<Settings> {
    let catalogue = engines::parameters(app, release, settings).await?;
    plan::clusters::settings::require_units(&catalogue, &Settings::new(), settings)?;
    plan::clusters::settings::normalize(&catalogue, settings)
}

/// Fails if the host with the least memory does not have the resources for these settings. `all`
/// are the settings after the change, and `changed` those among them that the change sets.
pub async fn validate_on_hosts(
    app: &App,
    (engine, version): (&str, &str),
    hosts: &[Option<HostId>],
    all: &Settings,
    changed: &Settings,
) -> Result<()> {
    let changed = changed.keys().cloned().collect();
    let verb = CheckSettings {
        engine: engine.into(),
        version: version.into(),
        settings: all.clone(),
        changed,
    };
    app.agent
        .on(crate::services::hosts::host_with_least_memory(app, hosts).await?.as_ref())
        .call(&verb)
        .await
        .map(drop)
}

/// Says in which units the values without a unit are read.
pub async fn assumed_units(
    app: &App,
    release: (&str, &str),
    settings: &Settings,
) -> Result<Vec<String>> {
    let parameters = engines::parameters(app, release, settings).await?.parameters;
    Ok(plan::clusters::settings::assumed_units(&parameters, settings))
}

/// Validates the change, and returns the state of the operation that applies it, with all settings
/// after the change. A setting that the request names takes precedence over its recommendation.
async fn plan_change(
    app: &App,
    cluster: &Cluster,
    change: &dto::PatchSettings,
) -> Result<configure::State> {
    require_running(cluster)?;
    let catalogue =
        engines::parameters(app, (&cluster.engine, &cluster.version), &change.settings).await?;
    let mut reasons = cluster.setup.reasons.clone();
    let stored_name = |name: &String| catalogue.find(name).map_or(name, |p| &p.name).clone();
    let mut changes: BTreeMap<String, Option<String>> =
        change.settings.iter().map(|(name, value)| (stored_name(name), value.clone())).collect();
    // Only values that Mainstay has chosen have a reason.
    reasons.retain(|name, _| !changes.contains_key(name));
    if change.recommended {
        for recommendation in recommend_for_cluster(app, cluster).await? {
            if let Entry::Vacant(vacant) = changes.entry(recommendation.name) {
                reasons.insert(vacant.key().clone(), recommendation.reason);
                vacant.insert(Some(recommendation.value));
            }
        }
    }
    let mut settings = cluster.settings.clone();
    settings.retain(|name, _| !changes.contains_key(name));
    let typed = changes.into_iter().filter_map(|(name, value)| Some((name, value?))).collect();
    plan::clusters::settings::require_units(&catalogue, &cluster.settings, &typed)?;
    let new_values = plan::clusters::settings::normalize(&catalogue, &typed)?;
    settings.extend(new_values.clone());
    plan::clusters::settings::require_changeable(
        &catalogue.parameters,
        &cluster.settings,
        &settings,
    )?;
    validate_on_hosts(
        app,
        (&cluster.engine, &cluster.version),
        &hosts_of(app, cluster).await?,
        &settings,
        &new_values,
    )
    .await?;
    let server_defaults = change.recommended.then_some(true);
    Ok(configure::State {
        settings,
        server_defaults,
        reasons: Some(reasons),
        ..configure::State::of(cluster)
    })
}

/// Returns warnings about the effect of the planned settings on the data. It does not fail, as
/// settings can also be changed while the primary does not answer.
async fn data_warnings(app: &App, planned: &configure::State) -> Vec<String> {
    let check_call =
        services::clusters::settings::data_warnings(app, &planned.cluster, &planned.settings);
    let timed_out = |_| Err(Error::timed_out("the primary does not answer"));
    let warnings =
        tokio::time::timeout(unlogged::REPLY_TIMEOUT, check_call).await.unwrap_or_else(timed_out);
    warnings.unwrap_or_else(|e| {
        vec![format!("what these settings do to the data could not be checked: {e}")]
    })
}

/// Starts the operation that applies the change. Fails if the cluster was changed since it was
/// read.
async fn submit_change(
    app: &App,
    by: &Actor,
    cluster: &Cluster,
    state: &configure::State,
) -> Result<OperationId> {
    let submission = submit::submission::<configure::Configure>(
        state,
        Some(submit::subject(cluster)),
        configure::Configure::LOCK,
        &by.name,
    )?;
    let mut tx = app.store.begin_write().await?;
    let operation = app.runner.submit_in(&mut tx, submission).await?;
    require_unchanged(&mut tx, cluster).await?;
    store::commit(tx).await?;
    app.runner.wake();
    Ok(operation)
}

/// Returns a warning about settings that were refused, and one for each setting in `waiting`, which
/// needs a restart. Each says what to do.
pub fn notes(cluster: &Cluster, waiting: &[PendingSetting]) -> Vec<Message> {
    let pending_note = |pending: &PendingSetting| {
        let current = match pending.in_force.as_str() {
            "" | "none" if pending.name == mainstay_model::engine::PRELOAD_SETTING => {
                "not loaded yet".into()
            }
            "" => "not set now".into(),
            value => format!("{value} now"),
        };
        let restart = ActionKind::RestartCluster.on(&cluster.name);
        let note = format!(
            "{}={} needs a restart to take effect ({current}): {}",
            pending.name, pending.value, restart.command
        );
        Message::new(note, [restart])
    };
    let refused = cluster
        .setup
        .refused
        .as_ref()
        .map(|refused| services::clusters::settings::refusal_message(cluster, refused).into());
    refused.into_iter().chain(waiting.iter().map(pending_note)).collect()
}
