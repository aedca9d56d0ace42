//! `mainstay cluster resize` and `mainstay cluster restart`

use super::cluster;
use crate::{
    args::resize::{Resize, WindowArgs},
    exit::{Exit, Failure, Outcome},
    output::note,
    session::Session,
};
use mainstay_api_types::{NodeSize, PlanMaintenance, SizePlan, routes};

pub(crate) async fn resize(session: &Session, args: Resize) -> Outcome {
    match (args.size.to_request(), args.timing.cancel) {
        (None, false) => {
            Err(Failure::usage("choose a size with --plan, or with --cpus, --memory and --disk"))
        }
        (Some(_), true) => Err(Failure::usage("--cancel takes no size")),
        (size, _) => resize_or_restart(session, &args.cluster, size, args.timing).await,
    }
}

/// Resizes the cluster, or restarts it if there is no size: now, or in a maintenance window.
pub(crate) async fn resize_or_restart(
    session: &Session,
    name: &str,
    size: Option<NodeSize>,
    timing: WindowArgs,
) -> Outcome {
    // This is false if `--dry-run` or `--no-wait` has shown the plan or the operation instead.
    let is_done = match (timing.window, size) {
        _ if timing.cancel => {
            let request = routes::cancel_maintenance(name);
            session
                .send_or_plan(request, &format!("cancel the planned restart or resize of {name}"))
                .await?
                .is_some()
        }
        (Some(window), size) => {
            let request = routes::plan_maintenance(
                name,
                &PlanMaintenance { window, time_zone: timing.time_zone, size },
            );
            session.print_warnings(&request).await?;
            match session.is_dry_run() {
                true => session.show(&session.plan(&request).await?).map(|()| false)?,
                false => session.send(&request).await.map(|_| true)?,
            }
        }
        (None, Some(size)) => {
            let request = routes::resize_cluster(name, &size);
            session.print_warnings(&request).await?;
            let result = session.perform_for_result(request).await?;
            if result.as_ref().is_some_and(|result| !result.restarted) {
                note("no node had to restart");
            }
            result.is_some()
        }
        (None, None) => session.perform(routes::restart_cluster(name)).await?.is_some(),
    };
    if is_done {
        session.show(&cluster::get(session, name).await?)?;
    }
    Ok(Exit::Done)
}

pub fn describe_size(size: &SizePlan) -> String {
    let [memory, disk] = [size.memory_bytes, size.storage_bytes].map(crate::output::bytes);
    format!(
        "{} ({}, {memory} of memory, {disk} of disk space)",
        size.name,
        mainstay_model::text::pluralize(size.cpus, "CPU")
    )
}
