//! Extensions of a cluster's engine.

use crate::{
    App,
    ops::clusters::set_extension::{self, SetExtension},
    requests::call::{Call, Plan, Preview},
    services::clusters::{require_running, topology},
};
use mainstay_api_types as dto;
use mainstay_model::{
    Error, ErrorCode, Result, cluster::Cluster, engine::Extension, error::sanitize,
};

pub async fn list_extensions(call: Call, id: String) -> Result<dto::List<Extension>> {
    let cluster = call.cluster(&id).await?;
    let extensions = list(&call.app, &cluster, call.query.get("database")).await?;
    call.query.page(extensions, |extension| &extension.name)
}

pub async fn create_extension(
    call: Call,
    id: String,
    request: dto::CreateExtension,
) -> Result<Plan> {
    let wanted = true;
    plan_change(call, &id, request, wanted).await
}

pub async fn remove_extension(call: Call, id: String, name: String) -> Result<Plan> {
    let database = call.query.get("database").map(String::from);
    let wanted = false;
    plan_change(call, &id, dto::CreateExtension { name, database, schema: None }, wanted).await
}

/// Plans to create the extension if it is `wanted`, and to remove it otherwise.
async fn plan_change(
    call: Call,
    id: &str,
    request: dto::CreateExtension,
    wanted: bool,
) -> Result<Plan> {
    let cluster = call.unchanged_cluster(id).await?;
    let Extension { name, preload, permission, .. } =
        find_available(&call.app, &cluster, &request, wanted).await?;
    let missing_permission = permission.filter(|permission| !permission.granted);
    let location = request.database.as_ref().map(|name| format!(" in database {}", sanitize(name)));
    let location = location.unwrap_or_default();
    let effect = if wanted {
        let allowed = missing_permission.as_ref().map(|permission| {
            format!(", and {} will be turned on. {}", permission.setting, permission.allows)
        });
        format!(
            "extension {} will be created{location}{}",
            request.name,
            allowed.unwrap_or_default()
        )
    } else {
        format!("extension {} and its database objects will be removed{location}", request.name)
    };
    let needs_settings = preload || wanted && missing_permission.is_some();
    let preview = Preview::in_cluster::<SetExtension>(&cluster, &effect)
        .hiding(if needs_settings { &[] } else { &["record", "tell_nodes"] });
    let state = set_extension::State {
        cluster: cluster.id.clone(),
        database: request.database,
        schema: request.schema,
        name,
        wanted,
        was: false,
        preload,
        permission: missing_permission.map(|permission| permission.setting),
        before: None,
    };
    Ok(Plan::submit::<SetExtension>(call, cluster, state, preview))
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
async fn find_available(
    app: &App,
    cluster: &Cluster,
    request: &dto::CreateExtension,
    wanted: bool,
) -> Result<Extension> {
    if request
        .schema
        .as_ref()
        .is_some_and(|schema| schema.is_empty() || schema.contains(char::is_control))
    {
        return Err(Error::invalid("schema", "the schema needs a name without control characters"));
    }
    let extensions = list(app, cluster, request.database.as_deref()).await?;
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
            sanitize(&request.name),
            available()
        );
        Error::invalid("name", sentence)
    };
    let extension = find_by_name(&extensions, &request.name).ok_or_else(unknown)?;
    match &extension.install_hint {
        Some(hint) if wanted => {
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
