//! The size plans that new clusters can have.

use crate::{
    App,
    plan::clusters::{plans_file, sizes},
};
use mainstay_model::{Error, Result, size_plan::SizePlan, text};
use mainstay_store as store;
use std::io::ErrorKind;

/// The key under which the last valid plans are stored.
const LAST_VALID_PLANS_KEY: &str = "plans";

pub struct OfferedPlans {
    /// The whole machine first, then those of the operator or the defaults.
    pub plans: Vec<SizePlan>,
    /// Why the operator's file is not used, with the line at fault.
    pub warning: Option<String>,
}

/// Returns the plans on offer. The file is read each time: it is small, and so a change applies at
/// once.
pub async fn offered(app: &App) -> Result<OfferedPlans> {
    let host = app.first_host_description().await?.host;
    let last = app.stored_value(LAST_VALID_PLANS_KEY).await?;
    let (plans, warning) = match read_plans_file(app).await {
        Ok(plans) => {
            save_if_changed(app, last, &plans).await?;
            (plans, None)
        }
        Err(why) => {
            let previous = last
                .and_then(|text| serde_json::from_str(&text).ok())
                .unwrap_or_else(sizes::defaults);
            (
                previous,
                Some(format!(
                    "{} is not used: {why}; the previous plans stay in use",
                    plans_file::NAME
                )),
            )
        }
    };
    let others: Vec<_> = app
        .agent
        .joined_hosts()
        .into_iter()
        .filter(|known| !known.host.drained)
        .filter_map(|known| known.last_seen.resources)
        .collect();
    let sized = plans.into_iter().map(|plan| SizePlan {
        unavailable: sizes::describe_shortage_on_all_hosts(&plan, &host, &others),
        ..plan
    });
    Ok(OfferedPlans {
        plans: std::iter::once(sizes::whole_machine_plan(&host)).chain(sized).collect(),
        warning,
    })
}

/// Returns the plan with this name. The result is `None` if no name is given, or if the plan lets
/// the nodes share the whole machine.
pub async fn choose(app: &App, name: Option<&str>) -> Result<Option<SizePlan>> {
    let Some(name) = name else { return Ok(None) };
    let OfferedPlans { plans, warning } = offered(app).await?;
    let chosen = sizes::choose(plans, name).map_err(|e| match warning {
        // The plan may be in the file that could not be used.
        Some(why) => e.with_hint(why),
        None => e,
    })?;
    Ok(Some(chosen).filter(|plan| !plan.shared))
}

/// Reads the operator's plans, or returns the defaults if there is no file. The error says why the
/// file cannot be used.
async fn read_plans_file(app: &App) -> Result<Vec<SizePlan>, String> {
    let Some(file) = &app.options.plans_file else { return Ok(sizes::defaults()) };
    match tokio::fs::read(file).await {
        Ok(bytes) => {
            text::decode(&bytes).map_err(|e| e.message).and_then(|text| plans_file::read(&text))
        }
        Err(e) if e.kind() == ErrorKind::NotFound => Ok(sizes::defaults()),
        Err(e) => Err(format!("it cannot be read: {e}")),
    }
}

/// Stores the plans, so that they stay in use if the file becomes invalid, also after a restart.
async fn save_if_changed(app: &App, last: Option<String>, plans: &[SizePlan]) -> Result<()> {
    let text = serde_json::to_string(plans).map_err(Error::internal)?;
    if last.as_ref() == Some(&text) {
        return Ok(());
    }
    let mut tx = app.store.begin_write().await?;
    store::kv::put(&mut tx, LAST_VALID_PLANS_KEY, &text).await?;
    store::commit(tx).await
}
