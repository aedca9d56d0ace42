//! Changes the settings that restored data needs, before its server starts.
//!
//! Data can act by itself: it may have scheduled jobs, or contact other servers. The engine's checks
//! name the settings that stop this. They are marked `only_in_copies`, and apply only when a
//! cluster gets the data of another one. Other settings that the checks name, such as the database
//! of `pg_cron`, apply to a cluster's own backups too.

use crate::App;
use mainstay_model::{
    ActionKind, ClusterId, Result,
    backup::{Backup, Check},
    cluster::Cluster,
};
use mainstay_store as store;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// Settings by name. `None` stands for the default.
type Values = BTreeMap<String, Option<String>>;

#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub struct FoundSettings {
    needed: Values,
    /// The values from before the restore.
    previous: Values,
}

impl FoundSettings {
    /// Returns what `checks` ask of a cluster that gets the data of `backup`, and notes for the user.
    pub(crate) fn from_checks(
        cluster: &Cluster,
        backup: &Backup,
        checks: &[Check],
    ) -> (FoundSettings, Vec<String>) {
        let is_own = backup.cluster == cluster.id
            || cluster.setup.recovered_from.as_ref() == Some(&backup.cluster);
        let mut found = FoundSettings::default();
        let mut notes = vec![];
        for check in checks {
            let Some(setting) = &check.setting else { continue };
            let name = &setting.name;
            let previous = cluster.settings.get(name).cloned();
            if setting.only_in_copies && is_own {
                continue;
            }
            if setting.only_in_copies {
                let is_switch = setting.value.as_deref() == Some("off");
                let args =
                    if is_switch { format!("--set {name}=on") } else { format!("--reset {name}") };
                let turn_on = ActionKind::ChangeSettings.on(&cluster.name).with_args(args);
                notes.push(format!(
                    "{}; this is turned off in {}, as the data comes from {}. To turn it on, run {turn_on}",
                    check.detail, cluster.name, backup.cluster_name
                ));
            }
            found.needed.insert(name.clone(), setting.value.clone());
            found.previous.insert(name.clone(), previous);
        }
        (found, notes)
    }

    /// Saves the needed values. It can be repeated.
    pub(crate) async fn apply(&self, app: &App, cluster: &ClusterId) -> Result<()> {
        save(app, cluster, &self.needed).await
    }

    /// Saves the values from before the restore.
    pub(crate) async fn revert(&self, app: &App, cluster: &ClusterId) -> Result<()> {
        save(app, cluster, &self.previous).await
    }
}

async fn save(app: &App, cluster: &ClusterId, values: &Values) -> Result<()> {
    if values.is_empty() {
        return Ok(());
    }
    let mut tx = app.store.begin_write().await?;
    let mut row = store::clusters::get(&mut tx, cluster).await?;
    for (name, value) in values {
        row.settings.remove(name);
        row.settings.extend(value.clone().map(|value| (name.clone(), value)));
    }
    store::clusters::update(&mut tx, &row).await?;
    store::commit(tx).await
}
