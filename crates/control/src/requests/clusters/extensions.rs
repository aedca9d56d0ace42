//! Extensions of a cluster's engine.

use crate::{
    Actor, App,
    ops::clusters::set_extension,
    requests::submit::submit,
    state::clusters::{running, topology::Topology},
};
use mainstay_model::{Error, ErrorCode, OperationId, Result, cluster::Cluster, engine::Extension, error::shown};
use mainstay_rpc::verbs::ListExtensions;

pub async fn list(app: &App, cluster: &Cluster) -> Result<Vec<Extension>> {
    running(cluster)?;
    let not_yet = |_| Error::conflict(ErrorCode::ClusterCreating, format!("cluster {} is still being created", cluster.name));
    let plan = Topology::load(app, &cluster.id).await?.primary_plan().map_err(not_yet)?;
    app.agent.look(&ListExtensions { plan }).await
}

/// An error if the extension is not available; it says how to install it.
pub async fn check(app: &App, cluster: &Cluster, name: &str, wanted: bool) -> Result<Extension> {
    let all = list(app, cluster).await?;
    let known = || all.iter().map(|e| e.name.as_str()).collect::<Vec<_>>().join(", ");
    let unknown =
        || Error::invalid("name", format!("extension \"{}\" cannot be installed here; available extensions: {}", shown(name), known()));
    let found = all.iter().find(|e| e.name == name).ok_or_else(unknown)?;
    match &found.install_hint {
        Some(hint) if wanted => {
            let sentence = format!("extension {name} is not installed on this host: {hint}, then try again");
            Err(Error::conflict(ErrorCode::ExtensionNotInstalled, sentence))
        }
        _ => Ok(found.clone()),
    }
}

pub async fn set(app: &App, by: &Actor, cluster: &Cluster, name: &str, wanted: bool) -> Result<OperationId> {
    check(app, cluster, name, wanted).await?;
    let state = set_extension::State { cluster: cluster.id.clone(), name: name.into(), wanted, was: false, preload: false, before: None };
    submit::<set_extension::SetExtension>(app, by, cluster, &state).await
}
