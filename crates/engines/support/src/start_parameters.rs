//! Parameters of engines that read them only when they start. A file that is written at each start
//! says which are in force.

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

pub fn parameter(name: &str, kind: ParameterKind, default: &str, description: &str) -> Parameter {
    Parameter {
        name: name.into(),
        kind,
        default: default.into(),
        needs_restart: true,
        description: description.into(),
    }
}

/// What the plan says of each, or its default.
pub fn wanted<'a>(
    all: &'a [Parameter],
    node: &'a Node,
) -> impl Iterator<Item = (&'a Parameter, &'a String)> {
    all.iter().map(|parameter| {
        (parameter, node.plan.settings.get(&parameter.name).unwrap_or(&parameter.default))
    })
}

/// Sizes in bytes, durations in milliseconds.
pub fn plain(parameter: &Parameter, value: &str) -> String {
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

/// One of the files of a service.
pub fn file(all: &[Parameter], node: &Node) -> FileSpec {
    let values: BTreeMap<_, _> =
        wanted(all, node).map(|(parameter, value)| (&parameter.name, value)).collect();
    FileSpec {
        path: path(node),
        content: serde_json::to_vec(&values).unwrap_or_default(),
        mode: 0o600,
    }
}

pub async fn in_force(node: &Node) -> Result<BTreeMap<String, String>> {
    let reading =
        |e: Error| e.context(format!("reading the settings that {} started with", node.plan.name));
    let bytes = unblocked::read(path(node)).await.map_err(|e| reading(e.into()))?;
    serde_json::from_slice(&bytes).map_err(|e| reading(Error::internal(e)))
}

pub async fn waiting(all: &[Parameter], node: &Node) -> Result<Vec<PendingSetting>> {
    let now = in_force(node).await?;
    let differs = |(parameter, value): (&Parameter, &String)| {
        let in_force = now.get(&parameter.name).unwrap_or(&parameter.default).clone();
        let waits = plain(parameter, value) != plain(parameter, &in_force);
        waits.then(|| PendingSetting {
            name: parameter.name.clone(),
            value: value.clone(),
            in_force,
            primary_first: false,
            replicas_first: false,
        })
    };
    Ok(wanted(all, node).filter_map(differs).collect())
}

pub async fn configure(all: &[Parameter], node: &Node) -> Result<ConfigureOutcome> {
    Ok(if waiting(all, node).await?.is_empty() {
        ConfigureOutcome::Unchanged
    } else {
        ConfigureOutcome::RestartNeeded
    })
}
