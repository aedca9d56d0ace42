//! Records the result of a restore test.

use crate::App;
use mainstay_model::{
    DrillId,
    backup::Backup,
    drill::{DrillRecord, DrillResult},
};

pub(crate) fn record(app: &App, backup: &Backup, result: DrillResult, seconds: Option<f64>, reason: Option<String>) -> DrillRecord {
    DrillRecord {
        id: DrillId::new(),
        project: backup.project.clone(),
        cluster: backup.cluster.clone(),
        backup: backup.id.clone(),
        storage: None,
        engine_version: backup.engine_version.clone(),
        at: app.now(),
        result,
        seconds,
        reason,
        checks: vec![],
    }
}
