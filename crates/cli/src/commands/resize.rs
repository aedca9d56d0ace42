//! `mainstay cluster resize` and `mainstay cluster restart`

use super::cluster;
use crate::{
    args::resize::{Resize, WindowArgs},
    exit::{Failure, Outcome},
    output::note,
    session::Session,
};
use mainstay_api_types::{NodeSize, PlanMaintenance, SizePlan, routes};

pub(crate) async fn resize(session: &Session, args: Resize) -> Outcome<()> {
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
) -> Outcome<()> {
    match (timing.window, size) {
        _ if timing.cancel => {
            let action = format!("cancel the planned restart or resize of {name}");
            session.send_or_plan(routes::cancel_maintenance(name), &action).await?;
        }
        (Some(window), size) => {
            let body = PlanMaintenance { window, time_zone: timing.time_zone, size };
            let request = routes::plan_maintenance(name, &body);
            session.plan_if_dry_run(&request).await?;
            session.print_warnings(&request).await?;
            session.send(&request).await?;
        }
        (None, Some(size)) => {
            let request = routes::resize_cluster(name, &size);
            session.print_warnings(&request).await?;
            if !session.perform_for_result(request).await?.restarted {
                note("no node had to restart");
            }
        }
        (None, None) => {
            session.perform(routes::restart_cluster(name)).await?;
        }
    }
    cluster::show(session, name).await
}

pub fn describe_size(size: &SizePlan) -> String {
    let [memory, disk] = [size.memory_bytes, size.storage_bytes].map(crate::output::bytes);
    format!(
        "{} ({}, {memory} of memory, {disk} of disk space)",
        size.name,
        mainstay_model::text::pluralize(size.cpus, "CPU")
    )
}
