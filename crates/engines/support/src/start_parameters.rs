//! Parameters of engines that read them only when they start. A file that is written at each start
//! records the values in force.

use mainstay_drivers::{
    Result,
    engine::{ConfigureOutcome, Node},
    files::unblocked,
    runtime::FileSpec,
};
use mainstay_model::{
    Error,
    amount::{parse_duration, parse_size},
    engine::{Parameter, ParameterKind, PendingSetting},
};
use std::{collections::BTreeMap, path::PathBuf};

/// Returns a parameter that needs a restart.
pub fn parameter(name: &str, kind: ParameterKind, default: &str, description: &str) -> Parameter {
    Parameter {
        name: name.into(),
        kind,
        default: default.into(),
        needs_restart: true,
        description: description.into(),
        advanced: false,
        creation_only: false,
        custom: false,
    }
}

/// Pairs each parameter with its value in the node's plan, or else with its default.
pub fn planned_values<'a>(
    parameters: &'a [Parameter],
    node: &'a Node,
) -> impl Iterator<Item = (&'a Parameter, &'a String)> {
    parameters.iter().map(|parameter| {
        (parameter, node.plan.settings.get(&parameter.name).unwrap_or(&parameter.default))
    })
}

/// Converts a size to bytes and a duration to milliseconds. Other values are unchanged.
pub fn in_base_units(parameter: &Parameter, value: &str) -> String {
    let number = match parameter.kind {
        ParameterKind::Size { .. } => parse_size(value),
        ParameterKind::Duration { .. } => parse_duration(value),
        _ => None,
    };
    number.map_or_else(|| value.into(), |number| number.to_string())
}

fn path(node: &Node) -> PathBuf {
    node.paths.run.join("settings.json")
}

/// Returns the file that records the values of this start. The engine has to add it to the files
/// that are written before its server starts.
pub fn file(parameters: &[Parameter], node: &Node) -> FileSpec {
    let values: BTreeMap<_, _> = planned_values(parameters, node)
        .map(|(parameter, value)| (&parameter.name, value))
        .collect();
    FileSpec {
        path: path(node),
        content: serde_json::to_vec(&values).unwrap_or_default(),
        mode: 0o600,
    }
}

/// Reads the values that the node started with.
pub async fn in_force(node: &Node) -> Result<BTreeMap<String, String>> {
    let with_context =
        |e: Error| e.context(format!("reading the settings that {} started with", node.plan.name));
    let bytes = unblocked::read(path(node)).await.map_err(|e| with_context(e.into()))?;
    serde_json::from_slice(&bytes).map_err(|e| with_context(Error::internal(e)))
}

/// Lists the settings whose planned value differs from the value in force.
pub async fn pending_settings(
    parameters: &[Parameter],
    node: &Node,
) -> Result<Vec<PendingSetting>> {
    let started_with = in_force(node).await?;
    let differs = |(parameter, value): (&Parameter, &String)| {
        let in_force = started_with.get(&parameter.name).unwrap_or(&parameter.default).clone();
        let is_pending = in_base_units(parameter, value) != in_base_units(parameter, &in_force);
        is_pending.then(|| PendingSetting {
            name: parameter.name.clone(),
            value: value.clone(),
            in_force,
            primary_first: false,
            replicas_first: false,
        })
    };
    Ok(planned_values(parameters, node).filter_map(differs).collect())
}

/// Reports whether the planned settings need a restart. Changes nothing.
pub async fn configure(parameters: &[Parameter], node: &Node) -> Result<ConfigureOutcome> {
    Ok(if pending_settings(parameters, node).await?.is_empty() {
        ConfigureOutcome::Unchanged
    } else {
        ConfigureOutcome::RestartNeeded
    })
}
