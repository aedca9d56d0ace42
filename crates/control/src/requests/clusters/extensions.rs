//! Extensions of a cluster's engine.

use crate::{
    Actor, App,
    ops::clusters::set_extension,
    requests::submit::submit,
    services::clusters::{require_running, topology},
};
use mainstay_model::{
    Error, ErrorCode, OperationId, Result, cluster::Cluster, engine::Extension, error::sanitize,
};

/// An extension to create or to remove.
#[derive(Debug, Clone, Copy)]
pub struct ExtensionChange<'a> {
    /// `None` for the cluster's own database.
    pub database: Option<&'a str>,
    /// `None` lets the engine choose.
    pub schema: Option<&'a str>,
    pub name: &'a str,
    /// `true` creates the extension, and `false` removes it.
    pub wanted: bool,
}

pub async fn list(app: &App, cluster: &Cluster, database: Option<&str>) -> Result<Vec<Extension>> {
    require_running(cluster)?;
    let not_yet = |_| {
        Error::conflict(
            ErrorCode::ClusterCreating,
            format!("cluster {} is still being created", cluster.name),
        )
    };
    let plan = topology::load(app, &cluster.id).await?.primary_plan().map_err(not_yet)?;
    set_extension::list(app, plan, database).await
}

/// Finds the extension. Fails if it is not available, and says how to install it.
pub async fn find_available(
    app: &App,
    cluster: &Cluster,
    change: ExtensionChange<'_>,
) -> Result<Extension> {
    if change.schema.is_some_and(|schema| schema.is_empty() || schema.contains(char::is_control)) {
        return Err(Error::invalid("schema", "the schema needs a name without control characters"));
    }
    let extensions = list(app, cluster, change.database).await?;
    let available = || {
        extensions
            .iter()
            .filter(|e| e.available.is_some())
            .map(|e| e.name.as_str())
            .collect::<Vec<_>>()
            .join(", ")
    };
    let unknown = || {
        let sentence = format!(
            "extension \"{}\" cannot be installed here; available extensions: {}",
            sanitize(change.name),
            available()
        );
        Error::invalid("name", sentence)
    };
    let extension = find_by_name(&extensions, change.name).ok_or_else(unknown)?;
    match &extension.install_hint {
        Some(hint) if change.wanted => {
            let sentence = format!(
                "extension {} is not installed on this host: {hint}, then try again",
                extension.name
            );
            Err(Error::conflict(ErrorCode::ExtensionNotInstalled, sentence))
        }
        _ => Ok(extension.clone()),
    }
}

/// Finds an extension by its name, or else by the name without the prefix `pg`: users know some by
/// the name of their project, such as `pgvector` for `vector`.
fn find_by_name<'a>(extensions: &'a [Extension], name: &str) -> Option<&'a Extension> {
    [Some(name), name.strip_prefix("pg")]
        .into_iter()
        .flatten()
        .find_map(|name| extensions.iter().find(|e| e.name == name))
}

/// Starts the operation that creates or removes the extension.
pub async fn set(
    app: &App,
    by: &Actor,
    cluster: &Cluster,
    change: ExtensionChange<'_>,
) -> Result<OperationId> {
    let Extension { name, preload, permission, .. } = find_available(app, cluster, change).await?;
    let missing_permission = permission.filter(|permission| !permission.granted);
    let database = change.database.map(String::from);
    let state = set_extension::State {
        cluster: cluster.id.clone(),
        database,
        schema: change.schema.map(String::from),
        name,
        wanted: change.wanted,
        was: false,
        preload,
        permission: missing_permission.map(|permission| permission.setting),
        before: None,
    };
    submit::<set_extension::SetExtension>(app, by, cluster, &state).await
}
