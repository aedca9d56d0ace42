//! What the installation offers to new clusters: engines, size plans and default values.

use crate::{
    requests::{
        backups::{pitr, schedules},
        call::{Call, Reply, Visitor},
        clusters::{copy_tokens, maintenance_window},
    },
    services::{backups, clusters::plans, hosts::engines},
};
use mainstay_api_types as dto;
use mainstay_model::{Result, pooling, provider};

fn view(engine: dto::Engine) -> dto::Engine {
    dto::Engine { versions: engine.plain_versions(), ..engine }
}

pub async fn list_engines(call: Call) -> Result<dto::List<dto::Engine>> {
    let all = engines::list(&call.app).await?;
    call.query.page(all.into_iter().map(view).collect(), |engine| &engine.name)
}

pub async fn show_engine(call: Call, name: String) -> Result<dto::Engine> {
    engines::get(&call.app, &name).await.map(view)
}

pub async fn list_plans(call: Call) -> Result<Reply> {
    let offered = plans::offered(&call.app).await?;
    let page = call.query.page(offered.plans, |plan| &plan.name)?;
    Ok(Reply::data(page)?.warn(offered.warning))
}

/// Returns the default values, so that no client needs a copy of them.
pub async fn show_defaults(visitor: Visitor) -> Result<dto::Defaults> {
    Ok(dto::Defaults {
        backup_days: backups::DEFAULT_RETENTION_DAYS,
        schedule_hour: schedules::DEFAULT_HOUR,
        schedule_days: schedules::DEFAULT_DAYS_KEPT,
        pitr_days: pitr::DEFAULT_KEEP_DAYS,
        recycle_bin_days: visitor.app.options.final_backup_days,
        maintenance_window: maintenance_window::DEFAULT_WINDOW.into(),
        pool_size: pooling::DEFAULT_SIZE,
        max_machines: provider::DEFAULT_MAX_MACHINES,
        copy_max_expires: copy_tokens::DEFAULT_LIFETIME.into(),
        max_copies: copy_tokens::DEFAULT_MAX_COPIES,
    })
}
