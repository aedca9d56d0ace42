//! Returns a cluster to its previous settings if its nodes did not start with the new ones. The
//! project's owners get an alert.

use crate::{
    App,
    ops::{clusters::configure, submit},
    services::clusters::{
        settings,
        topology::{self, Topology, cached_clusters},
    },
};
use mainstay_model::{Error, ErrorKind, Result, engine::RefusedSettings};
use mainstay_operations::Operation;

/// Finds refused settings in the latest probes.
pub async fn all(app: &App) -> Result<()> {
    for topology in cached_clusters(app).await?.expected_running() {
        let refused = topology
            .nodes
            .iter()
            .find_map(|n| app.with_observed(&n.id, |seen| seen.refused.clone()));
        if let Some(refused) = refused {
            return_to_previous(app, &topology::load(app, &topology.cluster.id).await?, refused)
                .await?;
        }
    }
    Ok(())
}

/// Submits the operation that gives the cluster the settings that its nodes fell back to. If the
/// settings were changed in the meantime, the nodes get those instead, without an alert.
async fn return_to_previous(
    app: &App,
    topology: &Topology,
    refused: RefusedSettings,
) -> Result<()> {
    let cluster = &topology.cluster;
    let is_set = cluster.settings == refused.refused.settings
        && cluster.setup.server_defaults == refused.refused.server_defaults;
    let state = if is_set {
        tracing::warn!("{}", settings::refusal_message(cluster, &refused));
        configure::State {
            settings: refused.runs_with.settings.clone(),
            server_defaults: Some(refused.runs_with.server_defaults),
            refused: Some(refused),
            ..configure::State::of(cluster)
        }
    } else {
        configure::State { refused: cluster.setup.refused.clone(), ..configure::State::of(cluster) }
    };
    let submit = submit::submission::<configure::Configure>(
        &state,
        Some(submit::subject(cluster)),
        configure::Configure::LOCK,
        "mainstay",
    )?;
    match app.runner.submit(submit).await {
        // Tried again when the other operation has ended.
        Ok(_) | Err(Error { kind: ErrorKind::Conflict, .. }) => Ok(()),
        Err(e) => Err(e),
    }
}
