//! Thresholds of alerts, which can be set for a project or a cluster.

use crate::requests::{call::Call, clusters::lookup};
use mainstay_api_types as dto;
use mainstay_model::{
    ClusterId, Error, ProjectId, Result,
    cluster::Cluster,
    threshold::{ALL, ThresholdSpec, Thresholds},
};
use mainstay_store as store;
use sqlx::AnyConnection;
use std::collections::BTreeMap;

const STORE_KEY: &str = "alert_thresholds";

/// The thresholds that users have set, by the ID of the project or cluster.
#[derive(Default)]
pub struct AllThresholds(BTreeMap<String, Thresholds>);

impl AllThresholds {
    pub async fn read(conn: &mut AnyConnection) -> Result<AllThresholds> {
        let stored = store::kv::get(conn, STORE_KEY).await?;
        stored.map_or(Ok(AllThresholds::default()), |text| {
            serde_json::from_str(&text).map(AllThresholds).map_err(Error::internal)
        })
    }

    /// The thresholds that are set on the project or cluster with this ID itself, without inherited
    /// ones.
    fn set_by(&self, id: &str) -> Thresholds {
        self.0.get(id).cloned().unwrap_or_default()
    }

    /// The thresholds that apply to the project or the cluster.
    pub fn effective(&self, project: &ProjectId, cluster: Option<&ClusterId>) -> Thresholds {
        let own = cluster.map(|id| self.set_by(id.as_str())).unwrap_or_default();
        match self.0.get(project.as_str()) {
            Some(outer) => own.inheriting_from(outer),
            None => own,
        }
    }
}

/// The cluster that the query parameter `cluster` names, if any.
pub(super) async fn cluster_in_query(call: &Call) -> Result<Option<Cluster>> {
    let Some(name) = call.query.get("cluster") else { return Ok(None) };
    let cluster = lookup::resolve(&call.app, &call.project.id, name).await;
    cluster.map(Some).map_err(|e| e.with_field("cluster"))
}

pub async fn show_thresholds(call: Call) -> Result<dto::Thresholds> {
    let cluster = cluster_in_query(&call).await?;
    let all = AllThresholds::read(&mut *call.app.store.read().await?).await?;
    Ok(view(&all, &call.project.id, cluster.as_ref()))
}

/// Returns every threshold with the value that applies: the cluster's, else the project's, else the
/// default.
fn view(all: &AllThresholds, project: &ProjectId, cluster: Option<&Cluster>) -> dto::Thresholds {
    let of_cluster = cluster.map(|c| all.set_by(c.id.as_str())).unwrap_or_default();
    let of_project = all.set_by(project.as_str());
    let to_view = |row: &ThresholdSpec| {
        let (value, from) = match (of_cluster.get(row.threshold), of_project.get(row.threshold)) {
            (Some(value), _) => (value, "cluster"),
            (_, Some(value)) => (value, "project"),
            _ => (row.default, "default"),
        };
        dto::Threshold {
            name: row.name.into(),
            value,
            from: from.into(),
            least: row.min,
            most: row.max,
            meaning: row.description.into(),
        }
    };
    dto::Thresholds { thresholds: ALL.iter().map(to_view).collect() }
}

/// Sets thresholds of the cluster, or of the project without one. `None` resets a threshold.
pub async fn patch_thresholds(
    call: Call,
    request: dto::PatchThresholds,
) -> Result<dto::Thresholds> {
    let cluster = cluster_in_query(&call).await?;
    let (kind, id, name) = match &cluster {
        Some(cluster) => ("cluster", cluster.id.as_str(), cluster.name.as_str()),
        None => ("project", call.project.id.as_str(), call.project.name.as_str()),
    };
    call.on(kind, id, name);
    let mut tx = call.app.store.begin_write().await?;
    let mut all = AllThresholds::read(&mut tx).await?;
    let mut own = all.set_by(id);
    for (name, value) in &request.thresholds {
        own.set(name, *value)?;
    }
    all.0.insert(id.into(), own);
    all.0.retain(|_, set| !set.is_empty());
    store::kv::put(&mut tx, STORE_KEY, &serde_json::to_string(&all.0).map_err(Error::internal)?)
        .await?;
    store::commit(tx).await?;
    Ok(view(&all, &call.project.id, cluster.as_ref()))
}
