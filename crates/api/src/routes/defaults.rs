//! The default values of the installation, so that no client needs a copy of them.

use crate::{problem::Answer, shared::ApiState};
use axum::{Json, extract::State, response::IntoResponse};
use mainstay_api_types as dto;
use mainstay_control::{
    requests::{
        backups::{pitr, schedules},
        clusters::maintenance_window,
    },
    services::backups,
};
use mainstay_model::{pooling, provider};

pub(crate) async fn show(State(shared): State<ApiState>) -> Answer {
    let defaults = dto::Defaults {
        backup_days: backups::DEFAULT_RETENTION_DAYS,
        schedule_hour: schedules::DEFAULT_HOUR,
        schedule_days: schedules::DEFAULT_DAYS_KEPT,
        pitr_days: pitr::DEFAULT_KEEP_DAYS,
        recycle_bin_days: shared.app.options.final_backup_days,
        maintenance_window: maintenance_window::DEFAULT_WINDOW.into(),
        pool_size: pooling::DEFAULT_SIZE,
        max_machines: provider::DEFAULT_MAX_MACHINES,
    };
    Ok(Json(defaults).into_response())
}
