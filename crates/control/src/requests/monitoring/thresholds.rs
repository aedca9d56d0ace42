//! Thresholds of alerts, which can be set for a project or a cluster.

use crate::App;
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

/// A threshold and where it was set.
pub struct ThresholdView {
    pub row: &'static ThresholdSpec,
    pub value: u64,
    /// `cluster`, `project` or `default`.
    pub from: &'static str,
}

/// Returns every threshold with the value that applies: the cluster's, else the project's, else the
/// default.
pub async fn view(
    app: &App,
    project: &ProjectId,
    cluster: Option<&Cluster>,
) -> Result<Vec<ThresholdView>> {
    let all = AllThresholds::read(&mut *app.store.read().await?).await?;
    let of_cluster = cluster.map(|c| all.set_by(c.id.as_str())).unwrap_or_default();
    let of_project = all.set_by(project.as_str());
    let to_view = |row: &'static ThresholdSpec| match (
        of_cluster.get(row.threshold),
        of_project.get(row.threshold),
    ) {
        (Some(value), _) => ThresholdView { row, value, from: "cluster" },
        (_, Some(value)) => ThresholdView { row, value, from: "project" },
        _ => ThresholdView { row, value: row.default, from: "default" },
    };
    Ok(ALL.iter().map(to_view).collect())
}

/// Sets thresholds of the cluster, or of the project without one. `None` resets a threshold.
pub async fn set(
    app: &App,
    project: &ProjectId,
    cluster: Option<&Cluster>,
    changes: &BTreeMap<String, Option<u64>>,
) -> Result<()> {
    let id = cluster.map_or(project.as_str(), |c| c.id.as_str());
    let mut tx = app.store.begin_write().await?;
    let mut all = AllThresholds::read(&mut tx).await?;
    let mut own = all.set_by(id);
    for (name, value) in changes {
        own.set(name, *value)?;
    }
    all.0.insert(id.into(), own);
    all.0.retain(|_, set| !set.is_empty());
    store::kv::put(&mut tx, STORE_KEY, &serde_json::to_string(&all.0).map_err(Error::internal)?)
        .await?;
    store::commit(tx).await
}
