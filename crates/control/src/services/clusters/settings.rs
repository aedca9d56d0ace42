//! Explains why an engine refused a setting, and warns if existing data does not fit new settings.

use crate::{App, services::nodes::shards};
use mainstay_model::{ClusterId, Result, cluster::Cluster, engine::RefusedSettings};
use mainstay_rpc::verbs::CheckSettingsFit;
use std::collections::BTreeMap;

/// One warning for each primary whose data does not fit these settings. An error if a primary
/// cannot be asked.
pub async fn data_warnings(
    app: &App,
    cluster: &ClusterId,
    settings: &BTreeMap<String, String>,
) -> Result<Vec<String>> {
    let mut topology = shards::load(app, cluster).await?;
    topology.cluster.settings.clone_from(settings);
    let primaries: Vec<_> = topology.primaries().collect();
    let mut warnings = vec![];
    for node in primaries {
        let warning = app.agent.call(&CheckSettingsFit { plan: topology.plan(node)? }).await?;
        warnings.extend(warning.map(|warning| format!("{}: {warning}", node.name)));
    }
    Ok(warnings)
}

/// Says which settings the cluster's servers refused to start with, and why.
pub fn refusal_message(cluster: &Cluster, refused: &RefusedSettings) -> String {
    let changes = refused.refused.describe_changes_from(&refused.runs_with);
    format!(
        "cluster {} did not start with {changes} and runs with its previous settings: {}",
        cluster.name, refused.why
    )
}
