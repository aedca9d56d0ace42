//! `mainstay cluster resize` and `mainstay cluster restart`

use super::cluster;
use crate::{
    args::resize::{Resize, WindowArgs},
    exit::{Exit, Failure, Outcome},
    output::note,
    session::Session,
};
use mainstay_api_types::{NodeSize, PlanMaintenance, SizePlan, routes};

pub(crate) async fn resize(s: &Session, a: Resize) -> Outcome {
    match (a.size.requested_size(), a.timing.cancel) {
        (None, false) => {
            Err(Failure::usage("choose a size with --plan, or with --cpus, --memory and --disk"))
        }
        (Some(_), true) => Err(Failure::usage("--cancel takes no size")),
        (size, _) => run(s, &a.cluster, size, a.timing).await,
    }
}

/// Without a size it is a restart.
pub(crate) async fn run(
    s: &Session,
    name: &str,
    size: Option<NodeSize>,
    when: WindowArgs,
) -> Outcome {
    let is_done = match (when.window, size) {
        _ if when.cancel => {
            let ask = routes::cancel_maintenance(name);
            s.at_once(ask, &format!("cancel the planned restart or resize of {name}"))
                .await?
                .is_some()
        }
        (Some(window), size) => {
            let ask = routes::plan_maintenance(
                name,
                &PlanMaintenance { window, time_zone: when.time_zone, size },
            );
            s.warn(&ask).await?;
            match s.is_dry_run() {
                true => s.show(&s.plan(&ask).await?).map(|()| false)?,
                false => s.send(&ask).await.map(|_| true)?,
            }
        }
        (None, Some(size)) => {
            let ask = routes::resize_cluster(name, &size);
            s.warn(&ask).await?;
            let done = s.result(ask).await?;
            done.iter().filter(|done| !done.restarted).for_each(|_| note("no node had to restart"));
            done.is_some()
        }
        (None, None) => s.perform(routes::restart_cluster(name)).await?.is_some(),
    };
    if is_done {
        s.show(&cluster::get(s, name).await?)?;
    }
    Ok(Exit::Done)
}

pub fn in_words(size: &SizePlan) -> String {
    let [memory, disk] = [size.memory_bytes, size.storage_bytes].map(crate::output::bytes);
    format!(
        "{} ({}, {memory} of memory, {disk} of disk space)",
        size.name,
        mainstay_model::text::pluralize(size.cpus, "CPU")
    )
}
